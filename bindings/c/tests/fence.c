/* The JSON interface of the fence. The Go SDK runs its statements against real databases. */
#include <stdint.h>

#include "check.h"

#define DOMAIN "\"0123456789abcdef0123456789abcdef\""
#define SQLITE "{\"dialect\":\"sqlite\",\"placeholder\":\"?\","
#define LOCKS "\"locks\":[{\"key\":\"k\",\"token\":\"7\",\"domain\":" DOMAIN "}]"
#define SHARE(fields) "\"locks\":[{\"key\":\"k\",\"token\":\"7\",\"domain\":" DOMAIN "," fields "}]"
#define TABLE "[\"file\",\"domain TEXT, lock_key TEXT PRIMARY KEY, token TEXT\",null]"

static char result[4096];
static size_t length;

static int step_has(const char *request, const char *text)
{
    OK(ticketing_fence_step(request, strlen(request), result, sizeof result, &length));
    return length == strlen(result) && strstr(result, text) != NULL;
}

static int schema_has(const char *request, const char *text)
{
    OK(ticketing_fence_schema(request, strlen(request), result, sizeof result, &length));
    return strstr(result, text) != NULL;
}

static void responses_determine_the_step(void)
{
    CHECK(step_has(SQLITE LOCKS "}", "INSERT INTO ticketing_fence"));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[true,[" DOMAIN ",\"7\",null]," TABLE "]}", "\"accept\""));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[[],[" DOMAIN ",\"8\",null]," TABLE "]}", "\"seen\":\"8\""));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[null," TABLE "]}", "\"fail\""));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[\"database is locked\"," TABLE "]}", "\"fail\""));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[\"attempt to write a readonly database\"]}", "is read-only"));
    CHECK(step_has(SQLITE LOCKS ",\"responses\":[false]}", "\"no_transaction\""));
    CHECK(step_has(SQLITE LOCKS ",\"in_transaction\":false}", "\"no_transaction\""));
    CHECK(schema_has("{\"dialect\":\"mysql\",\"table\":\"fence\"}", "CREATE TABLE fence"));
}

static void share_is_fenced_by_generation_and_slot(void)
{
#define READER SQLITE SHARE("\"generation\":\"5\",\"slot\":1,\"limit\":65535")
#define PERMIT SQLITE SHARE("\"generation\":\"5\",\"slot\":1,\"limit\":2")
#define GENERATION_PASSES "\"responses\":[true,[" DOMAIN ",\"5\",null]"
    CHECK(step_has(READER "," GENERATION_PASSES "," TABLE "]}", "\"accept\""));
    CHECK(step_has(PERMIT "," GENERATION_PASSES "]}", "k_slot_1#"));
}

static void invalid_request_is_a_result(void)
{
    static const char *const requests[] = {
        "",
        "\xff",
        "null",
        "{}",
        SQLITE "\"locks\":[]}",
        SQLITE "\"locks\":[{\"key\":\"k\",\"token\":7,\"domain\":" DOMAIN "}]}",
        SQLITE "\"locks\":[{\"key\":\"k\",\"token\":\"7\"}]}",
        SQLITE SHARE("\"generation\":\"5\"") "}",
        SQLITE LOCKS ",\"unknown\":\"fence\"}",
        SQLITE LOCKS ",\"table\":\"two words\"}",
        SQLITE LOCKS ",\"in_transaction\":\"false\"}",
        SQLITE LOCKS ",\"responses\":[[7]]}",
    };
    for (size_t i = 0; i < sizeof requests / sizeof *requests; i++) {
        CHECK(step_has(requests[i], "\"step\":\"invalid\""));
        CHECK(schema_has(requests[i], "\"step\":\"invalid\""));
    }
}

static void misuse_is_a_status(void)
{
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_fence_step(NULL, 2, result, sizeof result, &length));
    EXPECT(TICKETING_NULL_ARGUMENT, ticketing_fence_schema("{}", 2, result, sizeof result, NULL));
    EXPECT(TICKETING_INVALID_INPUT, ticketing_fence_step("{}", SIZE_MAX, result, sizeof result, &length));
    EXPECT(TICKETING_BUFFER_TOO_SMALL, ticketing_fence_step("{}", 2, NULL, 0, &length));
    OK(ticketing_fence_step("{}", 2, result, length + 1, &length));
}

int main(void)
{
    responses_determine_the_step();
    share_is_fenced_by_generation_and_slot();
    invalid_request_is_a_result();
    misuse_is_a_status();
    return 0;
}
