"""The tests that wait for verdicts. The cases of each run side by side."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from kit import ANY, PATIENCE, Make, count, ending, eventually, line, program, running, until

import wakeful as w

SERVER = """
    import ctypes, logging, time
    logging.basicConfig(level=logging.DEBUG, filename=os.devnull)
    case = sys.argv[1]
    engine = w.Engine(thread=case == "thread")
    print(engine.serve("orders", "%s", rid=case))
    next(event for event in engine if isinstance(event, w.Ready))
    end = time.monotonic() + 20
    if case != "slow":
        ctypes.PyDLL(None).sleep(20)  # Unlike CDLL, this keeps the GIL.
    for event in engine:
        if isinstance(event, w.Request):
            event.reply(b"alive")
        elif time.monotonic() < end:
            time.sleep(0.02)
"""

SENDER = """
    import time
    engine = w.Engine()
    engine.connect("jobs", sys.argv[1])
    for _ in range(120):
        engine.send("jobs", b"job")
    time.sleep(60)
"""


def work(server: w.Engine, seconds: float) -> int:
    """Takes a job every few `seconds`, until the sender is lost or 120 have come. Returns their number."""
    jobs = 0
    for event in server:
        jobs += isinstance(event, w.Message)
        if isinstance(event, w.Lost) or jobs == 120:
            break
        time.sleep(seconds)
    return jobs


def test_only_a_server_that_computes_without_a_thread_is_judged(make: Make) -> None:
    clients = {case: make(thread=True) for case in ("plain", "thread", "slow")}
    with ExitStack() as stack:
        # A sender that computes stays alive while its jobs are confirmed, one by one.
        worker = make(inbox_records_max=4)
        stack.enter_context(program(SENDER, worker.serve("jobs", ANY)))
        jobs = stack.enter_context(ThreadPoolExecutor()).submit(work, worker, 0.17)
        servers = {case: stack.enter_context(program(SERVER % ANY, case)) for case in clients}
        for case, client in clients.items():
            client.connect("orders", line(servers[case]))
        for client in clients.values():
            # This is more than the inbox takes, so the server pauses its sender.
            for _ in range(3000):
                client.send("orders", b"work", timeout=30)
        assert until(clients.pop("plain"), w.Lost).reason == "noAnswer"
        for client in clients.values():
            assert client.request("orders", b"", timeout=60).data == b"alive"
            assert not any(isinstance(event, w.Lost) for event in client.turn())
        assert jobs.result() == 120


HUNG_LOOP = """
    import asyncio, time

    async def main():
        async with w.AsyncEngine() as engine:
            engine.connect("jobs", sys.argv[1])
            await engine.send("jobs", b"first")
            await asyncio.sleep(0.1)
            for _ in range(100):
                await engine.send("jobs", b"job")
            time.sleep(60)

    asyncio.run(main())
"""


def test_an_event_loop_that_hangs_after_a_burst_is_judged(make: Make) -> None:
    worker = make()
    with program(HUNG_LOOP, worker.serve("jobs", ANY)):
        for _ in range(101):
            until(worker, w.Message)
        assert until(worker, w.Lost).reason == "noAnswer"


def test_what_a_blocked_event_loop_has_kept_back_until_its_verdict_is_counted(make: Make) -> None:
    worker = make(thread=True)

    async def main() -> None:
        async with w.AsyncEngine(queue_frames_max=10_000) as engine:
            engine.connect("jobs", worker.serve("jobs", ANY))
            with running(worker):
                await engine.request("jobs", b"ready")
            # The worker takes nothing before its verdict, so the helper cannot deliver all.
            for _ in range(3000):
                await engine.send("jobs", bytes(1024))
            eventually(lambda: count(worker, "wakeful_connections_lost_total"))
            arrived = 0
            while not isinstance(event := until(worker, object), w.Lost):
                arrived += isinstance(event, w.Message)
            assert 0 < arrived < 3000
            lost = await anext(event async for event in engine if isinstance(event, w.Lost))
            assert lost.unconfirmed == await engine.close() == 3000 - arrived

    asyncio.run(asyncio.wait_for(main(), PATIENCE))


SLEEPER = """
    import logging, threading, time
    case = sys.argv[1]
    engine = w.Engine(transport="libzmq" if case == "libzmq" else "direct", thread=case == "thread")
    bind = lambda: engine.bind_publisher("poses", "%s")
    if case != "binds late":
        bind()
    if case == "handler fails":
        logging.getLogger("wakeful.hint").addHandler(logging.Handler())
    if case != "starts slowly":
        engine.wait(0.01)
    time.sleep(15.5)
    if case == "binds late":
        bind()
    engine.publish("poses", "arm", b"1,2")
    # The hint must come without a further call or a close.
    for thread in threading.enumerate()[1:]:
        thread.join()
    os._exit(0)
"""


def test_a_publisher_that_sleeps_until_subscribers_would_give_up_is_told_of_the_thread() -> None:
    hints = {"direct": 1, "libzmq": 1, "handler fails": 1, "thread": 0, "starts slowly": 0, "binds late": 0}
    with ExitStack() as stack:
        sleepers = {case: stack.enter_context(program(SLEEPER % ANY, case)) for case in hints}
        for case, sleeper in sleepers.items():
            status, log = ending(sleeper)
            assert (status, log.count("thread=True")) == (0, hints[case]), (case, log)
            assert "too late" not in log or case == "thread", "only a hint may take another thread"
