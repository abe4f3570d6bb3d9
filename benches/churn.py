"""Runs a pipeline while containers of a mock engine come and go. See churn.sh."""

import argparse
import hashlib
import re
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from measure import HERE, MCPP, Run, expect, free_port, get
from mock_engine import Container, Engine

# Containers that exist at the same time.
WAVE = 100
# The baseline is taken after this many containers.
FIRST = 1000
TEMPLATES = ["github", "jira", "slack", "filesystem"]
# Seconds before a measurement, so that the last containers are forgotten.
SETTLE = 15
# Seconds over which the writes of the idle process are measured.
IDLE = 120


def container(number: int) -> Container:
    """A container as the platform starts it for one stdio call."""
    id = hashlib.sha256(b"%d" % number).hexdigest()
    line = f"INFO Tool 'tool_{number % 5}' completed in {number % 300 + 1}ms"
    return Container(id, f"call_{number}", {"template": TEMPLATES[number % len(TEMPLATES)]}, line, auto_remove=True)


def process_value(run: Run, file: str, name: str) -> int:
    lines = Path(f"/proc/{run.pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def call_counter(path: Path) -> Callable[[], int]:
    """Returns a function that counts the calls in a growing export."""
    calls, offset = 0, 0

    def count() -> int:
        nonlocal calls, offset
        with path.open("rb") as file:
            file.seek(offset)
            text = file.read()
        complete = text.rfind(b"\n") + 1
        calls += sum(b"completed in" in line for line in text[:complete].splitlines())
        offset += complete
        return calls

    return count


def measure(folder: Path, read: str, total: int) -> list[str]:
    """Prints the figures, and returns the goals that they miss."""
    engine, port, out = Engine(folder / "engine", read == "file"), free_port(), folder / "out.ndjson"
    servers = [
        Container(f"{n:064x}", f"server-{n}", {"managed-by": "mcp-template", "template": "demo"}, "ready") for n in range(5)
    ]
    engine.call(engine.start(servers))
    environment = {"DOCKER_HOST": engine.host, "READ": read, "OUT": str(out), "PORT": str(port)}
    run = Run([MCPP, "run", str(HERE / "churn.yaml"), "--data-dir", str(folder / "data")], environment)
    calls = call_counter(out)

    def wait_for_calls(count: int) -> None:
        run.wait_until(f"{count} calls", lambda: calls() >= count)

    def churn(start: int, end: int) -> float:
        """Returns the memory afterwards, in MiB."""
        for first in range(start, end, WAVE):
            wave = [container(number) for number in range(first, min(first + WAVE, end))]
            engine.call(engine.start(wave))
            engine.call(engine.stop(wave))
            # A real engine removes them at once, but a reader that comes too late would make the counts differ.
            wait_for_calls(first + len(wave))
            engine.call(engine.remove(wave))
        time.sleep(SETTLE)
        return process_value(run, "status", "VmRSS") / 1024

    try:
        run.wait_until("the first lines", lambda: out.read_text().count("\n") >= len(servers))
        first, last = churn(0, FIRST), churn(FIRST, total)
        written = process_value(run, "io", "write_bytes")
        time.sleep(IDLE)
        rate = (process_value(run, "io", "write_bytes") - written) / IDLE / 1000
        peak, scrape = process_value(run, "status", "VmHWM") / 1024, get(port, "metrics")
    finally:
        run.close()
    expect("exported calls", calls(), total)
    expect("counted calls", sum(map(int, re.findall(r"(?m)^mcp_tool_calls_total\{.*\} (\d+)$", scrape))), total)
    stored = sum(path.stat().st_size for path in (folder / "data").rglob("*") if path.is_file())
    print(
        f"{total} containers, {read}: {first:.0f} MiB after {FIRST}, {last:.0f} MiB at the end, {peak:.0f} MiB at the peak; "
        f"data directory {stored / 1000:.0f} kB, scrape {len(scrape) / 1000:.0f} kB; idle writes {rate:.1f} kB/s",
        flush=True,
    )
    goals = {"growth": last - first <= 10, "peak": peak < 100, "idle writes": rate < 10}
    return [f"{goal} ({read})" for goal, is_met in goals.items() if not is_met]


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/churn.sh")
    parser.add_argument("--containers", type=int, default=100_000, help="containers in all, 100000 by default")
    parser.add_argument("--read", choices=["api", "file"], help="measure only this reader")
    parser.add_argument("--strict", action="store_true", help="fail above 10 MiB of growth, 100 MiB or 10 kB/s")
    args = parser.parse_args()
    missed = []
    for read in [args.read] if args.read else ["api", "file"]:
        with tempfile.TemporaryDirectory() as folder:
            missed += measure(Path(folder), read, max(args.containers, FIRST))
    if args.strict and missed:
        sys.exit(f"missed: {', '.join(missed)}")


main()
