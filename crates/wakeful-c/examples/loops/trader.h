// The application that libuv.c and glib.c share: a client of the channel `orders`. It knows no event loop.
#pragma once

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <wakeful.h>

#define MILLISECOND UINT64_C(1000000)
#define SECOND (1000 * MILLISECOND)
// The two arguments that `%.*s` needs for a `wakeful_bytes`.
#define TEXT(bytes) (int)(bytes).length, (const char*)(bytes).data

typedef struct trader {
    wakeful_engine* engine;
    wakeful_target* orders;
    unsigned long per_second, unsent, returned, filled, failed;
    bool is_draining, is_stopped;
} trader;

static void check(wakeful_status status) {
    if (status == WAKEFUL_OK) return;
    fprintf(stderr, "%s\n", wakeful_last_error());
    exit(1);
}

static trader trader_open(int count, char** arguments) {
    char* rest = NULL;
    trader self = {.per_second = count == 3 ? strtoul(arguments[2], &rest, 10) : 0};
    if (count != 3 || !isdigit((unsigned char)*arguments[2]) || *rest != '\0') {
        fprintf(stderr, "usage: %s ENDPOINT ORDERS_PER_SECOND\n", arguments[0]);
        exit(2);
    }
    setvbuf(stdout, NULL, _IOLBF, 0);

    // Each copy needs an RID of its own, and process ids repeat among containers.
    unsigned number = 0;
    if (getentropy(&number, sizeof number) != 0) abort();
    char rid[32];
    const int rid_length = snprintf(rid, sizeof rid, "trader-%u", number);

    const wakeful_remote server = {.size = sizeof server, .endpoint = arguments[1]};
    const wakeful_registration client = {.size = sizeof client,
                                         .role = WAKEFUL_CLIENT,
                                         .name = "orders",
                                         .rid = {rid, (size_t)rid_length},
                                         .remotes = &server,
                                         .remote_count = 1};
    check(wakeful_engine_new(NULL, &self.engine));
    check(wakeful_register(self.engine, &client, NULL, NULL));
    check(wakeful_target_channel(NULL, "orders", &self.orders));
    return self;
}

// Adds `count` orders, and sends as many as the engine takes. The others wait for a later turn.
static void trader_place(trader* self, unsigned long count) {
    if (self->is_draining) return;
    const wakeful_bytes order = {"buy oil", 7};
    for (self->unsent += count; self->unsent > 0; self->unsent--) {
        const wakeful_status status = wakeful_request(self->engine, self->orders, &order, 1, 10 * SECOND, NULL);
        if (status == WAKEFUL_ERROR_NOT_CONNECTED || status == WAKEFUL_ERROR_NOT_FOUND ||
            status == WAKEFUL_ERROR_WOULD_BLOCK || status == WAKEFUL_ERROR_TOO_MANY_REQUESTS)
            return;
        check(status);
    }
}

// Call this once a second.
static void trader_tick(trader* self) {
    self->unsent += self->returned;
    self->returned = 0;
    trader_place(self, self->per_second);
}

static void trader_on_event(void* context, wakeful_engine* engine, const wakeful_event* event) {
    (void)engine;
    trader* self = context;
    switch (event->kind) {
        case WAKEFUL_EVENT_FAILED:
            printf("cannot connect to %.*s: %.*s\n", TEXT(event->peer->endpoint), TEXT(event->text));
            break;
        case WAKEFUL_EVENT_READY: puts("the server is ready"); break;
        case WAKEFUL_EVENT_LOST: printf("disconnected: %.*s\n", TEXT(event->text)); break;
        case WAKEFUL_EVENT_REPLIED: self->filled++; break;
        case WAKEFUL_EVENT_DECLINED:
            // A server that shuts down has not handled the order, so the next tick sends it again.
            if (event->value == WAKEFUL_DECLINE_SHUTTING_DOWN) {
                self->returned++;
            } else {
                self->failed++;
            }
            break;
        case WAKEFUL_EVENT_UNANSWERED: self->failed++; break;
        case WAKEFUL_EVENT_STOPPED: self->is_stopped = true; break;
        default: break;
    }
}

static void trader_turn(trader* self) {
    check(wakeful_turn(self->engine, trader_on_event, self, NULL));
    trader_place(self, 0);
}

// Places no more orders, and gives the open ones 5 s. The loop must go on until `is_stopped`.
static void trader_drain(trader* self) {
    if (self->is_draining) return;
    self->is_draining = true;
    check(wakeful_drain(self->engine, 5 * SECOND));
    puts("draining");
}

// Prints the totals, frees the engine, and returns the exit status.
static int trader_close(trader* self) {
    self->unsent += self->returned;
    printf("filled %lu, failed %lu, unsent %lu\n", self->filled, self->failed, self->unsent);
    wakeful_target_free(self->orders);
    check(wakeful_engine_free(self->engine));
    return self->failed + self->unsent == 0 ? 0 : 1;
}
