"""Reads a real container's log in several ways and prints how long each takes. See containers.sh."""

import argparse
import itertools
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

from measure import MCPP

HERE = os.path.dirname(os.path.abspath(__file__))
IMAGE = "mcpp-test/busybox"

UNITS = {"B": 1, "KB": 10**3, "MB": 10**6, "GB": 10**9}

Check = Callable[[str], None]


def main() -> None:
    args = arguments()
    host = engine()
    name = f"mcpp-bench-{os.getpid()}"
    docker = ["docker", "--host", host]
    lines, size = make(docker, name, args.size)
    try:
        path = ask([*docker, "inspect", "--format", "{{.LogPath}}", name])
        here = os.access(path, os.R_OK)
        print(f"{lines:,} lines, {size / 1e6:.0f} MB of text")
        pipeline = [MCPP, "run", os.path.join(HERE, "containers.yaml"), "--once"]
        logs = [MCPP, "logs", "--host", host, name, "--format", "raw", "--quiet", "--filter", "ERROR|WARN", "--read"]
        show("docker logs", measured([*docker, "logs", name], {}, args.runs), size)
        api = measured(pipeline, {"NAME": name, "READ": "api", "DOCKER_HOST": host}, args.runs, counts(lines))
        show("mcpp, API", api, size)
        if here:
            file = measured(pipeline, {"NAME": name, "READ": "file", "DOCKER_HOST": host}, args.runs, counts(lines))
            show("mcpp, file", file, size)
            w1 = [MCPP, "run", os.path.join(HERE, "w1.yaml"), "--once"]
            show("mcpp, file without engine", measured(w1, {"INPUT": path}, args.runs, counts(lines)), size)
        show("mcpp logs --filter, API", measured([*logs, "api"], {}, args.runs), size)
        if here:
            show("mcpp logs --filter, file", measured([*logs, "file"], {}, args.runs), size)
        if args.strict:
            # The cost of the engine's line-by-line writes depends on the machine, so the goal is relative: 0.5 CPU
            # seconds for mcpp per 3.6 for the engine (its reference time for 250 MB).
            limit = (api[3] or 3.6 * size / 250e6) * 0.5 / 3.6
            sys.exit(f"by API {api[0]:.2f} CPU seconds, above {limit:.2f}" if api[0] > limit else 0)
    finally:
        if args.keep:
            print(f"kept: {name}", file=sys.stderr)
        else:
            subprocess.run([*docker, "rm", "--force", name], stdout=subprocess.DEVNULL, check=True)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/containers.sh")
    parser.add_argument("--size", default="250MB", help="text that the container prints, 250MB by default")
    parser.add_argument("--runs", type=int, default=3, help="runs per reader; medians are shown")
    parser.add_argument("--strict", action="store_true", help="fail if API reads use over 1/7 of the engine's CPU time")
    parser.add_argument("--keep", action="store_true", help="keep the container")
    args = parser.parse_args()
    number = args.size.rstrip("KMGB")
    try:
        args.size = int(float(number) * UNITS[args.size[len(number):] or "B"])
    except (ValueError, KeyError):
        parser.error(f"--size {args.size}: expected a size such as 20MB or 1GB")
    return args


def engine() -> str:
    written = os.path.join(HERE, "..", "target", "test-services.env")
    if os.path.exists(written):
        with open(written) as file:
            for line in file:
                if line.startswith("MCPP_TEST_DOCKER="):
                    return line.strip().split("=", 1)[1]
    return os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock")


def ask(command: list[str]) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def make(docker: list[str], name: str, size: int) -> tuple[int, int]:
    """Creates a container that prints gen.py's output. Returns the line and byte counts."""
    with tempfile.TemporaryDirectory() as folder:
        text = os.path.join(folder, "text")
        subprocess.run([sys.executable, os.path.join(HERE, "gen.py"), "plain", text, str(size)], check=True)
        written = os.path.getsize(text)
        with open(text, "rb") as file:
            lines = sum(piece.count(b"\n") for piece in iter(lambda: file.read(1 << 20), b""))
        subprocess.run([*docker, "create", "--name", name, "--network", "none", IMAGE, "cat", "/text"], check=True, stdout=subprocess.DEVNULL)
        subprocess.run([*docker, "cp", text, f"{name}:/text"], check=True, stdout=subprocess.DEVNULL)
    ask([*docker, "start", name])
    ask([*docker, "wait", name])
    with subprocess.Popen([*docker, "logs", name], stdout=subprocess.PIPE) as logs:
        found = sum(1 for _ in logs.stdout or ())
    if found != lines:
        sys.exit(f"the engine has {found} of {lines} lines")
    return lines, written


def counts(lines: int) -> Check:
    def check(text: str) -> None:
        words = text.split()
        found = dict(itertools.pairwise(words))
        for name in ("events", "with_time", "stdout"):
            if found.get(name) != str(lines):
                sys.exit(f"{name} {found.get(name)}, expected {lines}: {text[-300:]}")
    return check


def engine_seconds() -> float:
    """CPU seconds used by the container engine, if it runs on this machine."""
    total = 0
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/stat") as file:
                stat = file.read()
        except OSError:
            continue
        if "(dockerd)" in stat:
            fields = stat.rsplit(")", 1)[1].split()
            total += int(fields[11]) + int(fields[12])
    return total / os.sysconf("SC_CLK_TCK")


def measured(command: list[str], environment: dict[str, str], runs: int, check: Check | None = None) -> tuple[float, ...]:
    """Medians of CPU seconds, wall seconds, peak MiB and the engine's CPU seconds."""
    figures = []
    for _ in range(runs):
        with tempfile.TemporaryFile("w+") as said:
            out = said if check else subprocess.DEVNULL
            before, began = engine_seconds(), time.monotonic()
            process = subprocess.Popen(command, env={**os.environ, **environment}, stdout=out, stderr=subprocess.STDOUT)
            _, status, usage = os.wait4(process.pid, 0)
            wall = time.monotonic() - began
            process.returncode = os.waitstatus_to_exitcode(status)
            said.seek(0)
            text = said.read()
            if process.returncode != 0:
                sys.exit(f"{' '.join(command)}: exit code {process.returncode}: {text[-500:]}")
            if check:
                check(text)
        figures.append((usage.ru_utime + usage.ru_stime, wall, usage.ru_maxrss / 1024, engine_seconds() - before))
    return tuple(statistics.median(column) for column in zip(*figures))


def show(who: str, figures: tuple[float, ...], size: int) -> None:
    cpu, wall, memory, theirs = figures
    print(f"{who:26} {cpu:6.2f} CPU-s {wall:6.2f} s {size / wall / 1e6:6.0f} MB/s {memory:4.0f} MiB {theirs:6.2f} CPU-s of the engine",
          flush=True)


main()
