from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from kit import Make

import wakeful as w


@pytest.fixture
def make() -> Iterator[Make]:
    """Makes engines, by default on the direct transport, and closes them after the test."""
    engines: list[w.Engine] = []

    def new(**options: Any) -> w.Engine:
        options.setdefault("transport", "direct")
        engines.append(w.Engine(**options))
        return engines[-1]

    yield new
    # Side by side, each engine takes the last records of the others at once.
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda engine: engine.close(timeout=0), engines))
