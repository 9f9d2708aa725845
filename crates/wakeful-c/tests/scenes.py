"""Plays each scene with each host against a Rust node, all side by side. Every host must tell the same story in time.

Usage: scenes.py NODE NAME=COMMAND...
"""

import asyncio
import json
import shlex
import signal
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

# Seconds by which a busy machine may delay an event. It is less than the 5 s between two probes.
SLACK = 3.0


@dataclass
class Stage:
    node: Process
    host: Process
    # The events, and the time of each kind by the host's own clock.
    story: list[str] = field(default_factory=list)
    at: dict[str, float] = field(default_factory=dict)
    unwatched: float = 0.0

    async def until(self, kind: str) -> float:
        """Reads events up to one of this kind, and returns how long that took."""
        assert self.host.stdout
        begun = time.monotonic()
        while kind not in self.at:
            line = await self.host.stdout.readline()
            assert line, f"the host has ended before `{kind}`"
            millis, event, *words = line.decode().split()
            if event == "stalled":
                seconds = int(words.pop()) / 1000
                self.unwatched += seconds
                if seconds < 10:  # The machine has caused this one, not the scene.
                    continue
            self.at[event] = int(millis) / 1000
            self.story.append(" ".join([event, *words]))
        return time.monotonic() - begun

    def command(self, line: str) -> None:
        assert self.node.stdin
        self.node.stdin.write(f"{line}\n".encode())


def within(seconds: float, least: float, most: float) -> float:
    assert least <= seconds <= most, f"{seconds:.3f} s is not within {least:.3f} to {most:.3f} s"
    return seconds


async def frozen_peer(stage: Stage) -> float:
    stage.node.send_signal(signal.SIGSTOP)
    await stage.until("lost")
    # The last answer came after the start of the host's clock, and no later than about the reply.
    within(stage.at["lost"], 15, stage.at["replied"] + 15 + stage.unwatched + SLACK)
    return stage.at["lost"] - stage.at["ready"]


async def own_stop(stage: Stage) -> float:
    # The node stops too, or it would rightly judge the host. It wakes last, so the host first finds only silence.
    for process in (stage.node, stage.host):
        process.send_signal(signal.SIGSTOP)
    await asyncio.sleep(20)
    for process in (stage.host, stage.node):
        process.send_signal(signal.SIGCONT)
        await asyncio.sleep(1)
    stage.command("stop")
    await stage.until("lost")
    # One second of any gap between turns counts as watched.
    return within(stage.unwatched, 18.9, 19 + SLACK)


async def killed_peer(stage: Stage) -> float:
    stage.node.kill()
    return within(await stage.until("lost"), 0, SLACK)


async def peer_drains(stage: Stage) -> float:
    stage.command("drain")
    await stage.until("state")
    stage.command("drain 10")
    return within(await stage.until("lost"), 0, SLACK)


async def host_drains(stage: Stage) -> float:
    assert stage.node.stdout
    seconds = await stage.until("lost")
    while (line := json.loads(await stage.node.stdout.readline()))["event"] != "lost":
        pass
    assert line["reason"] == "Orderly", f"the node saw {line}"
    return within(seconds, 0, SLACK)


Scene = Callable[[Stage], Awaitable[float]]

# Each story begins with a request and its reply, and ends with the stop of the host.
STORIES: dict[Scene, list[str]] = {
    own_stop: ["stalled", "lost orderly"],
    frozen_peer: ["missed 1", "missed 2", "lost noAnswer"],
    killed_peer: ["lost transport"],
    peer_drains: ["state draining", "lost orderly"],
    host_drains: ["lost stopped"],
}


@asynccontextmanager
async def running(*command: str) -> AsyncIterator[Process]:
    process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
    try:
        yield process
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def play(scene: Scene, program: str, command: str, starting: asyncio.Lock) -> float:
    async with running(program, "server", "--channel", "orders", "--bind", "tcp://127.0.0.1:0", "--echo") as node:
        assert node.stdout
        endpoint = json.loads(await node.stdout.readline())["endpoint"]
        # Runtimes start one after the other, so that they do not starve the scenes that already play.
        await starting.acquire()
        async with running(*shlex.split(command), endpoint, *(["drain"] if scene is host_drains else [])) as host:
            stage = Stage(node, host)
            try:
                await stage.until("replied")
            finally:
                starting.release()
            seconds = await scene(stage)
            await stage.until("stopped")
            assert stage.story == ["ready", "replied echo", *STORIES[scene], "stopped"], stage.story
            assert await host.wait() == 0, f"the host has ended with {host.returncode}"
            return seconds


async def main(program: str, hosts: dict[str, str]) -> int:
    starting = asyncio.Lock()
    plays = [asyncio.wait_for(play(scene, program, host, starting), 90) for scene in STORIES for host in hosts.values()]
    results = await asyncio.gather(*plays, return_exceptions=True)
    cells = (f"{each:.2f} s" if isinstance(each, float) else f"FAILED: {each!r}" for each in results)
    print(f"| scene | events | {' | '.join(hosts)} |\n|---|---|{'---|' * len(hosts)}")
    for scene, story in STORIES.items():
        print(f"| {scene.__name__} | {', '.join(story)} | {' | '.join(next(cells) for _ in hosts)} |")
    return int(any(isinstance(each, BaseException) for each in results))


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    sys.exit(asyncio.run(main(sys.argv[1], dict(each.split("=", 1) for each in sys.argv[2:]))))
