"""Closes the engines when a process ends, so that their last records arrive."""

import logging
import sys
import threading
from contextlib import suppress
from types import ModuleType

from . import _native

# A worker runs its finalizers from the highest priority to the lowest, and others may still send.
_LAST = -1_000_000
_watches_workers = False


def close_all() -> None:
    try:
        # `logging` flushes nothing in a forked worker, whose handlers may hold copies of its parent's lines.
        if _native.has_engines() and _start_method() != "fork":
            _flush_logs()
    finally:
        _native.share_route_wait(False)
        _native.close_all()


def _flush_logs() -> None:
    """Flushes as `logging.shutdown` does, which runs too late for a handler that sends. The handlers stay open."""
    for reference in reversed(logging._handlerList[:]):  # type: ignore[attr-defined]
        if (handler := reference()) is not None and getattr(handler, "flushOnClose", True):
            # Otherwise each line would wait for a collector that is down.
            _native.share_route_wait(True)
            # `logging.shutdown` flushes again, and reports what is worth it.
            with suppress(Exception):
                handler.flush()


def watch_workers() -> None:
    """Covers the workers of `multiprocessing` that are forked. They end with `os._exit`, and skip `atexit`."""
    global _watches_workers
    if not _watches_workers and (util := sys.modules.get("multiprocessing.util")):
        _watches_workers = True
        _add_finalizer(util)
        # A new worker forgets the finalizers that it has inherited.
        util.register_after_fork(util, _add_finalizer)


def _add_finalizer(util: ModuleType) -> None:
    util.Finalize(None, _end_worker, exitpriority=_LAST)


def _start_method() -> str | None:
    """Returns how `multiprocessing` has started this process, if it has."""
    module = sys.modules.get("multiprocessing")
    return module.get_start_method() if module and module.parent_process() else None


def _end_worker() -> None:
    if _start_method() in (None, "spawn"):
        return
    if _other_threads():
        # Before Python 3.13, a worker joins its threads only after its finalizers. It joins this one too.
        threading.Thread(target=_close_after_threads, name="wakeful-exit", daemon=False).start()
    else:
        close_all()


def _other_threads() -> list[threading.Thread]:
    own = (threading.main_thread(), threading.current_thread())
    return [it for it in threading.enumerate() if it not in own and it.is_alive() and not it.daemon]


def _close_after_threads() -> None:
    while others := _other_threads():
        others[0].join()
    close_all()
