// Each topology and each kind of call, between two engines.
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <thread>

#include "kit.hpp"

TEST(a_request_is_answered_later_or_cancelled) {
    Pair p;
    const uint64_t first = p.ask();
    const uint64_t left = p.far.token.status().value().time_left;
    assert(left > 30'000'000'000 && left <= 60'000'000'000);
    const wakeful_bytes parts[] = {bytes("a"), {}, {"\0b", 2}};
    OK(p.far.token.reply({parts, 3}));
    const Seen reply = p.next(p.near, WAKEFUL_EVENT_REPLIED);
    assert(!p.far.token && reply.id == first && reply.payload == std::string("a||\0b", 5));

    const uint64_t second = p.ask();
    assert(p.near.cancel(second));
    const Seen end = p.next(p.near, WAKEFUL_EVENT_UNANSWERED);
    assert(end.id == second && end.reason == "cancelled");
    p.until([&] { return p.far.token.status().value().is_cancelled; });
    p.far.token.forget();
    assert(!p.far.token);
}

TEST(a_queued_request_is_declined_in_a_drain) {
    Pair p;
    p.ask();
    assert(p.far.token.check() && p.far.token);
    p.far.set_state(WAKEFUL_STATE_DRAINING);
    assert(!p.far.token.check() && !p.far.token);
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).value == WAKEFUL_DECLINE_SHUTTING_DOWN);
}

TEST(a_server_sends_to_one_client_until_it_closes_the_connection) {
    Pair p;
    const Seen client = p.next(p.far, WAKEFUL_EVENT_READY);
    assert(client.rid == "near" && client.topology == "orders" && client.address == "127.0.0.1");
    auto to = Target::peer(0);
    to.set_peer(client.peer);
    FAILS(p.far.request(to, "x", 1s), UNSUPPORTED, "");
    OK(p.far.send(to, "news"));
    assert(p.far.delivery(client.peer).pending == 1);
    const Seen news = p.next(p.near, WAKEFUL_EVENT_MESSAGE);
    assert(news.payload == "news" && news.name == "orders" && news.endpoint == p.bound.endpoint);
    p.until([&] { return p.far.delivery(client.peer).pending == 0; });

    OK(p.far.send(to, "unconfirmed"));
    OK(wakeful_close(p.far.get(), client.peer));
    const Seen lost = p.next(p.far, WAKEFUL_EVENT_LOST);
    assert(lost.peer == client.peer && lost.reason == "closed" && lost.text == "closed by this host");
    assert(lost.value == 1 && p.next(p.far, WAKEFUL_EVENT_READY).peer != client.peer);
    FAILS(p.far.send(to, "x"), NOT_CONNECTED, "");
}

TEST(a_paused_server_blocks_its_client_until_it_runs_again) {
    Pair p;
    p.far.set_paused(true);
    uint64_t sent = 0;
    const std::string record(4000, 'x');
    p.near.batch([&] {
        while (p.near.send(p.orders, record) == WAKEFUL_OK) assert(++sent < 100'000);
        FAILS(p.near.send(p.orders, record), WOULD_BLOCK, "full");
        assert(p.near.delivery().pending == sent);
    });
    for (int turns = 0; p.far.turn(p.far).held == 0; p.far.wait(10ms)) assert(++turns < 2000);
    for (const Seen& seen : p.far.seen) assert(seen.kind != WAKEFUL_EVENT_MESSAGE);
    p.far.set_paused(false);
    assert(p.next(p.near, WAKEFUL_EVENT_WRITABLE).name == "orders");
    for (; sent > 0; sent--) assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == record);
    p.until([&] { return p.near.delivery().pending == 0; });
}

TEST(a_draining_server_answers_before_it_stops) {
    Pair p;
    for (const auto state : {WAKEFUL_STATE_PREPARING, WAKEFUL_STATE_ERROR, WAKEFUL_STATE_SERVING}) {
        p.far.set_state(state);
        assert(p.next(p.near, WAKEFUL_EVENT_STATE_CHANGED).value == state);
    }
    FAILS(wakeful_set_state(p.far.get(), WAKEFUL_STATE_SERVING), STATE, "already");
    p.ask();
    p.far.drain(60s);
    assert(p.far.turn(p.far).unfinished_replies == 1);
    assert(p.next(p.near, WAKEFUL_EVENT_STATE_CHANGED).reason == "draining");
    assert(!p.far.is_drain_complete());
    OK(p.far.token.reply("last"));
    assert(p.next(p.far, WAKEFUL_EVENT_STOPPED).value == 0);
    assert(p.far.is_drain_complete());
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).payload == "last");
    const std::string metrics = p.far.metrics();
    assert(metrics.find("# TYPE ") != std::string::npos && metrics.substr(metrics.size() - 6) == "# EOF\n");
}

TEST(a_client_gets_in_only_with_an_accepted_secret) {
    auto server = Pair::server(), client = Pair::client();
    server.secret = "new", server.other_secret = "old", client.secret = "wrong";
    Pair p(server, client);
    const Seen failed = p.next(p.near, WAKEFUL_EVENT_FAILED);
    assert(failed.endpoint == p.bound.endpoint && failed.value == 1 && failed.reason == "secretRefused");
    OK(wakeful_set_secret(p.near.get(), WAKEFUL_CLIENT, "orders", "old", nullptr));
    assert(p.next(p.near, WAKEFUL_EVENT_READY).rid == "far");
}

TEST(a_client_follows_the_descriptors_of_a_registry) {
    auto server = Pair::server(), client = Pair::client();
    auto entry = remote(nullptr);
    server.generation = 7, client.flags = WAKEFUL_FLAG_DESCRIBED, entry.rid = server.rid, entry.generation = 8;
    Pair p(server, client, entry);
    assert(p.next(p.near, WAKEFUL_EVENT_FAILED).reason == "unexpected");
    entry.endpoint = p.bound.endpoint.c_str(), entry.generation = 7;
    OK(wakeful_set_descriptors(p.near.get(), WAKEFUL_CLIENT, "orders", &entry, 1, 2));
    p.next(p.near, WAKEFUL_EVENT_READY);
    p.orders.set_key("customer");
    p.ask();
    OK(wakeful_store_unavailable(p.near.get(), WAKEFUL_CLIENT, "orders"));
    FAILS(wakeful_set_descriptors(p.near.get(), WAKEFUL_CLIENT, "orders", nullptr, 0, 1), INVALID, "revision");
    OK(wakeful_set_descriptors(p.near.get(), WAKEFUL_CLIENT, "orders", nullptr, 0, 3));
    assert(p.next(p.near, WAKEFUL_EVENT_LOST).reason == "retired");
}

TEST(mesh_nodes_are_called_by_rid_by_key_and_by_channel) {
    const wakeful_served matches{"matches", 100};
    auto far = registration(WAKEFUL_MESH_NODE, "lobby", "far"), near = registration(WAKEFUL_MESH_NODE, "lobby", "near");
    far.bind_completion = any_port, far.serves = near.serves = &matches, far.serve_count = near.serve_count = 1;
    far.message_bytes_max = 4096;
    Pair p(far, near);
    assert(!p.bound.completion.empty() && p.bound.completion != p.bound.endpoint);
    p.next(p.near, WAKEFUL_EVENT_READY);
    p.far.on_request = [&](const Event& event) { OK(p.far.reply(event, "far")); };
    p.near.on_request = [&](const Event& event) { OK(p.near.reply(event, "near")); };
    const auto who = [&](const Target& to) {
        OK(p.near.request(to, "who?", 60s));
        return p.next(p.near, WAKEFUL_EVENT_REPLIED).payload;
    };
    assert(who(Target::node("lobby", "far")) == "far" && who(Target::node("lobby", "near")) == "near");
    FAILS(p.near.send(Target::node("lobby", "nobody"), "x"), NOT_FOUND, "");
    FAILS(p.near.send(Target::node("lobby", "far"), std::string(5000, 'x')), TOO_LARGE, "");

    auto keyed = Target::channel("lobby", "matches");
    int owned = 0;
    for (int key = 0; key < 16; key++) {
        keyed.set_key(std::to_string(key));
        assert(who(keyed) == who(keyed));
        owned += who(keyed) == "far";
    }
    assert(owned > 0 && owned < 16);

    OK(wakeful_set_weight(p.near.get(), "matches", 0));
    for (int call = 0; call < 2; call++) assert(who(Target::channel("lobby", "matches")) == "far");
    OK(wakeful_set_endpoints(p.near.get(), WAKEFUL_MESH_NODE, "lobby", nullptr, 0, 0));
    assert(p.next(p.near, WAKEFUL_EVENT_LOST).reason == "retired");
    p.near.remove(WAKEFUL_MESH_NODE, "lobby");
    FAILS(p.near.send(keyed, "x"), NOT_REGISTERED, "");
}

TEST(with_nothing_set_the_records_and_the_gaps_of_a_subscriber_add_up) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    const wakeful_bytes filter = bytes("EUR");
    subscriber.filters = &filter, subscriber.filter_count = 1;
    Pair p(publisher, subscriber);
    assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY).endpoint == p.bound.endpoint);
    OK(wakeful_add_filter(p.near.get(), "orders", bytes("USD")));
    OK(wakeful_remove_filter(p.near.get(), "orders", bytes("USD")));
    OK(p.far.publish(p.orders, "USD", "0.9"));
    OK(p.far.publish(p.orders, "EUR", "1.1"));
    const Seen first = p.next(p.near, WAKEFUL_EVENT_PUBLISHED);
    assert(first.name == "EUR" && first.payload == "1.1" && first.value == 1);

    const std::string record(100'000, 'x');
    for (int sent = 0; sent < 1000; sent++) OK(p.far.publish(p.orders, "EUR", record));
    p.until([&] {
        uint64_t known = 0;
        for (const Seen& seen : p.near.seen)
            known += seen.kind == WAKEFUL_EVENT_GAP ? seen.value : seen.kind == WAKEFUL_EVENT_PUBLISHED;
        return known == 1000;
    });
    assert(p.next(p.near, WAKEFUL_EVENT_GAP).name == "EUR");
    p.near.remove(WAKEFUL_SUBSCRIBER, "orders");
    assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHER_LOST).reason == "unregistered");
}

static wakeful_registration feed_end(wakeful_role role, uint64_t flags = 0, const char* channel = "orders") {
    static const wakeful_bytes all_topics = bytes("");
    auto end = registration(role, channel);
    if (role == WAKEFUL_SUBSCRIBER) end.filters = &all_topics, end.filter_count = 1;
    end.flags = flags;
    return end;
}

TEST(a_classic_end_turns_the_numbers_off) {
    for (const bool is_at_publisher : {true, false}) {
        const uint64_t classic = WAKEFUL_FLAG_CLASSIC;
        Pair p(feed_end(WAKEFUL_PUBLISHER, WAKEFUL_FLAG_REPORT_SUBSCRIBERS | (is_at_publisher ? classic : 0)),
               feed_end(WAKEFUL_SUBSCRIBER, is_at_publisher ? 0 : classic));
        assert(p.next(p.far, WAKEFUL_EVENT_SUBSCRIBERS).value == 1);
        OK(p.far.publish(p.orders, "EUR", "1.1"));
        const Seen record = p.next(p.near, WAKEFUL_EVENT_PUBLISHED);
        assert(record.payload == "1.1" && record.value == 0 && record.other_value == 0);
        if (is_at_publisher)
            FAILS(wakeful_last_sequence(p.far.get(), "orders", {}, nullptr, nullptr), INVALID, "numbers");
    }
}

TEST(a_subscriber_on_libzmq_must_be_numbered_like_its_publisher) {
    const auto numbered = feed_end(WAKEFUL_PUBLISHER, WAKEFUL_FLAG_NUMBERED);
    Pair unlike(numbered, feed_end(WAKEFUL_SUBSCRIBER), remote(nullptr), defaults(), libzmq());
    unlike.until([&] { return unlike.far.reach("orders", "EUR").subscribers == 1; });
    OK(unlike.far.publish(unlike.orders, "EUR", "1.1"));
    const Seen failed = unlike.next(unlike.near, WAKEFUL_EVENT_FAILED);
    assert(failed.reason == "numbered" && failed.text.find("set `numbered`") != std::string::npos);
    for (const Seen& seen : unlike.near.seen) assert(seen.kind != WAKEFUL_EVENT_PUBLISHED);

    Pair p(numbered, feed_end(WAKEFUL_SUBSCRIBER, WAKEFUL_FLAG_NUMBERED), remote(nullptr), defaults(), libzmq());
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);
    OK(p.far.publish(p.orders, "EUR", "1.1"));
    assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHED).value == 1);
}

TEST(a_subscriber_reads_another_channel_only_if_it_names_that) {
    auto copy = feed_end(WAKEFUL_SUBSCRIBER, 0, "copy");
    Pair mistaken(feed_end(WAKEFUL_PUBLISHER), copy);
    assert(mistaken.next(mistaken.near, WAKEFUL_EVENT_FAILED).text.find("`publisher_channel`") != std::string::npos);

    copy.publisher_channel = "orders";
    Pair p(feed_end(WAKEFUL_PUBLISHER), copy);
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);
    OK(p.far.publish(p.orders, "EUR", "1.1"));
    assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHED).topology == "copy");
}

TEST(a_publisher_limits_its_records_without_a_bound_on_its_queues) {
    auto publisher = feed_end(WAKEFUL_PUBLISHER);
    publisher.message_bytes_max = 4096;
    Pair p(publisher, feed_end(WAKEFUL_SUBSCRIBER));
    OK(p.far.publish(p.orders, "EUR", std::string(4093, 'x')));
    FAILS(p.far.publish(p.orders, "EUR", std::string(4094, 'x')), TOO_LARGE, "4096");
}

TEST(a_session_carries_requests_pushes_and_a_closing_notice) {
    Sessions p;
    const wakeful_entry entry{bytes("trace"), bytes("17")};
    auto login = packet("login", "{}");
    login.codec = WAKEFUL_CODEC_JSON, login.is_compressed = 1, login.metadata = &entry, login.metadata_count = 1;
    p.far.on_request = [&](const Event& event) {
        const wakeful_packet& got = *event.packet;
        assert(got.codec == WAKEFUL_CODEC_JSON && got.is_compressed && got.metadata_count == 1);
        assert(view(got.metadata->key) == "trace" && view(got.metadata->value) == "17");
        OK(p.far.claim(event).reply(packet("", "welcome")));
    };
    uint64_t id = 0;
    OK(p.near.request(p.dialled, login, 60s, &id));
    const Seen reply = p.next(p.near, WAKEFUL_EVENT_REPLIED);
    assert(reply.id == id && reply.payload == "welcome");
    p.far.on_request = [&](const Event& event) { OK(p.far.claim(event).fail("twice", "logged in already")); };
    OK(p.near.request(p.dialled, login, 60s));
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).payload.find("\"twice\"") != std::string::npos);

    FAILS(p.far.push(p.accepted, packet("", "x")), INVALID, "name");
    const std::string state(60'000, 'x');
    const auto tick = packet("tick", state);
    const uint64_t all[] = {p.dialled, p.accepted};
    size_t count = 0;
    OK(wakeful_push_many(p.far.get(), all, 2, &tick, &count));
    assert(count == 1 && p.next(p.near, WAKEFUL_EVENT_SESSION_MESSAGE).name == "tick");
    while (p.far.push(p.accepted, tick) == WAKEFUL_OK) assert(++count < 10'000);
    assert(p.next(p.far, WAKEFUL_EVENT_SESSION_WRITABLE).peer == p.accepted);
    while (--count > 0) assert(p.next(p.near, WAKEFUL_EVENT_SESSION_MESSAGE).payload == state);

    OK(wakeful_session_close(p.far.get(), p.accepted, WAKEFUL_CLOSE_IDLE, "good night"));
    const Seen closed = p.next(p.near, WAKEFUL_EVENT_SESSION_CLOSED);
    assert(closed.reason == "peerClosed" && closed.value == WAKEFUL_CLOSE_IDLE && closed.text == "good night");
    FAILS(p.near.push(p.dialled, tick), NOT_CONNECTED, "");
    p.far.remove(WAKEFUL_SESSION_LISTENER, "players");
    assert(p.next(p.near, WAKEFUL_EVENT_SESSION_FAILED).name == "players");
}

TEST(a_listener_and_a_dialler_of_one_name_are_removed_one_by_one) {
    for (const auto& [removed, kept] : {std::pair(WAKEFUL_SESSION_LISTENER, WAKEFUL_SESSION_DIALLER),
                                        std::pair(WAKEFUL_SESSION_DIALLER, WAKEFUL_SESSION_LISTENER)}) {
        Sessions p;
        auto listener = Sessions::end(WAKEFUL_SESSION_LISTENER);
        listener.bind = any_port;
        p.near.add(listener);
        p.near.remove(removed, "players");
        FAILS(wakeful_unregister(p.near.get(), removed, "players"), NOT_REGISTERED, "players");
        assert((p.near.push(p.dialled, packet("move", "north")) == WAKEFUL_OK) == (kept == WAKEFUL_SESSION_DIALLER));
        OK(wakeful_unregister(p.near.get(), kept, "players"));
    }
}

static wakeful_registration web_listener() {
    auto listener = registration(WAKEFUL_SESSION_LISTENER, "players");
    listener.bind = "ws://127.0.0.1:0";
    return listener;
}

// A client without an engine, on the loopback port of `bound`.
struct Socket {
    const int descriptor = socket(AF_INET, SOCK_STREAM, 0);
    bool is_connected;

    explicit Socket(const Bound& bound, std::string_view sent = "") {
        sockaddr_in to{};
        to.sin_family = AF_INET, to.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        to.sin_port = htons(static_cast<uint16_t>(std::stoi(bound.endpoint.substr(bound.endpoint.rfind(':') + 1))));
        is_connected = connect(descriptor, reinterpret_cast<sockaddr*>(&to), sizeof to) == 0;
        assert(sent.empty() || write(descriptor, sent.data(), sent.size()) == static_cast<ssize_t>(sent.size()));
    }
    ~Socket() { close(descriptor); }
};

TEST(a_websocket_session_shows_its_url_and_can_be_refused_in_http) {
    auto dialler = registration(WAKEFUL_SESSION_DIALLER, "players");
    dialler.path = "/game?room=7";
    Pair p(web_listener(), dialler);
    p.far.on_opened = [&](const Event& event) {
        assert(p.far.close_session(event.peer->id, WAKEFUL_CLOSE_CLIENT_CLOSE));
    };
    const Seen failed = p.next(p.near, WAKEFUL_EVENT_SESSION_FAILED);
    assert(failed.reason == "httpStatus" && failed.value == 403);
    p.far.on_opened = nullptr, p.far.seen.clear();
    const Seen dialled = p.next(p.near, WAKEFUL_EVENT_SESSION_OPENED);
    assert(dialled.endpoint == p.bound.endpoint && dialled.endpoint.rfind("ws://", 0) == 0);
    OK(p.near.push(dialled.peer, packet("move", "north")));
    const Seen move = p.next(p.far, WAKEFUL_EVENT_SESSION_MESSAGE);
    assert(move.payload == "north" && move.path == "/game" && move.query == "room=7" && move.origin.empty());
    assert(p.far.reset_session(move.peer) && !p.far.reset_session(move.peer));
    assert(p.next(p.near, WAKEFUL_EVENT_SESSION_CLOSED).reason == "disconnected");
}

TEST(a_listener_behind_a_load_balancer_knows_its_client_and_closes_its_port_in_a_drain) {
    Pair p;
    auto listener = web_listener();
    listener.flags = WAKEFUL_FLAG_PROXY_PROTOCOL | WAKEFUL_FLAG_TCP_HEALTH_CHECKS;
    listener.allow_origins = "null, https://game.example";
    listener.subprotocols = "game, binary", listener.input_budget_bytes = 1 << 20;
    const Bound bound = p.far.add(listener);
    const Socket browser(bound,
                         "PROXY TCP4 192.0.2.7 192.0.2.1 4000 80\r\n"
                         "GET /game HTTP/1.1\r\nHost: game\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
                         "Origin: https://game.example\r\nSec-WebSocket-Version: 13\r\n"
                         "Sec-WebSocket-Protocol: binary\r\n"
                         "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n");
    const Seen opened = p.next(p.far, WAKEFUL_EVENT_SESSION_OPENED);
    assert(opened.address == "192.0.2.7" && opened.port == 4000);
    assert(opened.origin == "https://game.example" && opened.query.empty() && opened.subprotocol == "binary");
    // This client never closes, so the time runs out.
    p.far.drain_sessions("players", 0s);
    const Seen drained = p.next(p.far, WAKEFUL_EVENT_SESSIONS_DRAINED);
    assert(drained.name == "players" && drained.value == 0 && !drained.is_complete && !Socket(bound).is_connected);
}

TEST(the_drain_of_a_listener_delivers_what_crosses_its_notice) {
    Sessions p;
    p.far.drain_sessions("players", forever);
    p.far.turn(p.far);
    OK(p.near.push(p.dialled, packet("move", "last")));
    const Seen drained = p.next(p.far, WAKEFUL_EVENT_SESSIONS_DRAINED);
    assert(drained.value == 1 && drained.is_complete);
    assert(p.next(p.far, WAKEFUL_EVENT_SESSION_MESSAGE).payload == "last");
    assert(p.next(p.far, WAKEFUL_EVENT_SESSION_CLOSED).reason == "drained");
    assert(p.next(p.near, WAKEFUL_EVENT_SESSION_CLOSED).value == WAKEFUL_CLOSE_DRAIN);
}

TEST(a_session_ends_without_a_login_and_then_without_use) {
    auto listener = web_listener(), dialler = registration(WAKEFUL_SESSION_DIALLER, "players");
    listener.login_time_max = 10'000'000, listener.idle_time_max = 50'000'000;
    listener.ping_time_apart = 20'000'000, listener.silence_time_max = 60'000'000'000;
    Pair p(listener, dialler);
    const Seen first = p.next(p.far, WAKEFUL_EVENT_SESSION_CLOSED);
    assert(first.reason == "notLoggedIn" && !p.far.mark_logged_in(first.peer));
    p.far.on_opened = [&](const Event& event) { assert(p.far.mark_logged_in(event.peer->id)); };
    assert(p.next(p.far, WAKEFUL_EVENT_SESSION_CLOSED).reason == "idle");
}

TEST(a_client_that_falls_behind_gets_the_newest_state) {
    Sessions p;
    // Together these exceed what the kernel and the queue take.
    const int states = 1000;
    const auto state = [](int number) { return std::to_string(number) + std::string(60'000, ' '); };
    for (int number = 0; number < states; number++) {
        const std::string text = state(number);
        size_t accepted = 1;
        OK(number < states / 2 ? p.far.push_latest(p.accepted, packet("state", text))
                               : p.far.push_latest_many(&p.accepted, 1, packet("state", text), &accepted));
        assert(accepted == 1);
    }
    int arrived = 1;
    while (std::stoi(p.next(p.near, WAKEFUL_EVENT_SESSION_MESSAGE).payload) != states - 1) arrived++;
    assert(arrived < states / 2);
}

extern "C" int __sanitizer_install_malloc_and_free_hooks(void (*)(const volatile void*, size_t),
                                                         void (*)(const volatile void*));
static thread_local size_t allocations;

TEST(a_record_needs_no_allocation) {
    __sanitizer_install_malloc_and_free_hooks([](auto, size_t) { allocations++; }, [](auto) {});
    Sessions sessions;
    Node node;
    const wakeful_served served{"matches", 100};
    auto own = registration(WAKEFUL_MESH_NODE, "lobby", "own");
    own.serves = &served, own.serve_count = 1;
    node.add(own);
    auto matches = Target::channel("lobby", "matches");
    assert(allocations > 0);
    const auto pass = [&](Node& to, wakeful_event_kind kind) {
        sessions.near.flush(), sessions.far.flush();
        for (int turns = 0, seen = 0; !seen; turns++) {
            assert(turns < 2000);
            to.wait(10ms);
            to.turn([&](const Event& event) {
                if (event.kind != kind) return;
                seen++;
                if (kind == WAKEFUL_EVENT_REQUEST || kind == WAKEFUL_EVENT_SESSION_REQUEST) to.token = to.claim(event);
            });
        }
    };
    const wakeful_bytes parts[40]{};
    for (int round = 0; round < 200; round++) {
        // The first rounds grow the buffers.
        if (round == 100) allocations = 0;
        matches.set_key(round % 2 ? "odd" : "even");
        OK(node.send(matches, {parts, 40}));
        pass(node, WAKEFUL_EVENT_MESSAGE);
        OK(node.request(matches, "x", 60s));
        pass(node, WAKEFUL_EVENT_REQUEST);
        OK(node.token.reply("y"));
        pass(node, WAKEFUL_EVENT_REPLIED);
        OK(sessions.near.request(sessions.dialled, packet("move", "x"), 60s));
        pass(sessions.far, WAKEFUL_EVENT_SESSION_REQUEST);
        OK(sessions.far.token.reply(packet("", "y")));
        pass(sessions.near, WAKEFUL_EVENT_REPLIED);
    }
    assert(allocations == 0);
}

TEST(an_engine_on_the_direct_transport_meets_one_on_libzmq) {
    auto config = defaults();
    config.transport = WAKEFUL_TRANSPORT_LIBZMQ + 1;
    wakeful_engine* made = nullptr;
    FAILS(wakeful_engine_new(&config, &made), INVALID, "transport: 3");
    config.transport = WAKEFUL_TRANSPORT_DIRECT;
    Pair p(Pair::server(), Pair::client(), remote(nullptr), config, libzmq());
    p.next(p.near, WAKEFUL_EVENT_READY);
    OK(p.near.send(p.orders, "order"));
    assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == "order");
}

TEST(under_a_strict_budget_a_turn_without_time_delivers_one_event) {
    auto config = defaults();
    config.strict_budget = 1;
    config.reserve_connections = 10;
    Pair p(Pair::server(), Pair::client(), remote(nullptr), defaults(), config);
    p.next(p.near, WAKEFUL_EVENT_READY);
    for (int count = 0; count < 3; ++count) OK(p.near.request(p.orders, "order", 1ns));
    int completed = 0;
    while (completed < 3) {
        const int before = completed;
        const auto report = p.near.turn_for(
            0ms, [&](const wakeful::Event& event) { completed += event.kind == WAKEFUL_EVENT_UNANSWERED; });
        assert(completed <= before + 1 && report.was_overdue == 0 && (report.work_left == 1 || completed == 3));
    }
}

TEST(the_last_event_says_whether_a_drain_was_complete) {
    for (const bool is_answered : {true, false}) {
        Pair p;
        p.ask();
        p.far.drain(is_answered ? 20s : 0s);
        if (is_answered) OK(p.far.token.reply("answer"));
        const Seen stopped = p.next(p.far, WAKEFUL_EVENT_STOPPED);
        assert(stopped.is_complete == is_answered && stopped.value == !is_answered);
    }
}

TEST(a_deferred_reply_leaves_with_a_flush) {
    Pair p;
    p.ask();
    OK(p.far.token.reply("answer"));
    assert(p.far.next_due() == 0s);
    p.far.flush();
    for (int turns = 0; p.near.seen.empty() || p.near.seen.back().kind != WAKEFUL_EVENT_REPLIED; turns++) {
        assert(turns < 20);
        p.near.wait(1s);
        p.near.turn(p.near);
    }
}

TEST(another_thread_ends_a_wait_and_a_waker_may_outlive_its_engine) {
    std::optional<Engine> engine(std::in_place);
    const Waker waker = engine->waker();
    std::thread other([waker] { waker.wake(); });
    engine->wait();
    other.join();
    waker.wake();
    pollfd own{engine->descriptor(), POLLIN, 0};
    assert(poll(&own, 1, 0) == 1);
    engine.reset();
    waker.wake();
}

TEST(a_client_without_servers_follows_a_name_and_keeps_its_peer_when_another_does_not_resolve) {
    Pair p;
    p.near.remove(WAKEFUL_CLIENT, "orders");
    p.next(p.far, WAKEFUL_EVENT_LOST);
    auto client = Pair::client();
    client.flags = WAKEFUL_FLAG_SERVERS_LATER;
    p.near.add(client);
    const std::string name = "tcp://localhost" + p.bound.endpoint.substr(p.bound.endpoint.rfind(':'));
    // The unknown name of an interface fails without a query to a name server.
    const wakeful_remote names[] = {remote(name.c_str()), remote("tcp://[fe80::1%no-such]:1"), remote("tcp://a")};
    FAILS(wakeful_follow_names(p.near.get(), WAKEFUL_CLIENT, "orders", names, 3, 0), INVALID, "needs a port");
    FAILS(wakeful_follow_names(p.near.get(), WAKEFUL_SERVER, "orders", names, 1, 0), INVALID, "role");
    p.near.follow_names(WAKEFUL_CLIENT, "orders", names, 2);
    const Seen first = p.next(p.near, WAKEFUL_EVENT_NAMES), second = p.next(p.near, WAKEFUL_EVENT_NAMES);
    const auto& [found, failed] = first.reason == "resolved" ? std::pair(first, second) : std::pair(second, first);
    assert(found.name == "orders" && found.text.find(p.bound.endpoint) != std::string::npos);
    assert(failed.reason == "unresolved" && failed.text.find("no-such") != std::string::npos);
    assert(p.next(p.near, WAKEFUL_EVENT_READY).rid == "far");
    p.ask();
    p.near.follow_names(WAKEFUL_SUBSCRIBER, "absent", names, 1);
    assert(p.next(p.near, WAKEFUL_EVENT_NAMES).reason == "resolved");
    assert(p.next(p.near, WAKEFUL_EVENT_NAMES).reason == "refused");
}

TEST(a_sticky_follower_of_one_family_finds_its_server) {
    Pair p;
    p.near.remove(WAKEFUL_CLIENT, "orders");
    auto client = Pair::client();
    client.flags = WAKEFUL_FLAG_SERVERS_LATER | WAKEFUL_FLAG_STICKY_NAMES | WAKEFUL_FLAG_ONE_FAMILY;
    p.near.add(client);
    const std::string endpoint = "tcp://localhost" + p.bound.endpoint.substr(p.bound.endpoint.rfind(':'));
    const auto name = remote(endpoint.c_str());
    p.near.follow_names(WAKEFUL_CLIENT, "orders", &name, 1);
    assert(p.next(p.near, WAKEFUL_EVENT_NAMES).reason == "resolved");
    assert(p.next(p.near, WAKEFUL_EVENT_READY).rid == "far");
}

TEST(a_follower_of_one_family_finds_its_publisher) {
    Pair p;
    auto publisher = registration(WAKEFUL_PUBLISHER, "ticks"), subscriber = registration(WAKEFUL_SUBSCRIBER, "ticks");
    subscriber.flags = WAKEFUL_FLAG_FILTERS_LATER | WAKEFUL_FLAG_ONE_FAMILY;
    publisher.bind = any_port;
    const std::string bound = p.far.add(publisher).endpoint;
    p.near.add(subscriber);
    const std::string endpoint = "tcp://localhost" + bound.substr(bound.rfind(':'));
    const auto name = remote(endpoint.c_str());
    p.near.follow_names(WAKEFUL_SUBSCRIBER, "ticks", &name, 1);
    assert(p.next(p.near, WAKEFUL_EVENT_NAMES).reason == "resolved");
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);
}

TEST(a_subscriber_that_keeps_the_latest_counts_what_it_skips) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    const wakeful_bytes filter = bytes("EUR");
    publisher.flags = subscriber.flags = WAKEFUL_FLAG_KEEP_LATEST;
    subscriber.filters = &filter, subscriber.filter_count = 1;
    Pair p(publisher, subscriber);
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);
    p.far.batch([&] {
        for (const char* price : {"1.1", "1.2", "1.3"}) OK(p.far.publish(p.orders, "EUR", price));
    });
    assert(p.next(p.near, WAKEFUL_EVENT_GAP).value == 2 && p.next(p.near, WAKEFUL_EVENT_PUBLISHED).payload == "1.3");
    auto counters = sized<wakeful_counters>();
    OK(wakeful_read_counters(p.near.get(), &counters));
    assert(counters.published_skipped == 2);
}

TEST(a_late_subscriber_gets_the_retained_record_with_its_number) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    const wakeful_bytes filter = bytes("");
    publisher.retain_latest = 4096;
    subscriber.filters = &filter, subscriber.filter_count = 1;
    Pair p(publisher, subscriber);
    for (const char* topic : {"CHF", "EUR", "EUR"}) OK(p.far.publish(p.orders, topic, "1.1"));
    FAILS(p.far.publish(p.orders, "EUR", std::string(5000, 'x')), TOO_LARGE, "retained");
    assert(p.far.forget_retained("orders", "CHF") && !p.far.forget_retained("orders", "CHF"));
    const Seen record = p.next(p.near, WAKEFUL_EVENT_PUBLISHED);
    uint64_t run = 0;
    assert(p.far.last_sequence("orders", "EUR", &run) == 2);
    assert(record.name == "EUR" && record.value == 2 && record.other_value == run);
}

TEST(a_subscriber_catches_up_and_then_holds_up_a_publisher_that_refuses_to_drop) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    publisher.queue_bytes_max = 2 << 20;
    subscriber.flags = WAKEFUL_FLAG_FILTERS_LATER | WAKEFUL_FLAG_REPORT_CAUGHT_UP;
    Pair p(publisher, subscriber);
    assert(p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP).value == 0);
    OK(wakeful_add_filter(p.near.get(), "orders", bytes("EUR")));
    const Seen added = p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP);
    assert(added.value == 1 && added.name == "EUR");

    const std::string large(500'000, 'x');
    uint64_t accepted = 0;
    while (accepted < 200 && p.far.try_publish(p.orders, "EUR", large) == WAKEFUL_OK) accepted++;
    FAILS(p.far.try_publish(p.orders, "EUR", large), WOULD_BLOCK, "full");
    assert(p.next(p.far, WAKEFUL_EVENT_WRITABLE).name == "orders");
    for (uint64_t n = 1; n <= accepted; n++) assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHED).value == n);
}

TEST(a_publisher_waits_for_its_required_subscriber_which_can_pause) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    publisher.require_subscribers = 1;
    subscriber.flags = WAKEFUL_FLAG_FILTERS_LATER | WAKEFUL_FLAG_REPORT_CAUGHT_UP | WAKEFUL_FLAG_BACKPRESSURE;
    Pair p(publisher, subscriber);
    uint64_t run = 0;
    p.far.last_sequence("orders", "EUR", &run);
    assert(p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP).other_value == run);
    FAILS(p.far.try_publish(p.orders, "EUR", "early"), WOULD_BLOCK, "");
    OK(wakeful_add_filter(p.near.get(), "orders", bytes("EUR")));
    p.next(p.far, WAKEFUL_EVENT_WRITABLE);
    p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP);

    p.near.set_registration_paused(WAKEFUL_SUBSCRIBER, "orders", true);
    p.near.seen.clear();
    const std::string large(500'000, 'x');
    uint64_t accepted = 0;
    for (; accepted < 10; accepted++) {
        OK(p.far.try_publish(p.orders, "EUR", large));
        p.far.turn_for(2ms, p.far);
        p.near.turn_for(2ms, p.near);
    }
    assert(p.near.seen.empty());
    p.near.set_registration_paused(WAKEFUL_SUBSCRIBER, "orders", false);
    for (uint64_t n = 1; n <= accepted; n++) assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHED).value == n);
}

TEST(a_subscriber_drains_by_itself_and_its_host_goes_on_publishing) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    subscriber.flags = WAKEFUL_FLAG_FILTERS_LATER | WAKEFUL_FLAG_REPORT_CAUGHT_UP | WAKEFUL_FLAG_BACKPRESSURE;
    Pair p(publisher, subscriber);
    p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP);
    OK(wakeful_add_filter(p.near.get(), "orders", bytes("EUR")));
    p.next(p.near, WAKEFUL_EVENT_CAUGHT_UP);
    publisher.bind = any_port;
    p.near.add(publisher);

    for (int n = 0; n < 100; n++) OK(p.far.try_publish(p.orders, "EUR", "raw"));
    p.near.drain_registration(WAKEFUL_SUBSCRIBER, "orders", forever);
    for (uint64_t n = 1; n <= 100; n++) assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHED).value == n);
    const Seen drained = p.next(p.near, WAKEFUL_EVENT_DRAINED);
    assert(drained.name == "orders" && drained.other_value == WAKEFUL_SUBSCRIBER && drained.value == 1);
    assert(drained.is_complete);
    OK(p.near.publish(p.orders, "EUR", "cooked"));
}

TEST(a_publisher_listens_at_further_endpoints) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    subscriber.flags = WAKEFUL_FLAG_FILTERS_LATER;
    const std::string path = "ipc://@wakeful-further-" + std::to_string(getpid());
    const char* further[] = {path.c_str(), nullptr};
    publisher.bind = any_port;
    publisher.also_bind = further;
    publisher.also_bind_count = 1;
    Pair p(publisher, subscriber);
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);
    OK(wakeful_unregister(p.near.get(), WAKEFUL_SUBSCRIBER, "orders"));
    const wakeful_remote to = remote(path.c_str());
    subscriber.remotes = &to;
    subscriber.remote_count = 1;
    p.near.add(subscriber);
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);

    publisher.also_bind_count = 2;
    FAILS(wakeful_register(p.near.get(), &publisher, nullptr, nullptr), NULL, "also_bind");
    publisher.role = WAKEFUL_SERVER;
    FAILS(wakeful_register(p.near.get(), &publisher, nullptr, nullptr), INVALID, "also_bind");
}

TEST(a_target_names_one_server) {
    Pair p;
    FAILS(p.near.send(Target::server("orders", "other"), "x"), NOT_CONNECTED, "");
    OK(p.near.send(Target::server("orders", "far"), "y"));
    assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == "y");
}

TEST(a_session_has_a_round_trip_after_its_first_pong) {
    Pair p(registration(WAKEFUL_SESSION_LISTENER, "players"), registration(WAKEFUL_SESSION_DIALLER, "players"));
    const uint64_t dialled = p.next(p.near, WAKEFUL_EVENT_SESSION_OPENED).peer;
    p.until([&] { return p.near.round_trip(dialled) > 0s; });
    uint64_t time = 0;
    FAILS(wakeful_session_round_trip(p.far.get(), dialled, &time), GONE, "session");
}

TEST(a_record_that_is_larger_than_a_ring_passes_through_shared_memory) {
    auto sharing = defaults();
    sharing.shared_memory_bytes_max = 1 << 20;
    sharing.ring_bytes = 1 << 16;
    auto server = Pair::server();
    server.bind = "ipc://*";
    Pair p(server, Pair::client(), remote(nullptr), sharing, sharing);
    p.next(p.near, WAKEFUL_EVENT_READY);
    const std::string large(500'000, 'x');
    OK(p.near.send(p.orders, large));
    assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == large);
    assert(p.far.snapshot().find("shared memory") != std::string::npos);
}
