"""What `recommended=True` gives with nothing else set, and how its parts are turned off."""

import time
from typing import Any

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w


def recommended(make: Make, **options: Any) -> w.Engine:
    return make(recommended=True, **{"transport": None, **options})


def test_the_transport_is_the_direct_one_unless_another_is_given(make: Make) -> None:
    recommended(make).bind_publisher("prices", ANY, retain_latest=4096)
    with pytest.raises(w.RegisterError, match="libzmq"):
        recommended(make, transport="libzmq").bind_publisher("prices", ANY, retain_latest=4096)


@pytest.mark.parametrize(("options", "is_shed"), [({}, True), ({"shed_load": False}, False)])
def test_a_request_is_shed_after_three_quarters_of_its_time_out_in_the_inbox(
    make: Make, options: dict[str, Any], is_shed: bool
) -> None:
    server, client = recommended(make, thread=True), recommended(make, thread=True)
    client.connect("orders", server.serve("orders", ANY, **options))
    until(client, w.Ready)
    client.submit("orders", b"hasty", timeout=2)
    client.submit("orders", b"patient", timeout=10 * PATIENCE)
    eventually(lambda: count(server, "wakeful_replies_owed") == 2)
    time.sleep(1.6)
    assert until(server, w.Request).data == (b"patient" if is_shed else b"hasty")


@pytest.mark.parametrize(("options", "least", "most"), [({}, 8, 10), ({"queue_bytes_max": 0}, 127, 129)])
def test_a_send_queue_holds_8_mib(make: Make, options: dict[str, Any], least: int, most: int) -> None:
    server, client = recommended(make, thread=True), recommended(make)
    client.connect("orders", server.serve("orders", ANY), **options)
    until(client, w.Ready)
    with pytest.raises(w.WouldBlockError):
        for _ in range(1_000):
            client.send("orders", bytes(1 << 20), timeout=0.5)
    assert least <= count(client, "wakeful_queued_bytes") / (1 << 20) <= most


def test_a_burst_of_50_000_records_arrives_in_full(make: Make) -> None:
    feed, reader = recommended(make, thread=True), recommended(make)
    reader.subscribe("prices", feed.bind_publisher("prices", ANY, numbered=True), numbered=True)
    until(reader, w.PublisherReady)
    for number in range(50_000):
        feed.publish("prices", str(number % 1_000), bytes(500))
    for _ in range(50_000):
        until(reader, w.Published)
    assert count(feed, "wakeful_published_dropped_total") == 0
