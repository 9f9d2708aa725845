// A host in plain C that links a libzmq of its own. The engine must work beside it, and must not call into it.
#define _GNU_SOURCE
#undef NDEBUG
#include <assert.h>
#include <dlfcn.h>
#include <string.h>
#include <wakeful.h>
#include <zmq.h>

static int contexts;

// Stands in front of every `zmq_ctx_new` that the dynamic linker resolves.
void* zmq_ctx_new(void) {
    void* (*next)(void);
    *(void**)&next = dlsym(RTLD_NEXT, "zmq_ctx_new");
    contexts++;
    return next();
}

static void ignore(void* context, wakeful_engine* engine, const wakeful_event* event) {
    (void)context, (void)engine, (void)event;
}

int main(void) {
    wakeful_engine* engine;
    wakeful_target* ticks;
    const char* bound;
    wakeful_registration publisher = {
        .size = sizeof publisher, .role = WAKEFUL_PUBLISHER, .name = "ticks", .bind = "tcp://127.0.0.1:0"};
    const wakeful_config config = {.size = sizeof config, .transport = WAKEFUL_TRANSPORT_LIBZMQ};
    assert(wakeful_engine_new(&config, &engine) == WAKEFUL_OK);
    assert(wakeful_register(engine, &publisher, &bound, NULL) == WAKEFUL_OK);
    assert(wakeful_target_channel(NULL, "ticks", &ticks) == WAKEFUL_OK);
    assert(contexts == 0);

    // Only the host's libzmq has CURVE.
    wakeful_key_pair keys;
    assert(zmq_has("curve") && wakeful_generate_keys(&keys) == WAKEFUL_ERROR_UNSUPPORTED);

    void* context = zmq_ctx_new();
    void* socket = zmq_socket(context, ZMQ_SUB);
    assert(zmq_setsockopt(socket, ZMQ_SUBSCRIBE, "EUR", 3) == 0 && zmq_connect(socket, bound) == 0);
    char topic[8] = "";
    for (int tries = 0; zmq_recv(socket, topic, sizeof topic - 1, ZMQ_DONTWAIT) < 0; tries++) {
        assert(tries < 2000);
        assert(wakeful_publish(engine, ticks, (wakeful_bytes){"EUR", 3}, NULL, 0) == WAKEFUL_OK);
        assert(wakeful_turn(engine, ignore, NULL, NULL) == WAKEFUL_OK);
        zmq_poll(&(zmq_pollitem_t){.socket = socket, .events = ZMQ_POLLIN}, 1, 10);
    }
    assert(strcmp(topic, "EUR") == 0 && contexts == 1);

    assert(zmq_close(socket) == 0 && zmq_ctx_term(context) == 0);
    wakeful_target_free(ticks);
    assert(wakeful_engine_free(engine) == WAKEFUL_OK);
}
