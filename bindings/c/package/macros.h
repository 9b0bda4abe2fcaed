/* The version of this header. */
#define TICKETING_VERSION "@VERSION@"

/* Default client options. Set from_env, or addresses and address_count. */
#define TICKETING_BROKER_OPTIONS_INIT \
    { sizeof(ticketing_broker_options), TICKETING_ABI_VERSION, 0, NULL, 0, NULL, 0, NULL, NULL, 0, \
      NULL, 0, 0, { 0 }, 0, 0, NULL, NULL, 0, NULL, NULL, NULL, 0.0, 0, NULL, 0 }

/* Default acquire options: an exclusive lock, a 30 s wait and a 60 s lease. */
#define TICKETING_ACQUIRE_OPTIONS_INIT \
    { sizeof(ticketing_acquire_options), 30.0, 60.0, 0.0, 0.0, 0, 0, 0, 0.0, 0, 0, 0, 0.0, 0, 0 }

/* Options for a hold, which auto-renews its lock and reports a loss. A wait of 0 tries once. */
#define TICKETING_HOLD_OPTIONS_INIT \
    { sizeof(ticketing_acquire_options), @HOLD_WAIT@, @HOLD_LEASE@, 0.0, 0.0, 0, 0, 0, 0.0, 0, 0, 1, 0.0, 0, 0 }

/* Default campaign options: no time limit and a 10 s lease. */
#define TICKETING_CAMPAIGN_OPTIONS_INIT { sizeof(ticketing_campaign_options), 0.0, 0, 10.0, 0.0, 0 }

/* Initializer for a ticketing_key_status output. */
#define TICKETING_KEY_STATUS_INIT { sizeof(ticketing_key_status), 0, 0, 0, { 0 }, 0 }

/* Initializer for a ticketing_grant output. */
#define TICKETING_GRANT_INIT { sizeof(ticketing_grant), 0, 0, 0.0, 0, { 0 }, { 0 }, 0, 0, 0, 0 }

/* Initializer for a ticketing_error output. */
#define TICKETING_ERROR_INIT \
    { sizeof(ticketing_error), 0, 0, 0, 0, 0, 0, NULL, NULL, 0, NULL, 0, NULL, 0 }

/* An empty request. Set operation and the fields that it reads. */
#define TICKETING_REQUEST_INIT \
    { sizeof(ticketing_request), 0, 0, { 0 }, { 0 }, { 0 }, { 0 }, NULL, 0, NULL, NULL, 0, NULL, NULL, \
      NULL, 0, 0, 0.0, NULL, 0, NULL, 0, { 0 }, NULL, 0, { 0 }, { 0 }, 0, 0, NULL }

/* Initializer for a ticketing_record output. */
#define TICKETING_RECORD_INIT { sizeof(ticketing_record), NULL, NULL, NULL, NULL, NULL, 0, 0, 0.0, 0 }

/* Initializer for a ticketing_event output. */
#define TICKETING_EVENT_INIT \
    { sizeof(ticketing_event), 0, 0, 0, { 0 }, { 0 }, { 0 }, 0, 0, 0, { 0 }, 0, 0, 0, 0, 0, 0, 0, \
      { 0 }, 0, { 0 }, { 0 }, 0, 0.0, 0 }
