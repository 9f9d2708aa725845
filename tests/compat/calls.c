// Usage: calls bare|direct|libzmq [ENDPOINT]
// Checks the extension for calls, of which the command shows nothing. Without an endpoint, this is the server, and
// prints its own. The client cancels every second request, and the server must see just these as cancelled.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <wakeful.h>

#define OK(call) assert((call) == WAKEFUL_OK)
#define SECOND 1000000000ull

enum { REQUESTS = 6 };

static const wakeful_bytes word = {"word", 4};
// The client's ids, or the server's tokens.
static uint64_t requests[REQUESTS];
static int arrived, replied;
static bool is_done;

static void as_client(void* context, wakeful_engine* engine, const wakeful_event* event) {
    const wakeful_target* server = context;
    if (event->kind == WAKEFUL_EVENT_READY) {
        for (int at = 0; at < REQUESTS; at++) {
            // A cancellation counts records, and messages are among them.
            OK(wakeful_send(engine, server, &word, 1));
            OK(wakeful_request(engine, server, &word, 1, 60 * SECOND, &requests[at]));
        }
    } else if (event->kind == WAKEFUL_EVENT_MESSAGE) {
        for (int at = 1; at < REQUESTS; at += 2) OK(wakeful_cancel(engine, requests[at]));
    } else if (event->kind == WAKEFUL_EVENT_REPLIED) {
        is_done = ++replied == REQUESTS / 2;
    }
}

static void as_server(void* context, wakeful_engine* engine, const wakeful_event* event) {
    (void)context;
    if (event->kind == WAKEFUL_EVENT_LOST) is_done = true;
    if (event->kind != WAKEFUL_EVENT_REQUEST) return;
    assert(arrived < REQUESTS);
    OK(wakeful_claim(engine, event->id));
    requests[arrived++] = event->id;
    if (arrived < REQUESTS) return;
    // The client cancels only after this message, so that it cancels nothing that has not left.
    wakeful_target* client = NULL;
    OK(wakeful_target_peer(event->peer->id, &client));
    OK(wakeful_send(engine, client, &word, 1));
    wakeful_target_free(client);
}

// Answers the other requests when all cancellations have arrived.
static void answer(wakeful_engine* engine) {
    int cancelled = 0;
    for (int at = 0; at < arrived; at++) {
        wakeful_request_status status = {.size = sizeof status};
        OK(wakeful_token_status(engine, requests[at], &status));
        if (at % 2 == 0)
            assert(!status.is_cancelled && status.time_left > 30 * SECOND && status.time_left <= 60 * SECOND);
        cancelled += status.is_cancelled != 0;
    }
    if (cancelled < REQUESTS / 2) return;
    for (int at = 0; at < REQUESTS; at++, replied++) OK(wakeful_reply(engine, requests[at], &word, 1));
}

int main(int count, char** arguments) {
    assert(count == 2 || count == 3);
    const bool is_server = count == 2;
    wakeful_config config = {.size = sizeof config};
    if (strcmp(arguments[1], "direct") == 0) config.transport = WAKEFUL_TRANSPORT_DIRECT;
    if (strcmp(arguments[1], "libzmq") == 0) config.transport = WAKEFUL_TRANSPORT_LIBZMQ;
    const wakeful_remote remote = {.size = sizeof remote, .endpoint = arguments[2]};
    wakeful_registration own = {.size = sizeof own, .name = "orders", .rid = {is_server ? "s" : "c", 1}};
    if (is_server) {
        own.role = WAKEFUL_SERVER, own.bind = "tcp://127.0.0.1:0";
    } else {
        own.role = WAKEFUL_CLIENT, own.remotes = &remote, own.remote_count = 1;
    }
    wakeful_engine* engine = NULL;
    wakeful_target* server = NULL;
    const char* bound = NULL;
    OK(wakeful_engine_new(&config, &engine));
    OK(wakeful_register(engine, &own, &bound, NULL));
    OK(wakeful_target_channel(NULL, "orders", &server));
    if (is_server) fprintf(stderr, "{\"event\":\"listening\",\"endpoint\":\"%s\"}\n", bound);

    const wakeful_on_event on_event = is_server ? as_server : as_client;
    for (int turns = 0; !is_done; turns++) {
        assert(turns < 1000);
        OK(wakeful_wait(engine, SECOND / 10));
        OK(wakeful_turn(engine, on_event, server, NULL));
        if (is_server && replied == 0) answer(engine);
    }
    assert(replied > 0);
    OK(wakeful_stop(engine, on_event, server));
    wakeful_target_free(server);
    OK(wakeful_engine_free(engine));
    return 0;
}
