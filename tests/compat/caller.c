// Usage: caller client|session ENDPOINT
// Dials a node that echoes, and checks each reply. `.ci/compat` builds this host for this tree and for the last
// release, so it may use only what both headers declare.
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <wakeful.h>

#define OK(call) assert(is_ok(call))
#define MILLISECOND 1000000ull

enum { ROUNDS = 8, BURST = 12 };

// A client's largest record exceeds a full window. The largest of a session is its default limit.
static const size_t client_lengths[] = {1, 300, 5000, 70000, 2000000, 300, 70000, 2000000};
static const size_t session_lengths[] = {0, 1, 255, 256, 300, 5000, 20000, 65536};
static char content[2000000 + BURST];

typedef struct host {
    bool is_session, is_ready, has_ended;
    uint64_t peer, requests[BURST];
    wakeful_target* target;
    size_t length;
    int unanswered;
} host;

static bool is_ok(wakeful_status status) {
    if (status != WAKEFUL_OK) fprintf(stderr, "status %u: %s\n", status, wakeful_last_error());
    return status == WAKEFUL_OK;
}

static wakeful_bytes text(const char* letters) { return (wakeful_bytes){letters, strlen(letters)}; }

static bool are_equal(wakeful_bytes one, wakeful_bytes other) {
    return one.length == other.length && (one.length == 0 || memcmp(one.data, other.data, one.length) == 0);
}

// Each request of a burst has other bytes. Only the first is as long as a window, which keeps the traffic short.
static wakeful_bytes payload(const host* self, int index) {
    return (wakeful_bytes){content + index, index > 0 && self->length > 70000 ? 10 : self->length};
}

static void check_reply(host* self, const wakeful_event* event) {
    int index = 0;
    while (index < BURST && self->requests[index] != event->id) index++;
    assert(index < BURST);
    if (self->is_session) {
        const wakeful_packet* packet = event->packet;
        assert(packet->size >= sizeof *packet && are_equal(packet->payload, payload(self, index)));
        assert(packet->codec == WAKEFUL_CODEC_PROTOBUF && packet->is_compressed && packet->metadata_count == 1);
        assert(are_equal(packet->metadata->key, text("trace")) && are_equal(packet->metadata->value, text("17")));
    } else {
        assert(event->part_count == 3 && are_equal(event->parts[0], text("first")) && event->parts[1].length == 0);
        assert(are_equal(event->parts[2], payload(self, index)));
    }
    self->requests[index] = 0;
    self->unanswered--;
}

static void on_event(void* context, wakeful_engine* engine, const wakeful_event* event) {
    (void)engine;
    host* self = context;
    assert(event->size >= sizeof *event);
    switch (event->kind) {
        case WAKEFUL_EVENT_READY:
        case WAKEFUL_EVENT_SESSION_OPENED:
            assert(event->peer->size >= sizeof *event->peer && are_equal(event->peer->topology, text("orders")));
            self->peer = event->peer->id;
            self->is_ready = true;
            break;
        case WAKEFUL_EVENT_REPLIED: check_reply(self, event); break;
        case WAKEFUL_EVENT_LOST:
        case WAKEFUL_EVENT_FAILED:
        case WAKEFUL_EVENT_DECLINED:
        case WAKEFUL_EVENT_UNANSWERED:
        case WAKEFUL_EVENT_SESSION_CLOSED:
        case WAKEFUL_EVENT_SESSION_FAILED:
            fprintf(stderr, "event %u: %.*s\n", event->kind, (int)event->reason.length,
                    (const char*)event->reason.data);
            assert(self->has_ended);
            break;
        default: break;
    }
}

static void ask(void* context, wakeful_engine* engine) {
    host* self = context;
    const uint64_t timeout = 20000 * MILLISECOND;
    for (int index = 0; index < BURST; index++) {
        const wakeful_bytes parts[] = {text("first"), text(""), payload(self, index)};
        const wakeful_entry entry = {text("trace"), text("17")};
        const wakeful_packet packet = {.size = sizeof packet,
                                       .codec = WAKEFUL_CODEC_PROTOBUF,
                                       .is_compressed = 1,
                                       .name = text("move"),
                                       .payload = parts[2],
                                       .metadata = &entry,
                                       .metadata_count = 1};
        uint64_t* request = &self->requests[index];
        OK(self->is_session ? wakeful_session_request(engine, self->peer, &packet, timeout, request)
                            : wakeful_request(engine, self->target, parts, 3, timeout, request));
        self->unanswered++;
    }
}

static void turn(wakeful_engine* engine, host* self) {
    // A library whose report has grown must not write beyond the size that this host knows.
    struct {
        wakeful_report report;
        uint64_t behind;
    } out = {.report.size = sizeof out.report, .behind = UINT64_MAX};
    OK(wakeful_wait(engine, 100 * MILLISECOND));
    OK(wakeful_turn(engine, on_event, self, &out.report));
    assert(out.report.size == sizeof out.report && out.behind == UINT64_MAX);
}

int main(int count, char** arguments) {
    assert(count == 3);
    host self = {.is_session = strcmp(arguments[1], "session") == 0};
    for (size_t at = 0; at < sizeof content; at++) content[at] = (char)('a' + (at + at / 251) % 26);

    const wakeful_config config = {.size = sizeof config};
    const wakeful_remote remote = {.size = sizeof remote, .endpoint = arguments[2]};
    const wakeful_registration registration = {.size = sizeof registration,
                                               .role = self.is_session ? WAKEFUL_SESSION_DIALLER : WAKEFUL_CLIENT,
                                               .name = "orders",
                                               .rid = text(self.is_session ? "" : "caller"),
                                               .remotes = &remote,
                                               .remote_count = 1};
    wakeful_engine* engine = NULL;
    OK(wakeful_engine_new(&config, &engine));
    OK(wakeful_register(engine, &registration, NULL, NULL));
    OK(wakeful_target_channel(NULL, "orders", &self.target));
    while (!self.is_ready) turn(engine, &self);

    const wakeful_packet news = {.size = sizeof news, .name = text("news"), .payload = text("hello")};
    OK(self.is_session ? wakeful_push(engine, self.peer, &news) : wakeful_send(engine, self.target, &news.payload, 1));
    for (int round = 0; round < ROUNDS; round++) {
        self.length = self.is_session ? session_lengths[round] : client_lengths[round];
        OK(wakeful_batch(engine, ask, &self));
        while (self.unanswered > 0) turn(engine, &self);
    }

    self.has_ended = true;
    if (self.is_session) OK(wakeful_session_close(engine, self.peer, WAKEFUL_CLOSE_IDLE, "good night"));
    OK(wakeful_stop(engine, on_event, &self));
    wakeful_target_free(self.target);
    OK(wakeful_engine_free(engine));
    return 0;
}
