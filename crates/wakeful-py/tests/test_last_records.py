"""A script ends beside a receiver that is slow or frozen."""

import itertools
import textwrap
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack

import pytest
import zmq
from kit import ANY, Make, ending, line, program, until

import wakeful as w

FORMS = {
    "plain": "engine = w.Engine()\n{body}",
    "with": "with w.Engine() as engine:\n{indented}",
    "asyncio": "import asyncio\nasync def main():\n async with w.AsyncEngine() as engine:\n{indented}\n"
    "asyncio.run(main())",
}


def script(form: str, body: str) -> str:
    """Returns a program that runs `body` with an `engine`. Its `await`s apply only to the form that needs them."""
    body = textwrap.dedent(body).strip()
    if form != "asyncio":
        body = body.replace("await ", "").replace("asyncio.to_thread(input)", "input()")
    return FORMS[form].format(body=body, indented=textwrap.indent(body, "  "))


def publisher(form: str, classic: bool = False) -> str:
    """Returns a program that prints its endpoint, publishes 900 records when it has read a line, and ends."""
    body = f"""
        print(engine.bind_publisher("feed", "{ANY}", classic={classic}))
        # The engine accepts subscribers meanwhile.
        await asyncio.to_thread(input)
        for _ in range(900):
            engine.publish("feed", "front", bytes(32_768))
    """
    return script(form, body)


def handle_until_lost(engine: w.Engine, seconds: Callable[[int], float]) -> int:
    """Spends on each record the time that `seconds` gives for its number. Returns the number of records."""
    handled = 0
    for event in engine:
        if isinstance(event, w.Lost | w.PublisherLost):
            break
        if isinstance(event, w.Message | w.Published):
            handled += 1
            time.sleep(seconds(handled))
    return handled


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize("classic", [False, True])
def test_900_published_records_arrive(make: Make, form: str, classic: bool) -> None:
    reader = make()
    with program(publisher(form, classic)) as process:
        reader.subscribe("feed", line(process))
        until(reader, w.PublisherReady)
        print(file=process.stdin, flush=True)
        assert (handle_until_lost(reader, lambda _: 0.002), ending(process)) == (900, (0, ""))


@pytest.mark.parametrize("form", FORMS)
def test_12_photos_reach_a_slow_handler(make: Make, form: str) -> None:
    body = """
        engine.connect("photos", sys.argv[1])
        for _ in range(12):
            await engine.send("photos", bytes(3_000_000))
    """
    server = make()
    with program(script(form, body), server.serve("photos", ANY)) as process:
        assert (handle_until_lost(server, lambda _: 0.25), ending(process)) == (12, (0, ""))


def test_a_subscriber_that_reads_in_steps_gets_everything(make: Make) -> None:
    # The first pause is longer than a close waits for a confirmation. At the second, only the kernels hold records.
    pauses, reader = {1: 7, 780: 3}, make(inbox_records_max=8)
    with program(publisher("with")) as process:
        reader.subscribe("feed", line(process), backpressure=True)
        until(reader, w.PublisherReady)
        print(file=process.stdin, flush=True)
        assert (handle_until_lost(reader, lambda handled: pauses.get(handled, 0)), ending(process)) == (900, (0, ""))


def test_a_close_waits_for_small_records_and_reports_those_that_were_dropped(make: Make) -> None:
    # Many records share each message of the queue, so its length hardly shows that the reader makes progress.
    body = f"""
        print(engine.bind_publisher("feed", "{ANY}", queue_bytes_max=1 << 20))
        input()
        for _ in range(100_000):
            engine.publish("feed", "front", bytes(200))
        print("published")
    """
    reader, handled, missed = make(), 0, 0
    with program(script("with", body)) as process:
        reader.subscribe("feed", line(process), backpressure=True)
        until(reader, w.PublisherReady)
        print(file=process.stdin, flush=True)
        while line(process) != "published":
            assert process.poll() is None
        for event in reader:
            if isinstance(event, w.PublisherLost):
                assert event.reason == "orderly"
                break
            handled += isinstance(event, w.Published)
            missed += event.missed if isinstance(event, w.Gap) else 0
            # The first pauses together are longer than a close waits without progress.
            if handled in (1, 1_500, 3_000):
                time.sleep(6)
        status, log = ending(process)
    assert (status, handled + missed) == (0, 100_000)
    assert f"dropped for slow subscribers: {missed}" in log and "still waited" not in log


def test_a_close_leaves_to_the_kernel_what_a_plain_subscriber_has_not_read() -> None:
    body = f"""
        print(engine.bind_publisher("feed", "{ANY}", report_subscribers=True))
        next(event for event in engine if isinstance(event, w.Subscribers))
        for _ in range(300):
            engine.publish("feed", "front", bytes(1_000))
    """
    with zmq.Context() as context, context.socket(zmq.SUB) as reader, program(script("with", body)) as process:
        reader.rcvhwm, reader.rcvbuf, reader.rcvtimeo = 1, 65_536, 20_000
        reader.subscribe("front")
        reader.connect(line(process))
        status, log = ending(process)
        assert status == 0 and "records still waited" not in log
        assert [len(reader.recv_multipart()[1]) for _ in range(300)] == [1_000] * 300


def test_a_close_gives_up_a_frozen_subscriber_although_beacons_go_on(make: Make) -> None:
    subscriber = """
        import signal
        engine = w.Engine()
        engine.subscribe("feed", sys.argv[1])
        next(event for event in engine if isinstance(event, w.PublisherReady))
        print("ready")
        signal.raise_signal(signal.SIGSTOP)
    """
    # Each form waits for long, so they run side by side.
    with ExitStack() as stack:
        publishers = []
        for form in FORMS:
            process = stack.enter_context(program(publisher(form)))
            publishers.append(process)
            at, healthy = line(process), make(thread=True)
            healthy.subscribe("feed", at, filters="other")
            until(healthy, w.PublisherReady)
            assert line(stack.enter_context(program(subscriber, at))) == "ready"
            print(file=process.stdin, flush=True)
        for process in publishers:
            status, log = ending(process)
            assert status == 0 and "the engine has closed, and published records were dropped" in log


def test_the_last_packets_of_a_dialler_reach_a_listener_that_reads_late(make: Make) -> None:
    listener = make(thread=True, inbox_records_max=16)
    endpoint = listener.listen_sessions("game", ANY)
    body = f"""
        engine.dial_session("game", "{endpoint}")
        session = next(event for event in engine if isinstance(event, w.SessionOpened)).session
        for _ in range(1000):
            engine.send(session, w.Packet("move", bytes(1000)))
        print("sent", flush=True)
    """
    with program(script("with", body)) as dialler:
        assert line(dialler) == "sent"
        # A drop alone gives up on a reader that shows no progress for this long.
        time.sleep(3)
        events = itertools.takewhile(lambda event: not isinstance(event, w.SessionClosed), listener)
        assert sum(isinstance(event, w.SessionMessage) for event in events) == 1000


def test_a_close_warns_of_a_dialled_session_that_ends_before_its_packets_have_left(
    make: Make, caplog: pytest.LogCaptureFixture
) -> None:
    listener, dialler = make(thread=True), make(thread=True)
    dialler.dial_session("panel", listener.listen_sessions("panels", ANY))
    accepted = until(listener, w.SessionOpened).session
    session = until(dialler, w.SessionOpened).session
    with pytest.raises(w.WouldBlockError):
        for _ in range(100_000):
            dialler.send(session, w.Packet("frame", bytes(16 << 10)), timeout=1)
    # The listener's inbox is full, so it reads no further, and the reset finds packets that wait.
    threading.Timer(1, listener.reset_session, [accepted]).start()
    dialler.close()
    assert "sessions may have missed their last packets: 1" in caplog.text
