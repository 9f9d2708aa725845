// What the tests of the interface share. They use the installed files, as a host does, under AddressSanitizer.
#pragma once
#undef NDEBUG

#include <poll.h>

#include <cassert>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <functional>
#include <vector>
#include <wakeful.hpp>

using namespace std::chrono_literals;
using namespace wakeful;

inline std::vector<std::pair<const char*, void (*)()>> tests;

#define TEST(name)                                                                \
    static void name();                                                           \
    static const bool name##_is_listed = (tests.emplace_back(#name, name), true); \
    static void name()

#define OK(call) assert(is((call), WAKEFUL_OK, ""))
#define FAILS(call, status, text) assert(is((call), WAKEFUL_ERROR_##status, text))

inline bool is(Status status, Status expected, const char* text) {
    if (status == expected && std::strstr(wakeful_last_error(), text)) return true;
    std::fprintf(stderr, "status %u: %s\n", status, wakeful_last_error());
    return false;
}

inline constexpr const char* any_port = "tcp://127.0.0.1:0";

inline wakeful_config defaults() { return sized<wakeful_config>(); }

inline wakeful_config libzmq() {
    auto config = defaults();
    config.transport = WAKEFUL_TRANSPORT_LIBZMQ;
    return config;
}

// A copy of an event. Making it reads every byte that the event lends.
struct Seen {
    wakeful_event_kind kind;
    uint64_t id, value, other_value, is_complete, peer = 0, port = 0, confirmed = 0, unhandled = 0;
    std::string reason, name, text, topology, rid, endpoint, address, key, payload, path, query, origin, tls_names;
    std::string subprotocol;
    std::string tls_common_name, tls_certificate;

    explicit Seen(const Event& event)
        : kind(event.kind),
          id(event.id),
          value(event.value),
          other_value(event.other_value),
          is_complete(event.is_complete),
          reason(view(event.reason)),
          name(view(event.name)),
          text(view(event.text)) {
        assert(event.size == sizeof event);
        for (size_t at = 0; at < event.part_count; at++) payload.append(at ? "|" : "").append(view(event.parts[at]));
        if (event.packet) name = view(event.packet->name), payload = view(event.packet->payload);
        if (const wakeful_peer* from = event.peer) {
            peer = from->id, topology = view(from->topology), rid = view(from->rid);
            endpoint = view(from->endpoint), address = view(from->address), key = view(from->key);
            path = view(from->path), query = view(from->query), origin = view(from->origin);
            subprotocol = view(from->subprotocol);
            tls_names = view(from->tls_names), tls_common_name = view(from->tls_common_name);
            tls_certificate = view(from->tls_certificate);
            port = from->port, confirmed = from->confirmed, unhandled = from->unhandled;
        }
    }
};

struct Node : Engine {
    explicit Node(const wakeful_config& config = defaults()) : Engine(config) {}

    std::vector<Seen> seen;
    // The last request, unless there is a handler.
    Token token;
    std::function<void(const Event&)> on_request, on_opened, on_lost;

    void operator()(const Event& event) {
        seen.emplace_back(event);
        if (event.kind == WAKEFUL_EVENT_SESSION_OPENED && on_opened) on_opened(event);
        if (event.kind == WAKEFUL_EVENT_LOST && on_lost) on_lost(event);
        if (event.kind != WAKEFUL_EVENT_REQUEST && event.kind != WAKEFUL_EVENT_SESSION_REQUEST) return;
        if (on_request) return on_request(event);
        token = claim(event);
    }
};

// Two engines. `near` dials `far`.
struct Pair {
    Node far, near;
    Bound bound;
    Target orders = Target::channel("orders");

    Pair(wakeful_registration listener, wakeful_registration dialler, wakeful_remote to = remote(nullptr),
         const wakeful_config& of_far = defaults(), const wakeful_config& of_near = defaults())
        : far(of_far), near(of_near) {
        if (!listener.bind) listener.bind = any_port;
        bound = far.add(listener);
        to.endpoint = bound.endpoint.c_str();
        dialler.remotes = &to, dialler.remote_count = 1;
        near.add(dialler);
    }

    Pair() : Pair(server(), client()) { next(near, WAKEFUL_EVENT_READY); }

    static wakeful_registration server() { return registration(WAKEFUL_SERVER, "orders", "far"); }
    static wakeful_registration client() { return registration(WAKEFUL_CLIENT, "orders", "near"); }

    // Turns both engines from a poller of the host.
    void until(const std::function<bool()>& is_done) {
        for (const auto end = std::chrono::steady_clock::now() + 20s; !is_done();) {
            assert(std::chrono::steady_clock::now() < end);
            pollfd both[] = {{far.descriptor(), POLLIN, 0}, {near.descriptor(), POLLIN, 0}};
            poll(both, 2, static_cast<int>(std::min<Time>(std::min(far.next_due(), near.next_due()), 1s) / 1ms));
            far.turn_for(2ms, far);
            near.turn(near);
        }
    }

    // Waits for an event of this kind, and removes it.
    Seen next(Node& node, wakeful_event_kind kind) {
        size_t at = 0;
        until([&] {
            while (at < node.seen.size() && node.seen[at].kind != kind) at++;
            return at < node.seen.size();
        });
        Seen found = node.seen[at];
        node.seen.erase(node.seen.begin() + static_cast<ptrdiff_t>(at));
        return found;
    }

    // Sends a request, and returns its id when it has arrived.
    uint64_t ask(const Parts& parts = "question") {
        uint64_t id = 0;
        OK(near.request(orders, parts, 60s, &id));
        next(far, WAKEFUL_EVENT_REQUEST);
        return id;
    }
};

struct Sessions : Pair {
    Sessions() : Pair(end(WAKEFUL_SESSION_LISTENER), end(WAKEFUL_SESSION_DIALLER)) {}
    static wakeful_registration end(wakeful_role role) {
        auto quiet = registration(role, "players");
        quiet.ping_time_apart = 60'000'000'000, quiet.silence_time_max = 120'000'000'000;
        return quiet;
    }
    uint64_t accepted = next(far, WAKEFUL_EVENT_SESSION_OPENED).peer;
    uint64_t dialled = next(near, WAKEFUL_EVENT_SESSION_OPENED).peer;
};

int main() {
    for (const auto& [name, test] : tests) {
        std::fprintf(stderr, "%s\n", name);
        test();
    }
}
