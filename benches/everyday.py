"""The workloads in which a user waits: the end of a long log, many files, large tables and large pipelines.

Inputs have their nominal size at `--size 1GB` and scale with it. They are streamed, because a child's peak memory
includes that of this process.
"""

import collections
import contextlib
import itertools
import json
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

from measure import MCPP, PRINTED, Figures, Run, Wrong, expect, medians

START = datetime(2025, 1, 27, tzinfo=UTC)
BAD_PIPELINE = 78
# Seconds in which quiet files settle, and for which they are then measured.
SETTLING, QUIET = 10, 20


class Result(NamedTuple):
    """One measured case, and its goal if it has one."""

    case: str
    figures: Figures
    goal: str = ""
    met: bool = True


@dataclass
class Setup:
    """The generated container log, an empty directory for further inputs, and the number of runs."""

    source: Path
    scratch: Path
    runs: int

    def scaled(self, nominal: int) -> int:
        return max(1, nominal * round(self.source.stat().st_size / 1e6) // 1000)

    def write(self, name: str, lines: Iterable[str]) -> Path:
        path = self.scratch / name
        path.parent.mkdir(exist_ok=True)
        with path.open("w") as file:
            file.writelines(lines)
        return path

    def measure(self, args: list[str], check: Callable[[], None], code: int = 0) -> Figures:
        figures = []
        for _ in range(self.runs):
            figures.append(Run([MCPP, *args]).wait(code))
            check()
        return medians(figures)

    def logs(self, path: Path, flags: list[str], expected: Callable[[], Iterable[str]]) -> Figures:
        return self.measure([*logs_args(path), *flags], lambda: expect_lines(expected()))

    def pipeline(self, stages: Iterable[object]) -> str:
        """Writes a pipeline that prints the event `{"user": "u7"}` after the stages."""
        self.write("event.log", ['{"message":"login","user":"u7"}\n'])
        head = "sources: { log: { file: { paths: [event.log] } } }\nsinks: { out: { console: { format: json } } }\n"
        lines = (f"  - {json.dumps(stage)}\n" for stage in stages)
        return str(self.write("pipeline.yaml", itertools.chain([head, "stages:\n  - parse: json\n"], lines)))


def logs_args(path: Path) -> list[str]:
    return ["logs", "--quiet", "--format", "raw", "--file", str(path)]


def expect_lines(expected: Iterable[str]) -> None:
    with PRINTED.open() as printed:
        for number, (found, true) in enumerate(itertools.zip_longest(printed, expected), 1):
            if found != true:
                raise Wrong(f"line {number} is {found!r:.200}, expected {true!r:.200}")


def expect_text(text: str) -> None:
    if text not in PRINTED.read_text():
        raise Wrong(f"no {text!r} in {PRINTED.read_text()[:500]!r}")


def within(case: str, figures: Figures, seconds: float) -> Result:
    return Result(case, figures, f"under {seconds:.3g} s", figures.wall < seconds)


def time_of(second: int) -> str:
    return (START + timedelta(seconds=second)).isoformat().replace("+00:00", "Z")


def text_lines(seconds: Iterable[int]) -> Iterator[str]:
    """A line of about 250 bytes for each second."""
    return (f"{time_of(second)} INFO request {second} {'served from the cache ' * 9}in time\n" for second in seconds)


def docker_lines(seconds: range) -> Iterator[str]:
    """The same lines in a container log, with about 310 bytes each."""
    return (f'{{"log":"{line[:-1]}\\n","stream":"stdout","time":"{line[:20]}"}}\n' for line in text_lines(seconds))


def tail(setup: Setup) -> Iterator[Result]:
    with setup.source.open() as file:
        last = [json.loads(line)["log"] for line in collections.deque(file, 100)]
    yield within("100-records", setup.logs(setup.source, ["--tail", "100"], lambda: last), 0.2)


def since(setup: Setup) -> Iterator[Result]:
    def last_minutes(lines: Callable[[range], Iterator[str]], count: int) -> Figures:
        seconds = range(setup.scaled(count))
        path, last = setup.write("long.log", lines(seconds)), seconds[-600:]
        return setup.logs(path, ["--since", time_of(last[0])], lambda: text_lines(last))

    yield within("10m-of-text", last_minutes(text_lines, 4_000_000), 1)
    yield within("10m-of-a-container", last_minutes(docker_lines, 3_200_000), 1)


def interleaved(setup: Setup, files: int, lines: int) -> Path:
    """Deals the lines out to files like cards, and returns their pattern."""
    for file in range(files):
        setup.write(f"{files}/f{file}.log", text_lines(range(file, lines, files)))
    return setup.scratch / str(files) / "*.log"


def merged(setup: Setup, files: int, lines: int) -> Figures:
    return setup.logs(interleaved(setup, files, lines), [], lambda: text_lines(range(lines)))


def many_files(setup: Setup) -> Iterator[Result]:
    for files, seconds in [(setup.scaled(20_000), 3), (setup.scaled(200_000), 30)]:
        yield within(f"{files}-files", merged(setup, files, 3 * files), seconds)


def quiet_files(setup: Setup) -> Iterator[Result]:
    files = setup.scaled(20_000)
    pattern = interleaved(setup, files, files)
    figures = medians(follow_quietly(pattern, files + run) for run in range(setup.runs))
    met = figures.cpu < 0.01 * figures.wall and figures.memory < 100
    yield Result(f"{files}-files", figures, "under 1 % of a core and 100 MiB", met)


def follow_quietly(pattern: Path, lines: int) -> Figures:
    """Measures the time after the backlog, then checks that a further line is still noticed."""
    backlog, new = sum(map(len, text_lines(range(lines)))), next(text_lines([lines]))
    with contextlib.closing(Run([MCPP, *logs_args(pattern), "--follow"])) as run:
        run.wait_until("the backlog", lambda: PRINTED.stat().st_size >= backlog)
        time.sleep(SETTLING)
        before = run.cpu_so_far()
        time.sleep(QUIET)
        cpu = run.cpu_so_far() - before
        with pattern.with_name("f0.log").open("a") as file:
            file.write(new)
        run.wait_until("the new line", lambda: PRINTED.stat().st_size >= backlog + len(new))
        memory = run.kill().memory
    with PRINTED.open() as printed:
        expect("checksum of the lines", sum(map(hash, printed)), sum(map(hash, text_lines(range(lines + 1)))))
    return Figures(cpu, QUIET, memory)


def merge(setup: Setup) -> Iterator[Result]:
    one, many = (merged(setup, files, setup.scaled(4_000_000)) for files in (1, 200))
    yield Result("1-file", one)
    met = many.wall <= 1.2 * many.cpu and many.cpu <= 2 * one.cpu
    yield Result("200-files", many, "wall within 1.2 times CPU, CPU within twice that of 1-file", met)


def lookup(setup: Setup) -> Iterator[Result]:
    pipeline = setup.pipeline([{"enrich": {"lookup": {"file": "users.csv", "key": "user"}}}])

    def load(megabytes: int) -> Figures:
        rows = (f"u{row},team-{row % 50},owner-{row}@example.com,".ljust(99, "x") + "\n"
                for row in range(megabytes * 10_000))
        setup.write("users.csv", itertools.chain(["user,team,owner,note\n"], rows))
        return setup.measure(["run", pipeline, "--once"], lambda: expect_text('"team":"team-7"'))

    size = setup.scaled(430)
    figures = load(size)
    yield Result(f"{size}MB", figures, "memory within 1.5 times the file", figures.memory * 2**20 <= 1.5e6 * size)


def check(setup: Setup) -> Iterator[Result]:
    def filters(count: int) -> Figures:
        pipeline = setup.pipeline({"filter": f'message != "text {number}"'} for number in range(count))
        return setup.measure(["check", pipeline], lambda: expect_text(": good"))

    count = setup.scaled(1000)
    few, many = filters(count), filters(10 * count)
    yield Result(f"{count}-filters", few)
    yield Result(f"{10 * count}-filters", many, "linear (CPU within 15 times)", many.cpu <= 15 * few.cpu)
    depth = max(setup.scaled(100_000), 1000)
    nested = setup.pipeline([{"filter": "(" * depth + "level == ERROR" + ")" * depth}])
    refusal = setup.measure(["check", nested], lambda: expect_text("nest"), BAD_PIPELINE)
    yield within(f"{depth}-parentheses-refused", refusal, 0.2)


WORKS: dict[str, Callable[[Setup], Iterator[Result]]] = {
    "tail": tail,
    "since": since,
    "many-files": many_files,
    "quiet-files": quiet_files,
    "merge": merge,
    "lookup": lookup,
    "check": check,
}
