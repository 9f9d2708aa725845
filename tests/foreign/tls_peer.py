"""Meets wakeful under TLS with Python's standard library alone. Each mode ends well only if all is as expected.

tls_peer.py tls|wss|zmtp PORT FOLDER 1.2|1.3    dials a session listener that echoes, or a server
tls_peer.py listen 0 FOLDER 1.2|1.3             prints its port, and answers one request of a session dialler

FOLDER has ca.pem, and the certificates and keys of `trader` and `orders`.
"""

import socket
import ssl
import struct
import sys

REQUEST, RESPONSE = 2, 3
PONG = b"\x00\x1a\x00\x00\x00\x00\xf2\x05\x00\x00\x15$zlink.heartbeat.pong"
UPGRADE = (
    b"GET /game HTTP/1.1\r\nHost: localhost\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)


def frame(kind: int, sequence: bytes, name: bytes, payload: bytes) -> bytes:
    header = bytes([0xF2, kind, 0, 1]) + sequence + bytes([len(name)]) + name
    return struct.pack(">HI", len(header), len(payload)) + header + payload


def exactly(stream: ssl.SSLSocket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        more = stream.recv(count - len(data))
        assert more, "the connection has ended"
        data += more
    return data


def next_frame(stream: ssl.SSLSocket, kind: int, is_websocket: bool = False) -> tuple[bytes, bytes]:
    """Returns the sequence and the payload of the next frame of this kind."""
    while True:
        if is_websocket:
            exactly(stream, {126: 2, 127: 8}.get(exactly(stream, 2)[1], 0))
        header_bytes, payload_bytes = struct.unpack(">HI", exactly(stream, 6))
        header, payload = exactly(stream, header_bytes), exactly(stream, payload_bytes)
        if header[1] == kind:
            return header[4:12], payload


def play(stream: ssl.SSLSocket, is_websocket: bool) -> None:
    if is_websocket:
        stream.sendall(UPGRADE)
        head = b""
        while not head.endswith(b"\r\n\r\n"):
            head += exactly(stream, 1)
        assert head.startswith(b"HTTP/1.1 101"), head
    for number, size in enumerate([200, 16384, 60000], 1):
        sequence, payload = struct.pack(">Q", number), bytes([number]) * size
        request = frame(REQUEST, sequence, b"move", payload)
        stream.sendall((struct.pack(">BBHI", 0x82, 0xFE, len(request), 0) if is_websocket else b"") + request)
        assert next_frame(stream, RESPONSE, is_websocket) == (sequence, payload)


def main() -> None:
    mode, port, folder, version = sys.argv[1:]
    own = "orders" if mode == "listen" else "trader"
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if mode == "listen" else ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(f"{folder}/ca.pem")
    context.load_cert_chain(f"{folder}/{own}.pem", f"{folder}/{own}.key")
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.minimum_version = context.maximum_version = ssl.TLSVersion["TLSv" + version.replace(".", "_")]
    socket.setdefaulttimeout(30)
    if mode == "listen":
        listener = socket.create_server(("127.0.0.1", 0))
        print(listener.getsockname()[1], flush=True)
        stream = context.wrap_socket(listener.accept()[0], server_side=True)
        stream.sendall(PONG)
        sequence, payload = next_frame(stream, REQUEST)
        stream.sendall(frame(RESPONSE, sequence, b"", payload.upper()))
        while stream.recv(4096):
            pass
        return
    plain = socket.create_connection(("127.0.0.1", int(port)))
    stream = context.wrap_socket(plain, server_hostname="localhost", suppress_ragged_eofs=False)
    if mode == "zmtp":
        greeting = exactly(stream, 64)
        assert greeting[0] == 0xFF and greeting[12:16] == b"NULL", greeting
    else:
        play(stream, mode == "wss")


main()
