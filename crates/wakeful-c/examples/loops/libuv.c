// Drives an engine from a libuv loop. A timer places orders each second, and SIGTERM or Ctrl-C begins a drain.
//   cc libuv.c -o libuv $(pkg-config --cflags --libs wakeful libuv)
#include <uv.h>

#include "trader.h"

static trader app;
static uv_timer_t due;

static void check_uv(int status) {
    if (status >= 0) return;
    fprintf(stderr, "libuv: %s\n", uv_strerror(status));
    exit(1);
}

static void close_handle(uv_handle_t* handle, void* context) {
    (void)context;
    uv_close(handle, NULL);
}

static void turn(uv_loop_t* loop) {
    trader_turn(&app);
    // Without handles, `uv_run` returns.
    if (app.is_stopped) uv_walk(loop, close_handle, NULL);
}

static void on_readable(uv_poll_t* input, int status, int events) {
    (void)events;
    check_uv(status);
    turn(input->loop);
}

static void on_due(uv_timer_t* timer) { turn(timer->loop); }

// Any callback may have called the engine, and so have moved its due time.
static void before_sleep(uv_prepare_t* prepare) {
    uint64_t left = 0;
    check(wakeful_next_due(app.engine, &left));
    uv_update_time(prepare->loop);
    if (left == WAKEFUL_FOREVER) {
        uv_timer_stop(&due);
    } else {
        // Round up, or the loop would spin through the last millisecond.
        uv_timer_start(&due, on_due, (left + MILLISECOND - 1) / MILLISECOND, 0);
    }
}

static void on_tick(uv_timer_t* timer) {
    (void)timer;
    trader_tick(&app);
}

static void on_signal(uv_signal_t* handle, int number) {
    (void)handle, (void)number;
    trader_drain(&app);
}

int main(int count, char** arguments) {
    app = trader_open(count, arguments);
    uv_loop_t* loop = uv_default_loop();

    // These three handles drive the engine.
    int descriptor = -1;
    uv_poll_t input;
    uv_prepare_t prepare;
    check(wakeful_descriptor(app.engine, &descriptor));
    check_uv(uv_poll_init(loop, &input, descriptor));
    check_uv(uv_poll_start(&input, UV_READABLE, on_readable));
    uv_timer_init(loop, &due);
    uv_prepare_init(loop, &prepare);
    uv_prepare_start(&prepare, before_sleep);

    // These belong to the application.
    uv_timer_t tick;
    uv_signal_t terminate, interrupt;
    uv_timer_init(loop, &tick);
    if (app.per_second > 0) uv_timer_start(&tick, on_tick, 1000, 1000);
    check_uv(uv_signal_init(loop, &terminate));
    check_uv(uv_signal_start(&terminate, on_signal, SIGTERM));
    check_uv(uv_signal_init(loop, &interrupt));
    check_uv(uv_signal_start(&interrupt, on_signal, SIGINT));

    uv_run(loop, UV_RUN_DEFAULT);
    check_uv(uv_loop_close(loop));
    return trader_close(&app);
}
