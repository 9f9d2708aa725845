"""Hands the engine's lines to `logging`."""

import logging
import threading

from .errors import ClosedError

_ROOT = logging.getLogger("wakeful")
_CHILDREN = [
    _ROOT.getChild(name) for name in ["connection", "hint", "host", "intent", "names", "record", "session", "topology"]
]


def least_level() -> int:
    return max(min(logger.getEffectiveLevel() for logger in _CHILDREN), _ROOT.manager.disable + 1)


def emit(lines: list[tuple[str, int, str]], tolerated: type[Exception] = ClosedError) -> None:
    """Logs the lines. If a handler raises `tolerated`, its line goes to standard error instead.

    `ClosedError` means that a handler has sent through the engine whose close wrote the line, which may be the only
    sign of a loss.
    """
    for name, level, text in lines:
        try:
            logging.getLogger(name).log(level, text)
        except tolerated:
            if logging.lastResort and level >= logging.lastResort.level:
                logging.lastResort.handle(logging.makeLogRecord({"name": name, "levelno": level, "msg": text}))


def emit_aside(lines: list[tuple[str, int, str]]) -> None:
    """Logs the lines on another thread, where a handler may fail and nobody could catch its error."""
    try:
        threading.Thread(target=emit, args=[lines, Exception], name="wakeful-log").start()
    except RuntimeError:
        emit(lines, Exception)
