// A host in plain C with nothing set sends a burst, frees its engine and returns from `main`. Its slow receiver, in
// another process, must get every record.
#define _GNU_SOURCE
#undef NDEBUG
#include <assert.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>
#include <wakeful.h>

#define OK(call) assert((call) == WAKEFUL_OK)

static const uint64_t PATIENCE = 30000000000;
static const char payload[3000000];

typedef struct {
    bool is_feed;
    int records;
    size_t record_bytes;
    useconds_t handler_micros;
} Burst;

typedef struct {
    Burst burst;
    int records;
    bool is_ready, is_lost;
} Seen;

static void on_event(void* context, wakeful_engine* engine, const wakeful_event* event) {
    (void)engine;
    Seen* seen = context;
    seen->is_ready |= event->kind == WAKEFUL_EVENT_READY;
    seen->is_lost |= event->kind == WAKEFUL_EVENT_LOST || event->kind == WAKEFUL_EVENT_PUBLISHER_LOST;
    if (event->kind != WAKEFUL_EVENT_MESSAGE && event->kind != WAKEFUL_EVENT_PUBLISHED) return;
    assert(event->part_count == 1 && event->parts[0].length == seen->burst.record_bytes);
    seen->records++;
    usleep(seen->burst.handler_micros);
}

static void step(wakeful_engine* engine, Seen* seen) {
    OK(wakeful_wait(engine, PATIENCE));
    OK(wakeful_turn(engine, on_event, seen, NULL));
}

// Returns an engine that listens at `endpoint`, which it then fills in, or else dials it.
static wakeful_engine* start(wakeful_role role, char endpoint[64]) {
    const wakeful_bytes all_topics = {"", 0}, rid = {role == WAKEFUL_SERVER ? "s" : "c", 1};
    const wakeful_remote remote = {.size = sizeof remote, .endpoint = endpoint};
    wakeful_registration end = {.size = sizeof end, .role = role, .name = "photos"};
    if (role == WAKEFUL_SERVER || role == WAKEFUL_CLIENT) end.rid = rid;
    if (role == WAKEFUL_SERVER || role == WAKEFUL_PUBLISHER) end.bind = "tcp://127.0.0.1:0";
    if (role == WAKEFUL_CLIENT || role == WAKEFUL_SUBSCRIBER) end.remotes = &remote, end.remote_count = 1;
    if (role == WAKEFUL_SUBSCRIBER) end.filters = &all_topics, end.filter_count = 1;
    wakeful_engine* engine;
    const char* bound;
    OK(wakeful_engine_new(NULL, &engine));
    OK(wakeful_register(engine, &end, &bound, NULL));
    if (bound) snprintf(endpoint, 64, "%s", bound);
    return engine;
}

// The end that listens tells the other its endpoint through a pipe.
static wakeful_engine* meet(wakeful_role role, const int pipe_ends[2]) {
    const bool listens = role == WAKEFUL_SERVER || role == WAKEFUL_PUBLISHER;
    char endpoint[64] = "";
    assert(listens || read(pipe_ends[0], endpoint, sizeof endpoint) == sizeof endpoint);
    wakeful_engine* engine = start(role, endpoint);
    assert(!listens || write(pipe_ends[1], endpoint, sizeof endpoint) == sizeof endpoint);
    return engine;
}

static int send_burst(Burst burst, const int pipe_ends[2]) {
    wakeful_engine* engine = meet(burst.is_feed ? WAKEFUL_PUBLISHER : WAKEFUL_CLIENT, pipe_ends);
    const wakeful_bytes topic = {"front", 5}, part = {payload, burst.record_bytes};
    wakeful_reach reach = {.size = sizeof reach};
    Seen seen = {.burst = burst};
    while (!seen.is_ready && reach.subscribers == 0) {
        step(engine, &seen);
        if (burst.is_feed) OK(wakeful_read_reach(engine, "photos", topic, &reach));
    }
    wakeful_target* photos;
    OK(wakeful_target_channel(NULL, "photos", &photos));
    for (int sent = 0; sent < burst.records;) {
        const wakeful_status status =
            burst.is_feed ? wakeful_publish(engine, photos, topic, &part, 1) : wakeful_send(engine, photos, &part, 1);
        assert(status == WAKEFUL_OK || status == WAKEFUL_ERROR_WOULD_BLOCK);
        if (status == WAKEFUL_OK) sent++;
        if (status != WAKEFUL_OK) step(engine, &seen);
    }
    wakeful_target_free(photos);
    OK(wakeful_engine_free(engine));
    return 0;
}

static int count_received(Burst burst, const int pipe_ends[2]) {
    wakeful_engine* engine = meet(burst.is_feed ? WAKEFUL_SUBSCRIBER : WAKEFUL_SERVER, pipe_ends);
    Seen seen = {.burst = burst};
    while (!seen.is_lost) step(engine, &seen);
    OK(wakeful_engine_free(engine));
    return seen.records;
}

int main(void) {
    const Burst bursts[] = {{true, 900, 32768, 1000}, {false, 12, sizeof payload, 150000}};
    for (size_t at = 0; at < sizeof bursts / sizeof *bursts; at++) {
        int pipe_ends[2], status;
        assert(pipe(pipe_ends) == 0);
        const pid_t sender = fork();
        assert(sender >= 0);
        if (sender == 0) return send_burst(bursts[at], pipe_ends);
        const int received = count_received(bursts[at], pipe_ends);
        fprintf(stderr, "%d of %d last records arrived\n", received, bursts[at].records);
        assert(waitpid(sender, &status, 0) == sender && status == 0 && received == bursts[at].records);
    }
}
