"""Measures the CPU cost of the dashboard and the container engine. See dashboard.sh."""

import argparse
import os
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from measure import MCPP

LABEL = f"mcpp.bench={os.getpid()}"
TMUX = ["tmux", "-u", "-f/dev/null", f"-Lmcpp-bench-{os.getpid()}"]
SERVER = """httpd -p 8000 -h /tmp; while :; do echo "Tool 'search' completed in $((RANDOM % 500))ms"; sleep 5; done"""
ENGINE_PROGRAMS = ("dockerd", "containerd", "containerd-shim")
WARM_UP_SECONDS = 20
LIMIT_PERCENT = 5


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def engine_processes() -> list[int]:
    found = []
    for name in Path("/proc").glob("[0-9]*/comm"):
        with suppress(OSError):
            if name.read_text().strip() in ENGINE_PROGRAMS:
                found.append(int(name.parent.name))
    return found


def cpu_seconds(pids: Iterable[int]) -> dict[int, float]:
    """Returns the CPU time so far of the processes that still exist."""
    times = {}
    for pid in pids:
        with suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
            times[pid] = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
    return times


def measure(pids: list[int], seconds: float) -> dict[int, float]:
    """Returns each process's usage in percent of a core."""
    before = cpu_seconds(pids)
    time.sleep(seconds)
    return {pid: 100 * (after - before[pid]) / seconds for pid, after in cpu_seconds(before).items()}


def measure_dashboard(mcpp: str, containers: int, seconds: float) -> tuple[float, float]:
    """Returns the usage of mcpp and of the engine."""
    command = [mcpp, "dashboard", "--read-only", "--label", LABEL]
    pid = int(run(*TMUX, "new-session", "-d", "-x160", "-y50", "-P", "-F#{pane_pid}", *command))
    try:
        time.sleep(WARM_UP_SECONDS)
        run(*TMUX, "send-keys", "o", "End")
        usage = measure([pid, *engine_processes()], seconds)
        screen = run(*TMUX, "capture-pane", "-p")
    finally:
        run(*TMUX, "kill-server")
    if f"{containers} ok" not in screen or "✓ search" not in screen:
        sys.exit(f"the dashboard does not show all servers and a log:\n{screen}")
    return usage.pop(pid), sum(usage.values())


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/dashboard.sh")
    parser.add_argument("--containers", type=int, default=50, help="containers to watch, 50 by default")
    parser.add_argument("--seconds", type=float, default=120, help="duration of each measurement, 120 by default")
    parser.add_argument("--mcpp", default=MCPP, help="the binary to measure")
    parser.add_argument("--strict", action="store_true", help=f"fail above {LIMIT_PERCENT} %% of a core in total")
    args = parser.parse_args()
    if not engine_processes():
        sys.exit("no Docker engine runs on this machine")
    try:
        for _ in range(args.containers):
            run("docker", "run", "-d", "--label", LABEL, "--expose=8000", "mcpp-test/busybox", "sh", "-c", SERVER)
        own, engine = measure_dashboard(args.mcpp, args.containers, args.seconds)
        alone = sum(measure(engine_processes(), args.seconds).values())
    finally:
        if started := run("docker", "ps", "--all", "--quiet", f"--filter=label={LABEL}").split():
            run("docker", "rm", "--force", *started)
    print(f"{args.containers} containers: mcpp {own:.2f} % + engine {engine:.2f} % = {own + engine:.2f} % of a core")
    print(f"the engine without mcpp: {alone:.2f} %")
    if args.strict and own + engine > LIMIT_PERCENT:
        sys.exit(f"missed: {LIMIT_PERCENT} % of a core")


main()
