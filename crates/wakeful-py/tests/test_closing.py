"""Closes from unusual places, and the log of a program that never waits."""

import asyncio
import gc
import logging
import os
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest
from kit import ANY, PATIENCE, Make, ending, eventually, pair, program, until

import wakeful as w


def test_a_thread_closes_an_async_engine_after_the_main_thread_has_returned() -> None:
    source = """
        import asyncio, threading
        async def run():
            engine = w.AsyncEngine()
            threading.main_thread().join()
            print(await engine.close())
        threading.Thread(target=asyncio.run, args=[run()]).start()
    """
    with program(source) as process:
        assert ending(process) == (0, "0\n")


@pytest.mark.parametrize("on_thread", [False, True])
def test_dropped_async_engines_close_while_their_loop_lives(on_thread: bool) -> None:
    async def scene() -> None:
        before = len(os.listdir("/dev/fd"))
        engines = [w.AsyncEngine() for _ in range(20)]
        watched = [weakref.ref(engine) for engine in engines if engine.serve("orders", ANY)]
        await asyncio.sleep(0.01)
        if on_thread:
            await asyncio.to_thread(engines.clear)
        engines.clear()
        # Without the GIL, an object that another thread has dropped is freed only when its own thread runs.
        end = time.monotonic() + PATIENCE
        while any(each() for each in watched) or len(os.listdir("/dev/fd")) > before:
            assert time.monotonic() < end
            await asyncio.sleep(0.005)

    asyncio.run(scene())


def test_the_loop_runs_while_a_dropped_engine_delivers_its_backlog() -> None:
    async def scene() -> None:
        async with w.AsyncEngine(thread=True, inbox_records_max=1) as server:
            client, taken = w.AsyncEngine(), 0
            client.connect("orders", server.serve("orders", ANY))
            for _ in range(50):
                await client.send("orders", bytes(65536), timeout=PATIENCE)
            del client
            while not isinstance(event := await anext(server), w.Lost):
                taken += isinstance(event, w.Message)
            assert taken == 50

    asyncio.run(scene())


def test_a_dropped_engine_outlasts_a_stalled_receiver_and_frees_the_executor() -> None:
    async def scene() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        async with w.AsyncEngine() as server:
            client = w.AsyncEngine()
            client.connect("orders", server.serve("orders", ANY), queue_bytes_max=128 << 20)
            for _ in range(100):
                await client.send("orders", bytes(1_000_000), timeout=PATIENCE)
            del client
            await asyncio.sleep(0)
            # This job gets the executor's only thread when the engine has waited as long as `close` does.
            await asyncio.to_thread(lambda: None)
            taken = 0
            while not isinstance(event := await anext(server), w.Lost):
                taken += isinstance(event, w.Message)
            assert taken == 100

    asyncio.run(scene())


def test_an_exit_ends_the_wait_of_a_dropped_engine_with_a_warning(make: Make) -> None:
    source = """
        import asyncio
        async def main():
            engine = w.AsyncEngine()
            engine.connect("orders", sys.argv[1])
            await engine.send("orders", b"never taken", timeout=30)
        asyncio.run(main())
    """
    with program(source, make(thread=True).serve("orders", ANY)) as process:
        assert ending(process) == (0, "the engine has closed, and sent messages were never confirmed: 1\n")


@pytest.mark.parametrize("is_answered", [True, False])
def test_a_request_keeps_its_async_engine_until_it_ends(make: Make, is_answered: bool) -> None:
    client = make(thread=True)

    async def scene() -> None:
        server = w.AsyncEngine()
        client.connect("orders", server.serve("orders", ANY))
        await asyncio.to_thread(lambda: client.submit("orders", b"?", timeout=PATIENCE))
        while not isinstance(request := await anext(server), w.Request):
            pass
        del server
        gc.collect()
        await asyncio.sleep(0.05)
        with request:
            assert not request.is_expired
            if is_answered:
                request.reply(bytes(1_000_000))
        if is_answered:
            assert (await asyncio.to_thread(until, client, w.Reply)).data == bytes(1_000_000)
        else:
            assert (await asyncio.to_thread(until, client, w.RequestFailed)).error.reason == "InternalFailure"
        assert (await asyncio.to_thread(until, client, w.Lost)).reason == "orderly"

    asyncio.run(scene())


def test_a_request_of_a_session_keeps_its_blocking_engine_until_it_is_answered(make: Make) -> None:
    gateway = w.Engine(thread=True)
    player = make(thread=True)
    player.dial_session("bot", gateway.listen_sessions("players", ANY))
    player.submit(until(player, w.SessionOpened).session, w.Packet("login", b""), timeout=PATIENCE)
    request = until(gateway, w.SessionRequest)
    del gateway
    assert request.reply(w.Packet("login", b"welcome"))
    until(player, w.SessionReply)
    until(player, w.SessionClosed)


def test_an_engine_that_only_its_own_request_holds_is_collected(make: Make) -> None:
    class Server(w.Engine):
        held: w.Request

    server = Server(thread=True)
    client = make(thread=True)
    client.connect("orders", server.serve("orders", ANY))
    client.submit("orders", b"?", timeout=PATIENCE)
    server.held = until(server, w.Request)
    del server
    gc.collect()
    assert until(client, w.Lost).reason == "orderly"


def test_a_task_that_nobody_holds_keeps_the_engine_on_which_it_waits() -> None:
    async def serve(engine: w.AsyncEngine) -> None:
        async for event in engine:
            if isinstance(event, w.Request):
                event.reply(b"here")

    async def scene() -> None:
        server = w.AsyncEngine()
        at, task = server.serve("orders", ANY), asyncio.create_task(serve(server))
        del server, task
        await asyncio.sleep(0.01)
        gc.collect()
        async with w.AsyncEngine() as client:
            client.connect("orders", at)
            assert (await client.request("orders", b"?", timeout=PATIENCE)).data == b"here"

    asyncio.run(scene())


def test_every_close_returns_the_count_although_a_handler_of_logging_sends(
    make: Make, capsys: pytest.CaptureFixture[str]
) -> None:
    _server, client = pair(make, inbox_records_max=1)

    class Sending(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            client.send("orders", record.getMessage().encode())

    for _ in range(11):
        client.send("orders", b"one fits into the inbox")
    eventually(lambda: client.unconfirmed == 10)
    logger, handler = logging.getLogger("wakeful"), Sending()
    logger.addHandler(handler)
    try:
        with ThreadPoolExecutor() as pool:
            assert list(pool.map(client.close, [0.1, 0.1])) == [10, 10]
    finally:
        logger.removeHandler(handler)
    assert "never confirmed: 10" in capsys.readouterr().err


@pytest.mark.parametrize("call", ["publish", "send"])
def test_a_program_that_only_sends_gets_the_log(make: Make, caplog: pytest.LogCaptureFixture, call: str) -> None:
    caplog.set_level(logging.INFO, "wakeful")
    server, client = make(thread=True, inbox_records_max=100_000), make(thread=True)
    client.bind_publisher("ticks", ANY)
    client.connect("orders", server.serve("orders", ANY))
    until(client, w.Ready)
    make(thread=True).connect("late", client.serve("late", ANY))
    caplog.clear()
    channel = "ticks" if call == "publish" else "orders"
    eventually(lambda: getattr(client, call)(channel, b"x") or "ready" in caplog.text)
    assert all(record.thread != threading.get_ident() for record in caplog.records)
    server.close(0)
