"""Published records behind the inbox, and a publisher that waits."""

import asyncio
import select
import socket
import time
from contextlib import ExitStack
from itertools import takewhile
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w

RECEIVED = "wakeful_received_records_total"


def test_a_large_replay_fits_the_inbox_and_caught_up_follows_it(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, retain_latest=1 << 30), make(thread=True)
        for topic in range(76_000):
            feed.publish("prices", b"t%d" % topic)
        trader.subscribe("prices", at, report_caught_up=True, filters=b"t")
        eventually(lambda: count(trader, RECEIVED) >= 76_000)
        events = iter(trader)
        assert isinstance(next(events), w.PublisherReady)
        assert all(isinstance(next(events), w.Published) for _ in range(76_000))
        assert next(events) == w.CaughtUp("prices", at, None)
        trader.add_filter("prices", b"u")
        assert next(events) == w.CaughtUp("prices", at, b"u")


def test_what_a_bounded_inbox_drops_is_one_gap_for_each_topic(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY), make(thread=True, inbox_records_max=1)
        trader.subscribe("prices", at)
        until(trader, w.PublisherReady)
        for number in range(164):
            feed.publish("prices", b"%d" % (number % 2))
        feed.drain(PATIENCE)
        eventually(lambda: count(trader, "wakeful_connections_lost_total") == 1)
    assert until(trader, w.Dropped).published == 100
    assert [until(trader, w.Gap) for _ in range(2)] == [w.Gap("prices", at, topic, 50) for topic in (b"0", b"1")]


def test_with_nothing_set_records_and_gaps_add_up(make: Make) -> None:
    feed, trader = make(thread=True), make()
    trader.subscribe("prices", feed.bind_publisher("prices", ANY))
    until(trader, w.PublisherReady)
    for _ in range(100):
        feed.publish("prices", b"EUR", bytes(1 << 20))
    feed.drain(PATIENCE)
    known = missed = 0
    for event in takewhile(lambda event: not isinstance(event, w.PublisherLost), trader):
        if isinstance(event, w.Gap):
            known, missed = known + event.missed, missed + event.missed
        elif isinstance(event, w.Published):
            known += 1
            assert event.sequence and event.sequence[1] == known
    assert known == 100 and missed > 0


@pytest.mark.parametrize("classic", [False, True])
def test_dropped_records_without_a_number_share_one_gap_unless_the_feed_is_classic(make: Make, classic: bool) -> None:
    feed, trader = make(thread=True), make(thread=True, inbox_records_max=1)
    at = feed.bind_publisher("prices", ANY, report_subscribers=True)
    trader.subscribe("prices", at, classic=classic)
    until(feed, w.Subscribers)
    for number in range(164):
        feed.publish("prices", bytes([number]) * 256)
    feed.drain(PATIENCE)
    eventually(lambda: count(trader, "wakeful_connections_lost_total") == 1)
    events = [event for event in trader.turn() if isinstance(event, w.Published | w.Dropped | w.Gap)]
    assert all(isinstance(event, w.Published) and event.sequence is None for event in events[:64])
    assert events[64:] == [w.Dropped(100, 0), *[w.Gap("prices", at, b"", 100)] * (not classic)]


def test_after_a_reconnect_a_retained_record_comes_again_with_its_sequence_and_no_gap(make: Make) -> None:
    feed, trader = make(thread=True), make()
    at = feed.bind_publisher("prices", ANY, retain_latest=4096)
    feed.publish("prices", b"EUR")
    trader.subscribe("prices", [], report_caught_up=True)
    for _ in range(2):
        trader.set_endpoints("subscriber", "prices", [at])
        ready, record = takewhile(lambda event: not isinstance(event, w.CaughtUp), trader)
        assert isinstance(ready, w.PublisherReady) and isinstance(record, w.Published)
        assert record.sequence == feed.last_sequence("prices", b"EUR")
        trader.set_endpoints("subscriber", "prices", [])
        until(trader, w.PublisherLost)


@pytest.mark.parametrize("options", [{"filters": []}, {"filters_later": True}])
def test_a_subscriber_can_begin_without_a_filter(make: Make, options: dict[str, Any]) -> None:
    feed, trader = make(thread=True), make()
    trader.subscribe("prices", feed.bind_publisher("prices", ANY), report_caught_up=True, **options)
    until(trader, w.CaughtUp)
    assert trader.add_filter("prices", "EUR")
    until(trader, w.CaughtUp)
    for topic in ("USD", "EUR"):
        feed.publish("prices", topic)
    assert until(trader, w.Published).topic == b"EUR"


def test_a_subscriber_reads_another_channel_only_if_it_names_that(make: Make) -> None:
    feed, trader = make(thread=True), make()
    at = feed.bind_publisher("prices", ANY, retain_latest=4096)
    feed.publish("prices", b"EUR")
    trader.subscribe("mistaken", at)
    assert "`publisher_channel`" in until(trader, w.Failed).text
    trader.subscribe("copy", at, publisher_channel="prices")
    assert until(trader, w.Published).channel == "copy"


def test_a_subscriber_that_cannot_agree_fails_at_a_numbered_publisher(make: Make) -> None:
    feed, trader = make(thread=True), make(transport="libzmq")
    at = feed.bind_publisher("prices", ANY, numbered=True, retain_latest=4096)
    feed.publish("prices", b"EUR")
    trader.subscribe("prices", at)
    first = next(event for event in trader if isinstance(event, w.Failed | w.Published))
    assert isinstance(first, w.Failed) and first.reason == "numbered" and "set `numbered`" in first.text


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_a_publisher_limits_its_records(make: Make, transport: str) -> None:
    feed = make(transport=transport)
    feed.bind_publisher("prices", ANY, message_bytes_max=4096, queue_bytes_max=1 << 20)
    feed.publish("prices", b"EUR", bytes(4093))
    with pytest.raises(w.SendError, match="4096"):
        feed.publish("prices", b"EUR", bytes(4094))


def test_a_queue_of_libzmq_in_bytes_needs_the_size_of_a_record(make: Make) -> None:
    with pytest.raises(w.RegisterError, match="needs `message_bytes_max`"):
        make(transport="libzmq").bind_publisher("prices", ANY, queue_bytes_max=1 << 20)


def test_a_publisher_on_libzmq_can_neither_wait_nor_mark_its_state(make: Make) -> None:
    with w.Engine(transport="libzmq", thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, numbered=True), make()
        trader.subscribe("prices", at, numbered=True, report_caught_up=True)
        assert until(trader, w.CatchUpUnsupported).endpoint == at
        with pytest.raises(w.SendError, match="direct"):
            feed.publish_wait("prices", b"EUR")


def test_publish_wait_times_out_behind_a_frozen_subscriber_and_loses_nothing(make: Make) -> None:
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY, queue_bytes_max=2 << 20), make()
        trader.subscribe("prices", at)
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
            at, trader = feed.bind_publisher("prices", ANY, queue_bytes_max=400_000), make()
            trader.subscribe("prices", at)
            await asyncio.to_thread(until, trader, w.PublisherReady)
            calls = [feed.publish_wait("prices", b"EUR", bytes(100_000), timeout=PATIENCE) for _ in range(300)]
            reading = asyncio.to_thread(lambda: [until(trader, w.Published) for _ in range(300)])
            await asyncio.gather(*calls, reading)
            assert count(feed, "wakeful_published_dropped_total") == 0

    asyncio.run(main())


def test_a_flood_of_gaps_loses_none_and_displaces_no_other_event(make: Make) -> None:
    topics = 70_000
    with w.Engine(thread=True) as feed:
        at, trader = feed.bind_publisher("prices", ANY), make(thread=True)
        trader.subscribe("prices", at, report_caught_up=True)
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
        port = int(feed.bind_publisher("prices", ANY).rpartition(":")[2])
        relays = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]
        endpoints = [f"tcp://127.0.0.1:{relay.getsockname()[1]}" for relay in relays]
        trader.subscribe("prices", endpoints, keep_latest=True)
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
    endpoints = camera.bind_publisher("frames", ["ipc://*", ANY], numbered=transport == "libzmq")
    assert [each[:3] for each in endpoints] == ["ipc", "tcp"]
    viewers = [make(), make()]
    for viewer, endpoint in zip(viewers, endpoints, strict=True):
        viewer.subscribe("frames", endpoint, numbered=transport == "libzmq")
        until(viewer, w.PublisherReady)
    camera.publish("frames", "front", b"pixels")
    assert [until(viewer, w.Published).data for viewer in viewers] == [b"pixels"] * 2
