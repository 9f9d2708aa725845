"""What the tests share. Every wait is for an event, and fails after `PATIENCE` seconds."""

import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import wakeful as w

PRELUDE = "import os, sys, wakeful as w\n"
ANY = "tcp://127.0.0.1:0"
PATIENCE = 30.0
T = TypeVar("T")
Make = Callable[..., w.Engine]


def until(engine: w.Engine, kind: type[T]) -> T:
    """Returns the next event of this class, and drops those before it."""
    end = time.monotonic() + PATIENCE
    # `running` may leave a wake behind, which ends one wait early.
    while engine.wait(max(end - time.monotonic(), 0)) or time.monotonic() < end:
        for event in engine.turn():
            if isinstance(event, kind):
                return event
    raise AssertionError(f"no {kind.__name__} came")


def eventually(condition: Callable[[], object]) -> None:
    """Waits for a state that no event announces."""
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.005)


def count(engine: w.BaseEngine, metric: str) -> float:
    lines = [line for line in engine.metrics().splitlines() if line.split("{")[0].split()[0] == metric]
    assert lines
    return sum(float(line.split()[-1]) for line in lines)


def echo(event: w.Event) -> None:
    if isinstance(event, w.Request):
        event.reply(*event.parts)
    elif isinstance(event, w.SessionRequest):
        event.reply(event.packet)


@contextmanager
def running(engine: w.Engine, handle: Callable[[w.Event], object] = echo) -> Iterator[None]:
    """Handles the events of an engine on another thread."""
    is_over = threading.Event()

    def run() -> None:
        while not is_over.is_set():
            engine.wait()
            for event in engine.turn():
                handle(event)
                del event

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        engine.wake()
        thread.join(PATIENCE)
        assert not thread.is_alive()


def pair(make: Make, **options: Any) -> tuple[w.Engine, w.Engine]:
    """Returns a server of `orders` with these options, and its ready client. Both have a thread."""
    server, client = make(thread=True, **options), make(thread=True)
    client.connect("orders", server.serve("orders", ANY, rid="server"), rid="client")
    until(server, w.Ready)
    until(client, w.Ready)
    return server, client


@contextmanager
def program(source: str, *arguments: str) -> Iterator["subprocess.Popen[str]"]:
    """Runs a program that has imported `os`, `sys` and `wakeful as w`."""
    command = [sys.executable, "-uc", PRELUDE + textwrap.dedent(source), *arguments]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def line(process: "subprocess.Popen[str]") -> str:
    assert process.stdout
    return str(process.stdout.readline()).strip()


def ending(process: "subprocess.Popen[str]") -> tuple[int, str]:
    assert process.stdout
    return process.wait(PATIENCE), process.stdout.read()
