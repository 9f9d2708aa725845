"""A FastAPI gateway: each `POST /orders` becomes a request to the channel `orders`.

pip install fastapi uvicorn uvloop    # beside wakeful: see docs/python.md
ORDERS=tcp://127.0.0.1:5555 uvicorn gateway:app
curl -d 'buy oil' http://127.0.0.1:8000/orders

It reads each body whole, so limit their size in the proxy in front of it.
"""

import asyncio
import logging
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, HTTPException, Request, Response
from starlette.requests import ClientDisconnect

import wakeful

logging.basicConfig(format="%(levelname)s %(name)s: %(message)s")
log = logging.getLogger("gateway")
log.setLevel(logging.INFO)

TIMEOUT = 10.0
# A server may decline an order as `ShuttingDown` and go on serving, so it could get that order again and again.
ATTEMPTS = 8


async def report(engine: wakeful.AsyncEngine) -> None:
    async for event in engine:  # until the engine stops
        match event:
            case wakeful.Failed(endpoint=endpoint, text=text):
                log.warning("cannot connect to %s: %s", endpoint, text)
            case wakeful.Ready():
                log.info("the server is ready")
            case wakeful.Lost(reason=reason) if reason != "stopped":
                log.info("disconnected: %s", reason)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # An engine belongs to one event loop and one process, so each worker makes its own here.
    async with wakeful.AsyncEngine() as engine:
        engine.connect("orders", os.environ.get("ORDERS", "tcp://127.0.0.1:5555"))
        app.state.engine = engine
        reporting = asyncio.create_task(report(engine))
        yield
        # After SIGTERM, uvicorn first finishes its open HTTP requests.
        engine.drain(timeout=5)
        await reporting
        log.info("drain complete: %s", engine.is_drain_complete())


app = FastAPI(lifespan=lifespan)


async def place(engine: wakeful.AsyncEngine, order: bytes) -> wakeful.Reply:
    """Repeats an order that a draining server has declined. It then goes to another server, or waits for the successor."""
    deadline = time.monotonic() + TIMEOUT
    for _ in range(ATTEMPTS - 1):
        try:
            return await engine.request("orders", order, timeout=max(deadline - time.monotonic(), 0))
        except wakeful.DeclinedError as error:
            if error.reason != "ShuttingDown":
                raise
    return await engine.request("orders", order, timeout=max(deadline - time.monotonic(), 0))


async def place_unless_gone(engine: wakeful.AsyncEngine, request: Request) -> wakeful.Reply:
    """Cancels the order if the HTTP client leaves, so that the server can stop."""
    placing = asyncio.create_task(place(engine, await request.body()))
    # After the body, the only message is that of a disconnect.
    leaving = asyncio.ensure_future(request.receive())
    try:
        await asyncio.wait([placing, leaving], return_when=asyncio.FIRST_COMPLETED)
        if not placing.done():
            raise ClientDisconnect
        return placing.result()
    finally:
        placing.cancel()
        leaving.cancel()


@app.post("/orders")
async def order(request: Request) -> Response:
    engine: wakeful.AsyncEngine = request.app.state.engine
    try:
        reply = await place_unless_gone(engine, request)
    except ClientDisconnect as error:
        raise HTTPException(400, "the client has left") from error
    except wakeful.TooLargeError as error:
        raise HTTPException(413, "the order is too large") from error
    except wakeful.SendError as error:
        raise HTTPException(503, "the order was not sent, so it is safe to repeat") from error
    except wakeful.DeclinedError as error:
        if error.reason in ("ShuttingDown", "CapacityExceeded"):
            raise HTTPException(503, "the server has not handled the order, so it is safe to repeat") from error
        raise HTTPException(502, f"the order was declined: {error.reason}") from error
    except wakeful.UnansweredError as error:
        raise HTTPException(504, f"the order may have been filled: {error.reason}") from error
    return Response(reply.data, media_type="application/octet-stream")
