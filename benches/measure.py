"""Runs a command and measures it. Shared by whole.sh and offline.sh."""

import argparse
import contextlib
import ctypes
import os
import signal
import socket
import statistics
import subprocess
import time
import urllib.request
import uuid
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
# The option of prctl(2) that makes a process the parent of its orphaned descendants.
PR_SET_CHILD_SUBREAPER = 36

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
    """A started command that writes to PRINTED.

    Linux counts the parent's memory into a new process's peak. A shell therefore starts the command and exits, and this
    process adopts the command.
    """

    def __init__(self, command: list[str], environment: Environment | None = None) -> None:
        DATA.mkdir(exist_ok=True)
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        # The command waits for the end of a pipe, because a shell that outlives it would take its usage.
        gate, opener = os.pipe()
        shell = ["sh", "-c", 'exec 3<&0; (read -r _ <&3; exec "$@" 3<&-) >"$0" 2>&1 & echo $!', str(PRINTED), *command]
        PRINTED.write_text("")
        env = {**os.environ, **(environment or {})}
        self.pid = int(subprocess.run(shell, env=env, stdin=gate, stdout=subprocess.PIPE, check=True).stdout)
        self.code: int | None = None
        self.began = time.monotonic()
        os.close(gate)
        os.close(opener)

    def wait(self, code: int = 0) -> Figures:
        """Waits for the command to exit with `code`."""
        figures = self.reap()
        if self.code != code:
            raise self.unexpected_exit()
        return figures

    def reap(self) -> Figures:
        _, status, usage = os.wait4(self.pid, 0)
        self.code = os.waitstatus_to_exitcode(status)
        return Figures(usage.ru_utime + usage.ru_stime, time.monotonic() - self.began, usage.ru_maxrss / 1024)

    def wait_until(self, what: str, condition: Callable[[], bool]) -> None:
        """Polls while the command runs. A server that does not answer yet counts as an unmet condition."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            with contextlib.suppress(OSError):
                if condition():
                    return
            if os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
                self.reap()
                raise self.unexpected_exit()
            time.sleep(0.1)
        raise Wrong(f"still waiting for {what} after {TIMEOUT} s")

    def kill(self) -> Figures:
        """Ends a command that follows its input."""
        os.kill(self.pid, signal.SIGKILL)
        return self.wait(-signal.SIGKILL)

    def close(self) -> None:
        if self.code is None:
            os.kill(self.pid, signal.SIGKILL)
            self.reap()

    def cpu_so_far(self) -> float:
        fields = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def unexpected_exit(self) -> Wrong:
        return Wrong(f"exit code {self.code}: {PRINTED.read_text(errors='replace')[-500:]}")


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
def counting_server(port: int, *marker: str) -> Iterator[None]:
    """Runs benches/sink."""
    with subprocess.Popen([TARGET / "sink" / "release" / "sink", str(port), *marker]) as server:
        try:
            for _ in range(500):
                with contextlib.suppress(OSError):
                    get(port, "reset")
                    break
                time.sleep(0.01)
            yield
        finally:
            server.terminate()


class Received(NamedTuple):
    """The counts of benches/sink."""

    lines: int
    sent: int
    markers: int


def received(port: int) -> Received:
    return Received(*map(int, get(port, "count").split()))


@contextlib.contextmanager
def kafka_topic(records: int) -> Iterator[Environment]:
    """Names the test broker and a new topic in KAFKA and TOPIC. Afterwards the topic must have this many records."""
    kafka = str(HERE.parent / "tests" / "services" / "kafka")
    broker = subprocess.run([kafka, "up"], check=True, capture_output=True, text=True).stdout.strip()
    topic = f"bench-{uuid.uuid4().hex}"

    def tool(name: str, *args: str, check: bool = True) -> str:
        command = [kafka, "tool", f"org.apache.kafka.tools.{name}", "--bootstrap-server", broker, "--topic", topic, *args]
        return subprocess.run(command, check=check, capture_output=True, text=True).stdout

    try:
        yield {"KAFKA": broker, "TOPIC": topic}
        expect("records", sum(int(line.rsplit(":", 1)[1]) for line in tool("GetOffsetShell").split()), records)
    finally:
        tool("TopicCommand", "--delete", check=False)
