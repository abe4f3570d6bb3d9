"""Runs the shipped pipeline files on the logs of pods.py. See whole.sh.

Only the source of a file is replaced, so that no container engine is needed. The programs take turns, so that a change in
the machine's load affects all alike.
"""

import contextlib
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import fluent_bit
import pods
from measure import (
    DATA,
    HERE,
    MCPP,
    Environment,
    Figures,
    Run,
    counting_server,
    expect,
    free_port,
    kafka_topic,
    medians,
    received,
)

PIPELINES = {
    "http": "http-forward.yaml",
    "elasticsearch": "elasticsearch.yaml",
    "loki": "loki.yaml",
    "otlp": "otlp.yaml",
    "s3": "s3.yaml",
    "kafka": "kafka-agent.yaml",
}
WORKS = [*PIPELINES, "filebeat"]
# The variables that hold the server's address in those files.
ADDRESSES = ["URL", "ELASTICSEARCH", "LOKI", "OTLP", "AWS_ENDPOINT_URL_S3"]
AWS_KEY = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
# One line of each pod is generated for this many bytes of --size.
SIZE_PER_LINE = 100_000
SINK_ALONE = """
sources: { values: { file: { paths: ["%s"] } } }
sinks: { topic: { kafka: { brokers: ["${KAFKA}"], topic: "${TOPIC}", key: web, format: raw } } }
"""


class Logs(NamedTuple):
    """The generated data."""

    root: Path
    lines: int

    @property
    def cri(self) -> str:
        return str(self.root / "pods" / "*" / "*" / "*.log")

    @property
    def docker(self) -> Path:
        return self.root / "containers"


class Result(NamedTuple):
    """One run, with the bytes that the server received if it counts them."""

    figures: Figures
    sent: int = 0


def generate(size: int) -> Logs:
    per_pod = max(1, size // SIZE_PER_LINE)
    logs = Logs(DATA / f"pods-{per_pod}", pods.PODS * per_pod)
    if not (logs.root / "complete").exists():
        print(f"making {logs.root}", file=sys.stderr, flush=True)
        pods.write(logs.root, per_pod)
        (logs.root / "complete").touch()
    return logs


def report(work: str, logs: Logs, runs: int, beside: list[str]) -> None:
    """Prints the figures of mcpp, and of those programs in `beside` that can do the work."""
    with contextlib.ExitStack() as stack:
        programs = dict(contenders(work, logs, beside, stack))
        rounds = [{name: run() for name, run in programs.items()} for _ in range(runs)]
    own = medians(results["mcpp"].figures for results in rounds)
    for name in programs:
        (cpu, wall, memory), sent = medians(results[name].figures for results in rounds), rounds[0][name].sent
        words = [f"{work} {name} {logs.lines / cpu:.0f} lines/CPU-s {logs.lines / wall:.0f} lines/s {memory:.0f} MiB"]
        words += [f"{sent / logs.lines:.0f} bytes/line"] if sent else []
        words += [f"{cpu / own.cpu:.2f} times the CPU of mcpp"] if name != "mcpp" else []
        print(*words, flush=True)


def contenders(
    work: str, logs: Logs, beside: list[str], stack: contextlib.ExitStack
) -> Iterator[tuple[str, Callable[[], Result]]]:
    builds = {"mcpp": MCPP} | {path: path for path in beside if os.sep in path}
    if work == "filebeat":
        for name, build in builds.items():
            yield name, partial(to_server, build, partial(filebeat_file, logs), logs)
        # Like the Filebeat file, it reads Docker's logs and does not compress.
        native = shipped("elasticsearch", str(logs.docker / "*" / "*.log")).replace("compression: gzip", "")
        yield "native", partial(to_server, MCPP, lambda _: native, logs)
        return
    pipeline = shipped(work, logs.cri)
    for name, build in builds.items():
        to_kafka = partial(to_broker, build, pipeline, logs)
        yield name, to_kafka if work == "kafka" else partial(to_server, build, lambda _: pipeline, logs)
    if work == "kafka" and "kcat" in beside:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=DATA)))
        headers = export_records(pipeline, logs, folder)
        # Like kcat, it reads finished records.
        yield "sink-alone", partial(to_broker, MCPP, SINK_ALONE % (folder / "values"), logs)
        yield "kcat", partial(produce_with_kcat, folder / "records", headers, logs)
    if work not in ("kafka", "s3") and "fluent-bit" in beside:
        yield "fluent-bit", lambda: Result(*fluent_bit.forward(work, logs.cri, logs.lines))


def shipped(work: str, pattern: str) -> str:
    """The text of a shipped pipeline, with the files that match `pattern` as its source."""
    return with_source((HERE.parent / "pipelines" / PIPELINES[work]).read_text(), pattern)


def with_source(text: str, pattern: str) -> str:
    """Replaces a pipeline's sources by the container logs that match `pattern`."""
    source = f'sources:\n  pods: {{ container_files: {{ paths: ["{pattern}"] }} }}\n'
    text, count = re.subn(r"^sources:\n(?: .*\n)+", lambda _: source, text, flags=re.MULTILINE)
    expect("sources", count, 1)
    return text


def filebeat_file(logs: Logs, port: int) -> str:
    text = (HERE.parent / "fixtures" / "filebeat" / "platform.yml").read_text()
    return text.replace("/var/lib/docker/containers", str(logs.docker)).replace("elasticsearch:9200", f"127.0.0.1:{port}")


def run_pipeline(build: str, pipeline: str, environment: Environment) -> Figures:
    """Runs a pipeline with checkpoints and a spool, both empty at the start."""
    with tempfile.TemporaryDirectory(dir=DATA) as folder:
        file = Path(folder) / "forward.yaml"
        file.write_text(pipeline)
        return Run([build, "run", str(file), "--once", "--data-dir", os.path.join(folder, "data")], environment).wait()


def to_server(build: str, pipeline: Callable[[int], str], logs: Logs) -> Result:
    port = free_port()
    with counting_server(port, pods.MARKER):
        figures = run_pipeline(build, pipeline(port), dict.fromkeys(ADDRESSES, f"http://127.0.0.1:{port}") | AWS_KEY)
        counts = received(port)
    expect("records", counts.markers, logs.lines)
    return Result(figures, counts.sent)


def to_broker(build: str, pipeline: str, logs: Logs) -> Result:
    with kafka_topic(logs.lines) as environment:
        return Result(run_pipeline(build, pipeline, environment))


def export_records(pipeline: str, logs: Logs, folder: Path) -> list[str]:
    """Writes mcpp's records to the files `values` and, with their keys, `records`. Returns the headers for all.

    kcat cannot vary headers. The values of the two that differ for each record are therefore appended to its value.
    """
    headers: dict[str, str] = {}
    with kafka_topic(logs.lines) as environment:
        run_pipeline(MCPP, pipeline, environment)
        consume = ["kcat", "-C", "-q", "-e", "-b", environment["KAFKA"], "-t", environment["TOPIC"], "-f", r"%h %k\t%s\n"]
        lines = subprocess.run(consume, check=True, capture_output=True, text=True).stdout.splitlines()
    with (folder / "values").open("w") as values, (folder / "records").open("w") as records:
        for line in lines:
            pairs, record = line.split(" ", 1)
            headers = dict(pair.split("=") for pair in pairs.split(","))
            print(record, headers["mcpp-id"], headers["mcpp-seq"], sep="", file=records)
            print(record.split("\t")[1], file=values)
    return [f"{name}={value}" for name, value in (headers | {"mcpp-id": "", "mcpp-seq": ""}).items()]


def produce_with_kcat(records: Path, headers: list[str], logs: Logs) -> Result:
    """Sends finished records through librdkafka, with the settings of the sink."""
    settings = ["acks=all", "enable.idempotence=true", "compression.type=zstd", "compression.level=1", "linger.ms=5"]
    options = [f"-X{setting}" for setting in settings] + [f"-H{header}" for header in headers]
    with kafka_topic(logs.lines) as environment:
        where = ["-b", environment["KAFKA"], "-t", environment["TOPIC"]]
        return Result(Run(["kcat", "-P", *where, *options, "-K\t", "-l", str(records)]).wait())
