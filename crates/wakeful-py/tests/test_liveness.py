"""The tests that wait for verdicts. The cases of each run side by side."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from kit import ANY, Make, ending, line, program, until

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
    engine = w.Engine(transport="direct")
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


PUBLISHER = """
    import threading
    engine = w.Engine(transport="direct")
    print(engine.bind_publisher("poses", "%s", numbered=True))
    while sys.argv[1] == "joined" and not os.path.exists(sys.argv[2]):
        engine.wait(0.01)
    input()
    engine.publish("poses", "arm", b"1,2")
    # The hint must come without a further call or a close.
    for thread in threading.enumerate()[1:]:
        thread.join()
    os._exit(0)
"""


def test_a_publisher_that_sleeps_until_its_subscriber_gives_up_is_told_of_the_thread(
    make: Make, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        sleep = tmp_path / "sleep"
        joined, dialled, alone = [
            stack.enter_context(program(PUBLISHER % ANY, case, str(sleep))) for case in ("joined", "dialled", "alone")
        ]
        line(alone)
        early, late = make(thread=True), make(thread=True)
        early.subscribe("poses", line(joined), numbered=True)
        late.subscribe("poses", line(dialled), numbered=True)
        until(early, w.PublisherReady)
        sleep.touch()
        until(early, w.PublisherLost)
        until(late, w.Failed)
        # This closes the sockets, which may otherwise linger.
        late.close()
        for publisher in joined, dialled:
            print(file=publisher.stdin, flush=True)
            assert "thread=True" in ending(publisher)[1]
        assert "thread=True" not in alone.communicate("\n", timeout=30)[0]
