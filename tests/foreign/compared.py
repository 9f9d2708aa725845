"""Plays a scene once against a pyzmq peer, and once against the bridge with wakeful behind it. The plain program must
see the same.

Arguments: the wakeful command, two vacant endpoints, and the name of a scene.
"""

import json
import signal
import subprocess
import sys
import time
from contextlib import ExitStack

import zmq
from zmq.utils.monitor import recv_monitor_message

WAKEFUL, OLD, NEW, SCENE = sys.argv[1:]
ANY = "tcp://127.0.0.1:0"
UP, DOWN = zmq.EVENT_HANDSHAKE_SUCCEEDED, zmq.EVENT_DISCONNECTED
# It prints what `wakeful server --echo` does.
PEER = """
import json, sys, time, zmq
kind, how, at, seconds, ttl = sys.argv[1:]
socket = zmq.Context().socket(getattr(zmq, kind))
socket.routing_id, socket.heartbeat_ivl, socket.heartbeat_ttl = b"service", int(ttl) // 10, int(ttl)
socket.heartbeat_timeout = 60_000
getattr(socket, how)(at)
while socket.poll(120_000):
    parts = socket.recv_multipart()
    print(json.dumps({"event": "message", "parts": [parts[-1].decode()]}), flush=True)
    # A ROUTER frees the routing id of a lost peer only in a call.
    socket.poll(1000 * float(seconds)) if kind == "ROUTER" else time.sleep(float(seconds))
    if kind != "PULL":
        socket.send_multipart(parts)
"""


class Play(ExitStack):
    def __init__(self, is_bridged):
        super().__init__()
        self.is_bridged, self.context, self.bridge = is_bridged, zmq.Context(), None
        self.callback(self.context.destroy, 0)

    def run(self, *command):
        process = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        self.callback(process.kill)
        return process

    def node(self, flags):
        return self.run(WAKEFUL, *flags.split(), "--channel", "c", "--for", "2m")

    def peer(self, kind, how, seconds=0, ttl=0):
        return self.run(sys.executable, "-c", PEER, kind, how, OLD, str(seconds), str(ttl))

    def socket(self, kind, how, at=OLD, **options):
        socket = self.context.socket(getattr(zmq, kind))
        for name, value in {"linger": 0, "rcvtimeo": 60_000, "sndtimeo": 60_000, **options}.items():
            setattr(socket, name, value)
        socket.get_monitor_socket(UP | DOWN, f"inproc://{time.monotonic_ns()}").rcvtimeo = 60_000
        getattr(socket, how)(at)
        return socket

    def open_bridge(self, kind, how):
        sender = {"REP": "req", "ROUTER": "dealer", "PULL": "push"}[kind]
        if kind != "PULL":
            # A bridge that connects hangs up only after this time, and a scene waits for that.
            sender += " --timeout 20s" if how == "connect" else " --timeout 1m"
        if self.is_bridged and not self.bridge:
            flags = f"--from {sender} --plain-{how} {OLD} --connect {NEW} --rid service"
            self.bridge = self.node(f"bridge {flags}")

    def service(self, kind, how="bind", seconds=0):
        """Starts what stands for a plain service of this kind. A bridge stays when that process ends."""
        self.open_bridge(kind, how)
        if self.is_bridged:
            return self.node(f"server --bind {NEW} --echo --slow {seconds}s")
        return self.peer(kind, how, seconds)

    def await_count(self, name, least):
        while self.is_bridged:
            self.bridge.stdin.write(b"snapshot\n")
            self.bridge.stdin.flush()
            if next(lines(self.bridge, "bridged"))[name] >= least:
                return
            time.sleep(0.02)


def lines(process, *events):
    return (line for line in map(json.loads, process.stdout) if line["event"] in events)


def handled(service, count):
    return [next(lines(service, "message", "request"))["parts"][-1] for _ in range(count)]


def await_event(socket, event):
    while recv_monitor_message(socket.get_monitor_socket())["event"] != event:
        pass
    # libzmq tells its monitor before it adds or removes the pipe.
    time.sleep(0.5)
    socket.poll(0)


def restarted_worker(play, kind="PUSH", of_service="PULL", of_other="PULL", envelope=()):
    sender, other = play.socket(kind, "bind"), play.socket(of_other, "connect")
    await_event(sender, UP)
    seen = []
    for _ in range(2):
        service = play.service(of_service, "connect")
        for event, own in (UP, 10), (DOWN, 20):
            await_event(sender, event)
            for _ in range(20):
                sender.send_multipart([*envelope, b"job"])
            seen += [other.recv_multipart()[-1] for _ in range(own)], handled(service, 20 - own)
            seen += [sender.recv_multipart() for _ in range(20 - own) if envelope]
            service.kill()
            service.wait()
    return seen


def restarted_worker_of_a_broker(play):
    return restarted_worker(play, "DEALER", "REP", "DEALER", [b""])


def lazy_pirate(play):
    play.open_bridge("REP", "bind")
    for attempt in range(3):
        caller = play.socket("REQ", "connect")
        caller.send(b"buy")
        play.await_count("waiting", 1)
        if attempt < 2:
            caller.close()
            play.await_count("failed", attempt + 1)
    service = play.service("REP")
    return caller.recv(), caller.send(b"last"), caller.recv(), handled(service, 2)


def frozen_worker(play):
    if play.is_bridged:
        play.node(f"bridge --to pull --plain-bind {OLD} --bind {NEW}")
        bridge = play.node(f"bridge --from push --plain-bind {ANY} --connect {NEW}")
        sender = play.socket("PUSH", "connect", next(lines(bridge, "plain_listening"))["endpoint"])
    else:
        sender = play.socket("PUSH", "bind")
    worker = play.peer("PULL", "connect", ttl=2000)
    sender.send(b"first")
    handled(worker, 1)
    other = play.socket("PULL", "connect")
    await_event(other, UP)
    worker.send_signal(signal.SIGSTOP)
    time.sleep(4)
    for number in range(20):
        sender.send(bytes([number]))
    return [other.recv() for _ in range(20)]


def frozen_and_slow_service(play):
    service, sender = play.service("PULL", seconds=0.002), play.socket("PUSH", "connect")
    sender.send(b"first")
    handled(service, 1)
    service.send_signal(signal.SIGSTOP)
    for number in range(500):
        sender.send(b"%10000d" % number)
    time.sleep(1)
    service.send_signal(signal.SIGCONT)
    return [int(text) for text in handled(service, 500)]


def caller_that_reconnects(play):
    play.service("ROUTER", seconds=3)
    caller = play.socket("DEALER", "connect", routing_id=b"me")
    caller.send(b"question")
    await_event(caller, UP)
    play.await_count("forwarded", 1)
    caller.close()
    time.sleep(0.5)
    return play.socket("DEALER", "connect", routing_id=b"me").recv()


def router_that_calls(play):
    play.service("ROUTER")
    caller = play.socket("ROUTER", "connect", router_mandatory=1)
    await_event(caller, UP)
    caller.send_multipart([b"service", b"question"])
    return caller.recv_multipart()


def long_frames_and_filters(play):
    publisher, at = play.socket("PUB", "bind"), OLD
    if play.is_bridged:
        play.node(f"bridge --from pub --plain-connect {OLD} --bind {NEW} --numbered")
        bridge = play.node(f"bridge --to sub --plain-bind {ANY} --connect {NEW} --numbered")
        at = next(lines(bridge, "plain_listening"))["endpoint"]
    subscriber = play.socket("SUB", "connect", at)
    for prefix in b"A" * 4087, b"EUR 0", b"joined":
        subscriber.subscribe(prefix)
    assert any(publisher.send(b"joined") or subscriber.poll(20) for _ in range(3000))
    for frame in *(b"EUR %0400d" % number for number in range(100)), b"USD " * 100, b"A" * 5000, b"EUR 0":
        publisher.send(frame)
    return [parts for parts in iter(subscriber.recv_multipart, [b"EUR 0"]) if parts != [b"joined"]]


results = []
for is_bridged in False, True:
    with Play(is_bridged) as play:
        results.append(globals()[SCENE](play))
assert results[0] and results[0] == results[1], results
