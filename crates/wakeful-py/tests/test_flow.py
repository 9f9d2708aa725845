"""The bounds of the inbox: who is slowed, what is counted, and that nothing else is lost."""

from kit import ANY, Make, count, eventually, pair, running, until

import wakeful as w

KIB = bytes(1024)


def fill(sender: w.Engine, to: str | w.Peer) -> int:
    """Sends numbered messages until no room comes, and returns their number."""
    for number in range(50_000):
        try:
            sender.send(to, b"%d" % number, KIB, timeout=0.2)
        except w.WouldBlockError:
            return number
    raise AssertionError("the sender was never slowed")


def test_a_consumer_that_takes_nothing_stops_its_sender_and_loses_nothing(make: Make) -> None:
    server, client = pair(make)
    sent = fill(client, "orders")
    assert [int(until(server, w.Message).parts[0]) for _ in range(sent)] == list(range(sent))
    assert until(client, w.Writable).channel == "orders"


def test_a_client_that_takes_nothing_stops_its_server_and_still_gets_a_reply(make: Make) -> None:
    server, client = pair(make)
    client.send("orders", b"hello")
    sent = fill(server, until(server, w.Message).peer)
    with running(server):
        assert client.request("orders", b"behind the backlog").data == b"behind the backlog"
        assert [int(until(client, w.Message).parts[0]) for _ in range(sent)] == list(range(sent))


def test_a_gateway_with_a_full_inbox_gets_the_replies_of_its_back(make: Make) -> None:
    (gateway, client), back = pair(make, inbox_records_max=4), make()
    gateway.connect("back", back.serve("back", ANY))
    requests = {client.submit("orders", b"%d" % number, timeout=60): b"%d" % number for number in range(200)}
    with running(back):
        for _ in requests:
            request = until(gateway, w.Request)
            request.reply(gateway.request("back", request.data).data)
    assert {(reply := until(client, w.Reply)).request: reply.data for _ in requests} == requests


def test_replies_wait_for_a_caller_that_does_not_turn(make: Make) -> None:
    server, client = make(thread=True, queue_frames_max=2), make()
    client.connect("orders", server.serve("orders", ANY))
    for number in range(50):
        client.submit("orders", b"%d" % number, timeout=60)
    client.flush()
    for request in [until(server, w.Request) for _ in range(50)]:
        assert request.reply(request.data, KIB * 200)
    assert sorted(int(until(client, w.Reply).parts[0]) for _ in range(50)) == list(range(50))


def test_the_replies_to_requests_that_were_taken_are_all_kept(make: Make) -> None:
    server, client = make(thread=True, queue_frames_max=2), make()
    client.connect("orders", server.serve("orders", ANY))
    for _ in range(50):
        client.submit("orders", b"", timeout=60)
    client.flush()
    requests, large = [until(server, w.Request) for _ in range(50)], KIB * 8192
    assert all(request.reply(large) for request in requests)
    assert all(len(until(client, w.Reply).data) == len(large) for _ in requests)


def test_a_request_waits_for_a_free_place(make: Make) -> None:
    server, client = make(), make(requests_max=1)
    client.connect("orders", server.serve("orders", ANY))
    with running(server):
        client.submit("orders", b"first")
        assert client.request("orders", b"second").data == b"second"


def test_the_end_of_a_burst_leaves_by_itself_with_a_thread(make: Make) -> None:
    server, client = pair(make)
    for _ in range(1000):
        client.send("orders", b"x")
    assert sum(len(until(server, w.Message).data) for _ in range(1000)) == 1000


def test_a_single_call_leaves_without_a_turn(make: Make) -> None:
    server, client = make(thread=True), make()
    client.connect("orders", server.serve("orders", ANY))
    client.send("orders", b"now")
    assert until(server, w.Message).data == b"now"


def test_published_records_beyond_the_ceiling_are_counted(make: Make) -> None:
    publisher, subscriber = make(thread=True), make(thread=True, inbox_records_max=1)
    subscriber.subscribe("prices", publisher.bind_publisher("prices", ANY))
    until(subscriber, w.PublisherReady)
    for _ in range(500):
        publisher.publish("prices", b"EUR", b"1")
    publisher.stop()
    # The loss follows the last record, and the snapshot shows it without taking an event.
    eventually(lambda: "ready 1" not in subscriber.snapshot() and "lost" in subscriber.snapshot().lower())
    # If the connection ends while records wait, the news of that overtakes them.
    events = [event for event in subscriber.turn() if not isinstance(event, w.PublisherDisconnected)]
    assert sum(isinstance(event, w.Published) for event in events) == 64
    assert events[64] == w.Dropped(published=436, other=0)


def test_a_drain_in_which_the_inbox_drops_records_is_incomplete(make: Make) -> None:
    publisher, subscriber = make(thread=True), make(thread=True, inbox_records_max=1)
    subscriber.subscribe("prices", publisher.bind_publisher("prices", ANY))
    until(subscriber, w.PublisherReady)
    subscriber.drain(None)
    for _ in range(500):
        publisher.publish("prices", b"EUR", b"1")
    publisher.stop()
    eventually(lambda: "ready 1" not in subscriber.snapshot() and "lost" in subscriber.snapshot().lower())
    subscriber.drain(30)
    *events, last = subscriber
    assert any(isinstance(event, w.Dropped) for event in events)
    assert last == w.Stopped(0, 0, is_complete=False) and not subscriber.is_drain_complete()


def test_a_session_that_floods_is_slowed_and_holds_up_no_neighbour(make: Make) -> None:
    gateway, greedy, modest = make(thread=True, inbox_records_max=1), make(thread=True), make(thread=True)
    endpoint = gateway.listen_sessions("players", ANY)
    greedy.dial_session("bot", endpoint)
    modest.dial_session("bot", endpoint)
    flooding, calm = until(greedy, w.SessionOpened).session, until(modest, w.SessionOpened).session
    for _ in range(100):
        greedy.push([flooding], w.Packet("flood", b""))
    eventually(lambda: count(gateway, "wakeful_session_received_packets_total") == 1)
    modest.send(calm, w.Packet("calm", b""))
    eventually(lambda: count(gateway, "wakeful_session_received_packets_total") == 2)
    names = [until(gateway, w.SessionMessage).packet.name for _ in range(101)]
    assert names == ["flood", "calm"] + ["flood"] * 99
