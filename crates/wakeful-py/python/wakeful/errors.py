"""The exceptions of wakeful. An argument of the wrong type raises `TypeError`."""

import errno
import json


class Error(Exception):
    """The base of all exceptions of wakeful."""


class ArgumentError(Error, ValueError):
    """An argument is malformed or out of range. Nothing has changed."""


class IoError(Error, OSError):
    """The system has refused something, for example an address that is in use. `errno` is its code, if it has one."""

    def __init__(self, *args: object) -> None:
        # The native module gives its text and a code. `OSError` would put the code before the text.
        match args:
            case [str(text), int() | str() | None as code]:
                super().__init__(text)
                self.errno = getattr(errno, code, None) if isinstance(code, str) else code
            case _:
                super().__init__(*args)

    def __reduce__(self) -> str | tuple[object, ...]:
        return (type(self), (str(self), self.errno), vars(self)) if len(self.args) == 1 else super().__reduce__()


class RegisterError(Error):
    """A registration, or a change of one, is refused. Nothing has changed."""


class StateError(Error):
    """The engine cannot enter that state, or the request is already answered."""


class ClosedError(Error, RuntimeError):
    """The engine is closed."""


class ForkedError(ClosedError):
    """The engine belongs to the process from which this one was forked."""


class ConcurrentUseError(Error, RuntimeError):
    """An `AsyncEngine` belongs to another event loop. Nothing has changed."""


class SendError(Error):
    """Nothing was sent."""


class NoRouteError(SendError):
    """No peer that takes the call was ready in time, or the connection has ended."""


class WouldBlockError(SendError):
    """No room came in time. `Writable` follows when a full queue has room again."""


class TooLargeError(SendError):
    """The record has too many bytes or parts."""


class ShuttingDownError(SendError):
    """This engine drains or has stopped."""


class RequestError(Error):
    """A request was accepted, and has ended without a reply."""

    @property
    def reason(self) -> str:
        return str(self.args[0])


class DeclinedError(RequestError):
    """The peer has declined the request. `reason` is, for example, `Rejected` or `ShuttingDown`.

    `CapacityExceeded` also means that the request has waited too long for a place in a pool, and was never sent.
    """


class UnansweredError(RequestError):
    """No answer arrived. `reason` is `timedOut`, `cancelled`, `routeLost` or `shutdown`. It may have been handled."""


class RequestTimeoutError(UnansweredError, TimeoutError):
    """No answer arrived in time."""


class SessionFailedError(RequestError):
    """The server of a session has failed the request. `reason` is its code."""

    @property
    def reason(self) -> str:
        return self._field("code")

    @property
    def message(self) -> str:
        return self._field("message")

    def __str__(self) -> str:
        return f"{self.reason}: {self.message}"

    def _field(self, name: str) -> str:
        try:
            return str(json.loads(self.args[0])[name])
        except (ValueError, LookupError, TypeError, RecursionError):
            return ""
