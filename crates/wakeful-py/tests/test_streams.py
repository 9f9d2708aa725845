"""Streamed replies, and the news that a caller has given up."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from kit import ANY, PATIENCE, Make, eventually, pair, running, until

import wakeful as w

PIECES = [b"%d" % number * number for number in range(1, 1000)]


@pytest.mark.parametrize("transport", ["direct", "libzmq"])
@pytest.mark.parametrize("thread", [False, True])
def test_all_pieces_come_in_order_and_then_the_reply(make: Make, transport: str, thread: bool) -> None:
    server, client = make(transport=transport, thread=thread), make(transport=transport, thread=thread)
    client.connect("orders", server.serve("orders", ANY))

    def produce(event: w.Event) -> None:
        if isinstance(event, w.Request) and event.is_streamed:
            server.drain(timeout=PATIENCE)
            assert all(server.send_piece(event, piece) for piece in PIECES)
            event.reply(b"end")

    with running(server, produce), client.request_stream("orders", b"?", timeout=PATIENCE) as pieces:
        with pytest.raises(w.StateError, match="take all of them first"):
            _ = pieces.reply
        assert [piece.data for piece in pieces] == PIECES
        assert (list(pieces), pieces.reply.data) == ([], b"end")


def test_an_unread_stream_holds_up_only_its_producer_and_dropping_it_ends_that(make: Make) -> None:
    server, client = pair(make)
    pieces = client.request_stream("orders", b"?", timeout=PATIENCE)
    request, sent = until(server, w.Request), []

    def produce() -> None:
        while server.send_piece(request, bytes(32 << 10)):
            sent.append(1)

    with ThreadPoolExecutor(1) as pool, running(server):
        producer = pool.submit(produce)
        eventually(lambda: len(sent) >= 8)
        for _ in range(200):
            client.request("orders", b"!")
        # Two windows and two pieces.
        assert len(sent) <= 18
        del pieces
        producer.result(PATIENCE)


def test_a_stream_that_is_cut_short_raises_behind_its_pieces(make: Make) -> None:
    server, client = pair(make)
    pieces = client.request_stream("orders", b"?", timeout=PATIENCE)
    with until(server, w.Request) as request:
        server.send_piece(request, b"first", b"piece")
    assert next(pieces).parts == (b"first", b"piece")
    for _ in range(2):
        with pytest.raises(w.DeclinedError):
            next(pieces)


def test_threads_that_read_one_stream_share_its_pieces_and_each_learns_its_end(make: Make) -> None:
    server, client = pair(make)

    def produce(event: w.Event) -> None:
        if isinstance(event, w.Request):
            assert all(server.send_piece(event, piece) for piece in PIECES[:5])
            event.decline("Unavailable")

    def read(pieces: w.Pieces) -> list[bytes]:
        taken: list[bytes] = []
        with pytest.raises(w.DeclinedError):
            taken.extend(piece.data for piece in pieces)
        return taken

    with ThreadPoolExecutor(4) as pool, running(server, produce):
        for _ in range(200):
            shares = pool.map(read, [client.request_stream("orders", b"?", timeout=PATIENCE)] * 4, timeout=PATIENCE)
            assert sorted(piece for share in shares for piece in share) == PIECES[:5]


def test_a_caller_that_takes_no_pieces_is_declined_and_does_not_get_a_part_of_the_answer(make: Make) -> None:
    server, client = pair(make)

    def produce(event: w.Event) -> None:
        if isinstance(event, w.Request):
            assert not event.is_streamed
            assert not server.send_piece(event, b"piece")
            assert not event.reply(b"end")

    with running(server, produce), pytest.raises(w.DeclinedError) as declined:
        client.request("orders", b"?")
    assert declined.value.reason == "InvalidOperation"


def test_a_server_can_wait_until_its_caller_gives_up(make: Make) -> None:
    server, client = pair(make)
    asked = client.submit("orders", b"?", timeout=PATIENCE)
    request = until(server, w.Request)
    assert not server.given_up(request, timeout=0.01)
    client.cancel(asked)
    assert server.given_up(request, timeout=PATIENCE)


def test_an_async_gateway_passes_pieces_up_and_a_cancel_down() -> None:
    async def first_request(engine: w.AsyncEngine) -> w.Request:
        return await anext(event async for event in engine if isinstance(event, w.Request))

    async def forward(gateway: w.AsyncEngine) -> None:
        async def pass_pieces() -> None:
            async for piece in gateway.request_stream("back", order.data, timeout=PATIENCE):
                await gateway.send_piece(order, piece.data)

        order = await first_request(gateway)
        passing = asyncio.create_task(pass_pieces())
        assert await gateway.given_up(order)
        passing.cancel()

    async def work(worker: w.AsyncEngine) -> None:
        job = await first_request(worker)
        for piece in PIECES:
            assert await worker.send_piece(job, piece)
        assert await worker.given_up(job)
        assert await worker.given_up(job, timeout=0)
        assert not await worker.send_piece(job, b"late")

    async def main() -> None:
        async with w.AsyncEngine() as worker, w.AsyncEngine() as gateway, w.AsyncEngine() as client:
            gateway.connect("back", worker.serve("back", ANY))
            client.connect("front", gateway.serve("front", ANY))
            stages = asyncio.gather(forward(gateway), work(worker))
            async with client.request_stream("front", b"?", timeout=2 * PATIENCE) as pieces:
                assert [(await anext(pieces)).data for _ in PIECES] == PIECES
            await asyncio.wait_for(stages, PATIENCE / 2)

    asyncio.run(main())


def test_an_async_wait_for_a_caller_ends_with_the_answer_and_a_reader_with_the_close(make: Make) -> None:
    async def main() -> None:
        async with w.AsyncEngine() as server, w.AsyncEngine() as client:
            client.connect("orders", server.serve("orders", ANY))
            requests = (event async for event in server if isinstance(event, w.Request))
            async with client.request_stream("orders", b"?", timeout=PATIENCE) as pieces:
                request = await anext(requests)
                assert not await server.given_up(request, timeout=0)
                asyncio.get_running_loop().call_later(0.01, request.reply, b"end")
                assert not await server.given_up(request)
                assert ([piece async for piece in pieces], pieces.reply.data) == ([], b"end")
            reading = asyncio.ensure_future(anext(client.request_stream("orders", b"?", timeout=PATIENCE)))
            request = await anext(requests)
            await client.close(0)
            with pytest.raises(w.ClosedError):
                await reading

    asyncio.run(main())


def test_an_async_reader_that_times_each_piece_keeps_the_time_out_of_its_stream(tmp_path: Path) -> None:
    async def main() -> None:
        async with w.AsyncEngine() as client:
            client.connect("orders", f"ipc://{tmp_path}/nobody")
            pieces = client.request_stream("orders", b"?", timeout=0.3)
            with pytest.raises(w.NoRouteError):
                for _ in range(100):
                    with suppress(asyncio.TimeoutError):
                        await asyncio.wait_for(anext(pieces), 0.1)

    asyncio.run(main())
