"""Runs a command and measures it. Shared by whole.sh and offline.sh."""

import argparse
import contextlib
import os
import signal
import socket
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

HERE = Path(__file__).resolve().parent
DATA = HERE.parent / "bench-data"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parent / "target"))
MCPP = os.environ.get("MCPP", str(TARGET / "release" / "mcpp"))
# Standard output and standard error of the last command.
PRINTED = DATA / "printed"
# Seconds to wait for a condition.
TIMEOUT = 600

# The expected counts, from gen.py.
Truth = dict[str, Any]
Environment = dict[str, str]


class Wrong(Exception):
    """A run's output differs from the expected result."""


class Figures(NamedTuple):
    """CPU seconds, wall seconds and peak MiB."""

    cpu: float
    wall: float
    memory: float


def medians(runs: Iterable[Figures]) -> Figures:
    return Figures(*(statistics.median(column) for column in zip(*runs, strict=True)))


def parse_size(text: str) -> int:
    """Reads the value of --size, in bytes."""
    units, number = {"B": 1, "KB": 10**3, "MB": 10**6, "GB": 10**9}, text.rstrip("KMGB")
    try:
        return int(float(number) * units[text[len(number):] or "B"])
    except (ValueError, KeyError):
        raise argparse.ArgumentTypeError(f"{text}: expected a size such as 20MB or 1GB") from None


def expect(what: str, found: object, truth: object) -> None:
    if str(found) != str(truth):
        raise Wrong(f"{what} {found}, expected {truth}")


class Run:
    """A started command that writes to PRINTED."""

    def __init__(self, command: list[str], environment: Environment | None = None) -> None:
        DATA.mkdir(exist_ok=True)
        with PRINTED.open("w") as printed:
            self.began = time.monotonic()
            env = {**os.environ, **(environment or {})}
            self.process = subprocess.Popen(command, env=env, stdout=printed, stderr=printed)

    def wait(self, code: int = 0) -> Figures:
        """Waits for the command to exit with `code`."""
        _, status, usage = os.wait4(self.process.pid, 0)
        wall = time.monotonic() - self.began
        self.process.returncode = os.waitstatus_to_exitcode(status)
        if self.process.returncode != code:
            raise self.unexpected_exit()
        return Figures(usage.ru_utime + usage.ru_stime, wall, usage.ru_maxrss / 1024)

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Polls while the command runs. A server that does not answer yet counts as an unmet condition."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if condition():
                    return
            if self.process.poll() is not None:
                raise self.unexpected_exit()
            time.sleep(0.1)
        raise Wrong(f"still waiting for {what} after {TIMEOUT} s")

    def kill(self) -> Figures:
        """Ends a command that follows its input."""
        os.kill(self.process.pid, signal.SIGKILL)
        return self.wait(-signal.SIGKILL)

    def close(self) -> None:
        self.process.kill()
        self.process.wait()

    def cpu_so_far(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def unexpected_exit(self) -> Wrong:
        return Wrong(f"exit code {self.process.returncode}: {PRINTED.read_text(errors='replace')[-500:]}")


def measured(command: list[str], environment: Environment, runs: int, check: Callable[[str], None]) -> Figures:
    """Medians of several runs; `check` receives each run's output."""
    figures = []
    for _ in range(runs):
        figures.append(Run(command, environment).wait())
        check(PRINTED.read_text())
    return medians(figures)


def free_port() -> int:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return int(free.getsockname()[1])


def get(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/{path}", timeout=10) as answer:
        return str(answer.read().decode())


@contextlib.contextmanager
def counting_server(port: int) -> Iterator[None]:
    """Runs benches/sink."""
    with subprocess.Popen([TARGET / "sink" / "release" / "sink", str(port)]) as server:
        try:
            for _ in range(500):
                with contextlib.suppress(OSError):
                    get(port, "reset")
                    break
                time.sleep(0.01)
            yield
        finally:
            server.terminate()
