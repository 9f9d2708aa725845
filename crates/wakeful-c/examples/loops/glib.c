// Drives an engine from a GLib main loop. A timer places orders each second, and SIGTERM or Ctrl-C begins a drain.
//   cc glib.c -o glib $(pkg-config --cflags --libs wakeful glib-2.0)
#include <glib-unix.h>

#include "trader.h"

static trader app;
static GMainLoop* loop;

// Runs before each sleep. Any callback may have called the engine, and so have moved its due time.
static gboolean prepare(GSource* source, gint* timeout) {
    (void)source;
    uint64_t left = 0;
    check(wakeful_next_due(app.engine, &left));
    // Round up, or the loop would spin through the last millisecond.
    *timeout = left == WAKEFUL_FOREVER ? -1 : (gint)MIN((left + MILLISECOND - 1) / MILLISECOND, G_MAXINT);
    return left == 0;
}

// Runs when the descriptor is readable, or `prepare` has returned true.
static gboolean dispatch(GSource* source, GSourceFunc callback, gpointer context) {
    (void)source, (void)callback, (void)context;
    trader_turn(&app);
    if (app.is_stopped) g_main_loop_quit(loop);
    return G_SOURCE_CONTINUE;
}

static gboolean on_tick(gpointer context) {
    trader_tick(context);
    return G_SOURCE_CONTINUE;
}

static gboolean on_signal(gpointer context) {
    trader_drain(context);
    return G_SOURCE_CONTINUE;
}

int main(int count, char** arguments) {
    app = trader_open(count, arguments);
    loop = g_main_loop_new(NULL, FALSE);

    // This source drives the engine.
    static GSourceFuncs functions = {.prepare = prepare, .dispatch = dispatch};
    GSource* source = g_source_new(&functions, sizeof(GSource));
    int descriptor = -1;
    check(wakeful_descriptor(app.engine, &descriptor));
    g_source_add_unix_fd(source, descriptor, G_IO_IN);
    g_source_attach(source, NULL);

    // These belong to the application.
    if (app.per_second > 0) g_timeout_add(1000, on_tick, &app);
    g_unix_signal_add(SIGTERM, on_signal, &app);
    g_unix_signal_add(SIGINT, on_signal, &app);

    g_main_loop_run(loop);
    g_source_destroy(source);
    g_source_unref(source);
    g_main_loop_unref(loop);
    return trader_close(&app);
}
