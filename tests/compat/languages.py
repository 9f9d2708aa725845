"""Builds and runs the manual's programs as their pages tell a user to: outside the workspace, with this tree's library."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import venv
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Timer
from typing import ClassVar, NamedTuple, Protocol

ROOT = Path(__file__).resolve().parents[2]
RUN_SECONDS = 60


class Failure(Exception):
    """A program did not build, or did not do what its page says."""


class Program(NamedTuple):
    """A block of code in the manual."""

    name: str
    tag: str
    source: str
    is_no_run: bool


class Scene(NamedTuple):
    """Programs that run together. `play` takes them as its arguments, builds and runs them, and may raise `Failure`."""

    play: Callable[..., object]
    programs: list[Program]


class Language(Protocol):
    """Takes the blocks with one of `tags`, and keeps its files in the folder `work`."""

    tags: ClassVar[tuple[str, ...]]

    def __init__(self, work: Path) -> None: ...

    def scenes(self, programs: dict[str, Program]) -> list[Scene]: ...


def cast(programs: dict[str, Program], *names: str) -> list[Program]:
    """Returns the programs that a scene names."""
    if missing := [name for name in names if name not in programs]:
        raise Failure(f"the manual no longer has {missing}")
    return [programs[name] for name in names]


# ---- Processes ----


def run(folder: Path, *command: str | Path, seconds: float | None = RUN_SECONDS) -> str:
    """Runs a command that must succeed, and returns its output."""
    try:
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired as error:
        raise Failure(str(error)) from None
    if done.returncode != 0:
        raise Failure(f"{command[0]} ended with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


class Running(NamedTuple):
    process: subprocess.Popen[str]

    def line(self, start: str) -> str:
        """Skips to the next line of output that begins with `start`, and returns it."""
        assert self.process.stdout
        skipped = ""
        for line in self.process.stdout:
            if line.startswith(start):
                return str(line).rstrip()
            skipped += line
        raise Failure(f"{self.process.args!r} printed no line that begins with {start!r}:\n{skipped}")


@contextmanager
def start(*command: str | Path) -> Iterator[Running]:
    """Runs a program until the block ends, but for at most `RUN_SECONDS`."""
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        watchdog = Timer(RUN_SECONDS, process.kill)
        watchdog.start()
        try:
            yield Running(process)
        finally:
            watchdog.cancel()
            process.kill()


def expect(printed: str, wanted: str) -> None:
    if wanted not in printed.splitlines():
        raise Failure(f"the line {wanted!r} is missing from:\n{printed}")


# ---- Rust ----

MANIFEST = """\
[package]
name = "released-manual"
edition = "2024"

[workspace]

[dependencies]
wakeful = {{ path = "{root}", features = ["tls", "websocket"] }}
wakeful-dns = {{ path = "{root}/crates/wakeful-dns" }}
wakeful-tokio = {{ path = "{root}/crates/wakeful-tokio" }}
env_logger = {{ version = "0.11", default-features = false }}
mio = {{ version = "1", features = ["os-poll", "os-ext"] }}
signal-hook = {{ version = "0.4", default-features = false }}
tokio = {{ version = "1", features = ["macros", "rt-multi-thread", "sync", "time"] }}
"""


class Rust:
    """Each block is a binary of one package. As in a doc test, a block without `main` becomes the body of one."""

    tags: ClassVar[tuple[str, ...]] = ("rust",)

    def __init__(self, work: Path) -> None:
        self.work = work
        self.target = Path(os.environ["CARGO_TARGET_DIR"])
        shutil.rmtree(work / "src", ignore_errors=True)
        (work / "src/bin").mkdir(parents=True)
        # With the workspace's versions and profile, Cargo can reuse its builds of the dependencies.
        shutil.copy(ROOT / "Cargo.lock", work)
        profile = re.findall(r"^\[profile\.dev\b.*\n(?:\w.*\n)+", (ROOT / "Cargo.toml").read_text(), re.MULTILINE)
        (work / "Cargo.toml").write_text("\n".join([MANIFEST.format(root=ROOT), *profile]))

    def scenes(self, programs: dict[str, Program]) -> list[Scene]:
        return [
            Scene(self.tutorial, cast(programs, "docs/tutorial.md rust 1", "docs/tutorial.md rust 2")),
            Scene(self.tokio, cast(programs, "docs/tokio.md rust 1", "docs/tokio.md rust 2")),
            Scene(self.with_certificates, cast(programs, "docs/security.md rust 1")),
            # This one needs a libzmq with CURVE, and dials another host.
            Scene(self.build, cast(programs, "docs/security.md rust 3")),
            *(Scene(self.alone, [it]) for it in programs.values() if not (it.is_no_run and "fn main" in it.source)),
        ]

    def build(self, program: Program) -> Path:
        name = re.sub(r"\W", "-", program.name.lower())
        source = program.source if "fn main" in program.source else f"fn main() {{{program.source}}}\n"
        (self.work / f"src/bin/{name}.rs").write_text(f"#![allow(unused)] {source}")
        shared = f"build.build-dir='{self.target}'"
        options = ["--quiet", "--offline", "--target-dir", "target", "--config", shared, "--bin", name]
        run(self.work, "cargo", "build", *options, seconds=None)
        return self.work / "target/debug" / name

    def alone(self, program: Program) -> None:
        run(self.work, self.build(program))

    def with_certificates(self, program: Program) -> None:
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=orders"
        run(self.work, *request.split(), "-keyout", "orders.key", "-out", "orders.pem")
        for original, copy in ("orders.pem", "ca.pem"), ("orders.pem", "fullchain.pem"), ("orders.key", "privkey.pem"):
            shutil.copy(self.work / original, self.work / copy)
        self.alone(program)

    def tokio(self, *programs: Program) -> None:
        server, client = map(self.build, programs)
        with start(server) as serving:
            serving.line("tcp://")
            expect(run(self.work, client), '[b"hello"]')

    def tutorial(self, *programs: Program) -> None:
        exchange, trader = map(self.build, programs)
        with start(exchange) as serving:
            serving.line("the exchange is open")
            totals = "done: Orders { unsent: 0, filled: 1, declined: 0, unanswered: 0 }"
            expect(run(self.work, trader, "1", "1"), totals)
            with start(trader, "watch") as watching:
                for line in "gold 2400", "caught up", "oil ":
                    watching.line(line)
            serving.process.send_signal(signal.SIGINT)
            expect(serving.line("closed after"), "closed after 1 orders; drain complete: true")
            if status := serving.process.wait():
                raise Failure(f"the exchange ended with status {status}")


# ---- C and C++ ----

CMAKE_PROJECT = """\
cmake_minimum_required(VERSION 3.20)
project(manual C)
add_executable(server server.c)
"""


class C:
    """The page's C++ client calls its C server. CMake builds the server, and the client gets its flags from pkg-config."""

    tags: ClassVar[tuple[str, ...]] = ("c", "cpp", "cmake")

    def __init__(self, work: Path) -> None:
        self.work = work
        self.prefix = work / "installed"
        shutil.rmtree(self.prefix, ignore_errors=True)
        run(ROOT, ROOT / "crates/wakeful-c/install", "--dev", self.prefix, seconds=None)

    def scenes(self, programs: dict[str, Program]) -> list[Scene]:
        return [Scene(self.echo, cast(programs, *(f"docs/c.md {it}" for it in ("cmake 1", "c 1", "cpp 1", "cpp 2"))))]

    def echo(self, cmake: Program, server: Program, client: Program, helper: Program) -> None:
        work, libraries = self.work, self.prefix / "lib"
        (work / "CMakeLists.txt").write_text(CMAKE_PROJECT + cmake.source)
        (work / "server.c").write_text(server.source)
        shutil.rmtree(work / "build", ignore_errors=True)
        run(work, "cmake", "-B", "build", f"-DCMAKE_PREFIX_PATH={self.prefix}", "-DCMAKE_C_STANDARD=99")
        run(work, "cmake", "--build", "build")

        (work / "client.cpp").write_text(client.source + helper.source)
        flags = shlex.split(run(work, "pkg-config", "--cflags", "--libs", libraries / "pkgconfig/wakeful.pc"))
        run(work, "c++", "-std=c++17", "client.cpp", *flags, f"-Wl,-rpath,{libraries}", "-o", "client")

        with start(work / "build/server") as serving:
            expect(run(work, work / "client", serving.line("tcp://")), "hello")


# ---- Python ----


class Python:
    """Each block is a script that checks its own results."""

    tags: ClassVar[tuple[str, ...]] = ("python",)

    def __init__(self, work: Path) -> None:
        self.work = work
        self.interpreter = work / "environment/bin/python"
        venv.create(work / "environment", clear=True, with_pip=True)
        install = [str(self.interpreter), "-m", "pip", "install", "--quiet", f"{ROOT}/crates/wakeful-py"]
        run(work, "env", "MATURIN_PEP517_ARGS=--profile dev", *install, seconds=None)

    def scenes(self, programs: dict[str, Program]) -> list[Scene]:
        return [Scene(self.alone, [program]) for program in programs.values()]

    def alone(self, program: Program) -> None:
        (self.work / "program.py").write_text(program.source)
        run(self.work, self.interpreter, "program.py")
