"""The engine's rules hold for what waits in the inbox."""

import time
from collections.abc import Callable
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w

ENDS: dict[str, Callable[[w.Engine], object]] = {
    "drain": lambda server: server.drain(0),
    "registration": lambda server: server.drain_registration("server", "orders"),
    "unregister": lambda server: server.unregister("server", "orders"),
    "stop": lambda server: server.stop(),
    "close": lambda server: server.close(),
    "hasty close": lambda server: server.close(0),
}


def with_requests(make: Make, transport: str = "direct", **options: Any) -> tuple[w.Engine, w.Engine]:
    """Returns a server with three requests in its inbox, and their client."""
    server, client = make(thread=True, transport=transport), make(thread=True)
    client.connect("orders", server.serve("orders", ANY, **options))
    for _ in range(3):
        client.submit("orders", b"", timeout=PATIENCE)
    eventually(lambda: count(server, "wakeful_replies_owed") == 3)
    return server, client


def reasons(client: w.Engine) -> set[str]:
    errors = [until(client, w.RequestFailed).error for _ in range(3)]
    return {error.reason for error in errors if isinstance(error, w.DeclinedError)}


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
@pytest.mark.parametrize("end", ENDS)
def test_each_end_declines_the_requests_in_the_inbox(make: Make, transport: str, end: str) -> None:
    server, client = with_requests(make, transport)
    ENDS[end](server)
    assert reasons(client) == {"ShuttingDown"}
    assert server.closed or not any(isinstance(event, w.Request) for event in server.turn())


def test_a_request_that_has_waited_too_long_in_the_inbox_is_declined(make: Make) -> None:
    server, client = with_requests(make, request_wait_max=1)
    time.sleep(1.1)
    assert not any(isinstance(event, w.Request) for event in server.turn())
    assert reasons(client) == {"CapacityExceeded"}


def test_a_drain_fails_the_request_of_a_session_in_the_inbox(make: Make) -> None:
    server, client = make(thread=True), make(thread=True)
    client.dial_session("panel", server.listen_sessions("panels", ANY))
    session = until(client, w.SessionOpened).session
    client.submit(session, w.Packet("ask", b""), timeout=PATIENCE)
    eventually(lambda: count(server, "wakeful_session_received_packets_total") == 1)
    server.drain_registration("listener", "panels")
    assert until(client, w.RequestFailed).error.reason == "ShuttingDown"


@pytest.mark.parametrize("classic", [False, True])
def test_the_inbox_keeps_only_the_newest_record_of_each_topic(make: Make, classic: bool) -> None:
    camera, viewer = make(thread=True), make(thread=True)
    at = camera.bind_publisher("frames", ANY, classic=classic, keep_latest=True, report_subscribers=True)
    viewer.subscribe("frames", at, keep_latest=True)
    until(camera, w.Subscribers)
    camera.publish("frames", b"other", b"x")
    for number in range(20):
        camera.publish("frames", b"front", bytes([number]))
        eventually(lambda: count(viewer, "wakeful_received_records_total") == number + 2)  # noqa: B023
    assert count(viewer, "wakeful_published_skipped_total") == 19
    events = [event for event in viewer.turn() if isinstance(event, w.Published | w.Gap)]
    seen = [(event.topic, event.missed if isinstance(event, w.Gap) else event.data) for event in events]
    assert seen == [(b"other", b"x"), *[(b"front", 19)] * (not classic), (b"front", bytes([19]))]


def test_a_plain_engine_catches_up_before_it_yields_a_record_that_has_waited(make: Make) -> None:
    camera, viewer = make(thread=True), make()
    viewer.subscribe("poses", camera.bind_publisher("poses", ANY), keep_latest=True)
    until(viewer, w.PublisherReady)
    events = (event for event in viewer if isinstance(event, w.Published))
    for topic in range(50):
        camera.publish("poses", bytes([topic]), b"old")
    camera.flush()
    assert next(events).data == b"old"
    for number in range(400):
        camera.publish("poses", bytes([number % 50]), b"new" if number >= 350 else b"older")
    camera.flush()

    def is_new() -> bool:
        time.sleep(0.11)
        return next(events).data == b"new"

    # One turn for each record would take thirty of them to get there.
    assert any(is_new() for _ in range(8))


def feed(make: Make, **options: Any) -> tuple[w.Engine, Callable[[bytes, bytes], None]]:
    """Returns a viewer, and a call that publishes a record and waits until the viewer's engine has it."""
    camera, viewer = make(thread=True), make(thread=True, **options)
    viewer.subscribe("frames", camera.bind_publisher("frames", ANY), keep_latest=True)
    until(viewer, w.PublisherReady)

    def publish(topic: bytes, data: bytes) -> None:
        before = count(viewer, "wakeful_received_records_total")
        camera.publish("frames", topic, data)
        eventually(lambda: count(viewer, "wakeful_received_records_total") > before)

    return viewer, publish


def test_a_retained_record_that_comes_again_while_it_waits_is_neither_doubled_nor_a_gap(make: Make) -> None:
    camera, viewer = make(thread=True), make(thread=True)
    at = camera.bind_publisher("frames", ANY, retain_latest=4096)
    camera.publish("frames", b"t", b"1")
    viewer.subscribe("frames", at, keep_latest=True, filters="t")
    eventually(lambda: count(viewer, "wakeful_received_records_total") == 1)
    assert viewer.remove_filter("frames", "t") and viewer.add_filter("frames", "t")
    eventually(lambda: count(viewer, "wakeful_received_records_total") == 2)
    assert [type(event) for event in viewer.turn()] == [w.PublisherReady, w.Published]
    assert count(viewer, "wakeful_published_skipped_total") == 0


def test_a_record_without_a_number_is_replaced_and_follows_its_gap(make: Make) -> None:
    (viewer, publish), topic = feed(make), bytes(256)
    for data in (b"1", b"2"):
        publish(topic, data)
    eventually(lambda: count(viewer, "wakeful_published_missed_total") == 1)
    gap, record = viewer.turn()
    assert isinstance(gap, w.Gap) and (gap.topic, gap.missed) == (topic, 1)
    assert isinstance(record, w.Published) and (record.data, record.sequence) == (b"2", None)


def test_a_record_follows_its_gap_although_newer_ones_keep_coming(make: Make) -> None:
    viewer, publish = feed(make)
    events = iter(viewer)
    for data in (b"1", b"2"):
        publish(b"t", data)
    assert isinstance(next(events), w.Gap)
    publish(b"t", b"3")
    assert [event.data for event in viewer.turn() if isinstance(event, w.Published)] == [b"2", b"3"]


def test_the_loss_of_one_publisher_leaves_the_records_of_another_replaceable(make: Make) -> None:
    (viewer, publish), other = feed(make), make(thread=True)
    viewer.subscribe("other", other.bind_publisher("other", ANY))
    until(viewer, w.PublisherReady)
    publish(b"t", b"old")
    other.close()
    eventually(lambda: count(viewer, "wakeful_connections_lost_total") == 1)
    publish(b"t", b"new")
    assert [event.data for event in viewer.turn() if isinstance(event, w.Published)] == [b"new"]


def test_records_that_grow_as_they_replace_each_other_keep_to_the_ceiling(make: Make) -> None:
    viewer, publish = feed(make, inbox_bytes_max=1000)
    for data in (b"", bytes(30_000)):
        for topic in range(10):
            publish(bytes([topic]), data)
    assert sum(len(event.data) for event in viewer.turn() if isinstance(event, w.Published)) == 90_000
