from collections.abc import Callable, Iterable
from typing import Any, Literal, Protocol, TypeAlias, TypedDict, final, overload, type_check_only

from typing_extensions import Buffer, Self, Unpack, disjoint_base

from .events import Event

__all__ = [
    "BaseEngine",
    "Engine",
    "Events",
    "Message",
    "Packet",
    "Peer",
    "Published",
    "Reply",
    "Request",
    "RequestId",
    "Session",
    "SessionRequest",
    "Target",
    "Tls",
    "Topic",
    "Wait",
    "close_all",
    "has_engines",
    "share_route_wait",
]  # fmt: skip

VERSION: str

# Before Python 3.12, the stubs of numpy do not say that an array is a buffer.
@type_check_only
class _Array(Protocol):
    @property
    def __array_interface__(self) -> object: ...

_Payload: TypeAlias = Buffer | _Array
_To: TypeAlias = str | Target | Peer
_Texts: TypeAlias = str | Iterable[str]
_Secret: TypeAlias = str | tuple[str, str]
_Codec: TypeAlias = Literal["raw", "json", "messagePack", "protobuf"]
_Balancing: TypeAlias = Literal["roundRobin", "fewestPending"]
_Role: TypeAlias = Literal["server", "client", "node", "publisher", "subscriber", "listener", "dialler"]
_CloseReason: TypeAlias = Literal["clientClose", "idle", "heartbeat", "drain", "protocolError", "transportError"]
_DeclineReason: TypeAlias = Literal[
    "NotFound", "AlreadyExists", "TypeMismatch", "NotConfigured", "Rejected", "Unavailable", "CapacityExceeded",
    "DeadlineExceeded", "ShuttingDown", "ProtocolError", "InvalidOperation", "DataLost", "InternalFailure",
]  # fmt: skip

@type_check_only
class _EngineOptions(TypedDict, total=False):
    transport: Literal["direct", "libzmq"]
    recommended: bool  # Accepted, and without effect.
    thread: bool
    tls: Tls | None
    inbox_records_max: int
    inbox_bytes_max: int
    queue_frames_max: int
    connections_max: int
    requests_max: int
    replies_max: int
    retry_wait_max: float
    window_bytes_max: int
    window_budget_bytes: int
    spin_time_max: float
    receiving_time_max: float
    strict_budget: bool
    reserve_connections: int
    source_address: str
    dscp: int
    shared_memory_bytes_max: int
    ring_bytes: int
    cap_retransmission: bool
    seed: int | None
    share_time_max: float
    share_bytes_max: int
    tls_time_max: float
    pause_records_max: int
    pause_bytes_max: int

@type_check_only
class _Calling(TypedDict, total=False):
    rid: str | Buffer | None
    secret: _Secret | None
    tls: Tls | None
    message_bytes_max: int
    window_bytes_max: int
    queue_bytes_max: int

@type_check_only
class _Serving(_Calling, total=False):
    weight: int
    shed_load: bool
    request_wait_max: float
    require_flow_control: bool
    skip_expired_requests: bool

@type_check_only
class _ServerOptions(_Serving, total=False):
    advertised: str

@type_check_only
class _ClientOptions(_Calling, total=False):
    balancing: _Balancing
    keep_key_order: bool
    requests_per_member_max: int

@type_check_only
class _NodeOptions(_Serving, _ClientOptions, total=False):
    listen: tuple[str, str]
    advertised: tuple[str, str]
    peers: _Texts
    serves: _Texts

@type_check_only
class _Fanout(TypedDict, total=False):
    secret: _Secret | None
    tls: Tls | None
    numbered: bool
    classic: bool
    keep_latest: bool
    queue_records_max: int
    queue_bytes_max: int
    message_bytes_max: int

@type_check_only
class _PublisherOptions(_Fanout, total=False):
    filters_max: int
    filters_queued_max: int
    subscribers_max: int
    retain_latest: int
    report_subscribers: bool
    require_subscribers: int

@type_check_only
class _SubscriberOptions(_Fanout, total=False):
    filters: str | Buffer | Iterable[str | Buffer]
    filters_later: bool
    publisher_channel: str
    one_family: bool
    report_caught_up: bool
    backpressure: bool

@type_check_only
class _Sessions(TypedDict, total=False):
    tls: Tls | None
    payload_bytes_max: int
    queue_bytes_max: int
    unsent_bytes_max: int
    bytes_per_second_min: int
    handshake_time_max: float
    frame_time_max: float
    write_time_max: float
    heartbeat: tuple[float, float]

@type_check_only
class _ListenerOptions(_Sessions, total=False):
    sessions_max: int
    sessions_per_address_max: int
    queue_budget_bytes: int
    input_budget_bytes: int
    subprotocols: str | Iterable[str]
    allow_origins: str | Iterable[str]
    login_time_max: float
    idle_time_max: float
    proxy_protocol: bool
    tcp_health_checks: bool

@type_check_only
class _DiallerOptions(_Sessions, total=False):
    path: str

def close_all() -> None: ...
def share_route_wait(is_shared: bool) -> None: ...
def has_engines() -> bool: ...

@final
class Peer:
    @property
    def rid(self) -> bytes: ...
    @property
    def topology(self) -> str: ...
    @property
    def generation(self) -> int: ...
    @property
    def endpoint(self) -> str | None: ...
    @property
    def address(self) -> str | None: ...
    @property
    def certificate_names(self) -> list[str] | None: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class Session:
    @property
    def channel(self) -> str: ...
    @property
    def address(self) -> tuple[str, int]: ...
    @property
    def round_trip(self) -> float | None: ...
    @property
    def is_dialled(self) -> bool: ...
    @property
    def path(self) -> str | None: ...
    @property
    def query(self) -> str | None: ...
    @property
    def origin(self) -> str | None: ...
    @property
    def subprotocol(self) -> str | None: ...
    @property
    def certificate_names(self) -> list[str] | None: ...
    def __eq__(self, other: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class RequestId:
    def __eq__(self, other: object, /) -> bool: ...
    def __hash__(self) -> int: ...

@final
class Packet:
    __match_args__ = ("name", "payload")
    def __new__(
        cls,
        name: str,
        payload: _Payload,
        *,
        codec: _Codec = "raw",
        compressed: bool = False,
        metadata: dict[str, bytes] | None = None,
    ) -> Self: ...
    @property
    def name(self) -> str: ...
    @property
    def payload(self) -> bytes: ...
    @property
    def codec(self) -> _Codec: ...
    @property
    def compressed(self) -> bool: ...
    @property
    def metadata(self) -> dict[str, bytes]: ...
    def __eq__(self, other: object, /) -> bool: ...

@final
class Target:
    def __new__(
        cls,
        channel: str | None = None,
        *,
        mesh: str | None = None,
        key: str | Buffer | None = None,
        node: str | Buffer | None = None,
        server: str | Buffer | None = None,
    ) -> Self: ...

@final
class Tls:
    def __new__(
        cls,
        *,
        certificate: bytes | None = None,
        key: bytes | None = None,
        authorities: bytes | None = None,
        server_name: str | None = None,
        allow_anonymous: bool = False,
        require_rid: bool = False,
    ) -> Self: ...

@final
class Message:
    __match_args__ = ("data",)
    @property
    def data(self) -> bytes: ...
    @property
    def parts(self) -> tuple[bytes, ...]: ...
    @property
    def buffers(self) -> tuple[memoryview, ...]: ...
    @property
    def peer(self) -> Peer: ...
    @property
    def channel(self) -> str | None: ...

@final
class Reply:
    __match_args__ = ("data",)
    @property
    def data(self) -> bytes: ...
    @property
    def parts(self) -> tuple[bytes, ...]: ...
    @property
    def buffers(self) -> tuple[memoryview, ...]: ...
    @property
    def request(self) -> RequestId: ...

@final
class Published:
    __match_args__ = ("data",)
    @property
    def data(self) -> bytes: ...
    @property
    def parts(self) -> tuple[bytes, ...]: ...
    @property
    def buffers(self) -> tuple[memoryview, ...]: ...
    @property
    def topic(self) -> bytes: ...
    @property
    def sequence(self) -> tuple[int, int] | None: ...
    @property
    def channel(self) -> str: ...
    @property
    def endpoint(self) -> str: ...

@final
class Request:
    __match_args__ = ("data",)
    @property
    def data(self) -> bytes: ...
    @property
    def parts(self) -> tuple[bytes, ...]: ...
    @property
    def buffers(self) -> tuple[memoryview, ...]: ...
    @property
    def peer(self) -> Peer: ...
    @property
    def channel(self) -> str | None: ...
    @property
    def time_left(self) -> float | None: ...
    @property
    def is_expired(self) -> bool: ...
    def reply(self, *parts: _Payload) -> bool: ...
    def decline(self, reason: _DeclineReason = "Rejected") -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *_exception: object) -> None: ...

@final
class SessionRequest:
    __match_args__ = ("session", "packet")
    @property
    def session(self) -> Session: ...
    @property
    def packet(self) -> Packet: ...
    def reply(self, packet: Packet) -> bool: ...
    def fail(self, code: str, message: str = "") -> bool: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *_exception: object) -> None: ...

@final
class Events:
    def __iter__(self) -> Self: ...
    def __next__(self) -> Event: ...

@final
class Topic:
    def __new__(cls, channel: str, name: str | Buffer) -> Self: ...

@final
class Wait:
    @property
    def seconds(self) -> float | None: ...
    @property
    def ticket(self) -> int | None: ...

@type_check_only
class _Pumped:
    has_events: bool
    seconds: float | None

@disjoint_base
class BaseEngine:
    def __new__(cls, **options: Unpack[_EngineOptions]) -> Self: ...
    def serve(self, channel: str, bind: str, **options: Unpack[_ServerOptions]) -> str: ...
    def connect(self, channel: str, servers: _Texts, **options: Unpack[_ClientOptions]) -> None: ...
    def join(self, mesh: str, **options: Unpack[_NodeOptions]) -> tuple[str, str] | None: ...
    @overload
    def bind_publisher(self, channel: str, bind: str, **options: Unpack[_PublisherOptions]) -> str: ...
    @overload
    def bind_publisher(
        self, channel: str, bind: list[str] | tuple[str, ...], **options: Unpack[_PublisherOptions]
    ) -> list[str]: ...
    def subscribe(self, channel: str, publishers: _Texts, **options: Unpack[_SubscriberOptions]) -> None: ...
    def listen_sessions(self, channel: str, bind: str, **options: Unpack[_ListenerOptions]) -> str: ...
    def dial_session(self, channel: str, endpoint: str, **options: Unpack[_DiallerOptions]) -> None: ...
    def unregister(self, role: _Role, name: str) -> None: ...
    def set_endpoints(self, role: Literal["client", "node", "subscriber"], name: str, endpoints: _Texts) -> None: ...
    def set_secret(self, role: _Role, name: str, secret: _Secret) -> None: ...
    def set_tls(self, role: _Role, name: str, tls: Tls) -> None: ...
    def set_weight(self, channel: str, weight: int) -> bool: ...
    def add_filter(self, channel: str, prefix: str | Buffer) -> bool: ...
    def remove_filter(self, channel: str, prefix: str | Buffer) -> bool: ...
    def last_sequence(self, channel: str, topic: str | Buffer) -> tuple[int, int] | None: ...
    def forget_retained(self, channel: str, topic: str | Buffer) -> bool: ...
    def publish(self, channel: str, topic: str | Buffer, /, *parts: _Payload) -> None: ...
    def push(self, sessions: Iterable[Session], packet: Packet, *, latest: bool = False) -> int: ...
    def mark_logged_in(self, session: Session) -> bool: ...
    def close_session(self, session: Session, text: str = "", *, reason: _CloseReason = "clientClose") -> bool: ...
    def reset_session(self, session: Session) -> bool: ...
    def disconnect(self, peer: Peer) -> bool: ...
    def flush(self) -> None: ...
    def prepare(self) -> None: ...
    def resume(self) -> None: ...
    def drain(self, timeout: float | None = 5.0) -> None: ...
    def is_drain_complete(self) -> bool: ...
    def drain_registration(
        self, role: Literal["server", "node", "subscriber", "listener"], name: str, timeout: float | None = 5.0
    ) -> None: ...
    def stop(self) -> None: ...
    def metrics(self, *, prometheus: bool = False) -> str: ...
    def snapshot(self) -> str: ...
    @property
    def unconfirmed(self) -> int: ...
    @property
    def closed(self) -> bool: ...
    @property
    def _is_stopped(self) -> bool: ...
    @property
    def _is_forked(self) -> bool: ...
    def _check_open(self) -> None: ...
    def _begin_close(self, timeout: float | None) -> None: ...
    def _limit_close(self, seconds: float) -> None: ...
    def _linger(self, timeout: float | None) -> bool: ...
    def _close(self, timeout: float | None, is_interrupted: Callable[[], bool] | None = None) -> int: ...
    def _descriptors(self) -> tuple[int, int]: ...
    def _pump(self) -> tuple[list[tuple[RequestId, object]], _Pumped]: ...
    def _log(self) -> None: ...
    def _take(self) -> Event | None: ...
    def _attempt(
        self, to: Any, parts: tuple[Any, ...], timeout: float | None, is_request: bool, earlier: Wait | None
    ) -> RequestId | Wait | None: ...
    def _take_woken(self, leaving: int | None = None) -> list[int]: ...
    def _give_up(self, request: RequestId) -> None: ...

@disjoint_base
class Engine(BaseEngine):
    def __new__(cls, **options: Unpack[_EngineOptions]) -> Self: ...
    def wait(self, timeout: float | None = None) -> bool: ...
    def turn(self) -> Events: ...
    def __iter__(self) -> Events: ...
    @overload
    def send(self, to: _To, /, *parts: _Payload, timeout: float | None = None) -> None: ...
    @overload
    def send(self, to: Session, packet: Packet, /, *, timeout: float | None = None) -> None: ...
    def publish_wait(
        self, channel: str, topic: str | Buffer, /, *parts: _Payload, timeout: float | None = None
    ) -> None: ...
    @overload
    def request(self, to: _To, /, *parts: _Payload, timeout: float = 10.0) -> Reply: ...
    @overload
    def request(self, to: Session, packet: Packet, /, *, timeout: float = 10.0) -> Packet: ...
    @overload
    def submit(self, to: _To, /, *parts: _Payload, timeout: float = 10.0) -> RequestId: ...
    @overload
    def submit(self, to: Session, packet: Packet, /, *, timeout: float = 10.0) -> RequestId: ...
    def cancel(self, request: RequestId) -> bool: ...
    def wake(self) -> None: ...
    def close(self, timeout: float | None = None) -> int: ...
    def __enter__(self) -> Self: ...
    def __exit__(self, *exception: object) -> None: ...
