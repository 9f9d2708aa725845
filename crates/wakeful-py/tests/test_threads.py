"""Several threads that wait in one engine."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, running, until

import wakeful as w

pytestmark = pytest.mark.parametrize("thread", [False, True])


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_eight_threads_share_a_client_beside_one_that_reads(make: Make, thread: bool, transport: str) -> None:
    server, client = make(), make(thread=thread, transport=transport)
    client.connect("orders", server.serve("orders", ANY))

    def ask(number: int) -> bool:
        client.send("orders", bytes(200_000), timeout=PATIENCE)
        return client.request("orders", b"%d" % number, timeout=PATIENCE).data == b"%d" % number

    with running(server), running(client), ThreadPoolExecutor(8) as pool:
        assert sum(pool.map(ask, range(400))) == 400


def test_threads_that_wait_for_nothing_leave_the_engine_at_rest(make: Make, thread: bool) -> None:
    engine = make(thread=thread)
    with ThreadPoolExecutor(4) as pool:
        begun = time.monotonic()
        assert not any(pool.map(engine.wait, [0.5] * 4))
    assert count(engine, "wakeful_turn_duration_seconds_count") < 400 * (time.monotonic() - begun)


def test_a_wake_ends_a_wait_beside_a_request_and_a_close_ends_all(make: Make, thread: bool) -> None:
    server, client = make(thread=True), make(thread=thread)
    client.connect("orders", server.serve("orders", ANY))
    until(client, w.Ready)
    with ThreadPoolExecutor(4) as pool:
        requests = [pool.submit(client.request, "orders", b"", timeout=PATIENCE) for _ in range(2)]
        _held = [until(server, w.Request) for _ in requests]
        waiting = pool.submit(client.wait)
        client.wake()
        assert waiting.result(PATIENCE) is False
        reading = pool.submit(list, client)
        eventually(reading.running)
        client.close(timeout=0)
        assert all(isinstance(request.exception(PATIENCE), w.ClosedError) for request in requests)
        assert isinstance(reading.exception(PATIENCE), w.ClosedError | None)


def test_threads_share_the_events_of_one_iteration(make: Make, thread: bool) -> None:
    server, client = make(thread=thread), make(thread=True)
    client.connect("orders", server.serve("orders", ANY))
    events, taken = iter(server), list[bytes]()

    def work() -> None:
        taken.extend(event.data for event in events if isinstance(event, w.Message))

    workers = [threading.Thread(target=work, daemon=True) for _ in range(3)]
    for worker in workers:
        worker.start()
    for number in range(100):
        client.send("orders", bytes([number]), timeout=PATIENCE)
    eventually(lambda: len(taken) == 100)
    server.stop()
    eventually(lambda: not any(worker.is_alive() for worker in workers))
    assert sorted(taken) == [bytes([number]) for number in range(100)]


def test_threads_that_wait_for_room_take_turns(make: Make, thread: bool) -> None:
    server, client = make(inbox_records_max=1, window_bytes_max=65536), make(thread=thread, queue_frames_max=4)
    client.connect("orders", server.serve("orders", ANY))
    senders: list[int] = []

    def take(event: w.Event) -> None:
        if isinstance(event, w.Message):
            senders.append(event.data[0])
            time.sleep(0.002)

    def send(number: int) -> None:
        while len(senders) < 300:
            client.send("orders", bytes([number]) * 20_000, timeout=PATIENCE)

    with running(server, take), ThreadPoolExecutor(6) as pool:
        list(pool.map(send, range(6)))
    assert min(senders[100:300].count(number) for number in range(6)) >= 10


def test_threads_that_have_waited_for_a_peer_refuse_no_later_call(make: Make, thread: bool) -> None:
    server, client = make(thread=True), make(thread=thread)
    server.prepare()
    client.connect("orders", server.serve("orders", ANY))

    def send(_: int) -> None:
        client.send("orders", b"waits", timeout=PATIENCE)
        for _ in range(20):
            client.send("orders", b"at once", timeout=0)

    with ThreadPoolExecutor(8) as pool:
        sent = pool.map(send, range(8))
        server.resume()
        assert len(list(sent)) == 8
