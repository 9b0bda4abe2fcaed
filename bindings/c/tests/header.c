/* Includes only the header and uses all its initializers. */
#include "ticketing.h"

static void done(void *user_data, int status, ticketing_ticket ticket)
{
    (void)user_data;
    (void)status;
    (void)ticket;
}

int main(void)
{
    ticketing_broker_options options = TICKETING_BROKER_OPTIONS_INIT;
    ticketing_acquire_options acquire_options = TICKETING_ACQUIRE_OPTIONS_INIT;
    ticketing_acquire_options hold_options = TICKETING_HOLD_OPTIONS_INIT;
    ticketing_campaign_options campaign_options = TICKETING_CAMPAIGN_OPTIONS_INIT;
    ticketing_key_status key_status = TICKETING_KEY_STATUS_INIT;
    ticketing_grant grant = TICKETING_GRANT_INIT;
    ticketing_error error = TICKETING_ERROR_INIT;
    ticketing_request request = TICKETING_REQUEST_INIT;
    ticketing_event event = TICKETING_EVENT_INIT;
    ticketing_broker broker = { 0 };
    ticketing_call call = { 0 };
    uint64_t max_token = grant.token - 1;
    if (ticketing_broker_open(&options, &broker) == TICKETING_OK) {
        return ticketing_acquire_start(broker, "k", 1, &acquire_options, done, &max_token, &call);
    }
    request.options = &hold_options;
    request.campaign_options = &campaign_options;
    ticketing_status(broker, "k", 1, &key_status);
    return ticketing_last_error(&error) + ticketing_execute(&request, &event);
}
