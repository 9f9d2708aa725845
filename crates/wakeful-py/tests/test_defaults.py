"""What an engine does with nothing set, and how each default is turned off."""

import asyncio
import time
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w


def test_the_transport_is_the_direct_one_unless_another_is_given(make: Make) -> None:
    make().bind_publisher("prices", ANY, retain_latest=4096)
    with pytest.raises(w.RegisterError, match="libzmq"):
        make(transport="libzmq").bind_publisher("prices", ANY, retain_latest=4096)


@pytest.mark.parametrize("value", [True, False])
def test_recommended_chooses_nothing(make: Make, value: bool) -> None:
    async def bind() -> None:
        async with w.AsyncEngine(recommended=value) as engine:
            engine.bind_publisher("prices", ANY, retain_latest=4096)

    # Only the direct transport retains.
    make(recommended=value).bind_publisher("prices", ANY, retain_latest=4096)
    asyncio.run(bind())


@pytest.mark.parametrize(("options", "is_shed"), [({}, True), ({"shed_load": False}, False)])
def test_a_request_is_shed_after_three_quarters_of_its_time_out_in_the_inbox(
    make: Make, options: dict[str, Any], is_shed: bool
) -> None:
    server, client = make(thread=True), make(thread=True)
    client.connect("orders", server.serve("orders", ANY, **options))
    until(client, w.Ready)
    client.submit("orders", b"hasty", timeout=2)
    client.submit("orders", b"patient", timeout=10 * PATIENCE)
    eventually(lambda: count(server, "wakeful_replies_owed") == 2)
    time.sleep(1.6)
    assert until(server, w.Request).data == (b"patient" if is_shed else b"hasty")


@pytest.mark.parametrize(("options", "least", "most"), [({}, 8, 10), ({"queue_bytes_max": 0}, 127, 129)])
def test_a_send_queue_holds_8_mib(make: Make, options: dict[str, Any], least: int, most: int) -> None:
    server, client = make(thread=True), make()
    client.connect("orders", server.serve("orders", ANY), **options)
    until(client, w.Ready)
    with pytest.raises(w.WouldBlockError):
        for _ in range(1_000):
            client.send("orders", bytes(1 << 20), timeout=0.5)
    assert least <= count(client, "wakeful_queued_bytes") / (1 << 20) <= most


def test_a_burst_of_50_000_records_arrives_in_full(make: Make) -> None:
    feed, reader = make(thread=True), make()
    reader.subscribe("prices", feed.bind_publisher("prices", ANY))
    until(reader, w.PublisherReady)
    for number in range(50_000):
        feed.publish("prices", str(number % 1_000), bytes(500))
    for _ in range(50_000):
        until(reader, w.Published)
    assert count(feed, "wakeful_published_dropped_total") == 0
