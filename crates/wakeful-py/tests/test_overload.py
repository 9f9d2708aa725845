"""A server that keeps up declines nothing, and the inbox serves its callers in turn."""

import asyncio
import itertools
import random

import pytest
from kit import ANY, PATIENCE, Make, count, eventually, until

import wakeful as w


def caller(make: Make, at: str, rid: str) -> w.Engine:
    client = make(thread=True)
    client.connect("orders", at, rid=rid)
    until(client, w.Ready)
    return client


def wait_for(server: w.Engine, requests: int) -> None:
    eventually(lambda: count(server, "wakeful_replies_owed") == requests)


def payloads(server: w.Engine) -> list[bytes]:
    return [event.data for event in server.turn() if isinstance(event, w.Request | w.Message)]


def test_a_gather_that_takes_two_fifths_of_its_time_out_is_answered() -> None:
    async def work(server: w.AsyncEngine) -> None:
        async for event in server:
            if isinstance(event, w.Request):
                await asyncio.sleep(0.04)
                event.reply()

    async def main() -> None:
        async with w.AsyncEngine() as server, w.AsyncEngine() as client:
            client.connect("orders", server.serve("orders", ANY))
            working = asyncio.create_task(work(server))
            replies = await asyncio.gather(*(client.request("orders", b"?", timeout=5) for _ in range(50)))
            assert len(replies) == 50
        await working

    asyncio.run(main())


def test_a_server_whose_tasks_are_all_busy_declines_before_the_time_out() -> None:
    async def main() -> None:
        async with w.AsyncEngine() as server, w.AsyncEngine() as client:
            client.connect("orders", server.serve("orders", ANY))
            with pytest.raises(w.DeclinedError, match="CapacityExceeded"):
                await client.request("orders", b"?", timeout=2)

    asyncio.run(main())


def test_so_does_the_thread_of_an_engine_and_it_still_keeps_only_the_latest_record(make: Make) -> None:
    server, camera = make(thread=True), make(thread=True)
    at = camera.bind_publisher("frames", ANY, report_subscribers=True)
    server.subscribe("frames", at, keep_latest=True)
    until(camera, w.Subscribers)
    camera.publish("frames", b"t", b"old")
    with pytest.raises(w.DeclinedError, match="CapacityExceeded"):
        caller(make, server.serve("orders", ANY, shed_load=True), "client").request("orders", b"?", timeout=2)
    camera.publish("frames", b"t", b"new")
    eventually(lambda: count(server, "wakeful_published_skipped_total") == 1)
    assert until(server, w.Published).data == b"new"


def test_a_quiet_caller_waits_for_one_request_of_a_flood(make: Make) -> None:
    server = make(thread=True)
    at = server.serve("orders", ANY)
    flood, quiet = caller(make, at, "flood"), caller(make, at, "quiet")
    for _ in range(2):
        until(server, w.Ready)
    for _ in range(100):
        flood.submit("orders", b"flood", timeout=PATIENCE)
    wait_for(server, 100)
    for _ in range(2):
        quiet.submit("orders", b"quiet", timeout=PATIENCE)
    wait_for(server, 102)
    assert payloads(server)[:5] == [b"flood", b"quiet"] * 2 + [b"flood"]


def test_a_message_behind_the_requests_of_its_sender_holds_up_no_other_caller(make: Make) -> None:
    server = make(thread=True)
    at = server.serve("orders", ANY)
    job, other = caller(make, at, "job"), caller(make, at, "other")
    for _ in range(10):
        job.submit("orders", b"job", timeout=PATIENCE)
    job.send("orders", b"done")
    job.submit("orders", b"next", timeout=PATIENCE)
    wait_for(server, 11)
    for _ in range(10):
        other.submit("orders", b"other", timeout=PATIENCE)
    wait_for(server, 21)
    assert payloads(server) == [b"job", b"other"] * 10 + [b"done", b"next"]


def test_a_new_caller_is_ready_before_its_request_and_need_not_wait_for_a_flood(make: Make) -> None:
    server = make(thread=True)
    at = server.serve("orders", ANY)
    flood = caller(make, at, "flood")
    for _ in range(100):
        flood.submit("orders", b"?", timeout=PATIENCE)
    wait_for(server, 100)
    caller(make, at, "new").submit("orders", b"?", timeout=PATIENCE)
    wait_for(server, 101)
    seen = [(type(event), event.peer.rid) for event in server.turn() if isinstance(event, w.Ready | w.Request)]
    assert seen[:4] == [(w.Ready, b"flood"), (w.Request, b"flood"), (w.Ready, b"new"), (w.Request, b"new")]


@pytest.mark.parametrize("seed", range(5))
def test_each_caller_keeps_its_order_across_reconnects(make: Make, seed: int) -> None:
    dice, server = random.Random(seed), make(thread=True)
    at = server.serve("orders", ANY, shed_load=False)
    callers = {rid: caller(make, at, rid) for rid in "abc"}
    sent: list[tuple[str, type, bytes]] = [(rid, w.Ready, b"") for rid in callers]
    owed = dict.fromkeys(callers, 0)
    # The requests that are taken stay unanswered, so that they still count.
    taken: list[w.Ready | w.Lost | w.Message | w.Request] = []

    def take(limit: int) -> int:
        events = itertools.islice(server.turn(), limit)
        taken.extend(it for it in events if isinstance(it, w.Ready | w.Lost | w.Message | w.Request))
        return len(taken)

    for number in range(100):
        rid, data = dice.choice("aabc"), b"%d" % number
        if dice.random() < 0.04:
            callers[rid].close(timeout=0)
            eventually(lambda: count(server, "wakeful_connections_ready") == 2)
            callers[rid], owed[rid] = caller(make, at, rid), 0
            sent += [(rid, w.Lost, b""), (rid, w.Ready, b"")]
        if dice.random() < 0.3:
            callers[rid].send("orders", data)
            sent.append((rid, w.Message, data))
        callers[rid].submit("orders", data, timeout=PATIENCE)
        sent.append((rid, w.Request, data))
        owed[rid] += 1
        wait_for(server, sum(owed.values()))
        if dice.random() < 0.15:
            take(dice.randrange(12))
    assert take(2 * len(sent)) == len(sent)
    seen = [(event.peer.rid.decode(), type(event), getattr(event, "data", b"")) for event in taken]
    for rid in callers:
        assert [it for it in seen if it[0] == rid] == [it for it in sent if it[0] == rid]
