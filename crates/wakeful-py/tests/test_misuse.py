"""Bad arguments, exceptions, signals, threads, forks and exits."""

import errno
import logging
import math
import pickle
import re
import signal
import textwrap
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, cast

import numpy
import pytest
from kit import ANY, PATIENCE, Make, ending, eventually, line, pair, program, until

import wakeful as w


@pytest.mark.parametrize("timeout", [math.nan, -1, math.inf, 1e300, 1e10])
def test_a_bad_time_is_refused_everywhere(make: Make, timeout: float) -> None:
    engine = make()
    calls: list[Callable[[], object]] = [
        lambda: engine.wait(timeout),
        lambda: engine.send("orders", b"", timeout=timeout),
        lambda: engine.request("orders", b"", timeout=timeout),
        lambda: engine.drain(timeout),
        lambda: engine.close(timeout),
        lambda: engine.serve("orders", ANY, request_wait_max=timeout),
        lambda: w.Engine(retry_wait_max=timeout),
    ]
    for call in calls:
        with pytest.raises(w.ArgumentError, match="is no time of 0 to"):
            call()


BAD: list[tuple[Callable[[Any], object], type[Exception], str]] = [
    (lambda it: it.send("orders", "text"), TypeError, "encode it"),
    (lambda it: it.send("orders", 5), TypeError, "bytes-like"),
    (lambda it: it.send(b"orders", b""), TypeError, "channel's name"),
    (lambda it: it.send("", b""), w.ArgumentError, "channel"),
    (lambda it: it.send("unknown", b""), w.SendError, "channel"),
    (lambda it: it.publish("prices", "topic", "text"), TypeError, "encode it"),
    (lambda it: it.serve("orders", "nowhere"), w.ArgumentError, "bind"),
    (lambda it: it.serve("orders", ANY, wieght=1), TypeError, "wieght"),
    (lambda it: it.serve("orders", ANY, weight=-1), w.ArgumentError, "weight: -1 is out of range"),
    (lambda it: it.serve("orders", ANY, weight="1"), TypeError, "weight"),
    (lambda it: it.serve("orders", ANY, secret=""), w.ArgumentError, "secret"),
    (lambda it: it.serve("two", it.serve("one", ANY)), w.IoError, "in use"),
    (lambda it: it.connect("orders", []), w.RegisterError, "orders"),
    (lambda it: it.connect("orders", "tcp://127.0.0.1"), w.ArgumentError, "servers"),
    (lambda it: it.join("lobby", listen=ANY), w.ArgumentError, "two endpoints"),
    (lambda it: it.subscribe("prices", [], filters=5), TypeError, "filters"),
    (lambda it: it.subscribe("prices", [], publisher_channel=""), w.ArgumentError, "publisher_channel"),
    (lambda it: it.subscribe("prices", [], classic=True, report_caught_up=True), w.RegisterError, "`classic`"),
    (lambda it: it.bind_publisher("prices", ANY, classic=True, numbered=True), w.ArgumentError, "excludes"),
    (lambda it: it.bind_publisher("prices", ANY, queue_records_max=9), w.RegisterError, "set `queue_bytes_max`"),
    (lambda it: it.bind_publisher("prices", ANY, queue_bytes_max=(1 << 20, 4096)), TypeError, "queue_bytes_max"),
    (lambda it: type(it)(published_records_max=100), TypeError, "published_records_max"),
    (lambda it: it.unregister("cook", "orders"), w.ArgumentError, "role"),
    (lambda it: it.resume(), w.StateError, "already"),
    (lambda it: type(it)(receiving_time_max=1), w.ArgumentError, "is 1s; it must be 100µs to 100ms"),
    (lambda it: type(it)(transport="pigeon"), w.ArgumentError, "direct, libzmq"),
    (lambda it: type(it)(requests_max=0), w.ArgumentError, "requests_max"),
    (lambda it: type(it)(inbox_records_max=0), w.ArgumentError, "inbox_records_max"),
    (lambda it: it.send("orders", [b"a", b"b"]), TypeError, r"\*parts"),
    (lambda it: it.request("orders", b"", timeout=None), w.ArgumentError, "a request needs one"),
    (lambda it: it.dial_session("bot", "ws://127.0.0.1:9/chat"), w.ArgumentError, "`path`"),
    (lambda it: it.send("maps", b""), w.SendError, r"maps: .* Target\(.*mesh="),
    (lambda _: cast(Any, w.Tls)(authorities="ca.pem"), TypeError, "authorities: give the contents"),
    (lambda _: w.AsyncEngine(), RuntimeError, "within a coroutine"),
    (lambda _: w.Target(node="one"), w.ArgumentError, "mesh"),
    (lambda _: w.Tls(certificate=b"no", key=b"pem"), w.ArgumentError, "Tls"),
]


@pytest.mark.parametrize(("call", "error", "text"), BAD)
def test_a_bad_argument_gets_a_clear_error_and_changes_nothing(
    make: Make, call: Callable[[Any], object], error: type[Exception], text: str
) -> None:
    engine = make()
    with pytest.raises(error, match=text):
        call(engine)
    engine.connect("orders", engine.serve("orders", ANY))


def test_an_exception_in_a_handler_loses_no_other_event(make: Make) -> None:
    server, client = pair(make)
    for number in range(20):
        client.send("orders", b"%d" % number)
    seen: list[int] = []
    while len(seen) < 20:
        assert server.wait(PATIENCE)
        with pytest.raises(ZeroDivisionError):
            for event in server.turn():
                assert isinstance(event, w.Message)
                seen.append(int(event.data))
                raise ZeroDivisionError
    assert seen == list(range(20))


def test_a_log_handler_may_use_the_engine_and_raise(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, "wakeful")
    server, client = pair(make)

    class Handler(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            raise ZeroDivisionError(server.snapshot())

    client.close()
    logger, handler = logging.getLogger("wakeful.connection"), Handler()
    logger.addHandler(handler)
    try:
        with pytest.raises(ZeroDivisionError, match="orders"):
            until(server, w.Lost)
    finally:
        logger.removeHandler(handler)
    assert until(server, w.Lost).reason == "orderly"


def test_use_after_a_close_raises(make: Make) -> None:
    server, client = pair(make)
    client.submit("orders", b"")
    request = until(server, w.Request)
    server.close()
    server.close()
    calls: list[Callable[[], object]] = [server.wait, server.turn, server.metrics, server.wake, request.reply]
    calls += [lambda: iter(server), lambda: server.send("orders", b""), lambda: server.serve("a", ANY)]
    for call in calls:
        with pytest.raises(w.ClosedError):
            call()
    assert server.closed and until(client, w.RequestFailed).error.reason == "routeLost"


@pytest.mark.parametrize("thread", [False, True])
def test_workers_answer_and_drain_beside_the_thread_that_waits(make: Make, thread: bool) -> None:
    server, client = make(thread=thread), make()
    client.connect("orders", server.serve("orders", ANY))

    def answer(request: w.Request) -> None:
        time.sleep(0.001)
        request.reply(request.data)

    with ThreadPoolExecutor(4) as pool:
        serving = pool.submit(lambda: [pool.submit(answer, it) for it in server if isinstance(it, w.Request)])
        try:
            for number in range(50):
                assert client.request("orders", b"%d" % number, timeout=PATIENCE).data == b"%d" % number
            assert "wakeful_" in server.metrics()
            server.drain(0)
            assert len(serving.result(PATIENCE)) == 50
        finally:
            server.close()


def test_a_call_without_a_route_names_the_cause(make: Make) -> None:
    engine = make()
    engine.connect("orders", "ipc:///no/such/socket")
    failed = until(engine, w.Failed)
    with pytest.raises(w.NoRouteError) as raised:
        engine.send("orders", b"", timeout=0)
    assert str(raised.value).startswith("orders: ") and str(raised.value).endswith(f"{failed.endpoint}: {failed.text}")


def test_a_wake_ends_one_wait(make: Make) -> None:
    engine = make()
    threading.Timer(0.01, engine.wake).start()
    assert not engine.wait()


WAITS = ["engine.wait()", "list(engine)", "engine.request('orders', b'', timeout=1000)"]


@pytest.mark.parametrize("wait", [*WAITS, "engine.send('absent', b'', timeout=1000)"])
def test_ctrl_c_ends_a_wait(make: Make, wait: str) -> None:
    server = make(thread=True)
    source = f"""
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        engine = w.Engine(thread=True)
        engine.connect("orders", sys.argv[1])
        engine.connect("absent", "ipc:///no/such/socket")
        import logging; logging.disable()
        seen = set()
        for event in engine:
            seen.add(type(event))
            if seen == {{w.Ready, w.Failed}}:
                break
        try:
            print("waiting")
            {wait}
        except KeyboardInterrupt:
            print("interrupted", engine.request("orders", b"again").data)
    """
    with program(source, server.serve("orders", ANY)) as process:
        assert line(process) == "waiting"
        first = until(server, w.Request) if "request" in wait else None
        process.send_signal(signal.SIGINT)
        until(server, w.Request).reply(b"fine")
        assert ending(process) == (0, "interrupted b'fine'\n")
    assert first is None or first.is_expired


def test_a_signal_handler_may_drain_the_waiting_engine() -> None:
    source = """
        import signal
        engine = w.Engine()
        signal.signal(signal.SIGTERM, lambda *_: engine.drain())
        print("waiting")
        print(list(engine))
    """
    with program(source) as process:
        assert line(process) == "waiting"
        process.terminate()
        assert ending(process) == (0, "[Stopped(replies=0, requests=0, is_complete=True)]\n")


@pytest.mark.parametrize("options", ["", "thread=True", "transport='libzmq'"])
def test_a_forked_child_is_refused_and_harms_nobody(make: Make, options: str) -> None:
    client = make(thread=True)
    source = f"""
        import warnings
        warnings.simplefilter("ignore")
        with w.Engine({options}) as engine:
            print(engine.serve("orders", "{ANY}"))
            request = next(event for event in engine if isinstance(event, w.Request))
            if os.fork() == 0:
                for call in (engine.wait, engine.turn, engine.wake, request.reply):
                    try:
                        call()
                    except w.ForkedError:
                        print("refused")
                w.Engine(thread=True).wait(0)
                sys.exit()
            print(os.wait()[1])
            request.reply(b"parent")
    """
    with program(source) as process:
        client.connect("orders", line(process))
        assert client.request("orders", b"", timeout=PATIENCE).data == b"parent"
        assert ending(process) == (0, "refused\n" * 4 + "0\n")


@pytest.mark.parametrize("transport, scheme", [("libzmq", "ipc"), ("direct", "ipc"), ("direct", "tcp")])
def test_a_server_with_a_forked_pool_can_close_and_serve_again(transport: str, scheme: str) -> None:
    source = f"""
        import multiprocessing, tempfile, warnings
        warnings.simplefilter("ignore")
        with tempfile.TemporaryDirectory() as folder:
            first = w.Engine(transport="{transport}")
            at = first.serve("orders", dict(ipc="ipc://" + folder + "/orders", tcp="{ANY}")["{scheme}"])
            with multiprocessing.get_context("fork").Pool(2):
                first.close()
                with w.Engine(transport="{transport}") as second:
                    print(second.serve("orders", at) == at)
    """
    with program(source) as process:
        assert ending(process) == (0, "True\n")


@pytest.mark.parametrize(
    "rest",
    [
        "engine = w.Engine(); start(engine); next(iter(engine))",
        "engine = w.Engine(thread=True); start(engine); engine.wait()",
        """
        engine, entered = w.Engine(), threading.Event()
        start(engine)
        threading.Thread(target=lambda: [entered.set() for _ in engine], daemon=True).start()
        entered.wait()
        """,
        """
        engine, entered = w.Engine(), threading.Event()
        start(engine)
        def run():
            while True:
                engine.wait()
                [entered.set() for _ in engine.turn()]
        threading.Thread(target=run, daemon=True).start()
        entered.wait()
        """,
        """
        async def main():
            engine = w.AsyncEngine()
            start(engine)
            await anext(engine)
            return engine
        engine = asyncio.run(main())
        """,
    ],
)
def test_an_exit_with_an_open_engine_is_quiet_and_orderly(make: Make, rest: str) -> None:
    server = make(thread=True)
    source = "import asyncio, threading\nstart = lambda engine: engine.connect('orders', sys.argv[1])\n"
    with program(source + textwrap.dedent(rest), server.serve("orders", ANY)) as process:
        assert ending(process) == (0, "")
    assert until(server, w.Lost).reason == "orderly"


def test_an_engine_closes_when_it_and_its_iterator_are_dropped(make: Make) -> None:
    server, client = make(thread=True), w.Engine(thread=True)
    client.connect("orders", server.serve("orders", ANY))
    events = iter(client)
    del client
    assert isinstance(next(events), w.Ready)
    del events
    assert until(server, w.Lost).reason == "orderly"


def test_the_exception_names_a_host_that_does_not_resolve(make: Make) -> None:
    # The resolver refuses a label of over 63 bytes without asking anybody.
    engine, name = make(), f"tcp://{'x' * 64}.invalid:1"
    engine.connect("orders", name)

    def text() -> str:
        with pytest.raises(w.NoRouteError) as raised:
            engine.send("orders", b"", timeout=0.05)
        return str(raised.value)

    eventually(lambda: name in text())
    engine.subscribe("poses", name)
    failures = [until(engine, w.Failed) for _ in range(2)]
    assert [(failed.topology, failed.endpoint) for failed in failures] == [("orders", name), ("poses", name)]
    with pytest.raises(w.IoError, match=name):
        engine.dial_session("panel", name)


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_an_error_of_the_system_has_its_errno(make: Make, transport: str) -> None:
    engine = make(transport=transport)
    with pytest.raises(w.IoError, match="already in use$") as raised:
        engine.serve("other", engine.serve("orders", ANY))
    assert (raised.value.errno, w.IoError(errno.EIO, "as OSError").errno) == (errno.EADDRINUSE, errno.EIO)
    assert pickle.loads(pickle.dumps(raised.value)).errno == errno.EADDRINUSE


def test_help_lists_the_settings_that_the_stubs_have() -> None:
    stubs = Path(w.__file__).with_name("_native.pyi").read_text()
    settings: dict[str, set[str]] = {}
    for name, bases, body in re.findall(r"class (_\w+)\((.*)total=False\):\n((?:    .*\n)+)", stubs):
        settings[name] = set(re.findall(r"    (\w+):", body)).union(
            *map(settings.__getitem__, re.findall(r"_\w+", bases))
        )
    calls = re.findall(r"def (\w+)\(.*Unpack\[(\w+)\]", stubs)
    assert len(calls) == 9
    # This argument has no effect, so only the type checker knows it.
    settings["_EngineOptions"].remove("recommended")
    for call, options in calls:
        text = (w.Engine if call == "__new__" else getattr(w.Engine, call)).__doc__
        assert set(re.findall(r"`(\w+)`", str(text).split("Settings:")[1])) == settings[options]


def test_an_array_is_a_payload(make: Make) -> None:
    server, client = pair(make)
    client.send("orders", numpy.arange(4, dtype=numpy.uint8))
    assert until(server, w.Message).data == bytes(range(4))


def test_a_source_address_and_a_dscp_need_the_direct_transport() -> None:
    with pytest.raises(w.ArgumentError, match="source_address needs the direct transport"):
        w.Engine(transport="libzmq", source_address="127.0.0.2")
    with pytest.raises(w.ArgumentError, match="dscp needs the direct transport"):
        w.Engine(transport="libzmq", dscp=46)
    with pytest.raises(w.ArgumentError, match="source_address"):
        w.Engine(source_address="localhost")
    w.Engine(source_address="127.0.0.2", dscp=46, cap_retransmission=False).close()
