"""Joins pairs of pyzmq sockets by two bridges, with a wakeful channel between them.

Arguments: the wakeful command, and its transport.
"""

import json
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import zmq

ANY = "tcp://127.0.0.1:0"
RECORDS = [[b"one"], [b"", b"\x00\xff", b""], [b"ZM\x01", bytes(range(256)) * 8192], [b"part"] * 200]


def bridge(stack, flags, event):
    command = [sys.argv[1], "bridge", "--channel", "c", "--transport", sys.argv[2], "--for", "2m", *flags.split()]
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    return next(line["endpoint"] for line in map(json.loads, process.stdout) if line["event"] == event)


@contextmanager
def joined(binding, connecting, more=""):
    """Yields the socket that binds, and the one that connects. Each argument has the flags of its bridge."""
    with ExitStack() as stack:
        kinds = [getattr(zmq, flags.split()[1].upper()) for flags in (binding, connecting)]
        sockets = [stack.enter_context(zmq.Context.instance().socket(kind)) for kind in kinds]
        for socket in sockets:
            socket.linger, socket.rcvtimeo = 0, 60_000
        sockets[0].bind(ANY)
        at = bridge(stack, f"{binding} {more} --plain-connect {sockets[0].last_endpoint.decode()} --bind {ANY}", "listening")
        sockets[1].connect(bridge(stack, f"{connecting} {more} --plain-bind {ANY} --connect {at}", "plain_listening"))
        yield sockets


for service_flags, envelope, mesh in [
    ("--to rep", 0, ""),
    ("--to router", 1, ""),
    ("--to router --delimiter", 2, ""),
    (f"--to rep --bind-completion {ANY}", 0, "--mesh m"),
]:
    for caller_flags in ["--from req", "--from dealer"]:
        with joined(service_flags, caller_flags, f"--timeout 1m {mesh}") as (service, caller):
            for record in RECORDS:
                caller.send_multipart(record)
                parts = service.recv_multipart()
                assert parts[envelope:] == record
                service.send_multipart([*parts, b"done"])
                assert caller.recv_multipart() == [*record, b"done"]

for receiver_flags, envelope in [("--to pull", 0), ("--to router", 1)]:
    for sender_flags in ["--from push", "--from dealer --one-way"]:
        with joined(receiver_flags, sender_flags) as (receiver, sender):
            for record in RECORDS:
                sender.send_multipart(record)
            assert [receiver.recv_multipart()[envelope:] for _ in RECORDS] == RECORDS

for numbering in ["", "--numbered", "--classic"]:
    with joined("--from pub", "--to sub", numbering) as (publisher, subscriber):
        subscriber.subscribe(b"")
        assert any(publisher.send(b"joined") or subscriber.poll(20) for _ in range(3000))
        publisher.send(b"begin")
        while (first := subscriber.recv()) != b"begin":
            assert first == b"joined"
        # A beacon passes between the bridges in this time.
        assert not subscriber.poll(5500)
        for record in RECORDS:
            publisher.send_multipart(record)
        assert [subscriber.recv_multipart() for _ in RECORDS] == RECORDS
