"""Hands the engine's lines to `logging`."""

import logging
import threading
from contextlib import suppress

from .errors import ClosedError

_ROOT = logging.getLogger("wakeful")
_CHILDREN = [
    _ROOT.getChild(name) for name in ["connection", "host", "intent", "names", "record", "session", "topology"]
]


def least_level() -> int:
    return max(min(logger.getEffectiveLevel() for logger in _CHILDREN), _ROOT.manager.disable + 1)


def emit(lines: list[tuple[str, int, str]]) -> None:
    for name, level, text in lines:
        # A handler may send through the engine whose close has written the line.
        with suppress(ClosedError):
            logging.getLogger(name).log(level, text)


def emit_aside(lines: list[tuple[str, int, str]]) -> None:
    try:
        threading.Thread(target=emit, args=[lines], name="wakeful-log").start()
    except RuntimeError:
        emit(lines)
