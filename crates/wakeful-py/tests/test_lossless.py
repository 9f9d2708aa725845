"""A publisher that requires its subscriber, and a subscriber that pushes back, lose no record between them."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, running, until

import wakeful as w

RECORDS, LIVES = 1_000_000, 21


def test_a_million_records_reach_a_reader_that_restarts_20_times(make: Make) -> None:
    producer = make(thread=True)
    # Every other reader is on libzmq.
    at = producer.bind_publisher("orders", ANY, numbered=True, require_subscribers=1)
    # The producer may run ahead only by one share, or the drains would take all records before the last restart.
    shares = threading.Semaphore(0)

    def produce() -> None:
        for life in range(LIVES):
            assert shares.acquire(timeout=PATIENCE)
            for number in range(RECORDS * life // LIVES, RECORDS * (life + 1) // LIVES):
                producer.publish_wait("orders", b"t", b"%d" % number, timeout=PATIENCE)

    received = 0
    with ThreadPoolExecutor(1) as pool:
        producing = pool.submit(produce)
        for life in range(LIVES):
            drains_at = RECORDS if life == LIVES - 1 else received + 1
            with w.Engine(transport=("direct", "libzmq")[life % 2], thread=life % 3 == 0) as consumer:
                consumer.subscribe("orders", at, numbered=True, backpressure=True)
                shares.release()
                for event in consumer:
                    assert not isinstance(event, w.Gap | w.Dropped)
                    if isinstance(event, w.Published):
                        assert int(event.data) == received
                        received += 1
                        if received == drains_at:
                            consumer.drain(PATIENCE)
                assert consumer.is_drain_complete()
        producing.result()
    assert received == RECORDS


@pytest.mark.parametrize("thread", [False, True])
def test_a_middle_stage_forwards_all_that_it_has_taken_before_it_drains(make: Make, thread: bool) -> None:
    producer, stage = make(thread=True), make(thread=thread)
    consumer = make(thread=True, inbox_bytes_max=1 << 16)
    raw = producer.bind_publisher("raw", ANY, require_subscribers=1)
    cooked = stage.bind_publisher("cooked", ANY, require_subscribers=1, queue_bytes_max=400_000)
    stage.subscribe("raw", raw, backpressure=True)
    consumer.subscribe("cooked", cooked, backpressure=True)

    def forward() -> None:
        for event in stage:
            if isinstance(event, w.Published):
                stage.publish_wait("cooked", b"t", event.data, timeout=PATIENCE)
                if event.data[0] == 0:
                    assert has_published.wait(PATIENCE)
                    stage.drain_registration("subscriber", "raw", PATIENCE)
            elif isinstance(event, w.Drained):
                assert event == w.Drained("subscriber", "raw", True)
                stage.drain(PATIENCE)

    has_published = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        forwarding = pool.submit(forward)
        for number in range(150):
            producer.publish_wait("raw", b"t", bytes([number]) * 100_000, timeout=PATIENCE)
        has_published.set()
        # A drain of the whole engine would stop publishing in this time.
        time.sleep(0.6)
        assert [until(consumer, w.Published).data[0] for _ in range(150)] == list(range(150))
        forwarding.result()
    assert stage.is_drain_complete()


def test_the_drain_of_a_subscriber_is_incomplete_if_the_inbox_drops_its_records(make: Make) -> None:
    producer, reader = make(thread=True), make(inbox_records_max=1)
    reader.subscribe("raw", producer.bind_publisher("raw", ANY))
    until(reader, w.PublisherReady)
    for _ in range(500):
        producer.publish("raw", b"t", b"1")
    reader.drain_registration("subscriber", "raw", PATIENCE)
    reader.connect("nobody", "tcp://127.0.0.1:1")
    # A blocking call turns the engine while nobody takes its events.
    with pytest.raises(w.SendError):
        reader.request("nobody", b"?", timeout=0.5)
    assert until(reader, w.Dropped).published > 0
    assert until(reader, w.Drained) == w.Drained("subscriber", "raw", False)
    reader.drain_registration("subscriber", "raw", PATIENCE)
    assert not until(reader, w.Drained).is_complete


def number_of(sequence: tuple[int, int] | None) -> int:
    assert sequence
    return sequence[1]


def fill(producer: w.Engine, frame: bytes) -> int:
    """Publishes until a frame is refused for a while, and returns how many were accepted."""
    producer.publish_wait("frames", b"t", frame, timeout=PATIENCE)
    with pytest.raises(w.WouldBlockError):
        for _ in range(200):
            producer.publish_wait("frames", b"t", frame, timeout=0.3)
    return number_of(producer.last_sequence("frames", b"t"))


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_a_full_inbox_stops_only_its_subscriber_and_drops_nothing(make: Make, transport: str) -> None:
    producer, recorder = make(thread=True), make(thread=True, transport=transport, inbox_bytes_max=1 << 16)
    numbered = transport == "libzmq"
    at = producer.bind_publisher("frames", ANY, numbered=numbered, require_subscribers=1, queue_bytes_max=4 << 20)
    short_queue: dict[str, Any] = {"queue_records_max": 2} if transport == "libzmq" else {}
    recorder.subscribe("frames", at, numbered=numbered, backpressure=True, **short_queue)
    accepted = fill(producer, bytes(1 << 20))

    recorder.connect("calls", producer.serve("calls", ANY))
    with running(producer):
        assert recorder.request("calls", b"?").data == b"?"
    events = []
    for event in recorder:
        events.append(event)
        if isinstance(event, w.Published) and number_of(event.sequence) == accepted:
            break
    assert [number_of(it.sequence) for it in events if isinstance(it, w.Published)] == list(range(1, accepted + 1))
    assert not any(isinstance(it, w.Dropped | w.Gap) for it in events)
    assert count(producer, "wakeful_published_dropped_total") == 0


def test_an_async_reader_pushes_back(make: Make) -> None:
    async def main() -> None:
        producer = make(thread=True)
        at = producer.bind_publisher("frames", ANY, require_subscribers=1, queue_bytes_max=4 << 20)
        async with w.AsyncEngine(inbox_bytes_max=1 << 16) as recorder:
            recorder.subscribe("frames", at, backpressure=True)
            accepted = await asyncio.to_thread(fill, producer, bytes(1 << 20))
            numbers = []
            async for event in recorder:
                if isinstance(event, w.Published):
                    numbers.append(number_of(event.sequence))
                if numbers[-1:] == [accepted]:
                    break
            assert numbers == list(range(1, accepted + 1))

    asyncio.run(main())


def test_caught_up_tells_the_run(make: Make) -> None:
    producer, consumer = make(thread=True), make()
    consumer.subscribe("orders", producer.bind_publisher("orders", ANY), report_caught_up=True)
    assert producer.last_sequence("orders", b"t") == (until(consumer, w.CaughtUp).run, 0)
