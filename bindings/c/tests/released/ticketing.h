/* The declarations of ticketing.h in version 0.1.0. Programs compiled against them must keep working: do not edit. */
#ifndef TICKETING_H
#define TICKETING_H 
#include <stddef.h>
#include <stdint.h>
#define TICKETING_VERSION "0.1.0"
#define TICKETING_BROKER_OPTIONS_INIT \
    { sizeof(ticketing_broker_options), TICKETING_ABI_VERSION, 0, NULL, 0, NULL, 0, NULL, NULL, 0, \
      NULL, 0, 0, { 0 }, 0, 0, NULL, NULL, 0 }
#define TICKETING_ACQUIRE_OPTIONS_INIT { sizeof(ticketing_acquire_options), 30.0, 60.0, 0.0 }
#define TICKETING_GRANT_INIT { sizeof(ticketing_grant), 0, 0, 0.0, 0, { 0 }, { 0 } }
#define TICKETING_ERROR_INIT { sizeof(ticketing_error), 0, 0, 0, 0, 0, 0, NULL, NULL, 0 }
#define TICKETING_ABI_VERSION 1
#define TICKETING_OK 0
#define TICKETING_TIMEOUT 1
#define TICKETING_BUSY 2
#define TICKETING_NOT_CONNECTED 3
#define TICKETING_INDETERMINATE 4
#define TICKETING_INSUFFICIENT_LEASE 5
#define TICKETING_NOT_HELD 6
#define TICKETING_RELEASE_UNCONFIRMED 7
#define TICKETING_AUTH 8
#define TICKETING_TLS 9
#define TICKETING_WRONG_DOMAIN 10
#define TICKETING_INVALID_INPUT 11
#define TICKETING_CLIENT_CAPACITY 12
#define TICKETING_CLOSED 13
#define TICKETING_UNSUPPORTED 14
#define TICKETING_NOT_ACQUIRED 30
#define TICKETING_CANCELLED 31
#define TICKETING_NULL_ARGUMENT 32
#define TICKETING_STALE_HANDLE 33
#define TICKETING_WOULD_DEADLOCK 34
#define TICKETING_FORKED 35
#define TICKETING_BUFFER_TOO_SMALL 36
#define TICKETING_PANIC 37
#define TICKETING_LOST 38
typedef struct ticketing_broker {
    uint64_t id;
} ticketing_broker;
typedef struct ticketing_acquire_options {
    size_t size;
    double wait;
    double lease;
    double min_remaining;
} ticketing_acquire_options;
typedef struct ticketing_ticket {
    uint64_t id;
} ticketing_ticket;
typedef void (*ticketing_done)(void *user_data, int status, struct ticketing_ticket ticket);
typedef struct ticketing_call {
    uint64_t id;
} ticketing_call;
typedef struct ticketing_broker_options {
    size_t size;
    unsigned int abi_version;
    int tls;
    const char *const *addresses;
    size_t address_count;
    const uint8_t *token;
    size_t token_len;
    const char *ca_file;
    const uint8_t *ca_pem;
    size_t ca_pem_len;
    const char *server_name;
    int dangerously_accept_any_certificate;
    int has_expect_domain;
    uint8_t expect_domain[16];
    size_t max_pending;
    int only_configured;
    const char *client_name;
    const uint8_t *secret;
    size_t secret_len;
} ticketing_broker_options;
typedef struct ticketing_error {
    size_t size;
    int status;
    int may_have_released;
    int has_owner;
    int has_token;
    uint64_t owner;
    uint64_t token;
    const char *key;
    const char *message;
    size_t others;
} ticketing_error;
typedef struct ticketing_uncertain {
    uint64_t id;
} ticketing_uncertain;
typedef struct ticketing_grant {
    size_t size;
    uint64_t token;
    uint64_t owner;
    double remaining;
    int has_domain;
    uint8_t domain[16];
    char key[129];
} ticketing_grant;
#ifdef __cplusplus
extern "C" {
#endif
int ticketing_acquire(struct ticketing_broker broker,
                      const char *key,
                      size_t key_len,
                      const struct ticketing_acquire_options *options,
                      struct ticketing_ticket *ticket);
int ticketing_try_acquire(struct ticketing_broker broker,
                          const char *key,
                          size_t key_len,
                          double lease,
                          struct ticketing_ticket *ticket);
int ticketing_acquire_start(struct ticketing_broker broker,
                            const char *key,
                            size_t key_len,
                            const struct ticketing_acquire_options *options,
                            ticketing_done done,
                            void *user_data,
                            struct ticketing_call *call);
int ticketing_acquire_all(struct ticketing_broker broker,
                          const char *const *keys,
                          const size_t *key_lens,
                          size_t key_count,
                          const struct ticketing_acquire_options *options,
                          struct ticketing_ticket *ticket);
int ticketing_acquire_all_start(struct ticketing_broker broker,
                                const char *const *keys,
                                const size_t *key_lens,
                                size_t key_count,
                                const struct ticketing_acquire_options *options,
                                ticketing_done done,
                                void *user_data,
                                struct ticketing_call *call);
unsigned int ticketing_abi_version(void);
const char *ticketing_version(void);
int ticketing_broker_open(const struct ticketing_broker_options *options,
                          struct ticketing_broker *broker);
int ticketing_broker_close(struct ticketing_broker broker);
int ticketing_broker_free(struct ticketing_broker broker);
int ticketing_wait_ready(struct ticketing_broker broker, double timeout);
int ticketing_connections(struct ticketing_broker broker,
                          char *buffer,
                          size_t size,
                          size_t *length);
int ticketing_cancel(struct ticketing_call call);
int ticketing_place(struct ticketing_call call, uint32_t *place, uint32_t *waiters);
const char *ticketing_last_message(void);
int ticketing_last_error(struct ticketing_error *error);
int ticketing_last_other(size_t index, struct ticketing_error *error);
int ticketing_uncertain_keep(struct ticketing_uncertain *uncertain);
int ticketing_release(struct ticketing_ticket ticket);
int ticketing_release_start(struct ticketing_ticket ticket,
                            ticketing_done done,
                            void *user_data,
                            struct ticketing_call *call);
int ticketing_release_token(struct ticketing_broker broker,
                            const char *key,
                            size_t key_len,
                            uint64_t token);
int ticketing_release_token_start(struct ticketing_broker broker,
                                  const char *key,
                                  size_t key_len,
                                  uint64_t token,
                                  ticketing_done done,
                                  void *user_data,
                                  struct ticketing_call *call);
int ticketing_renew(struct ticketing_ticket ticket, double lease);
int ticketing_renew_start(struct ticketing_ticket ticket,
                          double lease,
                          ticketing_done done,
                          void *user_data,
                          struct ticketing_call *call);
int ticketing_keep(struct ticketing_ticket ticket,
                   double up_to,
                   ticketing_done lost,
                   void *user_data);
int ticketing_is_lost(struct ticketing_ticket ticket);
const char *ticketing_strerror(int status);
const char *ticketing_status_name(int status);
int ticketing_ticket_info(struct ticketing_ticket ticket, struct ticketing_grant *grant);
int ticketing_ticket_info_all(struct ticketing_ticket ticket,
                              struct ticketing_grant *grants,
                              size_t room,
                              size_t *count);
int ticketing_ticket_check(struct ticketing_ticket ticket);
int ticketing_ticket_detach(struct ticketing_ticket ticket, struct ticketing_grant *grant);
int ticketing_ticket_detach_all(struct ticketing_ticket ticket,
                                struct ticketing_grant *grants,
                                size_t room,
                                size_t *count);
int ticketing_ticket_free(struct ticketing_ticket ticket);
int ticketing_verify(struct ticketing_uncertain uncertain,
                     double timeout,
                     struct ticketing_ticket *ticket);
int ticketing_verify_start(struct ticketing_uncertain uncertain,
                           double timeout,
                           ticketing_done done,
                           void *user_data,
                           struct ticketing_call *call);
int ticketing_uncertain_free(struct ticketing_uncertain uncertain);
#ifdef __cplusplus
}
#endif
#endif
