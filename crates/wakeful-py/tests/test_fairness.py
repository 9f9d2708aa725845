"""The inbox and the waiting calls keep what the plain engine gives: a busy sender or member holds up no other."""

import asyncio
import itertools
import socket
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, running, until

import wakeful as w


def events(engine: w.Engine) -> Iterator[w.Message | w.Request]:
    return (event for event in engine if isinstance(event, w.Message | w.Request))


def test_the_messages_of_a_busy_caller_hold_up_no_request_of_another(make: Make) -> None:
    server, busy, quiet = make(thread=True), make(thread=True), make(thread=True)
    endpoint = server.serve("orders", ANY)
    busy.connect("orders", endpoint)
    quiet.connect("orders", endpoint, rid="quiet")
    for number in range(2000):
        (busy.send if number % 100 == 0 else busy.submit)("orders", b"busy", timeout=PATIENCE)
    eventually(lambda: "paused" in server.snapshot())
    taken = list(itertools.islice(events(server), 150))
    eventually(lambda: "paused" in server.snapshot())
    pending = count(server, "wakeful_replies_owed")
    quiet.submit("orders", b"quiet", timeout=PATIENCE)
    eventually(lambda: count(server, "wakeful_replies_owed") > pending)
    assert b"quiet" in [event.data for event in itertools.islice(events(server), 3)]
    assert [isinstance(event, w.Message) for event in taken] == [number % 100 == 0 for number in range(150)]


def test_a_publisher_that_waits_loses_nothing_to_a_reader_that_has_set_nothing(make: Make) -> None:
    publisher, reader, part = make(thread=True), make(thread=True, inbox_bytes_max=1 << 14), bytes(1 << 14)
    reader.subscribe("ticks", publisher.bind_publisher("ticks", ANY, require_subscribers=1, queue_bytes_max=1 << 20))
    until(reader, w.PublisherReady)
    sent = 0
    with pytest.raises(w.WouldBlockError):
        for sent in range(10_000):
            publisher.publish_wait("ticks", "t", b"%d" % sent, part, timeout=0.5)
    assert sent > 64
    records = itertools.islice((event for event in reader if isinstance(event, w.Published)), sent)
    assert [record.parts[0] for record in records] == [b"%d" % at for at in range(sent)]


def test_a_reader_that_takes_nothing_for_15_s_holds_up_such_a_publisher_no_longer(make: Make) -> None:
    publisher, reader, part = make(thread=True), make(thread=True, inbox_bytes_max=1 << 14), bytes(1 << 14)
    reader.subscribe("ticks", publisher.bind_publisher("ticks", ANY, require_subscribers=1, queue_bytes_max=1 << 20))
    for _ in range(3000):
        publisher.publish_wait("ticks", "t", part, timeout=PATIENCE)
    assert until(reader, w.Dropped).published > 0


def test_a_frozen_caller_gets_no_further_request_taken_once_its_reply_is_kept(make: Make) -> None:
    server, frozen = make(thread=True), make(window_bytes_max=1 << 16)
    frozen.connect("orders", server.serve("orders", ANY, queue_bytes_max=1 << 18))
    for _ in range(200):
        frozen.submit("orders", b"?", timeout=PATIENCE)
    frozen.flush()
    eventually(lambda: count(server, "wakeful_received_records_total") >= 200)
    taken = 0
    for event in server.turn():
        if isinstance(event, w.Request):
            taken += event.reply(bytes(1 << 20))
    assert 0 < taken < 100
    with running(server):
        replies = (event for event in frozen if isinstance(event, w.Reply))
        assert len(list(itertools.islice(replies, 200))) == 200


def test_the_first_messages_are_spread_over_all_servers(make: Make) -> None:
    for _ in range(50):
        servers, client = [make(thread=True) for _ in range(3)], make()
        endpoints = [server.serve("orders", ANY) for server in servers]
        began = time.monotonic()
        client.connect("orders", endpoints)
        client.send("orders", b".")
        # The first call waits for only 100 ms, which a stall of the machine can use up.
        if time.monotonic() - began < 0.1:
            break
    for _ in range(599):
        client.send("orders", b".")
    client.flush()
    eventually(lambda: all(count(server, "wakeful_received_records_total") >= 200 for server in servers))


def test_a_dial_that_never_ends_holds_up_no_call_for_long(make: Make) -> None:
    async def main() -> None:
        async with w.AsyncEngine() as client:
            client.connect("orders", [endpoint, f"tcp://127.0.0.1:{mute.getsockname()[1]}"])
            await asyncio.wait_for(client.request("orders", b"?", timeout=PATIENCE), 4)

    server = make(thread=True)
    endpoint = server.serve("orders", ANY)
    with socket.create_server(("127.0.0.1", 0)) as mute, running(server):
        asyncio.run(main())


def test_many_threads_share_a_pool_and_a_gauge_counts_those_that_wait(make: Make) -> None:
    worker, client = make(thread=True), make()
    client.connect("jobs", worker.serve("jobs", ANY), requests_per_member_max=3)
    with ThreadPoolExecutor(60) as threads:
        jobs = [threads.submit(client.request, "jobs", b"%d" % at, timeout=PATIENCE) for at in range(300)]
        eventually(lambda: count(client, "wakeful_calls_waiting") == 57)
        with running(worker):
            assert [job.result().data for job in jobs] == [b"%d" % at for at in range(300)]
    assert count(client, "wakeful_calls_waiting") == 0
