"""What docs/python.md promises to a new user."""

import asyncio
import re
import runpy
from collections import Counter
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from kit import ANY, Make, line, pair, program, until

import wakeful as w

DOCS = Path(__file__).parents[3] / "docs"
MANUAL = (DOCS / "python.md").read_text()


def test_each_setting_of_rust_is_accepted_or_listed_as_an_exception(make: Make) -> None:
    engine: Any = make()
    calls: dict[str, Any] = {
        "engine": w.Engine,
        "server": lambda **options: engine.serve("a", ANY, **options),
        "client": lambda **options: engine.connect("a", [], **options),
        "node": lambda **options: engine.join("a", **options),
        "publisher": lambda **options: engine.bind_publisher("a", ANY, **options),
        "subscriber": lambda **options: engine.subscribe("a", [], **options),
        "listener": lambda **options: engine.listen_sessions("a", ANY, **options),
        "dialler": lambda **options: engine.dial_session("a", "tcp://127.0.0.1:1", **options),
    }
    unknown = set()
    for names, owners in re.findall(r"^\| (`.*?) \| (.*?) \|", (DOCS / "settings.md").read_text(), re.MULTILINE):
        for name in re.findall(r"`(\w+)", names):
            for owner in owners.split(", "):
                # The error names the first keyword that the call does not know.
                with pytest.raises(TypeError, match="unexpected keyword") as raised:
                    calls[owner](**{name: None, "nonsense": 1})
                if "nonsense" not in str(raised.value):
                    unknown.add(name)
    section = MANUAL.split("## Settings")[1].split("\n## ")[0]
    listed = " ".join(re.findall(r"^\| (`.*?) \|", section, re.MULTILINE))
    assert unknown == set(re.findall(r"`(\w+)`", listed))


def test_topics_filters_and_keys_may_be_text(make: Make) -> None:
    server, client = pair(make)
    at = server.bind_publisher("prices", ANY, retain_latest=4096)
    server.publish("prices", "¥", b"1")
    server.publish_wait("prices", "€", b"2")
    client.subscribe("prices", at, filters="€")
    record = until(client, w.Published)
    assert (record.topic, record.sequence) == ("€".encode(), server.last_sequence("prices", "€"))
    assert client.add_filter("prices", "¥") and client.remove_filter("prices", "€")
    assert until(client, w.Published).data == b"1"
    assert server.forget_retained("prices", "¥")
    client.send(w.Target("orders", key="é"), b"3")
    assert until(server, w.Message).data == b"3"


def test_a_frame_in_the_place_of_the_topic_gets_a_warning(make: Make) -> None:
    engine: Any = make()
    engine.bind_publisher("frames", ANY)
    for publish in engine.publish, engine.publish_wait:
        with pytest.warns(RuntimeWarning, match="pass a topic before the payload") as warnings:
            publish("frames", np.zeros((4, 4)))
        assert [warning.filename for warning in warnings] == [__file__]
        # pytest turns any other warning into an error.
        publish("frames", np.zeros(4), np.zeros((4, 4)))


def test_a_program_that_only_publishes_sees_the_hint_about_a_full_queue() -> None:
    source = f"""
        import time
        source, sink = w.Engine(), w.Engine()
        sink.subscribe("frames", source.bind_publisher("frames", "{ANY}", queue_bytes_max=4 << 20))
        while not sink.wait(0.01):
            source.wait(0.01)
        for _ in range(3000):
            source.publish("frames", "front", bytes(1_000_000))
            time.sleep(0.001)
        os._exit(1)
    """
    with program(source) as process:
        assert "raise `queue_bytes_max`" in line(process)


def test_at_twice_its_capacity_the_asyncio_server_answers_or_declines_every_request_in_time(tmp_path: Path) -> None:
    """The server can answer 200 requests a second, and gets 400. Without shedding, the last would wait for 3 s."""
    file = tmp_path / "printed.py"
    file.write_text(MANUAL.split("## asyncio")[1].split("```")[1].removeprefix("python"))
    printed = runpy.run_path(str(file))

    async def ask(client: w.AsyncEngine, delay: float) -> str:
        await asyncio.sleep(delay)
        try:
            return (await client.request("orders", b"ok", timeout=2)).data.decode()
        except w.RequestError as error:
            return error.reason

    async def overload() -> list[str]:
        async with w.AsyncEngine() as server, w.AsyncEngine() as client:
            client.connect("orders", printed["listen"](server))
            serving = asyncio.create_task(printed["serve"](server))
            outcomes = await asyncio.gather(*(ask(client, number / 400) for number in range(1200)))
        await serving
        return outcomes

    outcomes = Counter(asyncio.run(overload()))
    assert outcomes.keys() == {"OK", "CapacityExceeded"} and outcomes["OK"] > 300, outcomes
