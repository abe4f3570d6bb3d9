"""Times searches and reports on everyday logs and on an archive. See search.sh."""

import argparse
import csv
import gzip
import json
import os
import random
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from datetime import datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pods
import recordings
from measure import DATA, MCPP, PRINTED, Figures, Run, expect, medians, parse_size

RARE = "the zeppelin does not answer"
HOURS = 720
START = datetime(2026, 3, 1)

RECORDINGS = {
    "uvicorn": "mcp-sdk1/http-INFO.stdout.log",
    "Rich": "fastmcp3/http-structured-nopayload.stderr.log",
    "slog": "go-sdk/http-slog-text.stdout.log",
    "pino": "ts-sdk/http-pino.stdout.log",
    "tracing": "rmcp/full-info.stdout.log",
    "Spring": "spring-ai1/default.stdout.log",
}


class Row(NamedTuple):
    """The arguments of mcpp, a text that it must print once, and a command to compare it with."""

    name: str
    arguments: list[str]
    answer: str
    base: list[str]


def month(per_hour: int) -> Iterator[tuple[str, str]]:
    """The time and the text of each line. One has the rare word."""
    rng = random.Random(1)
    for number in range(HOURS * per_hour):
        time = START + timedelta(hours=(number + 0.5) / per_hour)
        nanos = int((time - datetime(1970, 1, 1)).total_seconds() * 10**9)
        text = f"ERROR {RARE}" if number == 100 * per_hour else json.dumps(pods.record(rng, number, nanos), separators=(",", ":"))
        yield time.isoformat(timespec="microseconds") + "000Z", text


def write_month(per_hour: int) -> None:
    """Writes a Docker log, its CSV export, and its archive: unpacked, in ordinary gzip, and as the sink compresses it."""
    with open("docker.log", "w") as log, open("export.csv", "w", newline="") as export:
        table = csv.writer(export)
        table.writerow(["@timestamp", "@logStream", "@message"])
        for time, text in month(per_hour):
            print(json.dumps({"log": text + "\n", "stream": "stdout", "time": time}, separators=(",", ":")), file=log)
            table.writerow([time, "shop", text])

    sinks = {"plain": {"file": {"path": "month.ndjson"}}, "own": {"file": {"path": "own/logs.ndjson", "rotate": {"size": "8MiB", "gzip": True}}}}
    source = {"file": {"paths": ["docker.log"], "deployment": "shop"}}
    Path("month.yaml").write_text(json.dumps({"sources": {"in": source}, "stages": [{"parse": "auto"}], "sinks": sinks}))
    subprocess.run([MCPP, "run", "--once", "month.yaml"], check=True, capture_output=True)

    Path("hourly").mkdir()
    Path("recent").mkdir()
    with open("month.ndjson", "rb") as lines:
        for hour in range(1, HOURS + 1):
            path = Path(f"hourly/logs.ndjson.{hour}.gz")
            path.write_bytes(gzip.compress(b"".join(next(lines) for _ in range(per_hour)), 6))
            if hour > HOURS - 2:
                shutil.copy2(path, "recent")


def rows(per_hour: int) -> Iterator[Row]:
    def search(name: str, path: str, *flags: str, pattern: str = "zeppelin", text: str = "") -> Row:
        return Row(name, ["logs", path, "--filter", pattern, *flags], RARE, ["rg", "--no-mmap", pattern, text or path])

    yield search("word, one line", "one.log")
    yield search("word, Docker log", "docker.log")
    yield search("word, (?i)", "docker.log", pattern="(?i)zeppelin")
    for flag in ["-C3", "--since=2026-01-01", "--redact", "--format=json"]:
        yield search(f"word, {flag}", "docker.log", flag)
    for name in ["uvicorn", "Rich"]:
        yield search(f"word, {name}", f"{name}.log")
    yield search("word, archive", "own/", text="month.ndjson")
    yield search("word, cached index", "hourly/", text="month.ndjson")

    report = ["analyze", "--format=json", f"--since={(START + timedelta(hours=HOURS - 2)).isoformat()}Z"]
    yield Row("two hours of 30 days", [*report, "hourly/"], f'\n  "records": {2 * per_hour},', [MCPP, *report, "recent/"])
    count = ["query", "--format=csv", "stats count()"]
    yield Row("CSV export", [*count, "export.csv"], f"\n{HOURS * per_hour}\n", [MCPP, *count, "docker.log"])
    top = ["query", "--format=csv", "top 1 timestamp", "month.ndjson"]
    yield Row("a group for each line", top, "Z,1\n", [MCPP, "query", "top 1 level", "month.ndjson"])
    for name in RECORDINGS:
        yield Row(f"analyze {name}", ["analyze", "--threads=1", "--format=json", f"{name}.log"], f'"pattern": "{RARE}"', [])


def measure(row: Row, other_build: str | None, runs: int) -> str:
    """A line of the table. The first run, which fills the caches, does not count."""
    own = [MCPP, *row.arguments]
    Run(own).wait()
    expect(f"answers of {row.name}", PRINTED.read_text().count(row.answer), 1)

    def timed(command: list[str]) -> Figures:
        run = Run(command or ["false"])
        figures = run.reap()
        return figures._replace(cpu=float("nan")) if run.code else figures

    commands = [own, row.base, [other_build, *row.arguments] if other_build else []]
    turns = [[timed(command) for command in commands] for _ in range(runs)]
    mcpp, base, other = (medians(figures) for figures in zip(*turns, strict=True))
    return f"{row.name:<26}{mcpp.cpu:>7.3f}{mcpp.memory:>5.0f}{base.cpu:>7.3f}{other.cpu:>7.3f}".replace("nan", "  -")


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/search.sh")
    parser.add_argument("--size", type=parse_size, default="100MB", help="size of each log")
    parser.add_argument("--runs", type=int, default=3, help="runs per program; medians are shown")
    parser.add_argument("--beside", type=os.path.abspath, help="another build of mcpp")
    args = parser.parse_args()
    per_hour = max(1, args.size // HOURS // 350)

    DATA.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=DATA) as folder:
        os.chdir(folder)
        os.environ["XDG_CACHE_HOME"] = folder
        write_month(per_hour)
        for name, sample in RECORDINGS.items():
            recordings.write(sample, Path(f"{name}.log"), args.size)
        for name in [*RECORDINGS, "one"]:
            with open(f"{name}.log", "a") as log:
                print(f"ERROR:    {RARE}", file=log)

        print(f"{'work':<26}{'mcpp':>7}{'MiB':>5}{'base':>7}{'beside':>7}")
        for row in rows(per_hour):
            print(measure(row, args.beside, args.runs), flush=True)


if __name__ == "__main__":
    main()
