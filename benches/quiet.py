"""Lists and follows many idle containers of a mock engine. See quiet.sh."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from measure import MCPP
from mock_engine import Container, Engine

# Warm-up time in seconds.
SETTLED = 45


def engine_with(folder: Path, count: int, files: bool) -> Engine:
    engine = Engine(folder, files)
    labels = {"managed-by": "mcp-template", "template": "quiet"}
    engine.call(engine.start([Container(f"{n:064x}", f"mcp-quiet-{n:05}", labels, "ready") for n in range(count)]))
    return engine


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/quiet.sh")
    parser.add_argument("--containers", type=int, default=1000, help="containers to follow, 1000 by default")
    parser.add_argument("--seconds", type=float, default=60, help="duration in seconds, 60 by default")
    parser.add_argument("--strict", action="store_true", help="fail above 1 %% of a core, 100 MiB or a second for the list")
    args = parser.parse_args()
    missed = []
    with tempfile.TemporaryDirectory() as folder:
        many = engine_with(Path(folder, "many"), args.containers * 10, False)
        began = time.monotonic()
        done = subprocess.run([MCPP, "list", "--format", "json", "--host", many.host], capture_output=True, check=True)
        took = time.monotonic() - began
        assert len(json.loads(done.stdout)) == args.containers * 10
        print(f"{args.containers * 10} containers listed in {took:.2f} s", flush=True)
        missed += ["listing"] * (took > 1)
        for read in ["api", "file"]:
            engine = engine_with(Path(folder, read), args.containers, read == "file")
            share, memory = follow(engine, read, args)
            print(f"{args.containers} quiet containers followed, {read}: {share:.2f} % of a core, {memory:.0f} MiB", flush=True)
            missed += [read] * (share > 1 or memory > 100)
    if args.strict and missed:
        sys.exit(f"missed: {', '.join(missed)}")


def follow(engine: Engine, read: str, args: argparse.Namespace) -> tuple[float, float]:
    """Returns CPU usage in percent of a core, and memory in MiB."""
    with tempfile.TemporaryFile() as out:
        command = [MCPP, "logs", "--all", "--follow", "--quiet", "--read", read, "--format", "raw", "--host", engine.host]
        process = subprocess.Popen(command, stdout=out)
        try:
            time.sleep(SETTLED)
            before, began = seconds(process.pid), time.monotonic()
            time.sleep(args.seconds)
            share = 100 * (seconds(process.pid) - before) / (time.monotonic() - began)
            with open(f"/proc/{process.pid}/status") as file:
                peak = next(int(line.split()[1]) for line in file if line.startswith("VmHWM:"))
        finally:
            process.terminate()
            process.wait()
        out.seek(0)
        lines = out.read().count(b"ready\n")
        if lines != args.containers:
            sys.exit(f"read {lines} of {args.containers} lines")
    return share, peak / 1024


def seconds(pid: int) -> float:
    """CPU seconds of a process so far."""
    with open(f"/proc/{pid}/stat") as file:
        fields = file.read().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


main()
