"""Compares wakeful on the direct transport with pyzmq, and prints one Markdown table.

Client and server are two processes in the same form, over loopback TCP, with default limits. In each round every form
runs once, in an order that rotates. Each ratio is that of two runs of one round. pyzmq uses REQ and REP for round trips,
and PUSH and PULL for messages, which are its fastest sockets for these jobs. A run of messages ends when the server has
read the bytes of all of them, and has said so.
"""

import argparse
import asyncio
import statistics
import subprocess
import sys
from collections.abc import Awaitable, Callable
from time import perf_counter

import zmq
import zmq.asyncio

import wakeful as w

ANY = "tcp://127.0.0.1:0"
PAYLOAD = bytes(64)
# The calls between two looks at the clock.
BATCH = {"trip": 20, "burst": 2000}
# Each form, and the form of pyzmq that it is compared with.
FORMS = {
    "pyzmq": "pyzmq",
    "wakeful": "pyzmq",
    "wakeful, thread": "pyzmq",
    "pyzmq, asyncio": "pyzmq, asyncio",
    "wakeful, asyncio": "pyzmq, asyncio",
}


def timed(job: str, seconds: float, batch: Callable[[range], None], received: Callable[[], bytes]) -> float:
    """Returns the calls a second. `received` asks the server for the bytes of messages since the last question."""
    for limit in (seconds / 5, seconds):  # The first run warms up.
        calls, begun = 0, perf_counter()
        while perf_counter() - begun < limit:
            batch(range(BATCH[job]))
            calls += BATCH[job]
        assert job == "trip" or int(received()) == calls * len(PAYLOAD)
    return calls / (perf_counter() - begun)


async def timed_async(
    job: str, seconds: float, call: Callable[[range], Awaitable[None]], received: Callable[[], Awaitable[bytes]]
) -> float:
    for limit in (seconds / 5, seconds):
        calls, begun = 0, perf_counter()
        while perf_counter() - begun < limit:
            await call(range(BATCH[job]))
            calls += BATCH[job]
        assert job == "trip" or int(await received()) == calls * len(PAYLOAD)
    return calls / (perf_counter() - begun)


def wakeful_server(thread: bool) -> None:
    engine, total = w.Engine(thread=thread), 0
    print(engine.serve("bench", ANY), flush=True)
    for event in engine:
        if type(event) is w.Message:
            total += len(event.data)
        elif type(event) is w.Request:
            event.reply(event.data or b"%d" % total)
            total = 0


def wakeful_client(thread: bool, job: str, seconds: float, endpoint: str) -> float:
    with w.Engine(thread=thread) as engine:
        engine.connect("bench", endpoint)

        def trips(calls: range) -> None:
            for _ in calls:
                assert engine.request("bench", PAYLOAD).data == PAYLOAD

        def burst(calls: range) -> None:
            for _ in calls:
                engine.send("bench", PAYLOAD)

        return timed(job, seconds, trips if job == "trip" else burst, lambda: engine.request("bench", b"").data)


async def wakeful_async_server() -> None:
    engine, total = w.AsyncEngine(), 0
    print(engine.serve("bench", ANY), flush=True)
    async for event in engine:
        if type(event) is w.Message:
            total += len(event.data)
        elif type(event) is w.Request:
            event.reply(event.data or b"%d" % total)
            total = 0


async def wakeful_async_client(job: str, seconds: float, endpoint: str) -> float:
    async with w.AsyncEngine() as engine:
        engine.connect("bench", endpoint)

        async def trips(calls: range) -> None:
            for _ in calls:
                assert (await engine.request("bench", PAYLOAD)).data == PAYLOAD

        async def burst(calls: range) -> None:
            for _ in calls:
                await engine.send("bench", PAYLOAD)

        async def received() -> bytes:
            return (await engine.request("bench", b"")).data

        return await timed_async(job, seconds, trips if job == "trip" else burst, received)


def bind(*sockets: zmq.Socket[bytes] | zmq.asyncio.Socket) -> None:
    print(",".join(f"tcp://127.0.0.1:{each.bind_to_random_port('tcp://127.0.0.1')}" for each in sockets), flush=True)


def zmq_server(job: str) -> None:
    context, total = zmq.Context(), 0
    main, back = context.socket(zmq.REP if job == "trip" else zmq.PULL), context.socket(zmq.PUSH)
    bind(main, back)
    while job == "trip":
        main.send(main.recv())
    while True:
        while data := main.recv():
            total += len(data)
        back.send(b"%d" % total)
        total = 0


def zmq_client(job: str, seconds: float, endpoints: str) -> float:
    context = zmq.Context()
    main, back = context.socket(zmq.REQ if job == "trip" else zmq.PUSH), context.socket(zmq.PULL)
    for socket, endpoint in zip((main, back), endpoints.split(","), strict=True):
        socket.connect(endpoint)

    def trips(calls: range) -> None:
        for _ in calls:
            main.send(PAYLOAD)
            assert main.recv() == PAYLOAD

    def burst(calls: range) -> None:
        for _ in calls:
            main.send(PAYLOAD)

    def received() -> bytes:
        main.send(b"")
        return bytes(back.recv())

    return timed(job, seconds, trips if job == "trip" else burst, received)


async def zmq_async_server(job: str) -> None:
    context, total = zmq.asyncio.Context(), 0
    main, back = context.socket(zmq.REP if job == "trip" else zmq.PULL), context.socket(zmq.PUSH)
    bind(main, back)
    while job == "trip":
        await main.send(await main.recv())
    while True:
        while data := await main.recv():
            total += len(data)
        await back.send(b"%d" % total)
        total = 0


async def zmq_async_client(job: str, seconds: float, endpoints: str) -> float:
    context = zmq.asyncio.Context()
    main, back = context.socket(zmq.REQ if job == "trip" else zmq.PUSH), context.socket(zmq.PULL)
    for socket, endpoint in zip((main, back), endpoints.split(","), strict=True):
        socket.connect(endpoint)

    async def trips(calls: range) -> None:
        for _ in calls:
            await main.send(PAYLOAD)
            assert await main.recv() == PAYLOAD

    async def burst(calls: range) -> None:
        for _ in calls:
            await main.send(PAYLOAD)

    async def received() -> bytes:
        await main.send(b"")
        return await back.recv()

    return await timed_async(job, seconds, trips if job == "trip" else burst, received)


def serve(form: str, job: str) -> None:
    match form:
        case "pyzmq":
            zmq_server(job)
        case "pyzmq, asyncio":
            asyncio.run(zmq_async_server(job))
        case "wakeful, asyncio":
            asyncio.run(wakeful_async_server())
        case _:
            wakeful_server("thread" in form)


def call(form: str, job: str, seconds: float, endpoint: str) -> float:
    match form:
        case "pyzmq":
            return zmq_client(job, seconds, endpoint)
        case "pyzmq, asyncio":
            return asyncio.run(zmq_async_client(job, seconds, endpoint))
        case "wakeful, asyncio":
            return asyncio.run(wakeful_async_client(job, seconds, endpoint))
        case _:
            return wakeful_client("thread" in form, job, seconds, endpoint)


def measure(form: str, job: str, seconds: float) -> float:
    """Returns the mean microseconds of a round trip, or millions of messages a second."""
    command = [sys.executable, __file__, "--seconds", str(seconds), "--end", form, job]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert server.stdout
            rate = float(subprocess.check_output([*command, server.stdout.readline().strip()], timeout=60 + seconds))
        finally:
            server.kill()
    return 1e6 / rate if job == "trip" else rate / 1e6


def spread(values: list[float]) -> str:
    return f"{statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})"


def table(rounds: int, seconds: float) -> None:
    forms = list(FORMS)
    runs: dict[tuple[str, str], list[float]] = {(form, job): [] for form in forms for job in BATCH}
    for number in range(rounds):
        for job in BATCH:
            for form in forms[number % len(forms) :] + forms[: number % len(forms)]:
                runs[form, job].append(measure(form, job, seconds))
    print("<!-- table python -->")
    print(f"| median (min to max) of {rounds} runs | round trip of 64 B, µs | round trip ÷ pyzmq's ", end="")
    print("| messages of 64 B, millions a second | rate ÷ pyzmq's |\n|---|---:|---:|---:|---:|")
    for form, base in FORMS.items():
        cells = [form]
        for job in BATCH:
            ratios = [own / other for own, other in zip(runs[form, job], runs[base, job], strict=True)]
            cells += [spread(runs[form, job]), "" if form == base else spread(ratios)]
        print(f"| {' | '.join(cells)} |")
    print("<!-- end -->")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=0.4, help="of one run")
    parser.add_argument("--end", nargs="+", help=argparse.SUPPRESS)
    given = parser.parse_args()
    match given.end:
        case [form, job]:
            serve(form, job)
        case [form, job, endpoint]:
            print(call(form, job, given.seconds, endpoint))
        case _:
            table(given.rounds, given.seconds)
