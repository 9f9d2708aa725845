// Receipts, backlogs, and the pause and the drain of one registration.
#include "kit.hpp"

TEST(a_receipt_is_pending_then_handled_and_has_its_final_fate_at_the_loss) {
    Pair p;
    wakeful_receipt first, second;
    OK(p.near.send_with_receipt(p.orders, "1", &first));
    assert(first.number == 1 && p.near.fate(first) == WAKEFUL_FATE_PENDING);
    p.until([&] { return p.near.fate(first) == WAKEFUL_FATE_HANDLED; });
    const uint64_t request = p.ask();
    assert(p.near.peer_of_request(request) == first.peer);

    OK(p.near.send_with_receipt(p.orders, "2", &second));
    OK(wakeful_close(p.near.get(), second.peer));
    std::optional<wakeful_fate> fates[2];
    p.near.on_lost = [&](const Event&) { fates[0] = p.near.fate(first), fates[1] = p.near.fate(second); };
    const Seen lost = p.next(p.near, WAKEFUL_EVENT_LOST);
    assert(lost.peer == first.peer && lost.confirmed == 1 && lost.value == 1);
    assert(fates[0] == WAKEFUL_FATE_HANDLED && fates[1] == WAKEFUL_FATE_PENDING);
    assert(!p.near.fate(first) && !p.near.peer_of_request(request));
}

TEST(a_message_that_the_peer_has_discarded_is_doubted) {
    Pair p;
    p.far.set_state(WAKEFUL_STATE_ERROR);
    wakeful_receipt receipt;
    OK(p.near.send_with_receipt(p.orders, "1", &receipt));
    p.until([&] { return p.near.fate(receipt) != WAKEFUL_FATE_PENDING; });
    assert(p.near.fate(receipt) == WAKEFUL_FATE_DOUBTED && p.far.counters().work_refused == 1);
}

TEST(a_deferred_message_is_pending_until_its_host_confirms_it) {
    Pair p;
    wakeful_receipt first, second;
    OK(p.near.send_with_receipt(p.orders, "1", &first));
    OK(p.near.send_with_receipt(p.orders, "2", &second));
    p.near.flush();
    std::vector<uint64_t> ids;
    const auto defer = [&](const Event& event) {
        if (event.kind == WAKEFUL_EVENT_MESSAGE) ids.push_back(p.far.defer_confirmation(event));
    };
    for (int turns = 0; ids.size() < 2; p.far.wait(10ms), p.far.turn(defer)) assert(++turns < 2000);
    p.far.confirm(ids[0]);
    p.until([&] { return p.near.fate(first) == WAKEFUL_FATE_HANDLED; });
    assert(p.near.fate(second) == WAKEFUL_FATE_PENDING);
    p.far.confirm(ids[1], false);
    p.until([&] { return p.near.fate(second) == WAKEFUL_FATE_DOUBTED; });
    FAILS(wakeful_confirm(p.far.get(), ids[1], true), GONE, "message");
    OK(wakeful_confirm(p.far.get(), 0, true));
}

TEST(a_receipt_can_name_a_connection_before_its_first_event) {
    Pair p;
    p.near.add(registration(WAKEFUL_MESH_NODE, "lobby", "own"));
    wakeful_receipt receipt;
    OK(p.near.send_with_receipt(Target::node("lobby", "own"), "1", &receipt));
    assert(p.next(p.near, WAKEFUL_EVENT_MESSAGE).peer == receipt.peer);
}

TEST(a_peer_is_disconnected_ahead_of_the_backlog_of_a_paused_registration) {
    Pair p;
    p.far.set_registration_paused(WAKEFUL_SERVER, "orders", true);
    for (int sent = 0; sent < 3; sent++) OK(p.near.send(p.orders, "x"));
    p.near.flush();
    for (uint32_t turns = 0, held = 0; (held += p.far.turn(p.far).held) < 3; p.far.wait(10ms)) assert(++turns < 2000);
    p.near.stop(p.near);
    const Seen gone = p.next(p.far, WAKEFUL_EVENT_DISCONNECTED);
    assert(gone.rid == "near" && gone.value == 3 && !gone.reason.empty() && !gone.text.empty());
    OK(wakeful_close(p.far.get(), gone.peer));
    assert(p.next(p.far, WAKEFUL_EVENT_LOST).unhandled == 3 && p.far.counters().unhandled == 3);
    FAILS(wakeful_set_registration_paused(p.far.get(), WAKEFUL_CLIENT, "orders", true), NOT_REGISTERED, "orders");
}

TEST(one_registration_drains_and_resumes_while_its_host_serves) {
    Pair p;
    p.ask();
    p.far.drain_registration(WAKEFUL_SERVER, "orders", 0s);
    const Seen early = p.next(p.far, WAKEFUL_EVENT_DRAINED);
    assert(early.name == "orders" && early.other_value == WAKEFUL_SERVER && early.value == 0);
    assert(p.next(p.near, WAKEFUL_EVENT_STATE_CHANGED).value == WAKEFUL_STATE_DRAINING);
    p.far.drain_registration(WAKEFUL_SERVER, "orders", forever);
    OK(p.far.token.reply("last"));
    assert(p.next(p.far, WAKEFUL_EVENT_DRAINED).value == 1);
    p.far.resume_registration(WAKEFUL_SERVER, "orders");
    assert(p.next(p.near, WAKEFUL_EVENT_STATE_CHANGED).value == WAKEFUL_STATE_SERVING);
    FAILS(wakeful_drain_registration(p.near.get(), WAKEFUL_CLIENT, "orders", 0), INVALID, "does not apply");
}

TEST(a_moved_key_waits_for_its_old_owner) {
    const wakeful_served matches{"matches", 100};
    auto far = registration(WAKEFUL_MESH_NODE, "lobby", "far"), near = registration(WAKEFUL_MESH_NODE, "lobby", "near");
    far.bind_completion = any_port, far.serves = near.serves = &matches, far.serve_count = near.serve_count = 1;
    near.flags = WAKEFUL_FLAG_KEEP_KEY_ORDER;
    Pair p(far, near);
    OK(wakeful_set_weight(p.near.get(), "matches", 0));
    p.next(p.near, WAKEFUL_EVENT_READY);
    p.orders = Target::channel("lobby", "matches");
    p.orders.set_key("match");
    p.ask();
    OK(wakeful_set_weight(p.near.get(), "matches", 100));
    p.far.set_state(WAKEFUL_STATE_DRAINING);
    p.next(p.near, WAKEFUL_EVENT_STATE_CHANGED);
    FAILS(p.near.send(p.orders, "next"), WOULD_BLOCK, "");
    OK(p.far.token.reply("done"));
    p.next(p.near, WAKEFUL_EVENT_WRITABLE);
    OK(p.near.send(p.orders, "next"));
}

TEST(a_server_at_the_limit_of_its_client_counts_as_full) {
    auto client = Pair::client();
    client.requests_per_member_max = 1;
    Pair p(Pair::server(), client);
    p.next(p.near, WAKEFUL_EVENT_READY);
    p.ask();
    FAILS(p.near.request(p.orders, "next", 60s), WOULD_BLOCK, "");
    OK(p.near.send(p.orders, "a message"));
    OK(p.far.token.reply("done"));
    p.next(p.near, WAKEFUL_EVENT_WRITABLE);
    p.ask();
}

TEST(a_client_bounds_its_queue_in_bytes) {
    const auto accepted = [](uint64_t queue_bytes_max) {
        auto client = Pair::client();
        client.queue_bytes_max = queue_bytes_max;
        Pair p(Pair::server(), client);
        p.next(p.near, WAKEFUL_EVENT_READY);
        int sent = 0;
        while (p.near.send(p.orders, std::string(100'000, 'x')) == WAKEFUL_OK) assert(++sent < 1000);
        return sent;
    };
    // The default is 8 MiB.
    assert(accepted(1) < 5 && accepted(0) > 80 && accepted(0) < 90 && accepted(UINT64_MAX) > 100);
}

TEST(a_publisher_knows_its_reach_and_is_disconnected_ahead_of_its_records) {
    auto publisher = registration(WAKEFUL_PUBLISHER, "orders"), subscriber = registration(WAKEFUL_SUBSCRIBER, "orders");
    const wakeful_bytes filter = bytes("EUR");
    subscriber.filters = &filter, subscriber.filter_count = 1;
    Pair p(publisher, subscriber);
    p.until([&] { return p.far.reach("orders", "EUR/USD").subscribers == 1; });
    assert(p.far.reach("orders", "USD").subscribers == 0 && p.far.sockets().open > 0);
    auto reach = sized<wakeful_reach>();
    FAILS(wakeful_read_reach(p.far.get(), "other", {}, &reach), NOT_REGISTERED, "other");
    FAILS(wakeful_read_reach(Engine(libzmq()).get(), "orders", {}, &reach), UNSUPPORTED, "direct");

    FAILS(wakeful_send_beacon(p.far.get(), "other"), NOT_REGISTERED, "");
    p.far.send_beacon("orders");
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_READY);

    OK(p.far.publish(p.orders, "EUR", "1"));
    p.next(p.near, WAKEFUL_EVENT_PUBLISHED);
    // A turn takes at most 64 of them.
    for (int sent = 0; sent < 500; sent++) OK(p.far.publish(p.orders, "EUR", "1"));
    p.far.stop(p.far);
    for (int turns = 0; p.far.sockets().open > 0; p.far.wait(10ms), p.far.turn(p.far)) assert(++turns < 2000);
    assert(p.next(p.near, WAKEFUL_EVENT_PUBLISHER_DISCONNECTED).endpoint == p.bound.endpoint);
    p.next(p.near, WAKEFUL_EVENT_PUBLISHER_LOST);
}

TEST(recommending_changes_nothing) {
    auto config = libzmq();
    config.connections_max = 7;
    const auto before = config, zeroed = defaults(), given = recommended();
    OK(wakeful_recommend(&config));
    assert(std::memcmp(&config, &before, sizeof config) == 0 && std::memcmp(&given, &zeroed, sizeof given) == 0);
    FAILS(wakeful_recommend(nullptr), NULL, "config");
}

TEST(a_server_skips_a_cancelled_request_unless_its_flags_say_otherwise) {
    for (const bool sheds : {true, false}) {
        auto server = Pair::server();
        if (!sheds) server.flags = WAKEFUL_FLAG_NO_SHED_LOAD;
        Pair p(server, Pair::client());
        p.next(p.near, WAKEFUL_EVENT_READY);
        OK(wakeful_set_paused(p.far.get(), true));
        uint64_t id = 0;
        OK(p.near.request(p.orders, "cancelled", 60s, &id));
        OK(wakeful_flush(p.near.get()));
        OK(wakeful_cancel(p.near.get(), id));
        OK(p.near.request(p.orders, "wanted", 60s, &id));
        // The turn that reports the end also sends the cancellation, which the paused server then reads.
        p.next(p.near, WAKEFUL_EVENT_UNANSWERED);
        p.far.wait(1s);
        p.far.turn(p.far);
        OK(wakeful_set_paused(p.far.get(), false));
        assert(p.next(p.far, WAKEFUL_EVENT_REQUEST).payload == (sheds ? "wanted" : "cancelled"));
    }
    auto both = Pair::server();
    both.bind = any_port, both.flags = WAKEFUL_FLAG_SHED_LOAD | WAKEFUL_FLAG_NO_SHED_LOAD;
    FAILS(wakeful_register(Engine().get(), &both, nullptr, nullptr), INVALID, "excludes");
}
