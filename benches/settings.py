"""Times pipelines with users' own settings beside those with the defaults. See settings.sh."""

import argparse
import json
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from forwarding import Logs, generate, run_pipeline
from measure import MCPP, PRINTED, Figures, expect, medians, parse_size

PATTERN = '<ip> - - [<timestamp>] "<method> <path> <version>" <status:int> <size:int> "<referrer>" "<agent>"'


class Work(NamedTuple):
    """A source, its stages, and the settings of the `aggregate` that counts its events."""

    source: dict[str, object]
    stages: list[object]
    aggregate: dict[str, object]


def write_access_log(path: Path, lines: int) -> None:
    with path.open("w") as log:
        for number in range(lines):
            request = f'"GET /item/{number} HTTP/1.1" 200 {number % 9973} "-" "Mozilla/5.0 (X11; Linux x86_64)"'
            print(f"192.0.2.{number % 250} - - [01/Dec/2026:10:{60 * number // lines:02}:00 +0000] {request}", file=log)


def rows(logs: Logs) -> Iterator[tuple[str, Work, Work]]:
    """The name of each comparison, its work and its base."""
    access = logs.root / "access.log"
    write_access_log(access, logs.lines)

    def parse(settings: object) -> Work:
        # Only a parsed line has a timestamp.
        return Work({"file": {"paths": [str(access)]}}, [{"parse": settings}], {"fields": {"n": "count(timestamp)"}})

    def redact(settings: object) -> Work:
        return Work({"container_files": {"paths": [logs.cri]}}, [{"parse": "auto"}, {"redact": settings}], {"fields": {"n": "count"}})

    def group(field: str) -> Work:
        fields = {"n": "count", "slow": "p95(duration_ms)", "bytes": "sum(bytes_sent)"}
        return Work({"container_files": {"paths": [logs.cri]}}, [{"parse": "auto"}], {"by": field, "fields": fields, "max_groups": 20_000})

    yield "pattern / auto", parse({"pattern": PATTERN}), parse("auto")
    yield "grok / auto", parse({"grok": "%{COMBINEDAPACHELOG}"}), parse("auto")
    yield "redact pattern / defaults", redact({"patterns": ["CUST-[0-9]+"]}), redact({})
    yield "10,000 groups / 5", group("user_id"), group("component")


def measure(work: Work, lines: int) -> Figures:
    sink = {"stages": [{"aggregate": {"window": "1m", **work.aggregate}}], "console": {"format": "{n}"}}
    figures = run_pipeline(MCPP, json.dumps({"sources": {"in": work.source}, "stages": work.stages, "sinks": {"out": sink}}), {})
    expect("events", sum(int(line) for line in PRINTED.read_text().splitlines() if line.isdigit()), lines)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/settings.sh")
    parser.add_argument("--size", type=parse_size, default="1GB", help="as for whole.sh; 1GB gives a million lines")
    parser.add_argument("--runs", type=int, default=3, help="runs per pipeline; medians are shown")
    args = parser.parse_args()
    logs = generate(args.size)

    print(f"{'work':<26}{'own':>7}{'MiB':>5}{'base':>7}{'times':>7}")
    for name, *works in rows(logs):
        turns = [[measure(work, logs.lines) for work in works] for _ in range(args.runs)]
        own, base = (medians(figures) for figures in zip(*turns, strict=True))
        print(f"{name:<26}{own.cpu:>7.2f}{own.memory:>5.0f}{base.cpu:>7.2f}{own.cpu / base.cpu:>7.2f}", flush=True)


if __name__ == "__main__":
    main()
