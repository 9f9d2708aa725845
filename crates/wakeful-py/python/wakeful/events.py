"""The events of an engine. Later versions may add classes, and keyword fields."""

from dataclasses import dataclass, field
from typing import TypeAlias

from ._native import Message, Packet, Peer, Published, Reply, Request, RequestId, Session, SessionRequest
from .errors import RequestError


@dataclass(frozen=True, slots=True)
class Ready:
    """A peer is connected and verified."""

    peer: Peer


@dataclass(frozen=True, slots=True)
class StateChanged:
    """A peer's host has entered another state. It gets calls only while that is `serving`."""

    peer: Peer
    state: str


@dataclass(frozen=True, slots=True)
class Missed:
    """A peer has left 1 or 2 probes unanswered. This is no verdict."""

    peer: Peer
    probes: int


@dataclass(frozen=True, slots=True)
class Disconnected:
    """A peer is gone, but records of it still wait. `Lost` follows them."""

    peer: Peer
    reason: str
    unhandled: int


@dataclass(frozen=True, slots=True)
class Lost:
    """The last event of a peer. It counts the messages to it that are in doubt, and its records that were dropped."""

    peer: Peer
    reason: str
    unconfirmed: int
    unhandled: int


@dataclass(frozen=True, slots=True)
class Failed:
    """An attempt to connect, or to resolve a name, has failed. Attempts go on. Each reason comes once in an outage."""

    topology: str
    endpoint: str
    reason: str
    text: str


@dataclass(frozen=True, slots=True)
class Writable:
    """A call that raised `WouldBlockError` is worth trying again."""

    topology: str
    channel: str | None
    peer: Peer | None


@dataclass(frozen=True, slots=True)
class RequestFailed:
    """A submitted request has ended without a reply."""

    request: RequestId
    error: RequestError


@dataclass(frozen=True, slots=True)
class PublisherReady:
    """The first record or beacon of a publisher has arrived."""

    channel: str
    endpoint: str


@dataclass(frozen=True, slots=True)
class PublisherDisconnected:
    """A publisher is gone, but records of it still wait. `PublisherLost` follows them."""

    channel: str
    endpoint: str


@dataclass(frozen=True, slots=True)
class PublisherLost:
    """The last event of a publisher's connection."""

    channel: str
    endpoint: str
    reason: str


@dataclass(frozen=True, slots=True)
class Gap:
    """Published records never arrived, or the inbox has dropped them. The topic is empty if they had no numbers."""

    channel: str
    endpoint: str
    topic: bytes
    missed: int


@dataclass(frozen=True, slots=True)
class CaughtUp:
    """A subscriber with `report_caught_up` has the present state for an added filter, or with `None` for a connect.

    `run` is that of the records' `sequence`. Drop any state from another run at this endpoint. `==` ignores this field.
    """

    channel: str
    endpoint: str
    filter: bytes | None
    run: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class CatchUpUnsupported:
    """A publisher will never cause `CaughtUp`: it is classic, foreign, on libzmq, or behind a proxy."""

    channel: str
    endpoint: str


@dataclass(frozen=True, slots=True)
class Subscribers:
    """A publisher with `report_subscribers` has a new number of subscribers."""

    channel: str
    count: int


@dataclass(frozen=True, slots=True)
class SessionOpened:
    """A session has begun."""

    session: Session


@dataclass(frozen=True, slots=True)
class SessionMessage:
    """A client's one-way packet, or a server's push."""

    session: Session
    packet: Packet


@dataclass(frozen=True, slots=True)
class SessionAlert:
    """A server reports an error that belongs to no request. The payload is JSON."""

    session: Session
    packet: Packet


@dataclass(frozen=True, slots=True)
class SessionReply:
    """The answer to a request that was submitted to a session."""

    request: RequestId
    packet: Packet


@dataclass(frozen=True, slots=True)
class SessionWritable:
    """A session that had no room for a packet has room again."""

    session: Session


@dataclass(frozen=True, slots=True)
class SessionClosed:
    """The last event of a session."""

    session: Session
    reason: str
    text: str


@dataclass(frozen=True, slots=True)
class DialFailed:
    """A dialler of a session cannot connect. Attempts go on, and this comes once in an outage."""

    channel: str
    reason: str
    text: str


@dataclass(frozen=True, slots=True)
class Drained:
    """The drain of one registration is done, or its time is over. Unless it `is_complete`, something may be lost."""

    role: str
    name: str
    is_complete: bool


@dataclass(frozen=True, slots=True)
class Dropped:
    """The program was too slow, and the inbox has reached its ceiling. These events are lost, here or later."""

    published: int
    other: int


@dataclass(frozen=True, slots=True)
class Stalled:
    """The engine did not run for these seconds. They count against no peer."""

    unwatched: float


@dataclass(frozen=True, slots=True)
class DescriptorsExhausted:
    """The process has no file descriptor left for new connections."""


@dataclass(frozen=True, slots=True)
class DescriptorsFree:
    """The process has file descriptors again, after these seconds."""

    lasted: float


@dataclass(frozen=True, slots=True)
class Stopped:
    """The last event of the engine. It counts the requests that it did not answer, and its own that were cut off.

    `is_complete` is true after a drain that nothing has cut short, and in which the inbox has dropped nothing.
    """

    replies: int
    requests: int
    is_complete: bool


Event: TypeAlias = (
    Message
    | Request
    | Reply
    | Published
    | SessionRequest
    | Ready
    | StateChanged
    | Missed
    | Disconnected
    | Lost
    | Failed
    | Writable
    | RequestFailed
    | PublisherReady
    | PublisherDisconnected
    | PublisherLost
    | Gap
    | CaughtUp
    | CatchUpUnsupported
    | Subscribers
    | SessionOpened
    | SessionMessage
    | SessionAlert
    | SessionReply
    | SessionWritable
    | SessionClosed
    | DialFailed
    | Drained
    | Dropped
    | Stalled
    | DescriptorsExhausted
    | DescriptorsFree
    | Stopped
)
