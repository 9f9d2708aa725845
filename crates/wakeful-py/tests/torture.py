"""A program of the torture run, with asyncio or with threads. `benches/torture/layers` describes its lines."""

import asyncio
import os
import random
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import wakeful as w

ANY = "tcp://127.0.0.1:0"
SEAT, SEED, MILLIS = map(int, sys.argv[1].split(","))
dice = random.Random(SEED)
newest: dict[tuple[str, bytes], bytes] = {}


def say(word: str, what: object) -> None:
    os.write(2, f"{word} {what}\n".encode())


def fail(failure: threading.ExceptHookArgs) -> None:
    say("fault", repr(failure.exc_value))
    os._exit(1)


def options() -> dict[str, Any]:
    transport = dice.choice(["direct", "libzmq"])
    sizes = {"window_bytes_max": 64 << 10, "queue_frames_max": 4, "inbox_records_max": dice.randint(1, 64)}
    return {"transport": transport, "thread": dice.random() < 0.5, **sizes}


def register(engine: w.BaseEngine) -> float:
    """Returns when the calls end."""
    rules: dict[str, Any] = dice.choice([{}, {"skip_expired_requests": True, "request_wait_max": 0.02}])
    served = engine.serve(f"c{SEAT}", ANY, **rules)
    print(served, engine.bind_publisher(f"p{SEAT}", ANY, numbered=True, keep_latest=True), flush=True)
    endpoints = input().split()
    for seat, (server, publisher) in enumerate(zip(endpoints[::2], endpoints[1::2], strict=True)):
        engine.connect(f"c{seat}", server)
        engine.subscribe(f"p{seat}", publisher, numbered=True, keep_latest=True)
    return time.monotonic() + MILLIS / 1000


def handle(event: w.Event) -> None:
    if isinstance(event, w.Message | w.Request):
        say("got", event.parts[0].decode())
    if isinstance(event, w.Request):
        with event, suppress(w.ClosedError):
            time.sleep(dice.choice([0] * 15 + [0.02]))
            if dice.random() < 0.9:
                event.reply(*event.parts)
    elif isinstance(event, w.Published):
        assert event.parts[0] > newest.get((event.channel, event.topic), b""), "a published record is stale"
        newest[event.channel, event.topic] = event.parts[0]


def calls(engine: w.BaseEngine, task: int, end: float) -> Iterator[tuple[str, tuple[bytes, bytes], bool, float]]:
    """Yields the channel and the parts of each call, whether it is a request, and its time-out."""
    number = 0
    while time.monotonic() < end:
        number += 1
        if task == 0:
            engine.publish(f"p{SEAT}", bytes([number % 3]), number.to_bytes(8, "big"), bytes(20_000))
        seat, filler = dice.randrange(3), bytes(dice.choice([0, 100, 5_000, 200_000]))
        yield f"c{seat}", (f"{seat}-{SEAT}-{task}-{number}".encode(), filler), dice.random() < 0.5, dice.random() / 5


@contextmanager
def told(name: bytes, is_request: bool) -> Iterator[None]:
    try:
        yield
        say("replied" if is_request else "sent", name.decode())
    except w.UnansweredError:
        pass
    except (w.SendError, w.DeclinedError) as error:
        if not isinstance(error, w.DeclinedError) or error.reason != "InternalFailure":
            say("void", name.decode())
    except asyncio.CancelledError:
        if not is_request:
            say("void", name.decode())
        raise


def with_threads() -> int:
    engine = w.Engine(**options())
    end = register(engine)

    def call(task: int) -> None:
        for to, parts, is_request, timeout in calls(engine, task, end):
            with told(parts[0], is_request):
                if is_request:
                    assert engine.request(to, *parts, timeout=timeout).parts == parts
                else:
                    engine.send(to, *parts, timeout=timeout)

    reader = threading.Thread(target=lambda: list(map(handle, engine)))
    threading.excepthook = fail
    reader.start()
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(call, range(6)))
    engine.drain(dice.choice([0, 0.05, 3]))
    reader.join()
    return engine.close()


async def with_asyncio() -> int:
    engine = w.AsyncEngine(**options())
    end, forgotten = register(engine), set[asyncio.Task[None]]()

    async def one(to: str, parts: tuple[bytes, bytes], is_request: bool, timeout: float) -> None:
        with told(parts[0], is_request):
            if is_request:
                assert (await engine.request(to, *parts, timeout=timeout)).parts == parts
            else:
                await engine.send(to, *parts)

    async def call(task: int) -> None:
        for each in calls(engine, task, end):
            forgotten.add(future := asyncio.create_task(one(*each)))
            await asyncio.wait([future], timeout=dice.choice([0, 0.001, 0.3, 0.3]))
            if dice.random() < 0.9:
                future.cancel()

    async def read() -> None:
        async for event in engine:
            handle(event)

    reader = asyncio.create_task(read())
    await asyncio.gather(*map(call, range(6)))
    engine.drain(dice.choice([0, 0.05, 3]))
    await reader
    await asyncio.wait(forgotten)
    for future in forgotten:
        assert future.cancelled() or future.result() is None
    return await engine.close()


say("end", with_threads() if dice.random() < 0.5 else asyncio.run(with_asyncio()))
