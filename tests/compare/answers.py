"""Runs a case with one binary, and turns its output into an answer.

Each run has its own HOME and data directory, and no container engine. Messages on standard error are not compared.
"""

import json
import re
import socket
import subprocess
import tempfile
import time
import urllib.request
from dataclasses import dataclass
from itertools import chain
from pathlib import Path
from subprocess import DEVNULL, PIPE

from capture import Capture
from case import Case, Output
from differ import Json, Record, log_of, text_of

# Seconds after which a command counts as hanging.
PATIENCE = 300
# The explanations and advice of `doctor`, whose words are free to change.
PROSE_KEYS = ("why", "partly", "what", "paste")


@dataclass(frozen=True)
class Answer:
    exit_code: int
    # The standard output, or the output of each sink. Empty if the command has printed and delivered nothing.
    content: Record
    messages: str

    def as_json(self) -> Record:
        return {"exit code": self.exit_code} | self.content


def command_line(binary: Path, case: Case) -> list[str]:
    return [str(binary), *case.arguments]


def isolated_environment(home: str) -> dict[str, str]:
    no_engine = f"unix://{home}/no-engine"
    return {"AWS_EC2_METADATA_DISABLED": "true", "HOME": home, "TMPDIR": home, "TZ": "UTC", "DOCKER_HOST": no_engine, "CONTAINER_HOST": no_engine}


def ask(binary: Path, case: Case, inputs: Path) -> Answer:
    with tempfile.TemporaryDirectory(prefix="mcpp-compare-") as home:
        environment = isolated_environment(home)
        if case.output is Output.PIPELINE:
            return ask_pipeline(binary, case, inputs, environment)

        for _ in range(case.runs):
            done = finish(start(command_line(binary, case), inputs, environment))

    # Reports name files by their whole path.
    text = done.stdout.replace(f"{inputs}/", "")
    return Answer(done.returncode, parse_output(text, case.output), done.stderr)


def ask_pipeline(binary: Path, case: Case, inputs: Path, environment: dict[str, str]) -> Answer:
    home = Path(environment["HOME"])
    port = free_port()
    first_day = time.strftime("%Y-%m-%d", time.gmtime())

    with Capture() as capture:
        variables = {"CAPTURE": capture.url, "OUT": str(home / "out"), "OTLP_LISTEN": f"127.0.0.1:{port}"}
        process = start([*command_line(binary, case), "--data-dir", str(home / "data")], inputs, environment | variables)
        if case.posts:
            try:
                post_all([inputs / path for path in case.posts], port, process)
            finally:
                process.terminate()
        done = finish(process)

    events = dict(capture.events)
    for path in home.glob("out/*.ndjson"):
        events[path.stem] = parse_lines(path.read_text())

    for record in chain.from_iterable(events.values()):
        if not case.has_stable_ids:
            record["id"] = "…"
        # A line without a time gets that of its reading.
        if str(record.get("@timestamp", "")) >= first_day:
            record["@timestamp"] = "now"

    # Requests overtake each other, and so do the partitions in a file.
    content: Record = {sink: sorted(records, key=delivery_order) for sink, records in events.items() if records}
    for sink, series in capture.series.items():
        content[sink] = by_metric([dict(labels) | {"value": value} for labels, value in sorted(series.items())])
    if done.stdout:
        content["summary"] = parse_lines(done.stdout.replace(f"{inputs}/pipelines/../", ""))

    return Answer(done.returncode, content, done.stderr)


def start(words: list[str], folder: Path, environment: dict[str, str]) -> subprocess.Popen[str]:
    return subprocess.Popen(words, cwd=folder, env=environment, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, encoding="utf-8")


def finish(process: subprocess.Popen[str]) -> subprocess.CompletedProcess[str]:
    try:
        output, messages = process.communicate(timeout=PATIENCE)
    except subprocess.TimeoutExpired:
        process.kill()
        output, messages = process.communicate()
        messages += f"killed after {PATIENCE} s\n"
    return subprocess.CompletedProcess(process.args, process.returncode, output, messages)


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def post_all(requests: list[Path], port: int, process: subprocess.Popen[str]) -> None:
    """Posts recorded OTLP requests, unless the process ends or hangs before it listens."""
    limit = time.monotonic() + PATIENCE
    while not is_listening(port):
        if process.poll() is not None or time.monotonic() > limit:
            return
        time.sleep(0.05)

    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for path in requests:
        signal = "logs" if "logs" in path.name else "traces"
        headers = {"Content-Type": "application/json" if path.suffix == ".json" else "application/x-protobuf"}
        if path.suffix == ".gz":
            headers["Content-Encoding"] = "gzip"

        request = urllib.request.Request(f"http://127.0.0.1:{port}/v1/{signal}", path.read_bytes(), headers)
        opener.open(request, timeout=PATIENCE).close()


def delivery_order(record: Record) -> list[str]:
    if "id" in record:
        return [log_of(record), str(record["id"]), str(record.get("message"))]
    return [log_of(record), text_of(record)]


def parse_output(text: str, output: Output) -> Record:
    if not text:
        return {}

    match output:
        case Output.DOCUMENT:
            return {"report": parse_json(text)}
        case Output.DIAGNOSIS:
            return {"report": without_prose(parse_json(text))}
        case Output.PROMETHEUS:
            series = [parse_series(line) for line in text.splitlines() if line and not line.startswith("#")]
            return {"metrics": by_metric(series)} if series else {}
        case _:
            return {"records": parse_lines(text)}


def parse_json(text: str) -> Json:
    try:
        return json.loads(text)
    except ValueError:
        return {"not JSON": text}


def without_prose(value: Json) -> Json:
    if isinstance(value, list):
        return [without_prose(element) for element in value]
    if isinstance(value, dict):
        return {key: "…" if key in PROSE_KEYS else without_prose(inner) for key, inner in value.items()}
    return value


def parse_lines(text: str) -> list[Record]:
    return [parse_json(line) for line in text.split("\n") if line]


def parse_series(line: str) -> Record:
    series, _, value = line.rpartition(" ")
    labels = dict(re.findall(r'(\w+)="((?:[^"\\]|\\.)*)"', series))
    return {"__name__": series.partition("{")[0], **labels, "value": float(value)}


def by_metric(all_series: list[Record]) -> Record:
    """Groups series by name, so that a new metric is an added key, whereas a new series is an added record."""
    metrics: dict[str, list[Record]] = {}
    for series in all_series:
        metrics.setdefault(series.pop("__name__"), []).append(series)
    return metrics
