"""Published records behind the inbox, and a publisher that waits."""

import asyncio
import select
import socket
import time
from contextlib import ExitStack
from itertools import takewhile

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w

RECEIVED = "wakeful_received_records_total"


def test_a_large_replay_fits_the_inbox_and_caught_up_follows_it(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True, retain_latest=1 << 30), make(thread=True)
        for topic in range(76_000):
            feed.publish("prices", b"t%d" % topic)
        trader.subscribe("prices", at, numbered=True, report_caught_up=True, filters=b"t")
        eventually(lambda: count(trader, RECEIVED) >= 76_000)
        events = iter(trader)
        assert isinstance(next(events), w.PublisherReady)
        assert all(isinstance(next(events), w.Published) for _ in range(76_000))
        assert next(events) == w.CaughtUp("prices", at, None)
        trader.add_filter("prices", b"u")
        assert next(events) == w.CaughtUp("prices", at, b"u")


def test_what_a_bounded_inbox_drops_is_one_gap_for_each_topic(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True), make(thread=True, inbox_records_max=1)
        trader.subscribe("prices", at, numbered=True)
        until(trader, w.PublisherReady)
        for number in range(164):
            feed.publish("prices", b"%d" % (number % 2))
        feed.drain(PATIENCE)
        eventually(lambda: count(trader, "wakeful_connections_lost_total") == 1)
    assert until(trader, w.Dropped).published == 100
    assert [until(trader, w.Gap) for _ in range(2)] == [w.Gap("prices", at, topic, 50) for topic in (b"0", b"1")]


def test_a_publisher_on_libzmq_can_neither_wait_nor_mark_its_state(make: Make) -> None:
    with w.Engine(transport="libzmq", thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True), make()
        trader.subscribe("prices", at, numbered=True, report_caught_up=True)
        assert until(trader, w.CatchUpUnsupported).endpoint == at
        with pytest.raises(w.SendError, match="direct"):
            feed.publish_wait("prices", b"EUR")


def test_publish_wait_times_out_behind_a_frozen_subscriber_and_loses_nothing(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True, queue_records_max=10), make()
        trader.subscribe("prices", at, numbered=True, queue_records_max=2)
        until(trader, w.PublisherReady)
        with pytest.raises(w.WouldBlockError):
            for _ in range(1000):
                feed.publish_wait("prices", b"EUR", bytes(100_000), timeout=0.1)
        assert ", full" in feed.snapshot()
        run, accepted = feed.last_sequence("prices", b"EUR") or (0, 0)
        assert accepted > 10
        assert all(until(trader, w.Published).sequence == (run, 1 + number) for number in range(accepted))


def test_an_async_publisher_goes_at_the_pace_of_its_subscriber(make: Make) -> None:
    async def main() -> None:
        async with w.AsyncEngine() as feed:
            at, trader = feed.bind_publisher("prices", ANY, numbered=True, queue_records_max=2), make()
            trader.subscribe("prices", at, numbered=True, queue_records_max=2)
            await asyncio.to_thread(until, trader, w.PublisherReady)
            calls = [feed.publish_wait("prices", b"EUR", bytes(100_000), timeout=PATIENCE) for _ in range(300)]
            reading = asyncio.to_thread(lambda: [until(trader, w.Published) for _ in range(300)])
            await asyncio.gather(*calls, reading)
            assert count(feed, "wakeful_published_dropped_total") == 0

    asyncio.run(main())


def test_a_flood_of_gaps_loses_none_and_displaces_no_other_event(make: Make) -> None:
    topics = 70_000
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True), make(thread=True)
        trader.subscribe("prices", at, numbered=True, report_caught_up=True)
        until(trader, w.CaughtUp)
        for topic in range(topics):
            feed.publish_wait("prices", b"%d" % topic, timeout=PATIENCE)
        for _ in range(topics):
            until(trader, w.Published)
        trader.set_endpoints("subscriber", "prices", [])
        until(trader, w.PublisherLost)
        for topic in range(topics):
            feed.publish("prices", b"%d" % topic)
        trader.set_endpoints("subscriber", "prices", [at])
        eventually(lambda: count(trader, "wakeful_published_missed_total") == topics)
        feed.drain(PATIENCE)
        eventually(lambda: count(trader, "wakeful_connections_lost_total") == 2)
    kinds = [type(event) for event in takewhile(lambda event: not isinstance(event, w.PublisherLost), trader)]
    assert (kinds.count(w.Gap), kinds.count(w.Dropped)) == (topics, 0)


def test_no_record_overtakes_an_older_one_of_another_connection() -> None:
    with ExitStack() as stack:
        feed, trader = (stack.enter_context(w.Engine(thread=True)) for _ in range(2))
        port = int(feed.bind_publisher("prices", ANY, numbered=True).rpartition(":")[2])
        relays = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]
        endpoints = [f"tcp://127.0.0.1:{relay.getsockname()[1]}" for relay in relays]
        trader.subscribe("prices", endpoints, numbered=True, keep_latest=True)
        paths = []
        for relay in relays:
            relay.settimeout(PATIENCE)
            near = stack.enter_context(relay.accept()[0])
            far = stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            paths.append({near: far, far: near})
        first, second = paths
        # The paths must stall, because a lost publisher's records are never replaced.
        # A standby takes over after 6 s of silence.
        for ends, seconds in [(first, 0.5), (first | second, 0.5), (second, 6.6), (first, 6.6)]:
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline:
                feed.publish("prices", b"EUR")
                while ready := select.select(list(ends), [], [], 0.05)[0]:
                    ends[ready[0]].sendall(ready[0].recv(1 << 16))
        records = [event for event in trader.turn() if isinstance(event, w.Published)]
        assert records[-1].sequence == feed.last_sequence("prices", b"EUR")
        assert len(records) == 3


@pytest.mark.parametrize("transport", ["libzmq", "direct"])
def test_a_publisher_listens_at_each_endpoint_of_a_list(make: Make, transport: str) -> None:
    camera = make(transport=transport, thread=True)
    camera.bind_publisher("other", ANY)
    with pytest.raises(ValueError, match="bind"):
        camera.bind_publisher("frames", [])
    endpoints = camera.bind_publisher("frames", ["ipc://*", ANY], numbered=True)
    assert [each[:3] for each in endpoints] == ["ipc", "tcp"]
    viewers = [make(), make()]
    for viewer, endpoint in zip(viewers, endpoints, strict=True):
        viewer.subscribe("frames", endpoint, numbered=True)
        until(viewer, w.PublisherReady)
    camera.publish("frames", "front", b"pixels")
    assert [until(viewer, w.Published).data for viewer in viewers] == [b"pixels"] * 2
