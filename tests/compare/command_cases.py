"""The cases of the reading commands: `logs`, `analyze`, `query`, `doctor` and `metrics`.

A process takes longer to start than to read a small log, so one process gets many, unless its exit code matters.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from case import GATE_FAILED, PASSED, Case, Output
from variations import Form, Order

ERRORS = "level >= ERROR"
COUNTS = "stats count() as records, count(tool.call) as calls, count(tool.error) as errors, sum(tool.duration) as took"
# The quiet server's errors in the long logs, and the failures in the incident.
NIGHT = ("--since", "2026-03-01T02:00:00Z", "--until", "2026-03-01T05:00:00Z")
PEAK = ("--since", "2026-03-10T02:00:00Z", "--until", "2026-03-10T04:00:00Z")


def files(paths: list[str]) -> list[str]:
    return [word for path in paths for word in ("--file", path)]


def exit_codes(options: tuple[str, ...]) -> tuple[int, ...]:
    if "--fail-on" in options or "--assert" in options:
        return (PASSED, GATE_FAILED)
    return (PASSED,)


def logs(name: str, paths: list[str], *options: str) -> Case:
    return Case(name, ("logs", "--format", "json", *options, *files(paths)), Output.RECORDS, exit_codes(options))


def analyze(name: str, paths: list[str], *options: str) -> Case:
    return Case(name, ("analyze", "--format", "json", *options, *paths), Output.DOCUMENT, exit_codes(options))


def query(name: str, paths: list[str], text: str, *options: str) -> Case:
    return Case(name, ("query", "--format", "json", text, *options, *paths), Output.RECORDS)


def doctor(name: str, paths: list[str], *options: str) -> Case:
    return Case(name, ("doctor", "--format", "json", *options, *files(paths)), Output.DIAGNOSIS)


def metrics(name: str, paths: list[str], *options: str) -> Case:
    return Case(name, ("metrics", "--format", "prometheus", *options, *files(paths)), Output.PROMETHEUS)


def all_cases(inputs: Path) -> Iterator[Case]:
    yield from samples(inputs)
    yield from exports(paths_of(inputs, "exports/*"))
    yield from incident()
    yield from kubernetes_objects()
    yield from long_logs()
    yield from levels(paths_of(inputs, "levels/*"))
    yield from banners(paths_of(inputs, "banners/*"))
    yield from members(paths_of(inputs, "members/*"))
    yield from reports("containers", paths_of(inputs, "containers/*/*.log"))


def paths_of(inputs: Path, pattern: str) -> list[str]:
    return sorted(str(path.relative_to(inputs)) for path in inputs.glob(pattern))


def reports(group: str, paths: list[str]) -> Iterator[Case]:
    """Yields each command once, without a selection."""
    yield logs(f"{group}/logs", paths)
    yield analyze(f"{group}/analyze", paths)
    yield query(f"{group}/query", paths, f"{COUNTS} by deployment, level")
    yield doctor(f"{group}/doctor", paths)
    yield metrics(f"{group}/metrics", paths)


def samples(inputs: Path) -> Iterator[Case]:
    """The output of `logs` names no file, so each folder has its own case."""
    paths = paths_of(inputs, "samples/*/*.log")
    for folder in sorted({Path(path).parent for path in paths}):
        yield logs(f"{folder}/logs", paths_of(inputs, f"{folder}/*.log"))

    yield analyze("samples/analyze", paths)
    yield doctor("samples/doctor", paths)

    some = paths_of(inputs, "samples/*-sdk/*.log") + paths_of(inputs, "samples/fastmcp3/*.log")
    yield logs("samples/logs-filter", some, "--filter", "quota exceeded", "--before-context", "1")
    yield query("samples/query-files", some, f"{COUNTS} by @file, tool.name")
    yield metrics("samples/metrics", some)


def exports(paths: list[str]) -> Iterator[Case]:
    """Each form has the same servers, so each needs its own process."""
    for path in paths:
        name = Path(path).name
        yield logs(f"exports/{name}/logs", [path])

    period = ("--since", "2026-03-10T02:03:00Z", "--until", "2026-03-10T02:06:00Z")
    yield analyze("exports/analyze", paths, "--assert", "error_rate < 10%")
    yield query("exports/query", paths, f"{COUNTS} by @file, deployment", *period)
    yield doctor("exports/doctor", paths)
    yield metrics("exports/metrics", paths, *period)

    texts = [path for path in paths if "bundle" not in path and path.endswith((".ndjson", ".jsonl", ".log"))]
    yield logs("exports/logs-as-text", texts, "--no-unwrap")


def incident() -> Iterator[Case]:
    archive = ["./incident.ndjson.gz"]
    yield logs("incident/logs-errors", archive, "--where", ERRORS, *PEAK)
    yield logs("incident/logs-tail", archive, "--grep", "rate limit", "--tail", "5")
    yield logs("incident/logs-tool", archive, "--tool", "create_issue", "--fail-on", "tool.duration > 1s", *PEAK)
    yield analyze("incident/analyze", archive)
    yield analyze("incident/analyze-compare", archive, "--compare", "yesterday", *PEAK)
    yield query("incident/query-hours", archive, f"where {ERRORS} | stats count(), rate() by template, 1h")
    yield query("incident/query-slowest", archive, "sort tool.duration desc | head 20")
    yield query("incident/query-patterns", archive, "top 20 pattern")
    yield doctor("incident/doctor", archive)
    yield metrics("incident/metrics", archive, *PEAK)

    joined = ["./incident-joined.ndjson"]
    yield analyze("incident/joined-analyze", joined, "--assert", "error_rate <= 1% and p95 < 2s", *PEAK)
    yield query("incident/joined-query", joined, "stats count(), p95(tool.duration) by template, tool.name", *PEAK)


def kubernetes_objects() -> Iterator[Case]:
    objects = ["./objects.ndjson"]
    yield logs("kubernetes/logs", objects)
    yield query("kubernetes/query", objects, "stats count() by kind, metadata.namespace, status.phase")


def long_logs() -> Iterator[Case]:
    for form in Form:
        for order in Order:
            group = f"long/{form.value}-{order.value}"
            yield query(f"{group}/query-period", [f"{group}.log"], f"{COUNTS} by level", *NIGHT)

        yield from periods(f"long/{form.value}-{Order.QUIET_BETWEEN.value}")

    for form in (Form.TEXT, Form.JSON):
        yield from shortcuts(f"long/{form.value}-{Order.SORTED.value}")

    archive = ["long/archive.ndjson.gz"]
    yield replace(query("long/archive/query-period", archive, f"{COUNTS} by level", *NIGHT), runs=2)
    yield replace(analyze("long/archive/analyze-word", archive, "--where", 'message contains "database"'), runs=2)

    numbers = ["long/syslog-numbers-long.log"]
    yield query("long/syslog-numbers/query-period", numbers, "stats count() by level", "--since", "2026-03-03T23:00:00Z")
    yield query("long/syslog-numbers/query-word", numbers, 'where message contains "database" | stats count() by level')


def periods(group: str) -> Iterator[Case]:
    """Yields the commands that may not assume the order of a file."""
    paths = [f"{group}.log"]
    yield analyze(f"{group}/analyze-assert", paths, "--assert", "errors == 0", *NIGHT)
    yield logs(f"{group}/logs-fail-on", paths, "--fail-on", ERRORS, *NIGHT)
    yield logs(f"{group}/logs-until", paths, "--until", "2026-03-01T03:05:00Z")
    yield doctor(f"{group}/doctor-period", paths, *NIGHT)
    yield metrics(f"{group}/metrics-period", paths, *NIGHT)


def shortcuts(group: str) -> Iterator[Case]:
    """Yields the searches that skip text, which are exact in a sorted log."""
    paths = [f"{group}.log"]
    yield logs(f"{group}/logs-since", paths, "--since", "2026-03-03T23:00:00Z")
    yield logs(f"{group}/logs-tail", paths, "--tail", "5")
    yield logs(f"{group}/logs-word", paths, "--grep", "database", "--context", "1")
    yield query(f"{group}/query-word", paths, f'where message contains "database" | {COUNTS}')


def is_clean(path: str) -> bool:
    return Path(path).name.startswith("clean-")


def gates(group: str, paths: list[str]) -> Iterator[Case]:
    for path in paths:
        case = logs(f"{group}/{Path(path).stem}/logs-fail-on", [path], "--fail-on", ERRORS)
        yield replace(case, may_be_silent=is_clean(path))


def levels(paths: list[str]) -> Iterator[Case]:
    yield from reports("levels", paths)
    yield logs("levels/logs-level", paths, "--level", "error")
    yield from gates("levels", paths)


def banners(paths: list[str]) -> Iterator[Case]:
    yield from reports("banners", paths)
    yield from gates("banners", paths)

    clean = [path for path in paths if is_clean(path)]
    yield analyze("banners/analyze-assert", clean, "--assert", "errors == 0")


def members(paths: list[str]) -> Iterator[Case]:
    yield from reports("members", paths)
    yield logs("members/logs-where", paths, "--where", 'tenant == "acme" or context.user.id == 7 or record.id == "r-1"')
    yield query("members/query-members", paths, "stats count(), sum(retries), max(ratio) by deployment, status")
    # Without `sort`, the order of several files' records is undefined.
    yield query("members/query-records", ["members/members-json.log"], "where level >= WARN")
    yield from gates("members", paths)
