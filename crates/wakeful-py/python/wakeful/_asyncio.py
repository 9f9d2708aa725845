"""The asyncio form. The event loop turns the engine when its descriptor is readable, and when a turn is due."""

from __future__ import annotations

import asyncio
import signal
import sys
import threading
import weakref
from collections import OrderedDict
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, TypeVar, overload

from ._native import Awaited, BaseEngine, Packet, Piece, Pieces, Reply, Request, RequestId, Session, Topic, Wait
from .errors import ClosedError, ConcurrentUseError, StateError

if TYPE_CHECKING:
    from collections.abc import Callable

    from typing_extensions import Buffer, Self, Unpack

    from ._native import _EngineOptions, _Payload, _To
    from .events import Event

_T = TypeVar("_T")

# The kinds of call that `_attempt` takes.
_MESSAGE, _REQUEST, _STREAM = range(3)
# A task that never has to wait lets the other tasks run after these seconds.
_SLICE = 0.002
# A cancelled task delivers what it has sent for at most these seconds.
_CANCELLED_CLOSE = 10.0
# A dropped engine waits these seconds longer than `close` for a receiver that has stalled.
_LINGER = 60.0
# Meanwhile it checks at this interval whether the program exits.
_EXIT_CHECK_INTERVAL = 0.1


def _release(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def _interrupts() -> int:
    """Returns how often `asyncio.run` has made Ctrl-C a cancellation of the main task, which looks like any other."""
    handler = getattr(signal.getsignal(signal.SIGINT), "func", None)
    return getattr(getattr(handler, "__self__", None), "_interrupt_count", 0)


class _Line(OrderedDict[object, "asyncio.Future[None]"]):
    """Tasks that wait for the same thing. Only the first is woken, and it wakes the next when it leaves."""

    def advance(self) -> None:
        if self:
            _release(next(iter(self.values())))

    def release_all(self) -> None:
        for future in self.values():
            _release(future)

    def leave(self, place: object) -> None:
        self.pop(place, None)
        self.advance()


class _Callbacks:
    """What the event loop holds of an engine. It keeps the engine alive only for the tasks that wait on it."""

    def __init__(self, engine: AsyncEngine) -> None:
        self._engine = weakref.ref(engine)
        self.awaited: set[asyncio.Future[Any]] = set()

    def turn(self) -> None:
        if (engine := self._engine()) is not None:
            engine._turn()

    def on_timer(self) -> None:
        if (engine := self._engine()) is not None:
            engine._timer = None
            engine._turn()


class AsyncEngine(BaseEngine):
    """An engine of the running event loop. With `thread=True` it also runs while that loop is blocked.

    It takes the settings of `Engine`.
    """

    _bell = -1

    def __init__(self, **options: Unpack[_EngineOptions]) -> None:
        try:
            self._loop = asyncio.get_running_loop()
        except RuntimeError:
            raise RuntimeError("an AsyncEngine needs a running event loop: make it within a coroutine") from None
        self._requests: dict[RequestId, asyncio.Future[Any]] = {}
        self._readers = _Line()
        # The calls that wait, by their tickets. The native module decides their order.
        self._waiting = _Line()
        # The readers and producers of streams that wait.
        self._streams: dict[Awaited, _Line] = {}
        # For a short delay, uvloop returns a plain handle, which does not know its time.
        self._timer: asyncio.Handle | None = None
        self._timer_at = 0.0
        self._yield_at = 0.0
        self._earlier_interrupts = _interrupts()
        self._callbacks = _Callbacks(self)
        self._descriptor, self._bell = self._descriptors()
        self._loop.add_reader(self._descriptor, self._callbacks.turn)
        self._loop.add_reader(self._bell, self._callbacks.turn)

    def __del__(self) -> None:
        # The loop must forget the descriptors before they close, and only its own thread may tell it.
        if self._bell < 0 or self._is_forked or self._loop.is_closed():
            return
        if self._loop.is_running():
            self._loop.call_soon_threadsafe(self._close_aside)
        else:
            self._leave_loop()

    @overload
    async def send(self, to: _To, /, *parts: _Payload, timeout: float | None = None) -> None: ...
    @overload
    async def send(self, to: Session, packet: Packet, /, *, timeout: float | None = None) -> None: ...
    async def send(self, to: Any, /, *parts: Any, timeout: float | None = None) -> None:
        """Sends a message. Waits for a ready peer and for room. If it raises or is cancelled, nothing was sent."""
        if monotonic() > self._yield_at:
            await self._yield()
        result = self._attempt(to, parts, timeout, _MESSAGE, None)
        if isinstance(result, Wait):
            await self._insist(to, parts, _MESSAGE, result)
        elif self._waiting:
            self._wake()

    async def publish_wait(
        self, channel: str, topic: str | Buffer, /, *parts: _Payload, timeout: float | None = None
    ) -> None:
        """Publishes once every subscriber of the topic has room. If it raises or is cancelled, nothing was sent."""
        to: Any = Topic(channel, topic)
        await self.send(to, *parts, timeout=timeout)

    @overload
    async def request(self, to: _To, /, *parts: _Payload, timeout: float = 10.0) -> Reply: ...
    @overload
    async def request(self, to: Session, packet: Packet, /, *, timeout: float = 10.0) -> Packet: ...
    async def request(self, to: Any, /, *parts: Any, timeout: float = 10.0) -> Any:
        """Sends a request, and returns its reply. Cancelling the task cancels the request."""
        self._check_loop()
        result = self._attempt(to, parts, timeout, _REQUEST, None)
        if isinstance(result, Wait):
            result = await self._insist(to, parts, _REQUEST, result)
        elif self._waiting:
            self._wake()
        answer = self._requests[result] = self._loop.create_future()
        self._callbacks.awaited.add(answer)
        try:
            return await answer
        finally:
            self._callbacks.awaited.discard(answer)
            if self._requests.pop(result, None) is not None:
                self._give_up(result)
            # An exception of the future would otherwise keep this frame, and so the caller's requests, in a cycle.
            del answer

    def request_stream(self, to: _To, /, *parts: _Payload, timeout: float) -> AsyncPieces:
        """Prepares a request whose reply can be streamed. `async with` sends it, and `timeout` covers the whole stream."""
        return AsyncPieces(self, to, parts, timeout)

    async def send_piece(self, request: Request, /, *parts: _Payload) -> bool:
        """Sends the next piece of a streamed reply, as `Engine.send_piece` does. If it is cancelled, nothing was sent."""
        return await self._repeat(lambda: self._send_piece(request, parts))

    async def given_up(self, request: Request, /, timeout: float | None = None) -> bool:
        """Waits until the caller has cancelled, has timed out or is gone, as `Engine.given_up` does."""
        try:
            return await asyncio.wait_for(self._repeat(lambda: self._given_up(request)), timeout)
        except asyncio.TimeoutError:
            return self._given_up(request) is True

    def __aiter__(self) -> Self:
        """Waits for each event, until the engine has stopped. Tasks that iterate side by side share the events."""
        self._check_open()
        return self

    async def __anext__(self) -> Event:
        if monotonic() > self._yield_at:
            await self._yield()
        place = None
        try:
            while (event := self._take()) is None:
                if self._is_stopped:
                    raise StopAsyncIteration
                place = place or object()
                await self._wait(self._readers, place, None)
            return event
        except ClosedError:
            if self._is_forked:
                raise
            raise StopAsyncIteration from None
        finally:
            if place:
                self._readers.leave(place)

    async def close(self, timeout: float | None = None) -> int:
        """Waits for what was sent, stops the engine, and frees its sockets, as `Engine.close` does.

        Ctrl-C ends this wait at once. If its task is cancelled otherwise, the close goes on in the background.
        """
        return await self._close_in_executor(timeout, is_cancelled=False)

    async def __aenter__(self) -> Self:
        self._check_open()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        if not isinstance(error, asyncio.CancelledError):
            await self.close(0 if isinstance(error, KeyboardInterrupt) else None)
            return
        self._limit_close(_CANCELLED_CLOSE)
        asyncio.get_running_loop().call_soon(self._give_up_if_interrupted)
        try:
            await self._close_in_executor(None, is_cancelled=True)
        except asyncio.CancelledError as again:
            # anyio repeats one cancellation, with its message, at each wait.
            if not again.args or again.args != error.args:
                self._limit_close(0)
            raise

    async def _close_in_executor(self, timeout: float | None, *, is_cancelled: bool) -> int:
        if self._is_forked:
            return 0
        if self._bell >= 0 and not self._loop.is_closed():
            self._check_loop()
            self._begin_close(timeout)
            self._leave_loop()
        loop, earlier = asyncio.get_running_loop(), _interrupts()

        def is_interrupted() -> bool:
            # `asyncio.run` closes its loop before the executor is idle only if Ctrl-C cuts its clean-up short.
            if loop.is_closed():
                return is_cancelled or isinstance(getattr(sys, "last_value", None), KeyboardInterrupt)
            return _interrupts() > earlier

        try:
            closing = loop.run_in_executor(None, self._close, timeout, is_interrupted)
        except RuntimeError:
            # No executor takes work once the main thread has returned.
            return self._close(timeout)
        try:
            return await asyncio.shield(closing)
        except asyncio.CancelledError:
            loop.call_soon(self._give_up_if_interrupted)
            raise

    def _give_up_if_interrupted(self) -> None:
        """Ends the close if Ctrl-C has caused a cancellation. Only a callback of the loop sees what the loop handles."""
        if _interrupts() > self._earlier_interrupts or isinstance(sys.exc_info()[1], KeyboardInterrupt):
            self._limit_close(0)

    def _close_aside(self) -> None:
        self._leave_loop()
        # Without an executor, the engine closes as it is freed.
        with suppress(RuntimeError):
            self._loop.run_in_executor(None, self._close_dropped)

    def _close_dropped(self) -> None:
        """Closes in the executor, so that `asyncio.run` returns only after a backlog that moves has been delivered."""
        has_stalled = self._linger(None)
        if has_stalled:
            # A longer wait must hold up neither `asyncio.run` nor the executor's other jobs.
            with suppress(RuntimeError):
                threading.Thread(target=self._outlast_stall, name="wakeful-linger", daemon=False).start()
                return
        self._close(None)

    def _outlast_stall(self) -> None:
        end = monotonic() + _LINGER
        has_backlog = True
        while has_backlog and monotonic() < end and threading.main_thread().is_alive():
            has_backlog = self._linger(_EXIT_CHECK_INTERVAL)
        self._close(None)

    def _leave_loop(self) -> None:
        self._loop.remove_reader(self._descriptor)
        self._loop.remove_reader(self._bell)
        self._descriptor = self._bell = -1
        if self._timer:
            self._timer.cancel()
        for answer in self._requests.values():
            if not answer.done():
                answer.set_exception(ClosedError("the engine is closed"))
        self._readers.advance()
        for line in (self._waiting, *self._streams.values()):
            line.release_all()

    def _check_loop(self) -> None:
        if asyncio.get_running_loop() is not self._loop:
            self._check_open()
            raise ConcurrentUseError("the engine belongs to another event loop")

    async def _yield(self) -> None:
        self._check_loop()
        await asyncio.sleep(0)
        self._yield_at = monotonic() + _SLICE

    async def _insist(self, to: Any, parts: tuple[Any, ...], kind: int, wait: Wait) -> Any:
        """Repeats a refused call whenever it is its turn, until it succeeds or raises."""
        ticket = wait.ticket
        try:
            while True:
                await self._wait(self._waiting, ticket, wait.seconds)
                result = self._attempt(to, parts, None, kind, wait)
                if not isinstance(result, Wait):
                    return result
                wait = result
        finally:
            self._waiting.pop(ticket, None)
            self._wake(ticket)

    async def _repeat(self, attempt: Callable[[], _T | Awaited]) -> _T:
        """Repeats an attempt at a stream until it need not wait."""
        if monotonic() > self._yield_at:
            await self._yield()
        while isinstance(result := attempt(), Awaited):
            line, place = self._streams.setdefault(result, _Line()), object()
            try:
                await self._wait(line, place, None)
            finally:
                line.pop(place, None)
                if not line:
                    del self._streams[result]
        return result

    def _wake(self, leaving: int | None = None) -> None:
        """Wakes the calls that may try now."""
        for ticket in self._take_woken(leaving):
            if ticket in self._waiting:
                _release(self._waiting[ticket])

    async def _wait(self, line: _Line, place: object, seconds: float | None) -> None:
        self._check_loop()
        future = line[place] = self._loop.create_future()
        if self._waiting:
            self._wake()
        timer = None if seconds is None else self._loop.call_later(seconds, _release, future)
        self._callbacks.awaited.add(future)
        try:
            await future
        finally:
            self._callbacks.awaited.discard(future)
            if timer:
                timer.cancel()
        self._yield_at = monotonic() + _SLICE

    def _turn(self) -> None:
        answers, pumped = self._pump()
        for request, result in answers:
            answer = self._requests.pop(request, None)
            if answer is None or answer.done():
                continue
            if isinstance(result, Exception):
                answer.set_exception(result)
            else:
                answer.set_result(result)
        for awaited in pumped.met:
            if awaited in self._streams:
                self._streams[awaited].release_all()
        if pumped.has_events:
            self._readers.advance()
        if self._waiting:
            self._wake()
        # A timer that comes too early does no harm, so most turns leave it alone.
        if (seconds := pumped.seconds) is not None:
            when = self._loop.time() + seconds
            if self._timer is None or when < self._timer_at - 0.001:
                if self._timer:
                    self._timer.cancel()
                self._timer = self._loop.call_at(when, self._callbacks.on_timer)
                self._timer_at = when
        self._log()


class AsyncPieces:
    """The pieces of a streamed reply, as `Pieces` has them. Leaving `async with`, or dropping this, cancels the request.

    The request is sent on entering, or else with the first step of the iteration.
    """

    def __init__(self, engine: AsyncEngine, to: _To, parts: tuple[_Payload, ...], timeout: float) -> None:
        self._engine = engine
        self._unsent: tuple[_To, tuple[_Payload, ...], float] | None = (to, parts, timeout)
        self._pieces: Pieces | None = None
        self._is_closed = False

    @property
    def reply(self) -> Reply:
        """The reply that has ended the stream. It exists once the iteration has ended."""
        return self._sent().reply

    def close(self) -> None:
        """Cancels the request unless it has ended, and discards the pieces that wait."""
        self._unsent, self._is_closed = None, True
        if self._pieces is not None:
            self._pieces.close()

    async def __aenter__(self) -> Self:
        if self._unsent is not None:
            engine, (to, parts, timeout), self._unsent = self._engine, self._unsent, None
            engine._check_loop()
            result = engine._attempt(to, parts, timeout, _STREAM, None)
            if isinstance(result, Wait):
                end = monotonic() + timeout
                try:
                    result = await engine._insist(to, parts, _STREAM, result)
                except asyncio.CancelledError:
                    # Nothing was sent, and a reader that times each piece will ask again.
                    self._unsent = None if self._is_closed else (to, parts, max(end - monotonic(), 0))
                    raise
            elif engine._waiting:
                engine._wake()
            self._pieces = result
            if self._is_closed:
                self.close()
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        self.close()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Piece:
        if self._unsent is not None:
            await self.__aenter__()
        piece: Piece | None = await self._engine._repeat(self._sent()._take)
        if piece is None:
            raise StopAsyncIteration
        return piece

    def _sent(self) -> Pieces:
        if self._pieces is None:
            raise StateError("the request of this stream was not sent")
        return self._pieces
