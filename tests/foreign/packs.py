"""Packs from a foreign peer: one valid pack each way, then every kind of invalid pack, each on a new connection."""

import struct
import sys

import zmq

from speak import ACK, CHANNEL, REJECT, REQUEST, SEND, admitted, dial, expect, head, step, text8

PACK = 7
# The extension for credit, with a first limit of 64 KiB and packs of up to 16 KiB. The script stays within the first limits.
CREDIT = bytes([2]) + struct.pack(">III", 8, 64 << 10, 16 << 10)
MESSAGE = head(SEND, text8(CHANNEL))


def packed(record_head, *parts):
    lengths = b"".join(struct.pack(">I", len(part)) for part in parts)
    return struct.pack(">HB", len(record_head), len(parts)) + lengths + record_head + b"".join(parts)


def pack(*records):
    return head(PACK) + b"".join(records)


def unpacked(body):
    records, at = [], 0
    while at < len(body):
        length, count = struct.unpack_from(">HB", body, at)
        lengths = struct.unpack_from(">%dI" % count, body, at + 3)
        at += 3 + 4 * count
        record_head, at = body[at:at + length], at + length
        parts = []
        for length in lengths:
            parts.append(body[at:at + length])
            at += length
        records.append((record_head, parts))
    return records


def ready(context, rid, generation):
    socket = dial(context)
    socket.send(head(ACK, admitted(socket, rid, generation, CREDIT)))
    return socket


GOOD = packed(MESSAGE, b"good")
BAD = [
    b"",
    GOOD[:-1],
    GOOD + b"\0",
    packed(head(SEND, text8(CHANNEL)), b"x").replace(b"\0\0\0\1", b"\xff\xff\xff\xff", 1),
    packed(pack(GOOD)),
    packed(head(5, struct.pack(">Q", 1))),
    packed(MESSAGE, b"x" * (256 << 10)),
]


def main():
    context = zmq.Context()
    socket = ready(context, b"snake", 1)
    requests = [packed(head(REQUEST, struct.pack(">Q", number) + text8(CHANNEL)), b"?", b"") for number in (1, 2)]
    socket.send(pack(packed(MESSAGE, b"one"), packed(MESSAGE, b"", b"two"), *requests))
    answered = []
    while len(answered) < 2:
        body, parts = expect(socket, PACK)
        assert parts == [], parts
        for record_head, parts in unpacked(body):
            assert parts == [b"?", b""], parts
            answered.append(struct.unpack(">Q", record_head[5:13])[0])
    assert answered == [1, 2], answered
    step("answered")
    sys.stdin.readline()
    socket.close()
    for generation, bad in enumerate(BAD, 2):
        socket = ready(context, b"bad", generation)
        socket.send(head(PACK) + bad)
        assert expect(socket, REJECT)[1] == []
        socket.close()
        step("refused")
        sys.stdin.readline()
    context.term()


main()
