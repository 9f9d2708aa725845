import asyncio
import inspect
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import kit
import pytest
import uvloop
from kit import Make

import wakeful as w


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Runs each test that has a coroutine on both event loops."""
    if "async" in inspect.getsource(metafunc.function):
        metafunc.parametrize("loop_kind", ["asyncio", "uvloop"], indirect=True)


@pytest.fixture(autouse=True)
def loop_kind(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Chooses the loop of `asyncio.run`, also for the programs that a test starts."""
    kind = getattr(request, "param", "asyncio")
    if kind == "uvloop":
        monkeypatch.setattr(asyncio.events, "new_event_loop", uvloop.new_event_loop)
        choice = "import asyncio, uvloop; asyncio.events.new_event_loop = uvloop.new_event_loop\n"
        monkeypatch.setattr(kit, "PRELUDE", kit.PRELUDE + choice)
    return kind


@pytest.fixture
def make() -> Iterator[Make]:
    """Makes engines, and closes them after the test."""
    engines: list[w.Engine] = []

    def new(**options: Any) -> w.Engine:
        engines.append(w.Engine(**options))
        return engines[-1]

    yield new
    # Side by side, each engine takes the last records of the others at once.
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda engine: engine.close(timeout=0), engines))
