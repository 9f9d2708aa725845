"""Plays against examples/game_gateway/main.rs with Python's standard library alone.

    player.py PORT [CA_FILE]

With CA_FILE it speaks TLS to localhost. It prints "played", and then waits until the gateway drains.
"""

import json
import socket
import ssl
import struct
import sys
import time
import uuid
from typing import NamedTuple

SEND, REQUEST, RESPONSE, ERROR, CONTROL = range(1, 6)
SEQUENCE, CORRELATION, FLOW = 0x01, 0x08, 0x10
JSON = 1
DRAIN, PROTOCOL_ERROR = 4, 5
PING, PONG = "$zlink.heartbeat.ping", "$zlink.heartbeat.pong"
PATIENCE = 30


class Frame(NamedTuple):
    kind: int
    codec: int
    sequence: int
    name: str
    payload: bytes


def text8(text: str) -> bytes:
    return bytes([len(text.encode())]) + text.encode()


class Session:
    def __init__(self, port: int, ca_file: str | None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE)
        if ca_file:
            context = ssl.create_default_context(cafile=ca_file)
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost")
        self.input = self.socket.makefile("rb")
        self.sequence = 0
        self.deadline = time.monotonic() + PATIENCE

    def write(self, kind: int, name: str, payload: bytes = b"") -> None:
        """Sends a frame, with the optional fields that ordinary clients set."""
        flags, fields = 0, text8(name)
        if kind == REQUEST:
            self.sequence += 1
            flags, fields = SEQUENCE, struct.pack(">Q", self.sequence) + fields
        if kind != CONTROL:
            flags |= CORRELATION | FLOW
            fields += text8("trace") + str(uuid.uuid4()).encode() + b"\x01"
        header = bytes([0xF2, kind, 0, flags]) + fields
        lengths = struct.pack(">HI", len(header), len(payload))
        self.socket.sendall(lengths + header + payload)

    def read(self) -> Frame:
        header_bytes, payload_bytes = struct.unpack(">HI", self.input.read(6))
        header = self.input.read(header_bytes)
        marker, kind, codec, flags = header[:4]
        assert marker == 0xF2 and flags in (0, SEQUENCE), header
        name_at = 12 if flags else 4
        sequence = int.from_bytes(header[4:name_at], "big")
        name = header[name_at + 1 :]
        assert len(name) == header[name_at], header
        payload = self.input.read(payload_bytes)
        return Frame(kind, codec, sequence, name.decode(), payload)

    def wait_for(self, name: str) -> Frame:
        """Returns the next frame of this name, and answers pings meanwhile."""
        while time.monotonic() < self.deadline:
            frame = self.read()
            if frame.name == PING:
                self.write(CONTROL, PONG)
            if frame.name == name:
                return frame
        raise TimeoutError(name)

    def request(self, name: str, payload: bytes) -> Frame:
        self.write(REQUEST, name, payload)
        answer = self.wait_for("")
        assert answer.sequence == self.sequence, answer
        return answer

    def join(self, name: str) -> int:
        answer = self.request("join", name.encode())
        assert answer.kind == RESPONSE, answer
        return int(answer.payload)

    def players(self) -> list[list[int]]:
        state = self.wait_for("state")
        assert (state.kind, state.codec) == (SEND, JSON), state
        return list(json.loads(state.payload)["players"])

    def closed(self) -> tuple[int, str]:
        """Returns the reason and the text of the closing notice."""
        notice = self.wait_for("session-closing").payload
        version, reason, length = struct.unpack_from(">BBH", notice)
        assert (version, length) == (1, len(notice) - 4), notice
        assert self.input.read() == b"", "the notice is the last frame"
        self.input.close()
        self.socket.close()
        return reason, notice[4:].decode()


def play(port: int, ca_file: str | None) -> None:
    red, blue = Session(port, ca_file), Session(port, ca_file)
    for name, code in [("join", "BadName"), ("fly", "NotConfigured")]:
        error = red.request(name, bytes(65_536))
        assert (error.kind, error.codec) == (ERROR, JSON), error
        assert json.loads(error.payload)["code"] == code, error

    number = red.join("red")
    assert blue.join("blue") != number
    for direction in [b"north", b"north", b"west"]:
        red.write(SEND, "move", direction)
    for player in [red, blue]:
        while [number, -1, 2] not in player.players():
            pass

    red.write(SEND, "move", b"up")
    assert red.closed() == (PROTOCOL_ERROR, "that move is not allowed")
    while [number, -1, 2] in blue.players():
        pass

    blue.write(CONTROL, PING)
    blue.wait_for(PONG)
    blue.wait_for(PING)
    print("played", flush=True)
    assert blue.closed() == (DRAIN, "")


if __name__ == "__main__":
    play(int(sys.argv[1]), sys.argv[2] if len(sys.argv) > 2 else None)
