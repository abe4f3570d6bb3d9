"""Writes the logs of a busy node: short JSON records of about 250 bytes, each with a random subset of fields.

Here the cost per line matters, not the cost per byte. The data is deterministic.
"""

import json
import random
from collections.abc import Iterator
from pathlib import Path

PODS = 100
# A key of every record, which the counting server looks for.
MARKER = "sequence_id"
MESSAGES = ["order stored", "cache lookup missed", "token refreshed", "upstream answered late", "row rejected by validation"]
LEVELS = ["DEBUG", "INFO", "INFO", "WARN", "ERROR"]


def record(rng: random.Random, sequence: int, nanos: int) -> dict[str, object]:
    fields: dict[str, object] = {"generated_at": nanos, "msg": rng.choice(MESSAGES), MARKER: sequence}
    optional: list[tuple[float, str, object]] = [
        (0.8, "level", rng.choice(LEVELS)),
        (0.9, "component", rng.choice(["checkout", "search", "accounts", "mailer"])),
        (0.7, "method", rng.choice(["GET", "POST", "PUT"])),
        (0.85, "status_code", rng.choice([200, 200, 201, 404, 500])),
        (0.75, "duration_ms", rng.randrange(1000)),
        (0.6, "user_id", f"user_{rng.randrange(10000)}"),
        (0.65, "bytes_sent", rng.randrange(10000)),
        (0.2, "region", rng.choice(["north-1", "south-2"])),
        (0.25, "trace_id", f"{rng.getrandbits(64):016x}"),
    ]
    fields.update((name, value) for share, name, value in optional if rng.random() < share)
    return fields


def records(rng: random.Random, count: int) -> Iterator[tuple[str, str]]:
    """The time and text of one pod's lines, a hundred per second."""
    for line in range(count):
        seconds, nanos = divmod(line * 10_000_019, 10**9)
        time = f"2026-12-01T{10 + seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}.{nanos:09}Z"
        fields = record(rng, line + 1, (1_796_119_200 + seconds) * 10**9 + nanos)
        yield time, json.dumps(fields, separators=(",", ":"))


def write(root: Path, lines_per_pod: int) -> None:
    """Writes the same records twice: in `pods` as Kubernetes does, and in `containers` as Docker does."""
    rng = random.Random(1)
    for pod in range(PODS):
        name, container = f"web-{pod:03}", random.Random(pod).randbytes(32).hex()
        cri = root / "pods" / f"shop_{name}_{pod:08x}-0000-4000-8000-000000000000" / "app" / "0.log"
        docker = root / "containers" / container / f"{container}-json.log"
        lines = list(records(rng, lines_per_pod))
        for path in (cri, docker):
            path.parent.mkdir(parents=True, exist_ok=True)
        cri.write_text("".join(f"{time} stdout F {text}\n" for time, text in lines))
        wrapped = ((json.dumps(text + "\n"), time) for time, text in lines)
        docker.write_text("".join('{"log":%s,"stream":"stdout","time":"%s"}\n' % line for line in wrapped))
        config = {"ID": container, "Name": f"/{name}", "Config": {"Image": "shop/web:1.4", "Labels": {"team": "shop"}}}
        (docker.parent / "config.v2.json").write_text(json.dumps(config))
