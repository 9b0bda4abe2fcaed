/* A call of the conformance runner, and access to the fields of its JSON line. */
#ifndef CALL_H
#define CALL_H

#include <semaphore.h>

#include "check.h"
#include "json.h"

/* One call, indexed by its ID. */
typedef struct call {
    unsigned long id;
    char *line;
    double start;
    ticketing_request request;
    ticketing_acquire_options options;
    ticketing_campaign_options campaign_options;
    /* The outcome kind if the call succeeds. */
    const char *success;
    ticketing_ticket ticket;
    ticketing_call call;
    ticketing_uncertain uncertain;
    /* The error, if it came through the queue. */
    ticketing_details details;
    struct call *of;
    /* For an auto-renewed ticket: whether renewal stopped, why, and the call waiting for it. */
    int is_kept, keep_stopped;
    char *loss_reason;
    struct call *waiter;
    /* For a watch: whether it has returned a result, and the leader token of the last one. */
    int has_seen;
    uint64_t seen;
    /* For an elector, whose ticket is that of the latest term. */
    ticketing_elector elector;
    sem_t term_started, may_return;
} call;

static int is_call(const call *of, const char *name)
{
    const char *kind = json_get(of->line, "call") + 1;
    return strncmp(kind, name, strlen(name)) == 0 && kind[strlen(name)] == '"';
}

static int is_position(const call *of)
{
    return is_call(of, "place") || is_call(of, "set_limit");
}

static int is_set(const call *of)
{
    return strcmp(of->success, "tickets") == 0;
}

static int flag(const call *of, const char *name)
{
    const char *value = json_get(of->line, name);
    return value != NULL && *value == 't';
}

static int is_block(const call *of)
{
    return flag(of, "block") || is_call(of, "campaign");
}

static double number(const call *of, const char *name, double fallback)
{
    const char *value = json_get(of->line, name);
    return value == NULL ? fallback : strtod(value + (*value == '"'), NULL);
}

static char *text_of(const char *object, const char *name)
{
    const char *value = json_get(object, name);
    return value == NULL ? NULL : json_text(value, NULL);
}

/* Returns the key, if any, without a NUL, so that memory checkers detect an over-read. */
static char *key_of(const call *of, size_t *len)
{
    const char *hex = json_get(of->line, "key_hex"), *value = hex != NULL ? hex : json_get(of->line, "key");
    char *text, *key;
    size_t i;
    if (value == NULL) {
        return NULL;
    }
    text = json_text(value, len);
    if (hex != NULL) {
        *len /= 2;
        for (i = 0; i < *len; i++) {
            text[i] = (char)json_hex(text + 2 * i, 2);
        }
    }
    key = malloc(*len > 0 ? *len : 1);
    memcpy(key, text, *len);
    free(text);
    return key;
}

/* Decodes an array of strings and returns its length. */
static size_t list_of(const call *of, const char *name, char **texts, size_t room)
{
    const char *list = json_get(of->line, name);
    size_t count = 0;
    for (list++; *list != ']'; list += *list == ',') {
        CHECK(count < room);
        texts[count++] = json_text(list, NULL);
        list = json_end(list);
    }
    return count;
}

static void free_all(char **texts, size_t count)
{
    while (count > 0) {
        free(texts[--count]);
    }
}

#endif
