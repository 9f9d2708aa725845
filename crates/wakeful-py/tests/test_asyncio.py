"""The asyncio form."""

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any, Literal, TypeVar

import pytest
from kit import ANY, PATIENCE, Make, echo, until

import wakeful as w

T = TypeVar("T")
Scene = Callable[[w.AsyncEngine, w.AsyncEngine], Awaitable[None]]


def play(scene: Scene, **options: Any) -> None:
    """Runs a scene with a server of `orders` and its client. No callback of the loop may fail."""

    async def main() -> None:
        failures: list[object] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
        server, client = w.AsyncEngine(**options), w.AsyncEngine(**options)
        client.connect("orders", server.serve("orders", ANY))
        try:
            await asyncio.wait_for(scene(server, client), PATIENCE)
        finally:
            await asyncio.gather(server.close(), client.close())
        assert not failures

    asyncio.run(main())


async def next_of(engine: w.AsyncEngine, kind: type[T]) -> T:
    async for event in engine:
        if isinstance(event, kind):
            return event
    raise AssertionError("the engine has stopped")


@contextmanager
def serving(engine: w.AsyncEngine) -> Iterator[None]:
    async def serve() -> None:
        async for event in engine:
            echo(event)

    task = asyncio.create_task(serve())
    yield
    task.cancel()


@pytest.mark.parametrize(("transport", "thread"), [("direct", False), ("libzmq", False), ("direct", True)])
def test_many_tasks_get_their_own_replies(transport: Literal["direct", "libzmq"], thread: bool) -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        sent = [b"%d" % number * 500 for number in range(600)]
        with serving(server):
            replies = await asyncio.gather(*(client.request("orders", each, timeout=60) for each in sent))
        assert [reply.data for reply in replies] == sent

    play(scene, transport=transport, thread=thread, requests_max=200)


def test_cancelling_the_task_cancels_the_request() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        task = asyncio.create_task(client.request("orders", b"slow", timeout=1000))
        request = await next_of(server, w.Request)
        assert not request.is_expired
        task.cancel()
        while not request.is_expired:
            await asyncio.sleep(0.001)

    play(scene)


def test_failures_raise_and_time_outs_come_without_input() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        task = asyncio.create_task(client.request("orders", b"dropped", timeout=1000))
        await next_of(server, w.Request)
        with pytest.raises(w.DeclinedError, match="InternalFailure"):
            await task
        # Load shedding would decline a request that nobody reads before its time-out.
        client.connect("patient", server.serve("patient", ANY, shed_load=False))
        await client.send("patient", b"connected")
        with pytest.raises(w.RequestTimeoutError):
            await client.request("patient", b"unread", timeout=0.02)
        server.unregister("server", "orders")
        await next_of(client, w.Lost)
        with pytest.raises(w.NoRouteError):
            await client.send("orders", b"nobody", timeout=0.02)

    play(scene)


def test_a_send_waits_for_room_and_a_cancelled_one_sends_nothing() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        await next_of(client, w.Ready)
        sent = 0
        with pytest.raises(asyncio.TimeoutError):
            while sent < 5000:
                await asyncio.wait_for(client.send("orders", b"%d" % sent, bytes(8192)), 0.3)
                sent += 1
        last = asyncio.create_task(client.send("orders", b"%d" % sent, bytes(8192)))
        last.add_done_callback(lambda _: client.drain(30))
        server_saw = []
        async for event in server:
            if isinstance(event, w.Lost):
                break
            if isinstance(event, w.Message):
                server_saw.append(int(event.parts[0]))
        assert server_saw == list(range(sent + 1))

    play(scene, inbox_records_max=8)


def test_a_slow_consumer_slows_a_session_and_loses_nothing() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        client.dial_session("bot", server.listen_sessions("players", ANY))
        session = (await next_of(client, w.SessionOpened)).session
        for number in range(3000):
            await client.send(session, w.Packet("n", b"%d" % number))
        # The ceiling is 1,024 packets, and the loop gets many chances to read beyond it.
        for number in range(3000):
            assert int((await next_of(server, w.SessionMessage)).packet.payload) == number
            await asyncio.sleep(0)
        with serving(server):
            assert (await client.request(session, w.Packet("a", b"b"))).payload == b"b"

    play(scene, inbox_records_max=16)


def test_a_close_ends_every_wait() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        client.connect("nowhere", "ipc:///no/such/socket")
        calls = [client.request("orders", b"", timeout=1000), client.send("nowhere", b"", timeout=1000)]
        ended = asyncio.gather(*calls, next_of(client, w.Gap), return_exceptions=True)
        request = await next_of(server, w.Request)
        await client.close()
        assert [type(each) for each in await ended] == [w.ClosedError, w.ClosedError, AssertionError]
        await next_of(server, w.Lost)
        assert not request.reply(b"late")
        with pytest.raises(w.ClosedError):
            await next_of(client, w.Ready)

    play(scene)


def test_another_loop_is_refused() -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        with pytest.raises(w.ConcurrentUseError):
            await asyncio.to_thread(lambda: asyncio.run(client.request("orders", b"")))

    play(scene)


def test_the_thread_works_while_the_loop_is_blocked_and_then_hands_over(make: Make) -> None:
    async def main() -> None:
        async with w.AsyncEngine(thread=True) as server:
            reader = asyncio.create_task(next_of(server, w.Message))
            await asyncio.sleep(0)
            client = make(thread=True)
            client.connect("orders", server.serve("orders", ANY))
            until(client, w.Ready)
            client.send("orders", b"hi")
            while client.unconfirmed:
                threading.Event().wait(0.005)
            assert (await asyncio.wait_for(reader, PATIENCE)).data == b"hi"

    asyncio.run(main())


def test_the_loop_learns_the_due_time_from_a_turn_within_a_call() -> None:
    async def main() -> None:
        async with w.AsyncEngine() as engine:
            engine.drain(1000)
            threading.Event().wait(0.01)
            # This call turns, and so uses up the wake-up of the drain. Only a timer ends the drain.
            assert engine.unconfirmed == 0
            await asyncio.wait_for(next_of(engine, w.Stopped), PATIENCE)

    asyncio.run(main())


@pytest.mark.parametrize("thread", [False, True])
def test_an_idle_engine_does_not_poll(thread: bool) -> None:
    class Counting(w.AsyncEngine):
        turns = 0

        def _turn(self) -> None:
            self.turns += 1
            super()._turn()

    async def main() -> None:
        async with Counting(thread=thread) as engine:
            engine.serve("orders", ANY)
            # The engine's own thread takes over meanwhile.
            threading.Event().wait(0.05)
            await asyncio.sleep(0.3)
            assert 1 <= engine.turns <= 6

    asyncio.run(main())


def test_every_iterating_task_ends_when_another_takes_the_last_event() -> None:
    async def main() -> None:
        async with w.AsyncEngine() as engine:
            waiting = asyncio.ensure_future(anext(engine, None))
            await asyncio.sleep(0.01)
            # This task takes the event without letting the loop run.
            engine._yield_at = math.inf
            engine.stop()
            assert isinstance(await anext(engine), w.Stopped)
            assert await asyncio.wait_for(waiting, PATIENCE) is None

    asyncio.run(main())


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_no_callback_of_the_loop_fails_under_bursts_of_requests(transport: str, loop_kind: str) -> None:
    async def scene(server: w.AsyncEngine, client: w.AsyncEngine) -> None:
        assert type(asyncio.get_running_loop()).__module__.startswith(loop_kind)
        orders = [b"%d" % number for number in range(500)]
        with serving(server):
            for _ in range(20):
                replies = await asyncio.gather(*(client.request("orders", order) for order in orders))
                assert [reply.data for reply in replies] == orders

    play(scene, transport=transport)
