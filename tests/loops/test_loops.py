"""Runs the examples for libuv, Asio, GLib and uvicorn. `.ci/loops` builds them into the current directory."""

import os
import queue
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from contextlib import ExitStack
from pathlib import Path

import pytest
import wakeful

PATIENCE = 30
TRADERS = ["libuv", "asio", "glib"]
GATEWAYS = ["uvloop", "asyncio"]
ECHO = """
import sys, wakeful
engine = wakeful.Engine()
engine.serve("orders", sys.argv[1])
for event in engine:
    if isinstance(event, wakeful.Request):
        event.reply(event.data)
"""


class Program(subprocess.Popen):
    def __init__(self, *command, **environment):
        super().__init__(
            command, env=os.environ | environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self.lines = queue.Queue()
        self.output = ""
        self.reader = threading.Thread(target=self.read)
        self.reader.start()

    def read(self):
        for line in self.stdout:
            self.output += line
            self.lines.put(line)

    def __exit__(self, *error):
        self.kill()
        self.reader.join()
        super().__exit__(*error)
        print(self.output)
        assert "Traceback" not in self.output

    def expect(self, words):
        """Returns the next line with these words."""
        while words not in (line := self.lines.get(timeout=PATIENCE)):
            pass
        return line

    def usage(self):
        """Returns the processor time in seconds, and the number of sleeps."""
        fields = Path(f"/proc/{self.pid}/stat").read_text().split()
        sleeps = re.search(r"\bvoluntary_ctxt_switches:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())
        return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK"), int(sleeps[1])


@pytest.fixture
def endpoint(tmp_path):
    return f"ipc://{tmp_path}/orders"


@pytest.fixture
def server():
    with wakeful.Engine(transport="direct", thread=True) as engine:
        yield engine


def take(server, count):
    """Yields at least `count` requests."""
    while count > 0:
        began = time.monotonic()
        while not (requests := [event for event in server.turn() if isinstance(event, wakeful.Request)]):
            assert time.monotonic() - began < PATIENCE, f"{count} requests are missing"
            server.wait(1)
        count -= len(requests)
        yield from requests


def answer(requests):
    """Echoes the requests, and returns their number."""
    count = 0
    for request in requests:
        request.reply(request.data)
        count += 1
    return count


def start_late_and_restart(client, server, endpoint):
    client.expect(f"cannot connect to {endpoint}: unreachable")
    with Program(sys.executable, "-c", ECHO, endpoint):
        client.expect("the server is ready")
    client.expect("disconnected")
    client.expect("cannot connect")
    server.serve("orders", endpoint)
    client.expect("the server is ready")


@pytest.mark.parametrize("loop", TRADERS)
def test_an_idle_trader_finds_a_late_and_a_restarted_server_and_sleeps_until_input(loop, server, endpoint):
    # Without orders, only the engine's due time can cause the next dial.
    with Program(f"./{loop}", endpoint, "0") as trader:
        start_late_and_restart(trader, server, endpoint)
        before = trader.usage()
        time.sleep(6)
        seconds, sleeps = (now - then for now, then in zip(trader.usage(), before, strict=True))
        assert seconds < 0.1 and sleeps < 40, "the loop spins or polls"

        # Each message must cause a turn, which confirms it. The due time alone comes far too seldom for that.
        peer = next(event.peer for event in server.turn() if isinstance(event, wakeful.Ready))
        deadline = time.monotonic() + PATIENCE
        for _ in range(100):
            server.send(peer, b"news")
            while server.unconfirmed:
                assert time.monotonic() < deadline, "the loop does not watch the descriptor"
                time.sleep(0.001)
        trader.send_signal(signal.SIGINT)
        assert trader.wait(PATIENCE) == 0


@pytest.mark.parametrize("loop", TRADERS)
def test_a_trader_sends_bursts_and_drains_its_open_orders(loop, server, endpoint):
    burst = 5000
    with Program(f"./{loop}", endpoint, str(burst)) as trader:
        # The first burst waits for the server to come into rotation, and some of it must be sent again.
        server.serve("orders", endpoint, weight=0)
        trader.expect("the server is ready")
        time.sleep(1.5)
        server.set_weight("orders", 1)
        for request in take(server, 100):
            request.decline("ShuttingDown")
        answered = answer(take(server, 3 * burst))
        held = list(take(server, 1))
        trader.terminate()
        trader.expect("draining")
        time.sleep(0.3)
        assert trader.poll() is None
        answered += answer(held)
        deadline = time.monotonic() + PATIENCE
        while trader.poll() is None and time.monotonic() < deadline:
            server.wait(0.05)
            answered += answer(event for event in server.turn() if isinstance(event, wakeful.Request))
        filled, failed, unsent = map(int, re.findall(r"\d+", trader.expect("filled")))
        assert (filled, failed, (filled + unsent) % burst) == (answered, 0, 0)
        assert trader.returncode == (1 if unsent else 0)


def post(path, body, route=b"/orders"):
    caller = socket.socket(socket.AF_UNIX)
    caller.connect(path)
    caller.settimeout(PATIENCE)
    caller.sendall(b"POST %s HTTP/1.0\r\nContent-Length: %d\r\n\r\n%s" % (route, len(body), body))
    return caller


def response(caller):
    with caller, caller.makefile("rb") as stream:
        head, body = stream.read().split(b"\r\n\r\n", 1)
    return int(head.split()[1]), body


@pytest.mark.parametrize("loop", GATEWAYS)
def test_the_gateway_outlives_its_server_takes_bursts_and_drains(loop, server, endpoint, tmp_path):
    path = f"{tmp_path}/http"
    arguments = ["-m", "uvicorn", "gateway:app", "--uds", path, "--loop", loop, "--no-access-log"]
    with Program(sys.executable, *arguments, ORDERS=endpoint) as gateway:
        start_late_and_restart(gateway, server, endpoint)
        orders = [b"buy %d" % number for number in range(500)]
        for _ in range(20):
            callers = [post(path, order) for order in orders]
            answer(take(server, len(orders)))
            assert [response(caller) for caller in callers] == [(200, order) for order in orders]

        for reason, times, status in [("Rejected", 1, 502), ("CapacityExceeded", 1, 503), ("ShuttingDown", 8, 503)]:
            caller = post(path, b"declined")
            for _ in range(times):
                next(take(server, 1)).decline(reason)
            assert response(caller)[0] == status

        with post(path, b"abandoned"):
            abandoned = next(take(server, 1))
        # The order's time-out is 10 s.
        assert server.given_up(abandoned, timeout=8)
        abandoned.decline()

        caller = post(path, b"last")
        held = list(take(server, 1))
        gateway.terminate()
        gateway.expect("Waiting for connections to close")
        answer(held)
        assert response(caller) == (200, b"last")
        gateway.expect("drain complete: True")
        # uvicorn raises the signal again once it has shut down.
        assert gateway.wait(PATIENCE) == -signal.SIGTERM


@pytest.mark.parametrize("loop", GATEWAYS)
def test_the_gateway_answers_all_orders_of_a_rolling_restart(loop, endpoint, tmp_path):
    path = f"{tmp_path}/http"
    arguments = ["-m", "uvicorn", "gateway:app", "--uds", path, "--loop", loop, "--no-access-log"]
    orders = [b"buy %d" % number for number in range(50)]
    with Program(sys.executable, *arguments, ORDERS=endpoint) as gateway:
        gateway.expect("Uvicorn running")
        with wakeful.Engine(thread=True) as old:
            old.serve("orders", endpoint)
            callers = [post(path, order) for order in orders]
            deadline = time.monotonic() + PATIENCE
            while not re.search(rf"^wakeful_replies_owed.* {len(orders)}$", old.metrics(), re.MULTILINE):
                assert time.monotonic() < deadline
                time.sleep(0.01)
            old.drain()
            assert not any(isinstance(event, wakeful.Request) for event in old)
        with wakeful.Engine(thread=True) as successor:
            successor.serve("orders", endpoint)
            answer(take(successor, len(orders)))
            assert [response(caller) for caller in callers] == [(200, order) for order in orders]


@pytest.mark.parametrize("loop", GATEWAYS)
def test_tokens_stream_across_a_rolling_restart_and_stop_when_the_client_leaves(loop, tmp_path):
    path, endpoints = f"{tmp_path}/http", [f"ipc://{tmp_path}/worker-{number}" for number in range(2)]
    arguments = ["-m", "uvicorn", "tokens:app", "--uds", path, "--loop", loop, "--no-access-log"]
    prompts = [b"".join(b"%d.%d " % (job, word) for word in range(30)) for job in range(12)]
    with ExitStack() as stack:

        def start(endpoint):
            worker = stack.enter_context(Program(sys.executable, "tokens.py", endpoint))
            worker.expect("ready")
            return worker

        gateway = stack.enter_context(Program(sys.executable, *arguments, WORKERS=",".join(endpoints)))
        gateway.expect("Uvicorn running")
        workers = [start(endpoint) for endpoint in endpoints]
        callers = [post(path, prompt, b"/generate") for prompt in prompts]
        workers[0].expect("finished")
        for number, endpoint in enumerate(endpoints):
            workers[number].terminate()
            assert workers[number].wait(PATIENCE) == 0
            assert "stopped" not in workers[number].output
            workers[number] = start(endpoint)
        assert [response(caller) for caller in callers] == [(200, prompt) for prompt in prompts]

        workers[0].terminate()
        assert workers[0].wait(PATIENCE) == 0
        # The whole job would take 200 s.
        with post(path, b"word " * 10_000, b"/generate") as caller:
            while b"word" not in caller.recv(4096):
                pass
        workers[1].expect("stopped")
        assert response(post(path, b"next ", b"/generate")) == (200, b"next ")
