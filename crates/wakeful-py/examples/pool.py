"""A job service: three worker processes share uneven jobs, and are restarted one by one without failing any.

python pool.py                   # starts the workers, gives them jobs, and restarts each with SIGTERM
python pool.py worker ENDPOINT   # one worker
"""

import asyncio
import random
import signal
import sys
import tempfile
import time
from asyncio.subprocess import Process

import wakeful

WORKERS = 3
# A job may wait for a worker for half of this time, so choose at least twice the longest job.
TIMEOUT = 30.0


def work(endpoint: str) -> None:
    # The thread answers heartbeats during a long job.
    with wakeful.Engine(thread=True) as engine:
        signal.signal(signal.SIGTERM, lambda *_: engine.drain(timeout=TIMEOUT))
        engine.serve("jobs", endpoint)
        for event in engine:  # until the drain has ended
            if isinstance(event, wakeful.Request):
                with event:
                    time.sleep(float(event.data))  # stands for the real work
                    event.reply(b"done")


async def run_job(engine: wakeful.AsyncEngine, job: bytes) -> bytes:
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return (await engine.request("jobs", job, timeout=max(deadline - time.monotonic(), 0))).data
        except wakeful.DeclinedError as error:
            # A draining worker has not begun the job, so another one may have it.
            if error.reason != "ShuttingDown":
                raise


async def start_worker(engine: wakeful.AsyncEngine, endpoint: str) -> Process:
    worker = await asyncio.create_subprocess_exec(sys.executable, __file__, "worker", endpoint)
    await anext(event async for event in engine if isinstance(event, wakeful.Ready))
    return worker


async def restart_each(engine: wakeful.AsyncEngine, workers: dict[str, Process]) -> None:
    for number, (endpoint, worker) in enumerate(workers.items()):
        worker.terminate()
        await worker.wait()
        workers[endpoint] = await start_worker(engine, endpoint)
        print(f"worker {number} is restarted")


async def main(endpoints: list[str]) -> None:
    async with wakeful.AsyncEngine(retry_wait_max=0.1) as engine:
        # Each worker gets one job at a time. The other jobs wait here, and go to the first worker that is free.
        engine.connect("jobs", endpoints, requests_per_member_max=1)
        workers: dict[str, Process] = {}
        try:
            for endpoint in endpoints:
                workers[endpoint] = await start_worker(engine, endpoint)
            restarting = asyncio.create_task(restart_each(engine, workers))
            jobs = []
            while not restarting.done():
                seconds = 0.5 if random.random() < 0.03 else 0.01
                jobs.append(asyncio.create_task(run_job(engine, b"%f" % seconds)))
                await asyncio.sleep(0.015)
            await restarting
            print(f"all {len(await asyncio.gather(*jobs))} jobs are done")
        finally:
            for worker in workers.values():
                if worker.returncode is None:
                    worker.terminate()
            await asyncio.gather(*(worker.wait() for worker in workers.values()))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["worker", endpoint]:
            work(endpoint)
        case []:
            with tempfile.TemporaryDirectory() as folder:
                asyncio.run(main([f"ipc://{folder}/worker-{number}" for number in range(WORKERS)]))
        case _:
            sys.exit(__doc__)
