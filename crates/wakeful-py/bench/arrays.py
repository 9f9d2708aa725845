"""Compares the processor time for numpy arrays of 1 MiB with that of pyzmq with `copy=False`, and prints one Markdown table.

Sender and receiver are two processes, over loopback TCP. The time is that of both, in all their threads. The receiver
makes an array of each message. In each round every form runs once, and each ratio is that of two runs of one round.
"""

import argparse
import os
import statistics
import subprocess
import sys
from time import process_time
from typing import Any

import numpy as np
import zmq
from compare import ANY, spread

import wakeful as w

ARRAY = np.ones(1 << 18, dtype=np.float32)
FORMS = ["pyzmq", "wakeful, data", "wakeful, buffers", "wakeful, buffers, bulk set-up"]
# The receiver answers after so many arrays, so that no queue grows without a bound.
BATCH = 8


def receive(form: str, count: int) -> float:
    if form == "pyzmq":
        socket = zmq.Context().socket(zmq.DEALER)
        print(f"tcp://127.0.0.1:{socket.bind_to_random_port('tcp://127.0.0.1')}", flush=True)
        begun = process_time()
        for number in range(1, count + 1):
            assert np.frombuffer(socket.recv(copy=False).buffer, np.float32)[-1] == 1
            if number % BATCH == 0:
                socket.send(b"")
        socket.context.destroy()
        return process_time() - begun
    with w.Engine() as engine:
        settings: dict[str, Any] = {"window_bytes_max": 16 << 20} if "bulk" in form else {}
        print(engine.serve("bench", ANY, **settings), flush=True)
        begun = process_time()
        for event in engine:
            if isinstance(event, w.Message | w.Request):
                assert np.frombuffer(event.buffers[0] if "buffers" in form else event.data, np.float32)[-1] == 1
                if isinstance(event, w.Request):
                    event.reply(b"")
                if (count := count - 1) == 0:
                    break
        return process_time() - begun


def send(form: str, count: int, endpoint: str) -> float:
    begun = process_time()
    if form == "pyzmq":
        socket = zmq.Context().socket(zmq.DEALER)
        socket.connect(endpoint)
        for _ in range(count // BATCH):
            for _ in range(BATCH):
                socket.send(ARRAY.data, copy=False)
            socket.recv()
        return process_time() - begun
    with w.Engine() as engine:
        settings: dict[str, Any] = {"queue_bytes_max": 1 << 20} if "bulk" in form else {}
        engine.connect("bench", endpoint, **settings)
        for _ in range(count // BATCH):
            for _ in range(BATCH - 1):
                engine.send("bench", ARRAY.data)
            engine.request("bench", ARRAY.data)
        return process_time() - begun


def measure(form: str, count: int) -> tuple[float, float]:
    """Returns the microseconds for each array, of the sender and of the receiver."""
    command = [sys.executable, __file__, "--count", str(count), "--end", form]
    # numpy's idle threads would spin.
    os.environ["OPENBLAS_NUM_THREADS"] = "1"
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as receiver:
        try:
            assert receiver.stdout
            sent = float(subprocess.check_output([*command, receiver.stdout.readline().strip()], timeout=120))
            return sent * 1e6 / count, float(receiver.stdout.readline()) * 1e6 / count
        finally:
            receiver.kill()


def table(rounds: int, count: int) -> None:
    runs = [{form: measure(form, count) for form in FORMS} for _ in range(rounds)]
    print("<!-- table python-arrays -->")
    print(f"| 1 MiB, median of {rounds} runs | sender, µs | receiver, µs | both ÷ pyzmq's (min to max) |")
    print("|---|---:|---:|---:|")
    for form in FORMS:
        sender, receiver = (statistics.median(run[form][end] for run in runs) for end in (0, 1))
        ratio = "" if form == "pyzmq" else spread([sum(run[form]) / sum(run["pyzmq"]) for run in runs])
        print(f"| {form} | {sender:.0f} | {receiver:.0f} | {ratio} |")
    print("<!-- end -->")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--count", type=int, default=2000, help=f"the arrays of one run, a multiple of {BATCH}")
    parser.add_argument("--end", nargs="+", help=argparse.SUPPRESS)
    given = parser.parse_args()
    match given.end:
        case [form]:
            print(receive(form, given.count))
        case [form, endpoint]:
            print(send(form, given.count, endpoint))
        case _:
            table(given.rounds, given.count)
