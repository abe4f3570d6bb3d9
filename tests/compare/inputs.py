"""Writes the inputs of all cases into one folder. Both binaries read the same files, because ids depend on them."""

import gzip
import hashlib
import os
import shutil
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import variations
from releases import ROOT
from variations import Form, Order, dump, lines

FIXTURES = ROOT / "fixtures"
# mcpp takes a missing year from the file's time.
MODIFIED = datetime(2026, 12, 31, tzinfo=UTC).timestamp()
# The samples that the shipped pipelines read, as containers: one for each common way to log.
CONTAINER_SAMPLES = (
    "fastmcp2/http-detailed-timing.stderr.log",
    "fastmcp2/http-seed.stdout.log",
    "fastmcp4/http-structured-norich.stderr.log",
    "go-sdk/http-zap-production.stderr.log",
    "java-sdk/slf4j-simple.stderr.log",
    "mcp-go/http-withlogger-text.stderr.log",
    "ts-sdk/http-pino.stdout.log",
    "uvicorn/default.stdout.log",
)
SECRETS = ("INFO tool_call: login password=hunter2", "ERROR order CUST-1234 of ann@example.com has no token=abcdef123456")


def write_all(folder: Path) -> None:
    levels = variations.numeric_levels()
    banners = variations.banners()
    members = variations.unknown_members()
    others = {"access": variations.access_log(), "secrets": lines(SECRETS)}

    write_logs(folder / "levels", levels)
    write_logs(folder / "banners", banners)
    write_logs(folder / "members", members)
    write_logs(folder / "others", others)

    write_fixtures(folder)
    write_long_logs(folder / "long")

    contained = container_samples() | levels | banners | others | {"members-json": members["members-json"]}
    for number, (name, text) in enumerate(contained.items()):
        write_container(folder / "containers", name, framed(text), has_team=number % 2 == 0)

    for path in folder.rglob("*"):
        os.utime(path, (MODIFIED, MODIFIED))


def container_samples() -> dict[str, str]:
    """Returns the logs by names such as `uvicorn.default.stdout`."""
    samples = {}
    for path in CONTAINER_SAMPLES:
        samples[path.removesuffix(".log").replace("/", ".")] = (FIXTURES / "samples" / path).read_text()
    return samples


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def write_logs(folder: Path, logs: dict[str, str]) -> None:
    for name, text in logs.items():
        write(folder / f"{name}.log", text)


def write_fixtures(folder: Path) -> None:
    generate = [sys.executable, str(FIXTURES / "exports/generate.py"), str(folder / "exports")]
    subprocess.run(generate, stdout=subprocess.DEVNULL, check=True)

    shutil.copytree(FIXTURES / "samples", folder / "samples")
    shutil.copytree(FIXTURES / "otlp", folder / "otlp")
    shutil.copy(FIXTURES / "kubernetes/objects.ndjson", folder)
    shutil.copy(FIXTURES / "incident.ndjson.gz", folder)

    incident = gzip.decompress((FIXTURES / "incident.ndjson.gz").read_bytes()).decode()
    write(folder / "incident-joined.ndjson", variations.shuffled(incident, pieces=7))

    failing_minutes = tuple(f'{{"timestamp":"2026-03-10T03:1{minute}' for minute in range(5))
    excerpt = [line for line in incident.splitlines() if line.startswith(failing_minutes)]
    write(folder / "incident-excerpt.ndjson", lines(excerpt))


def write_long_logs(folder: Path) -> None:
    for form in Form:
        for order in Order:
            write(folder / f"{form.value}-{order.value}.log", variations.long_log(form, order))

    joined_export = variations.long_log(Form.EXPORT, Order.QUIET_BETWEEN)
    (folder / "archive.ndjson.gz").write_bytes(gzip.compress(joined_export.encode(), compresslevel=1, mtime=0))
    write(folder / "syslog-numbers-long.log", variations.long_syslog_numbers())


def framed(text: str) -> str:
    """Returns a log as Docker's json-file driver writes it, with a millisecond between the lines."""
    framed_lines = []
    for number, line in enumerate(text.removesuffix("\n").split("\n")):
        time = variations.START + timedelta(milliseconds=number)
        framed_lines.append(variations.docker_line(line, variations.stamp(time)))
    return lines(framed_lines)


def write_container(folder: Path, name: str, log: str, *, has_team: bool) -> None:
    container = hashlib.sha256(name.encode()).hexdigest()
    labels = {"template": name}
    if has_team:
        labels["team"] = "web"

    config = {"ID": container, "Name": f"/{name}", "Config": {"Image": "example/server:1", "Labels": labels}}
    write(folder / container / "config.v2.json", dump(config))
    write(folder / container / f"{container}-json.log", log)
