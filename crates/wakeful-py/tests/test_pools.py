"""With `requests_per_member_max`, requests wait for a worker in the order of their calls, for half of their time-out."""

import asyncio
import contextlib
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import ANY, PATIENCE, Make, count, running, until

import wakeful as w


def pool(make: Make, size: int) -> tuple[list[w.Engine], list[str]]:
    workers = [make(thread=True) for _ in range(size)]
    return workers, [worker.serve("jobs", ANY, rid=f"w{number}") for number, worker in enumerate(workers)]


def caller(make: Make, at: list[str], **options: bool) -> w.Engine:
    engine = make(**options)
    engine.connect("jobs", at, requests_per_member_max=1)
    for _ in at:
        until(engine, w.Ready)
    return engine


async def job(worker: w.Engine) -> w.Request:
    return await asyncio.to_thread(until, worker, w.Request)


def test_tasks_get_a_worker_in_the_order_of_their_calls_whatever_their_targets(make: Make) -> None:
    (worker,), at = pool(make, 1)
    targets: list[str | w.Target] = ["jobs", w.Target("jobs"), w.Target("jobs", server="w0")]
    targets += [w.Target("jobs", key=key) for key in "abc"]

    async def main() -> None:
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", at, requests_per_member_max=1)

            async def ask_thrice(number: int) -> None:
                for _ in range(3):
                    await engine.request(targets[number], bytes([number]) * (1 + number * 2000), timeout=2 * PATIENCE)

            asking = asyncio.gather(*map(ask_thrice, range(len(targets))))
            for number in [*range(len(targets))] * 3:
                request = await job(worker)
                assert request.data[0] == number
                request.reply()
            await asking

    asyncio.run(main())


def test_a_request_for_a_busy_worker_holds_up_none_that_an_idle_one_can_take(make: Make) -> None:
    (busy, idle), at = pool(make, 2)

    async def main() -> None:
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", at, requests_per_member_max=1)
            first = w.Target("jobs", server="w0")
            long = [asyncio.create_task(engine.request(first, b"long", timeout=2 * PATIENCE)) for _ in range(3)]
            held = await job(busy)
            with running(idle):
                replies = await asyncio.gather(*(engine.request("jobs", b"short") for _ in range(9)))
                assert len(replies) == 9
            long.pop(1).cancel()
            held.reply()
            (await job(busy)).reply()
            await asyncio.gather(*long)

    asyncio.run(main())


def test_a_task_that_has_waited_for_half_of_its_time_out_fails_unsent(make: Make) -> None:
    (worker,), at = pool(make, 1)

    async def main() -> None:
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", at, requests_per_member_max=1)
            patient = [asyncio.create_task(engine.request("jobs", b"patient", timeout=2 * PATIENCE)) for _ in range(2)]
            held, begun = await job(worker), time.monotonic()
            with pytest.raises(w.DeclinedError) as raised:
                await engine.request("jobs", b"hasty", timeout=0.4)
            assert raised.value.reason == "CapacityExceeded" and time.monotonic() - begun >= 0.2
            held.reply()
            (second := await job(worker)).reply()
            await asyncio.gather(*patient)
            assert second.data == b"patient"
            assert count(engine, "wakeful_requests_ended_total") == 3
            assert count(engine, "wakeful_request_duration_seconds_sum") >= 0.6

    asyncio.run(main())


def test_without_a_worker_a_request_waits_for_its_whole_time_out(make: Make, tmp_path: Path) -> None:
    engine, begun = make(), time.monotonic()
    engine.connect("jobs", f"ipc://{tmp_path}/nobody", requests_per_member_max=1)
    with pytest.raises(w.NoRouteError):
        engine.request("jobs", b"job", timeout=0.2)
    assert time.monotonic() - begun >= 0.2


def test_a_close_or_a_drain_ends_the_tasks_that_wait(make: Make) -> None:
    (worker,), at = pool(make, 1)

    async def main(drains: bool) -> None:
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", at, requests_per_member_max=1)
            sent, *waiting = (asyncio.create_task(engine.request("jobs", b"job", timeout=600)) for _ in range(4))
            held = await job(worker)
            if drains:
                engine.drain(PATIENCE)
            else:
                await engine.close(0)
            errors = await asyncio.wait_for(asyncio.gather(*waiting, return_exceptions=True), PATIENCE)
            assert {type(error) for error in errors} == {w.ShuttingDownError if drains else w.ClosedError}
            held.reply()
            await asyncio.gather(sent, return_exceptions=True)

    asyncio.run(main(drains=True))
    asyncio.run(main(drains=False))


@pytest.mark.parametrize("has_thread", [False, True])
def test_threads_get_a_worker_in_the_order_of_their_calls(make: Make, has_thread: bool) -> None:
    (worker,), at = pool(make, 1)
    engine, has_called = caller(make, at, thread=has_thread), threading.Semaphore(0)

    def ask_twice(number: int) -> None:
        has_called.release()
        for _ in range(2):
            engine.request("jobs", bytes([number]), timeout=2 * PATIENCE)

    with ThreadPoolExecutor(6) as threads:
        asking = []
        for number in range(6):
            asking.append(threads.submit(ask_twice, number))
            has_called.acquire()
            # No state shows that a thread waits.
            time.sleep(0.2)
        order = []
        for _ in range(12):
            request = until(worker, w.Request)
            order.append(request.data[0])
            request.reply()
        assert [each.result() for each in asking] == [None] * 6
    assert order[:6] == sorted(order[6:]) == [*range(6)]


def test_the_first_request_that_fails_unsent_brings_a_hint(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    _workers, at = pool(make, 1)
    engine = caller(make, at)
    engine.submit("jobs", b"first", timeout=PATIENCE)
    for _ in range(3):
        with pytest.raises(w.DeclinedError):
            engine.request("jobs", b"hasty", timeout=0.02)
    engine.close(0)
    assert caplog.text.count("jobs: requests fail unsent") == 1


def test_submit_waits_for_a_place_and_raises_after_half_of_its_time_out(make: Make) -> None:
    (worker,), at = pool(make, 1)
    engine = caller(make, at)
    engine.submit("jobs", b"first", timeout=PATIENCE)
    with pytest.raises(w.DeclinedError, match="CapacityExceeded"):
        engine.submit("jobs", b"hasty", timeout=0.1)
    engine.send("jobs", b"a message needs no place", timeout=0)
    with running(worker):
        for _ in range(5):
            engine.submit("jobs", b"later", timeout=PATIENCE)
        assert [until(engine, w.Reply).data for _ in range(6)] == [b"first"] + [b"later"] * 5


def test_a_signal_handler_does_not_wait_for_the_call_that_it_has_interrupted(make: Make) -> None:
    (worker,), at = pool(make, 1)
    engine, replies = caller(make, at), []
    engine.submit("jobs", b"first", timeout=PATIENCE)
    held = until(worker, w.Request)

    def interrupt(*_: object) -> None:
        held.reply()
        replies.append(engine.request("jobs", b"inner", timeout=PATIENCE).data)

    earlier = signal.signal(signal.SIGALRM, interrupt)
    try:
        with running(worker):
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            replies.append(engine.request("jobs", b"outer", timeout=PATIENCE).data)
    finally:
        signal.signal(signal.SIGALRM, earlier)
    assert replies == [b"inner", b"outer"]


def test_a_job_that_is_too_large_fails_no_other(make: Make) -> None:
    worker, engine = make(thread=True), make(thread=True)
    engine.connect("jobs", worker.serve("jobs", ANY, message_bytes_max=4096), requests_per_member_max=1)
    engine.submit("jobs", b"first", timeout=PATIENCE)
    held = until(worker, w.Request)

    def ask(job: bytes) -> int:
        replies = 0
        for _ in range(30):
            with contextlib.suppress(w.TooLargeError):
                replies += engine.request("jobs", job, timeout=PATIENCE).data == job
        return replies

    with ThreadPoolExecutor(6) as threads, running(worker):
        counts = threads.map(ask, [b"small", bytes(9000)] * 3)
        held.reply()
        assert list(counts) == [30, 0] * 3


def test_waiting_requests_go_to_a_worker_whose_weight_rises_from_zero(make: Make) -> None:
    worker, engine = make(thread=True), make()
    engine.connect("jobs", worker.serve("jobs", ANY, weight=0), requests_per_member_max=1)
    until(engine, w.Ready)
    timer = threading.Timer(0.1, worker.set_weight, ["jobs", 100])
    timer.start()
    with running(worker), ThreadPoolExecutor(2) as threads:
        replies = threads.map(lambda _: engine.request("jobs", b"job", timeout=100 * PATIENCE), "ab", timeout=PATIENCE)
        assert [reply.data for reply in replies] == [b"job"] * 2


def test_a_moved_key_waits_for_its_old_owner_and_holds_up_no_other_key(make: Make) -> None:
    (old, new), at = pool(make, 2)

    async def main() -> None:
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", at, requests_per_member_max=1, keep_key_order=True)
            for _ in at:
                await anext(event async for event in engine if isinstance(event, w.Ready))

            def ask(to: w.Target, data: bytes) -> "asyncio.Task[w.Reply]":
                return asyncio.create_task(engine.request(to, data, timeout=2 * PATIENCE))

            with running(old, lambda event: isinstance(event, w.Request) and event.reply(b"old")), running(new):
                targets = [w.Target("jobs", key=str(key)) for key in range(20)]
                owned = {(await ask(to, b"new")).data: to for to in targets}
            asked = [ask(owned[b"old"], b"long")]
            held = await job(old)
            old.drain(PATIENCE)
            await anext(event async for event in engine if isinstance(event, w.StateChanged))
            asked += [ask(owned[b"old"], b"moved"), ask(owned[b"new"], b"stayed")]
            (first := await job(new)).reply()
            await asked[-1]
            held.reply()
            asked.append(ask(owned[b"old"], b"later"))
            (second := await job(new)).reply()
            (third := await job(new)).reply()
            await asyncio.gather(*asked)
            assert [first.data, second.data, third.data] == [b"stayed", b"moved", b"later"]

    asyncio.run(main())


def test_no_request_overtakes_one_with_its_key_when_the_members_change_twice(make: Make) -> None:
    (old, new), at = pool(make, 2)
    probe, targets = caller(make, at), [w.Target("jobs", key=str(key)) for key in range(20)]
    with running(old, lambda event: isinstance(event, w.Request) and event.reply(b"old")), running(new):
        owned = {probe.request(to, b"new").data: to for to in targets}
    early, late = owned[b"new"], owned[b"old"]

    async def main() -> None:
        async with w.AsyncEngine() as engine:

            def ask(to: w.Target, data: bytes) -> "asyncio.Task[w.Reply]":
                return asyncio.create_task(engine.request(to, data, timeout=2 * PATIENCE))

            engine.connect("jobs", at[:1], requests_per_member_max=2, keep_key_order=True)
            await anext(event async for event in engine if isinstance(event, w.Ready))
            asked, short = [ask(early, b"short")], await job(old)
            engine.set_endpoints("client", "jobs", at)
            await anext(event async for event in engine if isinstance(event, w.Ready))
            asked.append(ask(late, b"long"))
            long = await job(old)
            old.drain(PATIENCE)
            await anext(event async for event in engine if isinstance(event, w.StateChanged))
            asked += [ask(late, b"third"), ask(early, b"first")]
            await asyncio.sleep(0)
            short.reply()
            await asked[0]
            asked.append(ask(early, b"second"))
            for expected in b"first", b"second", b"third":
                if expected == b"third":
                    long.reply()
                (request := await job(new)).reply()
                assert request.data == expected
            await asyncio.gather(*asked)

    asyncio.run(main())


def test_unread_messages_do_not_hold_up_the_late_answer_that_returns_a_place(make: Make) -> None:
    (worker,), at = pool(make, 1)
    engine = make(thread=True, inbox_records_max=8)
    engine.connect("jobs", at, requests_per_member_max=1)
    slow = engine.submit("jobs", b"slow", timeout=PATIENCE)
    late = until(worker, w.Request)
    engine.cancel(slow)
    until(engine, w.RequestFailed)
    for _ in range(12):
        worker.send(late.peer, b"progress")
    late.reply()
    with running(worker):
        assert engine.request("jobs", b"next", timeout=10).data == b"next"
