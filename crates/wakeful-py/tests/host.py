"""A host for the scenes of `crates/wakeful-c/tests/scenes.py`: a client of the channel `orders`.

It sends one request, prints each event with its time in milliseconds, and stops when its server is lost. With `drain`,
it leaves as soon as it has the reply.

Usage: host.py blocking|thread|asyncio ENDPOINT [drain]
"""

import asyncio
import logging
import sys
import time

import wakeful as w

BEGUN = time.monotonic()


def tell(line: str) -> None:
    print(int((time.monotonic() - BEGUN) * 1000), line, flush=True)


def handle(engine: w.BaseEngine, event: w.Event) -> None:
    match event:
        case w.Ready():
            tell("ready")
        case w.Reply(data):
            tell("replied echo" if data == b"hello" else "replied other")
        case w.RequestFailed(error=w.RequestError(reason=reason)) | w.Failed(reason=reason):
            tell(f"failed {reason}")
        case w.StateChanged(state=state):
            tell(f"state {state}")
        case w.Missed(probes=probes):
            tell(f"missed {probes}")
        case w.Stalled(unwatched):
            tell(f"stalled {int(unwatched * 1000)}")
        case w.Lost(reason=reason):
            tell(f"lost {reason}")
            engine.stop()
        case w.Stopped():
            tell("stopped")


def blocking(endpoint: str, drains: bool, thread: bool) -> None:
    with w.Engine(thread=thread) as engine:
        engine.connect("orders", endpoint)
        for event in engine:
            handle(engine, event)
            if isinstance(event, w.Ready):
                engine.submit("orders", b"hello")
                if drains:
                    engine.drain(10)


async def awaiting(endpoint: str, drains: bool) -> None:
    async with w.AsyncEngine() as engine:
        engine.connect("orders", endpoint)
        async for event in engine:
            handle(engine, event)
            if isinstance(event, w.Ready):
                handle(engine, await engine.request("orders", b"hello"))
                if drains:
                    engine.drain(10)


if __name__ == "__main__":
    logging.disable()
    match sys.argv[1:]:
        case ["asyncio", endpoint, *rest]:
            asyncio.run(awaiting(endpoint, rest == ["drain"]))
        case ["blocking" | "thread" as form, endpoint, *rest]:
            blocking(endpoint, rest == ["drain"], form == "thread")
        case _:
            sys.exit(__doc__)
