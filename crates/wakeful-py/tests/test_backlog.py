"""What becomes of a backlog when its sender sleeps, closes or exits."""

import asyncio
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Literal

import pytest
from kit import ANY, PATIENCE, Make, count, ending, eventually, line, pair, program, running, until

import wakeful as w

KIB = bytes(1024)


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
@pytest.mark.parametrize("call", ["send", "submit"])
@pytest.mark.parametrize(("number", "size"), [(100, 1), (20, 300_000)])
def test_a_backlog_leaves_while_its_sender_makes_no_call(
    make: Make, transport: str, call: str, number: int, size: int
) -> None:
    server, client = make(thread=True), make(transport=transport)
    client.connect("orders", server.serve("orders", ANY))
    send, payload = getattr(client, call), bytes(size)
    for _ in range(number):
        send("orders", payload, timeout=60)
    for _ in range(number):
        assert (until(server, w.Message) if call == "send" else until(server, w.Request)).data == payload


def test_a_large_reply_leaves_while_its_server_makes_no_call(make: Make) -> None:
    server, client = make(), make(thread=True)
    client.connect("orders", server.serve("orders", ANY))
    while not any(isinstance(event, w.Ready) for event in client.turn()):
        server.wait(0.005)
    client.submit("orders", b"", timeout=60)
    until(server, w.Request).reply(KIB * 4096)
    assert until(client, w.Reply).data == KIB * 4096


SEND = "engine.connect('orders', sys.argv[1]); [engine.send('orders', bytes(65536)) for _ in range(100)]"
ENDS = [
    f"with w.Engine() as engine: {SEND}",
    f"engine = w.Engine(transport='libzmq'); {SEND}",
    f"def main(): engine = w.Engine(thread=True); {SEND}\nmain()",
    f"""
    import asyncio
    async def main():
        async with w.AsyncEngine() as engine: {SEND.replace("[engine", "[await engine")}
    asyncio.run(main())
    """,
]


@pytest.mark.parametrize("source", ENDS, ids=["with", "exit", "drop", "asyncio"])
def test_the_end_of_a_script_waits_for_a_slow_receiver(make: Make, source: str) -> None:
    server, taken = make(inbox_records_max=4), 0
    with program(source, server.serve("orders", ANY)) as process:
        while not isinstance(event := next(iter(server)), w.Lost):
            taken += isinstance(event, w.Message)
            # One handler takes longer than a stop waits.
            time.sleep(0.8 if taken == 1 else 0)
        assert (taken, ending(process)) == (100, (0, ""))


def test_a_close_counts_what_it_cuts_off(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    server, client = pair(make, inbox_records_max=1)
    for _ in range(10):
        client.send("orders", KIB)
    eventually(lambda: client.unconfirmed == 9 and count(server, "wakeful_unhandled_bytes") >= 9 * len(KIB))
    assert client.close(timeout=0.05) == 9
    assert server.close() == 0
    assert [text for text in caplog.messages if text.startswith("the engine has closed")] == [
        "the engine has closed, and sent messages were never confirmed: 9",
        "the engine has closed, and received messages were never taken: 1",
        "the engine has closed, and received records were cut off before they reached the inbox: 9",
    ]


@pytest.mark.parametrize("end", ["engine.close()", "os.kill(os.getpid(), 9)"])
def test_only_the_messages_that_a_program_has_taken_are_confirmed(make: Make, end: str) -> None:
    source = f"""
        engine = w.Engine(thread=True)
        print(engine.serve("orders", "{ANY}"))
        messages = (event for event in engine if isinstance(event, w.Message))
        next(messages), next(messages)
        input()
        {end}
    """
    client = make(thread=True)
    with program(source) as process:
        client.connect("orders", line(process))
        for _ in range(5):
            client.send("orders", b"x", timeout=PATIENCE)
        eventually(lambda: client.unconfirmed <= 3)
        assert process.stdin
        print(file=process.stdin, flush=True)
        assert until(client, w.Lost).unconfirmed == 3
    assert (client.unconfirmed, client.close()) == (3, 3)


FAILING_LOOPS = [
    "with w.Engine(thread=True) as engine:\n    start(engine)\n    for event in engine: handle(event)",
    "engine = w.Engine(thread=True)\nstart(engine)\nwhile engine.wait(): [handle(event) for event in engine.turn()]",
    """
async def main():
    engine = w.AsyncEngine(thread=True)
    start(engine)
    async for event in engine: handle(event)
asyncio.run(main())
""",
]


@pytest.mark.parametrize("loop", FAILING_LOOPS, ids=["iteration", "turn", "asyncio"])
def test_no_message_behind_the_one_whose_handler_raises_is_confirmed(make: Make, loop: str) -> None:
    source = f"""
import asyncio
def start(engine):
    print(engine.serve("orders", "{ANY}"))
    input()
def handle(event):
    assert not (isinstance(event, w.Message) and event.data == b"50")
{loop}
"""
    client = make(thread=True)
    with program(source) as process:
        client.connect("orders", line(process))
        for number in range(1, 101):
            client.send("orders", b"%d" % number, timeout=PATIENCE)
        client.flush()
        assert process.stdin
        print(file=process.stdin, flush=True)
        assert until(client, w.Lost).unconfirmed == 50


def test_two_programs_that_close_do_not_wait_for_each_other(make: Make) -> None:
    source = f"""
        engine = w.Engine(thread=True, inbox_records_max=1)
        print(engine.serve("orders", "{ANY}"))
        peer = next(event for event in engine if isinstance(event, w.Ready)).peer
        [engine.send(peer, b"crossing") for _ in range(3)]
        print("sent")
        input()
        print(engine.close(timeout=1000))
    """
    client = make(thread=True, inbox_records_max=1)
    with program(source) as process, ThreadPoolExecutor() as pool:
        client.connect("orders", line(process))
        assert line(process) == "sent" and process.stdin
        for _ in range(3):
            client.send("orders", b"crossing", timeout=PATIENCE)
        closing = pool.submit(client.close, 2 * PATIENCE)
        print(file=process.stdin, flush=True)
        assert closing.result(PATIENCE) == 3 and ending(process)[1].endswith("\n3\n")


def test_a_close_gets_its_confirmation_from_an_engine_of_the_same_thread(make: Make) -> None:
    server, client = make(), make(thread=True)
    client.connect("orders", server.serve("orders", ANY))
    while not any(isinstance(event, w.Ready) for event in client.turn()):
        server.wait(0.005)
    client.send("orders", b"last")
    assert client.close() == 0
    assert until(server, w.Message).data == b"last"


def test_ctrl_c_ends_a_close(make: Make) -> None:
    server = make(thread=True, inbox_records_max=1)
    source = f"""
        import signal, threading, time
        signal.signal(signal.SIGINT, signal.default_int_handler)
        engine = w.Engine(); {SEND}
        def tell():
            while not engine.closed:
                time.sleep(0.005)
            print("closing")
        threading.Thread(target=tell).start()
        try:
            engine.close(timeout=1000)
        except KeyboardInterrupt:
            print("interrupted")
    """
    with program(source, server.serve("orders", ANY)) as process:
        assert line(process) == "closing"
        process.send_signal(signal.SIGINT)
        status, output = ending(process)
    assert status == 0 and "never confirmed" in output and output.endswith("interrupted\n")


def test_an_engine_that_an_exception_drops_keeps_that_exception(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    client = make(thread=True)

    def with_a_message() -> w.Engine:
        server = w.Engine(thread=True)
        client.connect("orders", server.serve("orders", ANY))
        client.send("orders", b"x", timeout=PATIENCE)
        while client.unconfirmed:
            threading.Event().wait(0.005)
        return server

    with pytest.raises(ZeroDivisionError):
        print(with_a_message(), 1 / 0)
    assert "never taken: 1" in caplog.text


def test_an_engine_closes_after_its_event_loop() -> None:
    async def new() -> w.AsyncEngine:
        return w.AsyncEngine()

    engine = asyncio.run(new())
    assert asyncio.run(engine.close()) == 0 and engine.closed


def test_a_close_waits_for_the_queue_of_a_session(make: Make, caplog: pytest.LogCaptureFixture) -> None:
    gateway, player = make(thread=True), make(inbox_bytes_max=1 << 30)
    player.dial_session("bot", gateway.listen_sessions("players", ANY))
    until(player, w.SessionOpened)
    session, sent = until(gateway, w.SessionOpened).session, 0
    while gateway.push([session], w.Packet("tile", KIB * 32)):
        sent += 1
    gateway.close()
    assert "the engine has closed" not in caplog.text
    names = [type(event).__name__ for event in player.turn()]
    assert names[: sent + 1] == ["SessionMessage"] * sent + ["SessionClosed"]


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
def test_a_burst_leaves_while_the_event_loop_is_blocked(make: Make, transport: Literal["direct", "libzmq"]) -> None:
    server = make(thread=True)
    at = server.serve("orders", ANY)

    async def main() -> None:
        # Only the loop retries a full queue of libzmq, so that queue must hold the frames of all rounds.
        async with w.AsyncEngine(transport=transport, queue_frames_max=1000) as engine:
            engine.connect("orders", at)
            await engine.send("orders", b"first")
            until(server, w.Message)
            for _ in range(3):
                # A blocked loop reads no grant, and 100 messages can take most of a window. Confirmations refill it.
                while engine.unconfirmed:
                    await asyncio.sleep(0.01)
                for number in range(100):
                    await engine.send("orders", bytes([number]))
                assert [until(server, w.Message).data[0] for _ in range(100)] == [*range(100)]

    asyncio.run(asyncio.wait_for(main(), PATIENCE))


def test_with_a_thread_more_than_a_window_leaves_while_the_event_loop_is_blocked(make: Make) -> None:
    server = make()

    async def main() -> None:
        async with w.AsyncEngine(thread=True) as engine:
            engine.connect("orders", server.serve("orders", ANY))
            with running(server):
                await engine.request("orders", b"ready")
            # The server stands still, so it grants nothing before the loop blocks.
            for number in range(1000):
                await engine.send("orders", b"%d" % number, KIB)
            assert [int(until(server, w.Message).parts[0]) for _ in range(1000)] == [*range(1000)]
            await engine.close(0)

    asyncio.run(main())


def test_a_publisher_that_sleeps_before_its_first_record_has_accepted_its_subscribers(make: Make) -> None:
    publisher, subscriber = make(), make(thread=True)
    subscriber.subscribe("ticks", publisher.bind_publisher("ticks", ANY))
    # For the publisher, this wait is a sleep.
    until(subscriber, w.PublisherReady)
    for number in range(20):
        publisher.publish("ticks", "t", bytes([number]))
    publisher.close()
    assert [until(subscriber, w.Published).data[0] for _ in range(20)] == [*range(20)]


@pytest.mark.parametrize("serves_first", [True, False])
def test_a_service_with_a_publisher_is_not_ready_while_it_starts(make: Make, serves_first: bool) -> None:
    service, client = make(), make()
    if not serves_first:
        service.bind_publisher("status", ANY)
    client.connect("orders", service.serve("orders", ANY))
    if serves_first:
        service.bind_publisher("status", ANY)
    with pytest.raises(w.NoRouteError):
        client.request("orders", b"early", timeout=0.5)
    with running(service):
        assert client.request("orders", b"late", timeout=PATIENCE).data == b"late"


def test_a_publisher_that_loads_its_retained_records_shows_no_empty_state(make: Make) -> None:
    publisher, subscriber = make(), make(thread=True)
    at = publisher.bind_publisher("state", ANY, retain_latest=1 << 20)
    subscriber.subscribe("state", at, report_caught_up=True)
    assert not subscriber.wait(0.5)
    publisher.publish("state", "t", b"loaded")
    with running(publisher):
        assert until(subscriber, w.Published).data == b"loaded"
