"""Each topology and sessions, with secrets, TLS, drains, metrics and logs."""

import array
import logging
import socket
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, pair, running, until

import wakeful as w

TRANSPORTS = pytest.mark.parametrize("transport", ["direct", "libzmq"])


@TRANSPORTS
@pytest.mark.parametrize("thread", [False, True])
def test_a_request_waits_for_its_server_and_gets_its_parts_back(make: Make, transport: str, thread: bool) -> None:
    server, client = make(transport=transport, thread=thread), make(transport=transport, thread=thread)
    client.connect("orders", server.serve("orders", ANY, rid="s0"))
    large = bytes(range(256)) * 8192
    with running(server):
        assert client.request("orders", b"one").parts == (b"one",)
        reply = client.request("orders", bytearray(b"a"), b"", memoryview(b"b-c")[::2], array.array("B", [100]))
        assert (reply.parts, reply.data) == ((b"a", b"", b"bc", b"d"), b"abcd")
        assert client.request("orders", large).data == large
    assert until(client, w.Ready).peer.rid == b"s0"


def test_a_host_name_is_looked_up(make: Make) -> None:
    server, client = make(), make()
    client.connect("orders", server.serve("orders", ANY).replace("127.0.0.1", "localhost"))
    with running(server):
        assert client.request("orders", b"hi").data == b"hi"


def test_a_subscriber_of_one_family_dials_ipv4_first(make: Make) -> None:
    publisher, subscriber = make(thread=True), make(thread=True)
    endpoint = publisher.bind_publisher("prices", ANY)
    subscriber.subscribe("prices", endpoint.replace("127.0.0.1", "localhost"), one_family=True)
    assert until(subscriber, w.PublisherReady) == w.PublisherReady("prices", endpoint)


def test_only_debug_lines_show_a_host_name_or_its_address(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "wakeful")
    server, client = make(), make()
    client.connect("orders", server.serve("orders", ANY).replace("127.0.0.1", "localhost"))
    with running(server):
        client.request("orders", b"hi")
    client.close()
    lines = caplog.record_tuples
    assert {level for _, level, text in lines if "localhost" in text or "127.0.0.1" in text} == {logging.DEBUG}
    assert ("wakeful.names", logging.INFO, "client of orders: a host name has resolved") in lines


def test_messages_go_both_ways_and_events_match(make: Make) -> None:
    server, client = pair(make)
    client.send("orders", b"hi")
    match until(server, w.Message):
        case w.Message(b"hi", peer=peer, channel="orders"):
            assert (peer.rid, peer.address, peer.topology) == (b"client", "127.0.0.1", "orders")
            server.send(peer, b"ho")
        case other:
            pytest.fail(repr(other))
    assert until(client, w.Message).data == b"ho"
    eventually(lambda: client.unconfirmed == 0)
    assert server.disconnect(peer)
    assert until(server, w.Lost).peer in {peer}
    with pytest.raises(w.NoRouteError):
        server.send(peer, b"late")


def test_each_submitted_request_ends_as_an_event(make: Make) -> None:
    server, client = pair(make)
    request = client.submit("orders", b"1")
    asked = until(server, w.Request)
    assert asked.time_left is not None and 0 < asked.time_left <= 10 and not asked.is_expired
    assert asked.reply(b"yes")
    with pytest.raises(w.StateError):
        asked.reply(b"again")
    assert until(client, w.Reply).request == request

    client.submit("orders", b"2")
    until(server, w.Request).decline("NotFound")
    error = until(client, w.RequestFailed).error
    assert (type(error), error.reason) == (w.DeclinedError, "NotFound")

    request = client.submit("orders", b"3", timeout=1000)
    asked = until(server, w.Request)
    assert client.cancel(request)
    assert until(client, w.RequestFailed).error.reason == "cancelled"
    eventually(lambda: asked.is_expired)

    with pytest.raises(TimeoutError) as raised:
        client.request("orders", b"4", timeout=0.01)
    assert raised.type is w.RequestTimeoutError


def test_a_request_that_is_dropped_or_left_is_declined(make: Make) -> None:
    server, client = pair(make)
    client.submit("orders", b"dropped", timeout=1000)
    until(server, w.Request)
    assert until(client, w.RequestFailed).error.reason == "InternalFailure"
    client.submit("orders", b"left", timeout=1000)
    with until(server, w.Request) as kept:
        pass
    assert until(client, w.RequestFailed).error.reason == "InternalFailure"
    assert kept.data == b"left"


def test_a_reply_that_is_too_large_can_be_replaced(make: Make) -> None:
    server, client = make(thread=True), make(thread=True)
    client.connect("orders", server.serve("orders", ANY), message_bytes_max=4096)
    client.submit("orders", b"?")
    request = until(server, w.Request)
    with pytest.raises(w.TooLargeError):
        request.reply(bytes(5000))
    request.reply(b"short")
    assert until(client, w.Reply).data == b"short"


@TRANSPORTS
def test_a_mesh_is_called_by_channel_key_and_node(make: Make, transport: str) -> None:
    one, two = make(transport=transport), make(transport=transport)
    bound = one.join("lobby", rid="one", listen=(ANY, ANY), serves="matches")
    assert bound and two.join("lobby", rid="two", peers=bound[0]) is None

    def answer(event: w.Event) -> None:
        if isinstance(event, w.Request):
            event.reply(f"{event.channel}".encode())

    with running(one, answer):
        assert two.request(w.Target("matches", mesh="lobby"), b"").data == b"matches"
        assert two.request(w.Target("matches", mesh="lobby", key=b"k"), b"").data == b"matches"
        assert two.request(w.Target(mesh="lobby", node="one"), b"").data == b"None"


@TRANSPORTS
def test_a_subscriber_gets_the_topics_of_its_filters(make: Make, transport: str) -> None:
    publisher, subscriber = make(transport=transport, thread=True), make(transport=transport, thread=True)
    endpoint = publisher.bind_publisher("prices", ANY, numbered=transport == "libzmq")
    subscriber.subscribe("prices", endpoint, numbered=transport == "libzmq", filters=b"EUR")
    assert until(subscriber, w.PublisherReady) == w.PublisherReady("prices", endpoint)
    publisher.publish("prices", b"GBP", b"1")
    publisher.publish("prices", b"EUR/USD", b"2", b"3")
    record = until(subscriber, w.Published)
    assert (record.channel, record.topic, record.parts) == ("prices", b"EUR/USD", (b"2", b"3"))
    assert subscriber.add_filter("prices", b"GBP") and subscriber.remove_filter("prices", b"EUR")
    publisher.unregister("publisher", "prices")
    assert until(subscriber, w.PublisherLost).reason == "orderly"


@pytest.mark.parametrize("scheme", ["tcp", "ws"])
def test_a_session_carries_requests_errors_and_pushes(make: Make, scheme: str) -> None:
    gateway, player = make(thread=True), make(thread=True)
    player.dial_session("bot", gateway.listen_sessions("players", f"{scheme}://127.0.0.1:0"))
    dialled, accepted = until(player, w.SessionOpened).session, until(gateway, w.SessionOpened).session
    assert dialled.is_dialled and accepted.address[0] == "127.0.0.1" and gateway.mark_logged_in(accepted)
    packet = w.Packet("move", b"{}", codec="json", metadata={"trace": b"7"})
    # A reply has no name on the wire.
    reply = w.Packet("", b"{}", codec="json", metadata={"trace": b"7"})
    with running(gateway):
        assert player.request(dialled, packet) == reply
        request = player.submit(dialled, packet)
        assert until(player, w.SessionReply) == w.SessionReply(request, reply)
    player.submit(dialled, packet)
    until(gateway, w.SessionRequest).fail("denied", "not you")
    error = until(player, w.RequestFailed).error
    assert isinstance(error, w.SessionFailedError) and (error.reason, error.message) == ("denied", "not you")
    assert str(error) == "denied: not you"
    player.submit(dialled, packet, timeout=1000)
    until(gateway, w.SessionRequest)
    assert until(player, w.RequestFailed).error.reason == "InternalFailure"
    player.send(dialled, packet)
    assert until(gateway, w.SessionMessage) == w.SessionMessage(accepted, packet)
    assert gateway.push([accepted], w.Packet("state", b"1"), latest=True) == 1
    assert until(player, w.SessionMessage).packet.payload == b"1"
    assert gateway.close_session(accepted, "bye")
    assert until(player, w.SessionClosed) == w.SessionClosed(dialled, "peerClosed", "bye")


def test_a_listener_accepts_a_subprotocol_and_resets_a_session(make: Make) -> None:
    gateway = make()
    endpoint = gateway.listen_sessions("web", "ws://127.0.0.1:0", subprotocols=["binary"], input_budget_bytes=1 << 20)
    with socket.create_connection(("127.0.0.1", int(endpoint.rsplit(":", 1)[1])), timeout=30) as client:
        client.sendall(
            b"GET / HTTP/1.1\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            b"Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: binary\r\n\r\n"
        )
        session = until(gateway, w.SessionOpened).session
        assert session.subprotocol == "binary" and gateway.reset_session(session)
        with pytest.raises(ConnectionResetError):
            while client.recv(4096):
                pass


@TRANSPORTS
def test_only_the_right_secret_connects(make: Make, transport: str) -> None:
    server, client = make(transport=transport), make(transport=transport, retry_wait_max=0.1)
    endpoint = server.serve("orders", ANY, secret=("a" * 32, "b" * 32))
    client.connect("orders", endpoint, secret="c" * 32)
    with running(server):
        assert until(client, w.Failed).reason == "secretRefused"
        client.set_secret("client", "orders", "b" * 32)
        assert client.request("orders", b"hi").data == b"hi"


def issue(folder: Path, name: str) -> tuple[bytes, bytes]:
    """Returns a self-signed certificate for loopback, and its key."""
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -subj /CN={name}"
    command += f" -addext subjectAltName=IP:127.0.0.1,DNS:{name}"
    made = subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return made.stdout, (folder / "key").read_bytes()


def test_tls_verifies_both_ends(make: Make, tmp_path: Path) -> None:
    (front, front_key), (robot, robot_key) = issue(tmp_path, "front"), issue(tmp_path, "robot")
    serving = w.Tls(certificate=front, key=front_key, authorities=robot)
    calling = w.Tls(certificate=robot, key=robot_key, authorities=front)
    server, client = make(tls=serving), make(retry_wait_max=0.1)
    client.connect("orders", server.serve("orders", ANY), tls=w.Tls(authorities=robot))
    sessions = server.listen_sessions("players", "wss://127.0.0.1:0", tls=serving)
    with running(server):
        assert "certificate" in until(client, w.Failed).text
        client.set_tls("client", "orders", calling)
        assert "front" in (until(client, w.Ready).peer.certificate_names or [])
        assert client.request("orders", b"hi").data == b"hi"
        client.dial_session("bot", sessions, tls=calling, path="/play")
        assert client.request(until(client, w.SessionOpened).session, w.Packet("a", b"b")).payload == b"b"


@pytest.mark.parametrize(("removed", "kept"), [("listener", "dialler"), ("dialler", "listener")])
def test_a_listener_and_a_dialler_of_one_name_end_one_by_one(make: Make, removed: Any, kept: Any) -> None:
    relay, player, game = make(thread=True), make(thread=True), make(thread=True)
    player.dial_session("game", relay.listen_sessions("game", ANY))
    relay.dial_session("game", game.listen_sessions("game", ANY))
    upstream = until(game, w.SessionOpened).session
    player.submit(until(player, w.SessionOpened).session, w.Packet("login", b""), timeout=PATIENCE)
    eventually(lambda: count(relay, "wakeful_replies_owed") == 1)
    relay.unregister(removed, "game")
    if kept == "listener":
        until(game, w.SessionClosed)
        assert until(relay, w.SessionRequest).reply(w.Packet("login", b"welcome"))
        until(player, w.SessionReply)
    else:
        until(player, w.SessionClosed)
        assert game.push([upstream], w.Packet("state", b"")) == 1
        assert until(relay, w.SessionMessage).packet.name == "state"
    with pytest.raises(w.RegisterError):
        relay.unregister(removed, "game")
    relay.unregister(kept, "game")


def test_libzmq_refuses_tls(tmp_path: Path) -> None:
    with w.Engine(transport="libzmq") as engine, pytest.raises(w.RegisterError, match="direct"):
        engine.connect("orders", "ipc:///no/such/socket", tls=w.Tls(authorities=issue(tmp_path, "front")[0]))


def test_a_drain_finishes_accepted_work_and_ends_the_iteration(make: Make) -> None:
    server, client = pair(make)
    client.submit("orders", b"first")
    request = until(server, w.Request)
    server.drain(30)
    assert not server.is_drain_complete()
    assert until(client, w.StateChanged).state == "draining"
    with pytest.raises(w.NoRouteError):
        client.send("orders", b"late", timeout=0)
    request.reply(b"done")
    assert until(client, w.Reply).data == b"done"
    assert list(server)[-1] == w.Stopped(0, 0, is_complete=True)
    assert server.is_drain_complete()
    assert until(client, w.Lost).reason == "orderly"


def test_one_registration_drains_and_another_takes_over(make: Make) -> None:
    server, client = pair(make)
    server.drain_registration("server", "orders", 30)
    assert until(server, w.Drained) == w.Drained("server", "orders", True)
    other = make()
    client.set_endpoints("client", "orders", [other.serve("orders", ANY)])
    with running(other):
        assert client.request("orders", b"hi").data == b"hi"


def test_metrics_and_logs_tell_of_a_loss(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "wakeful")
    server, client = pair(make)
    assert "orders" in server.snapshot() and server.metrics().endswith("# EOF\n")
    assert count(server, "wakeful_connections_lost_total") == 0
    client.close()
    until(server, w.Lost)
    assert count(server, "wakeful_connections_lost_total") == 1
    lines = [text for name, level, text in caplog.record_tuples if (name, level) == ("wakeful.connection", 20)]
    assert any("ready" in text for text in lines) and any("lost" in text for text in lines), lines


def test_a_late_subscriber_gets_the_retained_record_with_its_number(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, retain_latest=4096), make()
        for topic in (b"CHF", b"EUR", b"EUR"):
            feed.publish("prices", topic, b"1.1")
        with pytest.raises(w.SendError, match="retained"):
            feed.publish("prices", b"EUR", bytes(5000))
        assert feed.forget_retained("prices", b"CHF")
        trader.subscribe("prices", at)
        record = until(trader, w.Published)
        assert record.sequence is not None and record.sequence == feed.last_sequence("prices", b"EUR")
        assert (record.topic, record.sequence[1]) == (b"EUR", 2)


def test_a_target_names_one_server(make: Make) -> None:
    server, client = make(thread=True), make(thread=True)
    client.connect("books", server.serve("books", ANY, rid="first"))
    client.send(w.Target("books", server="first"), b"order")
    assert until(server, w.Message).data == b"order"
    with pytest.raises(w.NoRouteError):
        client.send(w.Target("books", server="second"), b"order", timeout=0)


def test_a_session_has_a_round_trip_after_its_first_pong(make: Make) -> None:
    gateway, player = make(thread=True), make(thread=True)
    player.dial_session("bot", gateway.listen_sessions("players", ANY, heartbeat=(0.02, 60)))
    session = until(gateway, w.SessionOpened).session
    eventually(lambda: 0 < (session.round_trip or 0) < 1)


def test_engines_that_sleep_exchange_large_records_through_shared_memory() -> None:
    def engine() -> w.Engine:
        return w.Engine(thread=True, shared_memory_bytes_max=1 << 20, ring_bytes=1 << 16)

    with engine() as server, engine() as client:
        client.connect("orders", server.serve("orders", "ipc://*"))
        until(client, w.Ready)
        client.send("orders", bytes(500_000))
        assert until(server, w.Message).data == bytes(500_000)
        assert ("shared memory" in server.snapshot()) == (sys.platform == "linux")
