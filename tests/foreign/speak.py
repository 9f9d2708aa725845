"""The records of WIRE.md in pyzmq, for the scripts in this directory.

The first two arguments of each script are the server's endpoint and the channel.
"""

import struct
import sys

import zmq

ENDPOINT, CHANNEL = sys.argv[1], sys.argv[2].encode()
HELLO, ADMIT, REJECT, UPDATE, PROBE, ACK, GRANT, SEND, REQUEST, REPLY = 1, 2, 3, 4, 5, 6, 8, 18, 19, 20


def head(command, body=b""):
    return b"ZM\x01" + bytes([command, 0]) + body


def text8(text):
    return bytes([len(text)]) + text


def hello(rid, generation, extensions=b""):
    return head(
        HELLO,
        bytes([2, 1, 1, 1]) + text8(CHANNEL) + text8(rid)
        + struct.pack(">QQQ", generation, 1, 4711)
        + text8(b"") + struct.pack(">HHIHI", 0, 0, 0, 0, len(extensions)) + extensions,
    )


def dial(context, keys=None, socket=None):
    """Connects a socket. `keys` holds the server's public key, our public key and our secret key."""
    socket = socket or context.socket(zmq.DEALER)
    if keys:
        socket.curve_serverkey, socket.curve_publickey, socket.curve_secretkey = keys
    socket.linger = 0
    socket.rcvtimeo = 10_000
    socket.connect(ENDPOINT)
    return socket


def expect(socket, command):
    """Returns the next record with this command. Skips probes and grants."""
    while True:
        frames = socket.recv_multipart()
        magic, major, got, flags = frames[0][:2], frames[0][2], frames[0][3], frames[0][4]
        assert (magic, major, flags) == (b"ZM", 1, 0), frames
        if got == command:
            return frames[0][5:], frames[1:]
        assert got in (PROBE, GRANT), (got, frames)


def step(word):
    print(word, flush=True)


def admitted(socket, rid, generation, extensions=b""):
    socket.send(hello(rid, generation, extensions))
    body, parts = expect(socket, ADMIT)
    assert parts == [] and body[:4] == bytes([2, 1, 2, 1]), body
    assert body[4:].startswith(text8(CHANNEL) + text8(b"server")), body
    # Our first probe makes the server ready. The server then sends its own first probe.
    socket.send(head(PROBE, struct.pack(">Q", 0x0102030405060708)))
    asked = None
    while True:
        frames = socket.recv_multipart()
        if frames[0] == bytes.fromhex("5A4D0106000102030405060708"):
            break
        assert frames[0][3] == PROBE, frames
        asked = frames[0][5:]
    asked = asked or expect(socket, PROBE)[0]
    assert 0 < struct.unpack(">Q", asked)[0] < 1 << 63
    return asked
