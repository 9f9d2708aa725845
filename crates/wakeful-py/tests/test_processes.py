"""Workers, cancellations, Ctrl-C, exits and forks, in processes of their own."""

import os
import signal
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
from kit import ANY, PATIENCE, Make, ending, eventually, line, program, until

import wakeful as w

COUNT = 3000


def receive_all(server: w.Engine, count: int = COUNT) -> None:
    """Expects so many messages before their sender is lost."""
    arrived = 0
    while not isinstance(event := until(server, object), w.Lost):
        arrived += isinstance(event, w.Message)
    assert arrived == count


WORKER = f"""
import multiprocessing, sys, threading, time
import wakeful as w

def connect():
    global engine
    engine = w.Engine()
    engine.connect("jobs", sys.argv[1])

def send():
    for _ in range({COUNT}):
        engine.send("jobs", bytes(1024))

def work():
    connect()
    if sys.argv[3] == "thread":
        threading.Timer(0.2, send).start()
    else:
        send()

if __name__ == "__main__":
    own = w.Engine()
    worker = multiprocessing.get_context(sys.argv[2]).Process(target=work)
    worker.start()
    worker.join()
    sys.exit(worker.exitcode)
"""


@pytest.mark.parametrize("sender", ["main", "thread"])
@pytest.mark.parametrize("method", ["fork", "forkserver", "spawn"])
def test_a_worker_that_returns_delivers_what_it_has_sent(make: Make, tmp_path: Path, method: str, sender: str) -> None:
    server, script = make(), tmp_path / "worker.py"
    script.write_text(WORKER)
    run = "os.execv(sys.executable, [sys.executable, '-Wignore', *sys.argv[1:]])"
    with program(run, str(script), server.serve("jobs", ANY), method, sender) as process:
        receive_all(server)
        assert ending(process) == (0, "")


SENDING_TASK = f"""
    import asyncio, contextlib, signal, time
    signal.signal(signal.SIGINT, signal.default_int_handler)
    case = sys.argv[2]

    async def send(sent):
        async with w.AsyncEngine(queue_frames_max=10_000) as engine:
            engine.connect("jobs", sys.argv[1])
            for _ in range({COUNT}):
                await engine.send("jobs", bytes(1024))
            sent.set()
            if case != "closing":
                await asyncio.sleep(60)

    async def main():
        sent = asyncio.Event()
        task = asyncio.create_task(send(sent))
        await sent.wait()
        print("sent")
        for _ in range(case.count("cancel")):
            task.cancel("of one scope" if "scope" in case else None)
            await asyncio.sleep(0.1)
        if case == "unheard":
            # A task group cancels its tasks only once, whatever happens to its own task.
            task.cancel()
            while not task.done():
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.wait([task])
        if case != "left":
            await task

    try:
        asyncio.run(main())
    except BaseException as error:
        print(type(error).__name__)
"""


def test_a_cancelled_async_task_delivers_what_it_has_sent(make: Make) -> None:
    server = make(thread=True)
    with program(SENDING_TASK, server.serve("jobs", ANY), "cancel") as process:
        assert line(process) == "sent"
        receive_all(server)
        assert ending(process) == (0, "CancelledError\n")


@pytest.mark.parametrize(
    ("case", "interrupts", "error"),
    [
        ("cancel", False, "CancelledError"),
        ("cancel, cancel", False, "CancelledError"),
        ("cancel, cancel a scope", False, "CancelledError"),
        ("cancel", True, "KeyboardInterrupt"),
        ("left", True, "KeyboardInterrupt"),
        ("unheard", True, "KeyboardInterrupt"),
        ("closing", True, "KeyboardInterrupt"),
        ("waiting", True, "KeyboardInterrupt"),
    ],
)
def test_an_async_close_that_makes_slow_progress_is_given_up(
    make: Make, case: str, interrupts: bool, error: str
) -> None:
    server = make(thread=True)
    with program(SENDING_TASK, server.serve("jobs", ANY), case) as process:
        assert line(process) == "sent"
        taken = 0
        while process.poll() is None and taken < COUNT:
            for event in server.turn():
                taken += isinstance(event, w.Message)
                break
            if interrupts and taken == 10:
                interrupts = False
                process.send_signal(signal.SIGINT)
            time.sleep(0.05)
        # The receiver takes at most 200 messages in 10 s, and all in 150 s.
        assert 100 < taken < 600 if error == "CancelledError" and case != "cancel, cancel" else taken < 100
        status, output = ending(process)
        assert status == 0 and "never confirmed" in output and error in output, output


def test_a_handler_of_logging_can_still_send_at_the_exit(make: Make) -> None:
    source = """
        import logging.handlers

        class Shipper(logging.Handler):
            def emit(self, record):
                engine.send("jobs", record.getMessage().encode())

        engine = w.Engine()
        engine.connect("jobs", sys.argv[1])
        logger = logging.getLogger("program")
        logger.addHandler(logging.handlers.MemoryHandler(100, target=Shipper()))
        for number in range(150):
            logger.warning("line %d", number)
    """
    server = make()
    with program(source, server.serve("jobs", ANY)) as process:
        receive_all(server, 150)
        assert ending(process) == (0, "")


def test_a_forked_worker_does_not_repeat_the_buffered_lines_of_its_parent() -> None:
    source = """
        import logging.handlers, multiprocessing
        logger = logging.getLogger("program")
        logger.addHandler(logging.handlers.MemoryHandler(100, target=logging.StreamHandler(sys.stdout)))
        logger.warning("once")

        def work():
            global engine
            engine = w.Engine()

        worker = multiprocessing.get_context("fork").Process(target=work)
        worker.start()
        worker.join()
    """
    with program(source) as process:
        assert ending(process) == (0, "once\n")


@pytest.mark.parametrize("thread", ["", "thread"])
def test_a_child_that_c_code_has_forked_is_refused_with_the_remedy(thread: str) -> None:
    source = """
        import ctypes, time
        engine = w.Engine(thread=bool(sys.argv[1]))
        engine.serve("orders", "tcp://127.0.0.1:0")
        time.sleep(0.05)
        if ctypes.PyDLL(None).fork() == 0:
            try:
                engine.wait(60)
            except w.ForkedError as error:
                print(error)
            os._exit(0)
        os.wait()
    """
    with program(source, thread) as process:
        status, output = ending(process)
        assert status == 0 and "make a new one after the fork" in output, output


@pytest.mark.parametrize("bind", [ANY, f"ipc://@wakeful-test-{os.getpid()}"])
def test_a_forked_helper_keeps_no_socket_of_a_worker_that_is_killed(make: Make, bind: str) -> None:
    source = """
        import socket, warnings
        warnings.simplefilter("ignore")
        engine = w.Engine(thread=True)
        # The program's own socket gets the descriptor of one that the engine has closed.
        engine.serve("earlier", "tcp://127.0.0.1:0")
        engine.unregister("server", "earlier")
        engine.wait(0.05)
        near, far = socket.socketpair()
        print(engine.serve("orders", sys.argv[1]))
        next(event for event in engine if isinstance(event, w.Ready))
        if os.fork() == 0:
            near.send(b"forked")
            print(far.recv(6).decode())
        sys.stdin.read()
        os._exit(0)
    """
    client = make(thread=True)
    with program(source, bind) as worker:
        endpoint = line(worker)
        client.connect("orders", endpoint)
        assert line(worker) == "forked"
        worker.kill()
        worker.wait(PATIENCE)
        assert until(client, w.Lost).reason == "transport"
        assert make().serve("orders", endpoint) == endpoint


BLOCKED_LOOP = f"""
    import asyncio, time

    async def main():
        async with w.AsyncEngine(queue_frames_max=10_000) as engine:
            engine.connect("jobs", sys.argv[1])
            for _ in range({COUNT}):
                await engine.send("jobs", bytes(1024))
            print("sent")
            sys.stdin.readline()
            await engine.request("jobs", b"back")

    asyncio.run(main())
"""


def test_the_backlog_of_a_blocked_async_loop_arrives_and_the_loop_is_still_judged(make: Make) -> None:
    server = make(thread=True)
    with program(BLOCKED_LOOP, server.serve("jobs", ANY)) as process:
        assert line(process) == "sent"
        # The probe after 5 s arrives while the helper runs.
        time.sleep(6)
        for _ in range(COUNT):
            until(server, w.Message)
        assert until(server, w.Lost).reason == "noAnswer"


def test_the_helper_of_a_blocked_async_loop_reads_no_feed_and_sends_no_beacon(make: Make) -> None:
    source = """
        import asyncio, time

        async def main():
            engine = w.AsyncEngine(queue_frames_max=10_000, inbox_records_max=10)
            engine.connect("jobs", sys.argv[1])
            engine.subscribe("ticks", sys.argv[2])
            print(engine.bind_publisher("own", "tcp://127.0.0.1:0"))
            await anext(event async for event in engine if isinstance(event, w.Published))
            for _ in range(3000):
                await engine.send("jobs", bytes(1024))
            print("sent")
            time.sleep(2)
            print(sum(float(it.split()[-1]) for it in engine.metrics().splitlines() if it.startswith(sys.argv[3])))
            time.sleep(60)

        asyncio.run(main())
    """
    server, peer = make(thread=True), make(thread=True)
    endpoints = server.serve("jobs", ANY), peer.bind_publisher("ticks", ANY, retain_latest=1 << 20)
    with program(source, *endpoints, "wakeful_received_records_total") as process:
        peer.subscribe("own", line(process))
        until(peer, w.PublisherReady)
        peer.publish("ticks", "tick", b"first")
        assert line(process) == "sent"
        blocked_at = time.monotonic()
        time.sleep(0.5)
        for _ in range(1000):
            peer.publish("ticks", "tick", b"later")
        assert float(line(process)) < 1000
        until(peer, w.PublisherLost)
        # With the helper's beacons, it would take at least 25 s.
        assert time.monotonic() - blocked_at < 23


def test_the_buffered_lines_of_each_handler_share_one_wait_for_a_peer(make: Make, tmp_path: Path) -> None:
    source = """
        import contextlib, logging.handlers

        class Shipper(logging.Handler):
            def emit(self, record):
                with contextlib.suppress(w.Error):
                    if self.name not in connected:
                        connected.add(self.name)
                        engine.connect("jobs" if self.name == sys.argv[1] else "dead", self.name)
                    engine.send("jobs" if self.name == sys.argv[1] else "dead", b"line")

        engine, connected, logger = w.Engine(), set(), logging.getLogger("program")
        # The last handler is flushed first.
        for endpoint in sys.argv[1:]:
            shipper = Shipper()
            shipper.name = endpoint
            logger.addHandler(logging.handlers.MemoryHandler(100, target=shipper))
        for _ in range(99):
            logger.warning("line")
    """
    server = make(thread=True)
    with program(source, server.serve("jobs", ANY), f"ipc://{tmp_path}/nobody") as process:
        receive_all(server, 99)
        assert ending(process)[0] == 0


STALLER = """
    import asyncio, time
    case = sys.argv[1]

    def handle(event):
        if isinstance(event, w.Request):
            time.sleep(float(event.data))
            event.reply(b"done")

    async def main():
        engine = w.AsyncEngine()
        print(engine.serve("orders", "tcp://127.0.0.1:0"))
        async for event in engine:
            handle(event)

    if case == "loop":
        asyncio.run(main())
    engine = w.Engine()
    print(engine.serve("orders", "tcp://127.0.0.1:0"))
    for event in engine:
        handle(event)
"""


def await_sleep(pid: int) -> None:
    """Waits until the main thread of a process is in its poller."""
    eventually(lambda: "poll" in Path(f"/proc/{pid}/wchan").read_text())


def test_a_long_handler_is_told_of_the_thread_and_a_stopped_process_is_not(make: Make) -> None:
    cases = [(form, is_stopped) for form in ("blocking", "loop") for is_stopped in (False, True)]
    with ExitStack() as stack:
        workers = {case: stack.enter_context(program(STALLER, case[0])) for case in cases}
        clients = {case: make(thread=True) for case in cases}
        for case, client in clients.items():
            client.connect("orders", line(workers[case]))
            client.request("orders", b"0")
            if case[1]:
                await_sleep(workers[case].pid)
                workers[case].send_signal(signal.SIGSTOP)
            client.submit("orders", b"0" if case[1] else b"17", timeout=60)
        time.sleep(17)
        for case, client in clients.items():
            assert until(client, w.RequestFailed).error.reason == "routeLost"
            workers[case].send_signal(signal.SIGCONT)
            client.request("orders", b"0", timeout=PATIENCE)
            workers[case].kill()
            assert ("thread=True" in ending(workers[case])[1]) != case[1], case
