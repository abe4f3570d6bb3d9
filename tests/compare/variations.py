"""Seeded logs that the recorded ones lack: joined and long ones, numeric levels, banners and unknown members."""

import json
import random
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from enum import Enum
from typing import Any

SEED = 1
START = datetime(2026, 3, 1, tzinfo=UTC)
TOOLS = ("search", "read_file", "checkout")
WORDS = ("order", "cart", "stock", "price", "parcel", "invoice", "basket", "voucher")
# mcpp searches by time in 8 MiB or more, with a margin of 4 MiB. Few long lines get there and are parsed quickly.
PADDING_WORDS = 1200
LINES_PER_DAY = (200, 700, 250)


class Form(Enum):
    TEXT = "text"
    JSON = "json"
    DOCKER = "docker"
    EXPORT = "export"


class Order(Enum):
    SORTED = "sorted"
    # A quiet server's log of the first night follows the second day of a busy one.
    QUIET_BETWEEN = "quiet-between"
    DAYS_SWAPPED = "days-swapped"


@dataclass(frozen=True)
class Call:
    time: datetime
    server: str
    tool: str
    milliseconds: int
    error: str | None = None
    padding: str = ""


def dump(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def lines(texts: Iterable[str]) -> str:
    return "".join(text + "\n" for text in texts)


def stamp(time: datetime) -> str:
    return f"{time:%Y-%m-%dT%H:%M:%S.%f}000Z"


def second(number: int) -> str:
    return stamp(START + timedelta(seconds=number))


def docker_line(text: str, time: str) -> str:
    return dump({"log": text + "\n", "stream": "stderr", "time": time})


def busy_day(day: int) -> list[Call]:
    chance = random.Random(SEED + day)
    padding = " ".join(chance.choices(WORDS, k=PADDING_WORDS))
    step = 86400 // LINES_PER_DAY[day]

    calls = []
    for number in range(LINES_PER_DAY[day]):
        time = START + timedelta(days=day, seconds=number * step)
        calls.append(Call(time, "busy", chance.choice(TOOLS), chance.randrange(5, 900), padding=padding))
    return calls


def quiet_night() -> list[Call]:
    """Returns 60 failed calls from 03:00 of the first day."""
    times = [START + timedelta(hours=3, seconds=10 * number + 1) for number in range(60)]
    return [Call(time, "quiet", "export", 30, error="the database is gone") for time in times]


def call_line(call: Call, form: Form) -> str:
    level = "INFO"
    message = f"Tool '{call.tool}' completed in {call.milliseconds}ms"
    if call.error:
        level = "ERROR"
        message = f"Tool '{call.tool}' failed after {call.milliseconds}ms: {call.error}"

    time = stamp(call.time)
    match form:
        case Form.TEXT:
            return f"{time} {level} {message} {call.padding}".rstrip()
        case Form.JSON:
            return dump({"time": time, "level": level.lower(), "msg": message, "items": call.padding})
        case Form.DOCKER:
            return docker_line(f"{level} {message} {call.padding}".rstrip(), time)
        case Form.EXPORT:
            event = {"timestamp": time, "level": level, "message": message, "deployment": call.server}
            event_of_call = {"tool": call.tool, "tool_call": True, "tool_duration_ms": call.milliseconds}
            if call.error:
                event_of_call["tool_error"] = "tool"
            return dump(event | event_of_call | {"items": call.padding})


def long_log(form: Form, order: Order) -> str:
    """Returns the same calls in every form and order."""
    match order:
        case Order.SORTED:
            calls = sorted(busy_day(0) + busy_day(1) + busy_day(2) + quiet_night(), key=lambda call: call.time)
        case Order.QUIET_BETWEEN:
            calls = busy_day(0) + busy_day(1) + quiet_night() + busy_day(2)
        case Order.DAYS_SWAPPED:
            calls = busy_day(1) + busy_day(2) + quiet_night() + busy_day(0)

    return lines(call_line(call, form) for call in calls)


def long_syslog_numbers() -> str:
    """Returns a long log in which only the first day shows the scale, and only the last hour has errors."""
    records = []
    for day, level in enumerate([6, 4, 4]):
        for call in busy_day(day):
            records.append({"time": stamp(call.time), "level": level, "message": "served", "items": call.padding})

    for level in (2, 1, 0):
        records.append({"time": second(3 * 86400 - level), "level": level, "message": "the database is gone"})
    return lines(map(dump, records))


def numbered(key: str, levels: list[int] | list[str], **members: object) -> str:
    records = [{"time": second(at), key: level, "message": f"number {level} in LOG"} for at, level in enumerate(levels)]
    return lines(dump(record | members) for record in records)


def numeric_levels() -> dict[str, str]:
    """Each message names its number and its log, because the output of `logs` names no file.

    No name has the word `syslog`, which mcpp may take for a sign of the scale.
    """
    chance = random.Random(SEED)
    syslog = [6, 7, *chance.choices([4, 5, 6, 7], k=18), 3, 2, 1, 0, 6]
    headers = [f"<{8 + level}>1 {second(at)} node-1 shop 7 - - number {level} in LOG" for at, level in enumerate(syslog)]

    logs = {
        "digits-level": numbered("level", syslog),
        "digits-worst-only": numbered("level", [6, 7, 6, 4, 2, 1, 0]),
        "digits-severity": numbered("severity", syslog),
        "digits-priority": numbered("priority", syslog),
        "digits-headers": lines(headers),
        "gelf": numbered("level", syslog, version="1.1", host="node-1", short_message="a step"),
        "journald": numbered("PRIORITY", [str(level) for level in syslog], _SYSTEMD_UNIT="shop.service"),
        "lone-priority": numbered("priority", [3]),
        "pino": numbered("level", [10, 20, 30, 40, 50, 60, 30], pid=7, hostname="node-1"),
        "clean-digits": numbered("level", [6, 7, 5, 4, 6]),
        "clean-zero-and-one": numbered("level", chance.choices([0, 1], k=12)),
        "clean-pino": numbered("level", chance.choices([20, 30, 40], k=8), pid=7, hostname="node-1"),
    }
    return {name: text.replace("LOG", name) for name, text in logs.items()}


def banners() -> dict[str, str]:
    """Returns logs that start with the mark of an error. Those named `clean-…` have no error."""
    starts = {
        "clean-variable": "LOG_LEVEL=ERROR",
        "clean-sentence": "Using log level ERROR for httpx",
        "clean-list-in-json": dump({"time": second(0), "msg": "logging enabled", "levels": ["info", "error"]}),
        "clean-list-in-text": "Known levels: DEBUG, INFO, WARN, ERROR, FATAL",
        "clean-settings": "Settings:\nport = 8000\nsentry_level = ERROR\non_failure=error\nretries = 3",
        "clean-usage": "usage: shop [--log-level {DEBUG,INFO,ERROR}] [--port PORT]",
        "banner-and-error": "LOG_LEVEL=ERROR\n2026-03-01 00:00:00,000 ERROR shop: no database",
        "traceback": 'Traceback (most recent call last):\n  File "shop.py", line 4, in main\nKeyError: 7',
    }
    rest = ["2026-03-01 00:00:01,000 INFO shop: ready", "2026-03-01 00:00:02,000 INFO Tool 'search' completed in 12ms"]
    return {name: lines([start, *rest]) for name, start in starts.items()}


def unknown_members() -> dict[str, str]:
    """Returns logs whose records have members that mcpp does not know, or knows with another type or meaning."""
    chance = random.Random(SEED)
    members: dict[str, Any] = {
        "tenant": "acme", "retries": 3, "ratio": 0.25, "cached": False, "parent": None, "big": 2**63, "tags": ["a", 1],
        "context": {"user": {"id": 7}, "level": "error"}, "a.b": 1, "größe": "東京", "": "no name", "id": "r-1",
        "status": "open", "host": "node-1", "error": None, "type": "audit", "data": {"message": "inner"},
    }
    scalars = {"tenant": "acme", "retries": 3, "ratio": 0.25, "a.b": 1, "id": "r-1", "status": "open", "note": "two words"}

    logs: dict[str, list[str]] = {"members-json": [], "members-logfmt": [], "members-docker": [], "members-export": []}
    for at in range(24):
        level = chance.choice(["info", "info", "warn", "error"])
        call = {"tool": chance.choice(TOOLS), "duration_ms": chance.randrange(5, 900)}
        record = {"time": second(at), "level": level, "msg": "tool call finished"} | call
        unknown = dict(chance.sample(sorted(members.items()), 4))

        logs["members-json"].append(dump(record | unknown))

        pairs = record | dict(chance.sample(sorted(scalars.items()), 3))
        logs["members-logfmt"].append(" ".join(f"{key}={dump(value)}" for key, value in pairs.items()))

        framed = json.loads(docker_line(dump(record), second(at)))
        logs["members-docker"].append(dump(framed | {"attrs": {"tag": "shop"}}))

        event = {"timestamp": second(at), "level": level.upper(), "message": "done", "deployment": "members-export"}
        logs["members-export"].append(dump(event | {"tool": call["tool"], "tool_call": True} | unknown))

    return {name: lines(texts) for name, texts in logs.items()}


def access_log() -> str:
    chance = random.Random(SEED)

    requests = []
    for at in range(40):
        request = chance.choice(["POST /mcp", "GET /mcp", "GET /health"])
        status = chance.choice([200, 200, 202, 404, 503])
        time = f"[01/Mar/2026:00:00:{at:02} +0000]"
        requests.append(f'10.0.0.7 - - {time} "{request} HTTP/1.1" {status} 512 "-" "curl/8.5" 0.{chance.randrange(999):03}')
    return lines(requests)


def shuffled(text: str, pieces: int) -> str:
    """Cuts a log at line ends, and joins the pieces in another order."""
    rows = text.splitlines(keepends=True)
    size = len(rows) // pieces + 1

    parts = ["".join(rows[start : start + size]) for start in range(0, len(rows), size)]
    random.Random(SEED).shuffle(parts)
    return "".join(parts)
