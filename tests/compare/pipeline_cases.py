"""The cases of the release's shipped pipelines, rewritten to read the inputs and to deliver where they are captured.

- Every stage stays, also those of a sink.
- A sink that speaks HTTP stays, and gets the capturing server's address. Any other sink of events becomes a file.
- No address, path or socket of the shipped file remains. An unknown kind of sink is an error.

The standard library has no YAML parser. The rewriting relies on the files' indentation of two spaces.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from case import Case, Output

# The other top-level keys start servers, or depend on the clock.
KEPT_SECTIONS = ("name", "memory", "stages")
KEPT_SINK_SETTINGS = ("stages", "when", "otherwise", "delivery")
FILE_SINKS = ("file", "console", "kafka", "logstash", "s3")
# The settings that lead a sink to the capturing server, in an encoding that it reads.
HTTP_SINKS = {
    "elasticsearch": {"endpoints": '["${CAPTURE}/elasticsearch/SINK"]'},
    "http": {"url": "${CAPTURE}/http/SINK"},
    "loki": {"url": "${CAPTURE}/loki/SINK", "encoding": "json"},
    "otlp": {"url": "${CAPTURE}/otlp/SINK", "protocol": "http/json"},
}

CONTAINERS = 'container_files: { paths: ["../containers/*/*-json.log"] }'
OTLP = 'otlp: { listen: "${OTLP_LISTEN}" }'
# The replacement for each kind of source.
SOURCES = {
    "docker": CONTAINERS,
    "container_files": CONTAINERS,
    "file": 'file: { paths: ["../levels/*", "../members/*", "../others/*", "../samples/fastmcp3/*.stderr.log"] }',
    "kafka": 'file: { paths: ["../incident-excerpt.ndjson"] }',
    "otlp": OTLP,
}


class PipelineError(Exception):
    """A shipped pipeline has a part that cannot be replaced."""


def write_all(shipped: Path, inputs: Path) -> Iterator[Case]:
    """Writes the pipelines into the folder of inputs, and yields their cases."""
    texts = {}
    for pipeline in sorted(shipped.glob("*.yaml")):
        texts[pipeline.stem] = rewrite(pipeline.read_text())

    # Only pipelines show ids, and the shipped ones read few of the logs and write no spans.
    texts["all-samples"] = own_pipeline(file_sources(inputs, "samples/*/*.log"), "parse: auto", "extract: tools")
    texts["all-spans"] = own_pipeline(f"  spans:\n    {OTLP}\n", "extract: tools")
    texts["only-errors"] = own_pipeline(file_sources(inputs, "levels/*"), "parse: auto", "filter: level >= ERROR")

    requests = sorted(f"otlp/{path.name}" for path in inputs.glob("otlp/*") if path.suffix != ".md")
    (inputs / "pipelines").mkdir()
    for name, text in texts.items():
        path = f"pipelines/{name}.yaml"
        (inputs / path).write_text(text)

        case = Case(f"pipelines/{name}", ("run", path, "--once"), Output.PIPELINE, has_stable_ids="aggregate:" not in text)
        if OTLP in text:
            case = replace(case, arguments=("run", path), posts=tuple(requests))
        yield case


def file_sources(inputs: Path, pattern: str) -> str:
    """Returns one source for each file, so that every event names its log."""
    sources = ""
    for number, path in enumerate(sorted(inputs.glob(pattern))):
        name = path.relative_to(inputs)
        sources += f"  log{number}:\n    file: {{ paths: [../{name}], deployment: {name} }}\n"
    return sources


def own_pipeline(sources: str, *stages: str) -> str:
    stage_lines = "".join(f"  - {stage}\n" for stage in stages)
    return f"sources:\n{sources}stages:\n{stage_lines}sinks:\n  events:\n{file_sink('events')}"


def blocks(text: str, depth: int) -> dict[str, str]:
    """Returns the lines of each key at this depth, with those below it."""
    found: dict[str, str] = {}
    key = None
    for line in text.splitlines(keepends=True):
        if start := re.match(" " * (2 * depth) + r"([\w-]+):", line):
            key = start[1]
            found[key] = ""
        if key and not line.lstrip().startswith("#"):
            found[key] += line
    return found


def rewrite(pipeline: str) -> str:
    sections = blocks(pipeline, 0)
    kept = [text for key, text in sections.items() if key in KEPT_SECTIONS]
    sinks = [rewrite_sink(name, text) for name, text in blocks(sections["sinks"], 1).items()]
    return "".join([rewrite_sources(sections["sources"]), *kept, "sinks:\n", *sinks])


def rewrite_sources(sources: str) -> str:
    """Replaces the first source, and drops the others."""
    name, text = next(iter(blocks(sources, 1).items()))
    kind = next(iter(blocks(text, 2)))
    if kind not in SOURCES:
        raise PipelineError(f"cannot replace the source `{kind}`; add it to tests/compare/pipeline_cases.py")
    return f"sources:\n  {name}:\n    {SOURCES[kind]}\n"


def rewrite_sink(name: str, sink: str) -> str:
    settings = blocks(sink, 2)
    is_replaced_by_file = any(kind in settings for kind in FILE_SINKS)

    rewritten = f"  {name}:\n"
    for key, text in settings.items():
        if key in KEPT_SINK_SETTINGS:
            rewritten += text
        elif key == "spool":
            # Only a network sink may have one.
            if not is_replaced_by_file:
                rewritten += text
        elif key in HTTP_SINKS:
            rewritten += http_sink(name, key, text)
        elif key in FILE_SINKS:
            rewritten += file_sink(name)
        elif key == "prometheus":
            rewritten += f'    prometheus_remote_write: {{ url: "${{CAPTURE}}/prometheus/{name}" }}\n'
        elif key == "summary":
            rewritten += "    summary: { format: json }\n"
        else:
            raise PipelineError(f"cannot capture the sink `{key}`; add it to tests/compare/pipeline_cases.py")
    return rewritten


def file_sink(name: str) -> str:
    return f'    file: {{ path: "${{OUT}}/{name}.ndjson" }}\n'


def http_sink(name: str, kind: str, text: str) -> str:
    # A sign-in would ask other hosts, and `discards` depends on the clock.
    settings = {key: lines for key, lines in blocks(text, 3).items() if key not in ("auth", "discards")}
    for key, value in HTTP_SINKS[kind].items():
        settings[key] = f"      {key}: {value.replace('SINK', name)}\n"
    return f"    {kind}:\n" + "".join(settings.values())
