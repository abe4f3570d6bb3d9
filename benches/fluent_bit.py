"""Runs Fluent Bit on the throughput workloads, with the configurations in fluent-bit/.

Fluent Bit follows its input, so a run ends once its results equal the truth. It publishes counters once a second, which
adds up to a second of wall time but no CPU time.
"""

import contextlib
import json
import re
import tempfile
from collections.abc import Callable

import pods
from measure import (
    DATA,
    HERE,
    Figures,
    Run,
    Truth,
    counting_server,
    expect,
    free_port,
    get,
    received,
)

WORKS = ["W1", "W2a", "W3", "W4"]


def run(work: str, source: str, truth: Truth) -> Figures:
    with contextlib.ExitStack() as stack:
        output = stack.enter_context(tempfile.TemporaryDirectory(dir=DATA))
        port, api = free_port(), free_port()
        if work == "W4":
            stack.enter_context(counting_server(port))
        environment = {"INPUT": source, "OUTPUT_DIR": output, "PORT": str(port), "API_PORT": str(api)}
        peer = Run(["fluent-bit", "-c", str(HERE / "fluent-bit" / f"{work.lower()}.conf")], environment)
        stack.callback(peer.close)
        counters: dict[str, tuple[Callable[[], int], int]] = {
            "W1": (lambda: output_records(api), truth["lines"]),
            "W2a": (lambda: output_records(api), truth["w2a_lines"]),
            "W3": (lambda: tool_events(port), truth["w3_events"] + truth["durations"]),
            "W4": (lambda: received(port).lines, truth["lines"]),
        }
        count, expected = counters[work]
        peer.wait_until(f"{expected} results", lambda: count() >= expected)
        expect("results", count(), expected)
        return peer.kill()


def forward(sink: str, pattern: str, lines: int) -> tuple[Figures, int]:
    """Parses and forwards the logs of pods.py. Returns the figures and the bytes sent."""
    port = free_port()
    command = ["fluent-bit", "-c", str(HERE / "fluent-bit" / f"pods-{sink}.conf")]
    with counting_server(port, pods.MARKER), contextlib.closing(Run(command, {"INPUT": pattern, "PORT": str(port)})) as peer:
        peer.wait_until(f"{lines} records", lambda: received(port).markers >= lines)
        figures, counts = peer.kill(), received(port)
    expect("records", counts.markers, lines)
    return figures, counts.sent


def output_records(port: int) -> int:
    outputs = json.loads(get(port, "api/v1/metrics") or "{}").get("output", {})
    return sum(output["proc_records"] for output in outputs.values())


def tool_events(port: int) -> int:
    """The sum of the event counters and of the histograms' counts."""
    sample = r"^log_metric_\w+_tool_(?:events|duration_seconds_count)\{.*\} (\S+)"
    return sum(int(float(value)) for value in re.findall(sample, get(port, "metrics"), re.MULTILINE))
