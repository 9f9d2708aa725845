"""Streams the tokens of a model through FastAPI, from a pool of workers that can be restarted one by one.

pip install fastapi uvicorn    # beside wakeful: see docs/python.md
python tokens.py tcp://127.0.0.1:5555 &
python tokens.py tcp://127.0.0.1:5556 &
WORKERS=tcp://127.0.0.1:5555,tcp://127.0.0.1:5556 uvicorn tokens:app
curl -N -d 'words that come back one by one' http://127.0.0.1:8000/generate

After SIGTERM, a worker finishes its stream. If the HTTP client leaves, the worker stops its job.
"""

import os
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import StreamingResponse

import wakeful

# It covers the wait for a worker and the whole stream.
TIMEOUT = 600.0


def generate(engine: wakeful.Engine, request: wakeful.Request) -> bool:
    """Returns whether the caller has taken all tokens."""
    for word in request.data.split():
        # This wait stands for the work on one token.
        if engine.given_up(request, timeout=0.02) or not engine.send_piece(request, word + b" "):
            return False
    return request.reply()


def work(endpoint: str) -> None:
    # The thread answers heartbeats during a long step.
    with wakeful.Engine(thread=True) as engine:
        signal.signal(signal.SIGTERM, lambda *_: engine.drain(timeout=TIMEOUT))
        engine.serve("model", endpoint)
        for event in engine:  # until the drain has ended
            match event:
                case wakeful.Ready():
                    print("ready", flush=True)
                case wakeful.Request():
                    with event:
                        print("finished" if generate(engine, event) else "stopped", flush=True)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with wakeful.AsyncEngine() as engine:
        # Each worker gets one job at a time. The other jobs wait here.
        engine.connect("model", os.environ["WORKERS"].split(","), requests_per_member_max=1)
        app.state.engine = engine
        yield


app = FastAPI(lifespan=lifespan)


async def tokens(engine: wakeful.AsyncEngine, prompt: bytes) -> AsyncIterator[bytes]:
    """An error cuts the response off, so the client cannot take a part for the whole."""
    while True:
        try:
            # When the HTTP client leaves, so does this block, which cancels the request.
            async with engine.request_stream("model", prompt, timeout=TIMEOUT) as pieces:
                async for piece in pieces:
                    yield piece.data
            return
        except wakeful.DeclinedError as error:
            # A draining worker has not begun the job, so another one may have it.
            if error.reason != "ShuttingDown":
                raise


@app.post("/generate")
async def respond(request: Request) -> StreamingResponse:
    return StreamingResponse(tokens(request.app.state.engine, await request.body()), media_type="text/plain")


if __name__ == "__main__":
    work(sys.argv[1]) if len(sys.argv) == 2 else sys.exit(__doc__)
