// Wrong calls fail with a status and a text, and change nothing.
#include "kit.hpp"

static_assert(!std::is_copy_constructible_v<Token> && !std::is_copy_assignable_v<Token>);
static_assert(std::is_nothrow_move_constructible_v<Token> && !std::is_copy_constructible_v<Engine>);

static void ignore(void*, wakeful_engine*, const Event*) {}

template <class... Arguments>
static void call_with_zeros(Status (*call)(wakeful_engine*, Arguments...)) {
    FAILS(call(nullptr, Arguments{}...), NULL, "engine is null");
    Engine engine;
    const Status status = call(engine.get(), Arguments{}...);
    assert(status != WAKEFUL_ERROR_PANIC);
    // Zero is a valid time, state and pressure.
    if ((std::is_pointer_v<Arguments> || ...)) assert(status != WAKEFUL_OK);
}

template <class... Arguments>
static void call_with_zeros(Status (*call)(Arguments...)) {
    FAILS(call(Arguments{}...), NULL, "is null");
}

TEST(every_function_refuses_null_pointers) {
    // The build takes this list from the header, so it misses no function.
    [](auto... calls) { (call_with_zeros(calls), ...); }(FUNCTIONS);
    FAILS(wakeful_set_logger(WAKEFUL_LOG_INFO, nullptr, nullptr), NULL, "on_log");
    OK(wakeful_engine_free(nullptr));
    wakeful_target_free(nullptr);
    wakeful_waker_free(nullptr);
}

TEST(a_bad_registration_names_its_field_and_leaves_the_name_free) {
    Engine engine;
    const auto add = [&](void (*change)(wakeful_registration&)) {
        auto end = Pair::server();
        end.bind = any_port;
        change(end);
        return wakeful_register(engine.get(), &end, nullptr, nullptr);
    };
    FAILS(add([](auto& end) { end.name = ""; }), INVALID, "name: ");
    FAILS(add([](auto& end) { end.name = "\xff"; }), INVALID, "utf-8");
    FAILS(add([](auto& end) { end.name = nullptr; }), NULL, "name");
    FAILS(add([](auto& end) { end.rid = {}; }), INVALID, "rid: ");
    FAILS(add([](auto& end) { end.rid.data = nullptr; }), NULL, "rid");
    FAILS(add([](auto& end) { end.bind = "5555"; }), INVALID, "bind: ");
    FAILS(add([](auto& end) { end.role = 99; }), INVALID, "role: 99");
    FAILS(add([](auto& end) { end.size = 0; }), INVALID, "size is 0");
    FAILS(add([](auto& end) { end.size = 12; }), INVALID, "size is 12");
    FAILS(add([](auto& end) { end.weight = 10001; }), INVALID, "weight");
    FAILS(add([](auto& end) { end.secret = ""; }), INVALID, "secret: ");
    FAILS(add([](auto& end) { end.public_key = "short"; }), INVALID, "public_key: ");
    FAILS(add([](auto& end) { end.allowed_count = 1; }), NULL, "allowed");
    FAILS(add([](auto& end) { end.flags = 1 << 30; }), INVALID, "unknown flag");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_NUMBERED; }), INVALID, "does not take");
    FAILS(add([](auto& end) { end.role = WAKEFUL_SESSION_LISTENER, end.rid = {}, end.secret = "s"; }), INVALID,
          "secret: this role");
    FAILS(add([](auto& end) { end.idle_time_max = 1; }), INVALID, "idle_time_max: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_PROXY_PROTOCOL; }), INVALID, "PROXY_PROTOCOL: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_KEEP_KEY_ORDER; }), INVALID, "KEY_ORDER: this role");
    FAILS(add([](auto& end) { end.requests_per_member_max = 1; }), INVALID, "per_member_max: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_STICKY_NAMES; }), INVALID, "STICKY_NAMES: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_ONE_FAMILY; }), INVALID, "ONE_FAMILY: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_CLASSIC; }), INVALID, "CLASSIC: this role");
    FAILS(add([](auto& end) { end.flags = WAKEFUL_FLAG_FILTERS_LATER; }), INVALID, "FILTERS_LATER: this role");
    FAILS(add([](auto& end) { end.publisher_channel = "a"; }), INVALID, "publisher_channel: this role");
    FAILS(add([](auto& end) { end.filters_max = 1; }), INVALID, "filters_max: this role");
    OK(add([](auto&) {}));
    FAILS(add([](auto&) {}), INVALID, "already has a server");
}

TEST(a_refused_feed_names_its_remedy_in_the_words_of_c) {
    Engine direct, foreign(libzmq());
    const wakeful_bytes all_topics = bytes("");
    const auto add = [&](Engine& engine, wakeful_role role, void (*change)(wakeful_registration&)) {
        auto end = registration(role, "ticks");
        if (role == WAKEFUL_PUBLISHER) end.bind = any_port;
        if (role == WAKEFUL_SUBSCRIBER) end.filters = &all_topics, end.filter_count = 1;
        change(end);
        return wakeful_register(engine.get(), &end, nullptr, nullptr);
    };
    FAILS(add(direct, WAKEFUL_SUBSCRIBER, [](auto& end) { end.filter_count = 0; }), INVALID,
          "an empty prefix in `filters` takes all topics, and WAKEFUL_FLAG_FILTERS_LATER");
    FAILS(add(direct, WAKEFUL_SUBSCRIBER, [](auto& end) { end.publisher_channel = ""; }), INVALID,
          "publisher_channel: ");
    FAILS(add(foreign, WAKEFUL_SUBSCRIBER, [](auto& end) { end.flags = WAKEFUL_FLAG_REPORT_CAUGHT_UP; }), INVALID,
          "on libzmq set WAKEFUL_FLAG_NUMBERED");
    for (const wakeful_role role : {WAKEFUL_PUBLISHER, WAKEFUL_SUBSCRIBER}) {
        FAILS(add(direct, role, [](auto& end) { end.flags = WAKEFUL_FLAG_CLASSIC | WAKEFUL_FLAG_NUMBERED; }), INVALID,
              "excludes");
        FAILS(add(direct, role, [](auto& end) { end.queue_records_max = 100; }), UNSUPPORTED, "set `queue_bytes_max`");
        FAILS(add(foreign, role, [](auto& end) { end.queue_bytes_max = 1 << 20; }), INVALID,
              "needs `message_bytes_max`");
        OK(add(direct, role, [](auto& end) { end.queue_bytes_max = 1 << 20; }));
        OK(add(foreign, role, [](auto& end) { end.queue_bytes_max = 1 << 20, end.message_bytes_max = 4096; }));
    }
}

TEST(each_setting_of_a_session_reaches_the_engine_under_its_name) {
    Engine engine;
    const wakeful_remote to = remote("ws://127.0.0.1:1");
    const auto add = [&](wakeful_role role, void (*change)(wakeful_registration&)) {
        auto end = registration(role, "players");
        if (role == WAKEFUL_SESSION_LISTENER) end.bind = any_port;
        if (role == WAKEFUL_SESSION_DIALLER) end.remotes = &to, end.remote_count = 1;
        change(end);
        return wakeful_register(engine.get(), &end, nullptr, nullptr);
    };
    const auto listener = WAKEFUL_SESSION_LISTENER, dialler = WAKEFUL_SESSION_DIALLER;
    for (const wakeful_role role : {listener, dialler}) {
        FAILS(add(role, [](auto& end) { end.handshake_time_max = 1; }), INVALID, "handshake_time_max is 1");
        FAILS(add(role, [](auto& end) { end.unsent_bytes_max = 1; }), INVALID, "unsent_bytes_max is 1");
        FAILS(add(role, [](auto& end) { end.bytes_per_second_min = 1; }), INVALID, "bytes_per_second_min is 1");
    }
    FAILS(add(listener, [](auto& end) { end.queue_budget_bytes = 1; }), INVALID, "queue_budget_bytes is 1");
    FAILS(add(listener, [](auto& end) { end.login_time_max = 1; }), INVALID, "login_time_max is 1");
    FAILS(add(listener, [](auto& end) { end.idle_time_max = 1; }), INVALID, "idle_time_max is 1");
    FAILS(add(listener, [](auto& end) { end.sessions_per_address_max = 1 << 20; }), INVALID, "address_max is 1048576");
    FAILS(add(listener, [](auto& end) { end.sessions_per_address_max = 1ULL << 32; }), INVALID, "too large");
    FAILS(add(listener, [](auto& end) { end.path = "/"; }), INVALID, "path: this role");
    FAILS(add(dialler, [](auto& end) { end.path = "game"; }), INVALID, "path");
    FAILS(add(dialler, [](auto& end) { end.login_time_max = 1; }), INVALID, "login_time_max: this role");
    FAILS(wakeful_drain_sessions(engine.get(), "players", 0), NOT_REGISTERED, "players");
}

TEST(a_bad_config_names_its_field_and_shows_a_time_as_a_time) {
    auto slow = defaults(), unknown = defaults();
    slow.receiving_time_max = 1'000'000'000, unknown.flush = WAKEFUL_FLUSH_IMMEDIATE + 1;
    wakeful_engine* made = nullptr;
    FAILS(wakeful_engine_new(&slow, &made), INVALID, "receiving_time_max is 1s; it must be 100µs to 100ms");
    FAILS(wakeful_engine_new(&unknown, &made), INVALID, "flush: 3");
}

TEST(structs_of_an_older_or_newer_header_work) {
    struct {
        wakeful_config known;
        uint64_t later;
    } newer{};
    newer.known.size = sizeof newer, newer.later = 1;
    wakeful_engine* made = nullptr;
    FAILS(wakeful_engine_new(&newer.known, &made), INVALID, "does not know");
    newer.later = 0;
    Engine engine(newer.known);

    newer.known.share_bytes_max = 1;
    FAILS(wakeful_engine_new(&newer.known, &made), INVALID, "share_bytes_max is 1");
    assert(!made);
    newer.known.size = offsetof(wakeful_config, share_bytes_max);
    Engine older(newer.known);

    wakeful_report report{offsetof(wakeful_report, bytes), 7, 7, 7, 7, 7, 7, 7};
    OK(wakeful_turn(engine.get(), ignore, nullptr, &report));
    assert(report.size == offsetof(wakeful_report, bytes) && report.held == 0 && report.bytes == 7);

    const struct {
        uint32_t size, object_role;
        const char* endpoint;
    } two[] = {{sizeof *two, 0, "ipc://first"}, {sizeof *two, 0, "ipc://second"}};
    auto client = Pair::client();
    client.remotes = reinterpret_cast<const wakeful_remote*>(two), client.remote_count = 2;
    older.add(client);
    assert(older.snapshot().find("ipc://second") != std::string::npos);
}

TEST(bad_parts_send_nothing) {
    Pair p;
    const wakeful_bytes null{nullptr, 1}, negative{"x", SIZE_MAX}, many[300]{};
    const auto try_all = [&] {
        FAILS(p.near.send(p.orders, {nullptr, 1}), NULL, "parts");
        FAILS(p.near.send(p.orders, {nullptr, 0}), INVALID, "at least one part");
        FAILS(p.near.send(p.orders, {&null, 1}), NULL, "a part");
        FAILS(p.near.send(p.orders, {&negative, 1}), INVALID, "negative");
        FAILS(p.near.send(p.orders, {many, 256}), TOO_LARGE, "256 parts");
        FAILS(p.near.send(p.orders, {many, 300}), TOO_LARGE, "300 parts");
        FAILS(p.near.send(Target::channel("other"), "x"), NOT_REGISTERED, "no client");
    };
    try_all();
    p.near.batch(try_all);
    OK(p.near.send(p.orders, {many, 255}));
    assert(p.next(p.far, WAKEFUL_EVENT_MESSAGE).payload == std::string(254, '|'));
}

TEST(a_callback_cannot_turn_or_free_its_engine) {
    Pair p;
    wakeful_engine* engine = p.far.get();
    const auto try_all = [&] {
        const char* text = nullptr;
        FAILS(wakeful_turn(engine, ignore, nullptr, nullptr), IN_CALLBACK, "inside a callback");
        FAILS(wakeful_turn_for(engine, 1, ignore, nullptr, nullptr), IN_CALLBACK, "");
        FAILS(wakeful_wait(engine, WAKEFUL_FOREVER), IN_CALLBACK, "");
        FAILS(wakeful_stop(engine, ignore, nullptr), IN_CALLBACK, "");
        FAILS(wakeful_unregister(engine, WAKEFUL_SERVER, "orders"), IN_CALLBACK, "");
        FAILS(wakeful_metrics(engine, &text), IN_CALLBACK, "");
        FAILS(wakeful_engine_free(engine), IN_CALLBACK, "");
    };
    p.far.batch(try_all);
    p.far.on_request = [&](const Event& event) {
        p.far.batch(try_all);
        try_all();
        OK(p.far.reply(event, "still here"));
    };
    p.ask();
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).payload == "still here");
}

TEST(a_token_works_once_and_only_on_its_engine) {
    Pair p;
    uint64_t token = 0;
    p.far.on_request = [&](const Event& event) { token = event.id; };
    p.ask();
    FAILS(wakeful_claim(p.far.get(), token), GONE, "token");
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).reason == "NotConfigured");

    const wakeful_bytes many[256]{};
    p.far.on_request = [&](const Event& event) {
        FAILS(wakeful_reply(p.far.get(), token, nullptr, 0), GONE, "token");
        FAILS(p.far.reply(event, {many, 256}), TOO_LARGE, "");
        OK(wakeful_claim(p.far.get(), token = event.id));
        FAILS(wakeful_claim(p.far.get(), token), GONE, "token");
    };
    const uint64_t request = p.ask();
    FAILS(wakeful_reply(p.near.get(), token, nullptr, 0), GONE, "token");
    FAILS(wakeful_cancel(p.near.get(), token), GONE, "request");
    FAILS(wakeful_reply(p.far.get(), token, many, 256), TOO_LARGE, "");
    FAILS(wakeful_decline(p.far.get(), token, 13), INVALID, "reason: 13");
    OK(wakeful_reply(p.far.get(), token, nullptr, 0));
    FAILS(wakeful_reply(p.far.get(), token, nullptr, 0), GONE, "token");
    FAILS(wakeful_forget(p.far.get(), token), GONE, "token");
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).id == request && !p.near.cancel(request));
}

TEST(a_token_declines_when_it_is_dropped_and_may_outlive_its_engine) {
    Token kept;
    {
        Pair p;
        p.ask();
        p.far.token = {};
        assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).value == WAKEFUL_DECLINE_INTERNAL_FAILURE);
        p.ask();
        kept = std::move(p.far.token);
        assert(kept && !p.far.token);
    }
    assert(!kept && !kept.status());
    FAILS(kept.reply("late"), NULL, "engine");
}

TEST(an_exception_of_a_handler_comes_out_of_the_turn_and_the_engine_goes_on) {
    Pair p;
    p.far.on_request = [](const Event&) { Target::channel(""); };
    try {
        p.ask();
        assert(false);
    } catch (const Error& error) {
        assert(error.status() == WAKEFUL_ERROR_INVALID && std::strstr(error.what(), "empty"));
    }
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).value == WAKEFUL_DECLINE_INTERNAL_FAILURE);
}

// Turns until a handler has thrown.
static void catch_one(Pair& p) {
    try {
        p.until([] { return false; });
    } catch (int) {
    }
}

TEST(a_handler_that_throws_keeps_its_answer_and_its_claim) {
    Pair p;
    p.far.on_request = [&](const Event& event) {
        if (view(event.parts[0]) == "now") OK(p.far.reply(event, "now"));
        if (view(event.parts[0]) == "later") p.far.token = p.far.claim(event);
        throw 1;
    };
    OK(p.near.request(p.orders, "now", 60s));
    catch_one(p);
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).payload == "now");
    OK(p.near.request(p.orders, "later", 60s));
    catch_one(p);
    OK(p.far.token.reply("later"));
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).payload == "later");
}

TEST(a_handler_that_throws_after_a_refused_reply_declines_as_internal) {
    Pair p;
    p.far.on_request = [&](const Event& event) {
        const wakeful_bytes nowhere{nullptr, 1};
        FAILS(p.far.reply(event, {&nowhere, 1}), NULL, "a part");
        const std::vector<wakeful_bytes> too_many(256);
        FAILS(p.far.reply(event, {too_many.data(), too_many.size()}), TOO_LARGE, "256");
        throw 1;
    };
    OK(p.near.request(p.orders, "x", 60s));
    catch_one(p);
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).value == WAKEFUL_DECLINE_INTERNAL_FAILURE);
}

TEST(the_request_of_a_session_fails_as_internal_if_its_handler_throws) {
    Sessions p;
    p.far.on_request = [](const Event&) { throw 1; };
    OK(p.near.request(p.dialled, packet("login", ""), 60s));
    catch_one(p);
    assert(p.next(p.near, WAKEFUL_EVENT_DECLINED).payload.find("InternalFailure") != std::string::npos);
}

TEST(the_longest_times_do_not_overflow) {
    Pair p;
    OK(p.near.request(p.orders, "x", forever));
    p.near.turn_for(forever, p.near);
    p.next(p.far, WAKEFUL_EVENT_REQUEST);
    OK(wakeful_relocate(p.far.get(), WAKEFUL_FOREVER - 1));
    OK(p.far.token.reply("y"));
    assert(p.next(p.near, WAKEFUL_EVENT_REPLIED).payload == "y");
    p.next(p.far, WAKEFUL_EVENT_STOPPED);
}
