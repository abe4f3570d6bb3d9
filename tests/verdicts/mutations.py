"""Enumerates the ways to change one answer, and samples them."""

import json
import random
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

MODERN = "2026-07-28"
# Stands for the id of the request, which each client chooses for itself.
ID = 987654321
# Wrong or unusual values of the right type, by the name of the member.
WORDS: dict[str, list[Any]] = {
    **{key: ["unknown"] for key in ["type", "role", "cacheScope", "state", "at", "lastModified", "uri", "format"]},
    **{key: ["not base64!", "aGk"] for key in ["data", "blob"]},
    **{key: [-1, 1.5, 2.0, float("nan")] for key in ["count", "priority", "size", "ttlMs"]},
    "$ref": ["#/$defs/Missing"],
    "audience": [["unknown"]],
    "code": [1.5],
    "isError": [True, False],
    "jsonrpc": ["1.0"],
    "protocolVersion": ["2024-10-07", "2024-11-05", "2025-01-01", MODERN, "2099-01-01"],
    "resultType": ["unknown", "input_required"],
    "supportedVersions": [[], ["2025-11-25"], ["2099-01-01"], ["2099-01-01", MODERN]],
}
ADDITIONS: dict[str, list[tuple[str, Any]]] = {
    "": [("error", None), ("error", {"code": -32050, "message": "out of stock"}), ("result", None), ("result", {})],
    "result": [
        ("extra", float("nan")),
        ("_meta", None),
        ("nextCursor", None),
        ("resultType", "unknown"),
        ("structuredContent", None),
        ("structuredContent", [1]),
    ],
}


class Exchange(NamedTuple):
    request: str
    content_type: str | None
    body: str

    @property
    def method(self) -> str:
        return str(json.loads(self.request)["method"])

    def with_id(self, value: int | str) -> "Exchange":
        old, new = str(ID), compact(value)
        return Exchange(self.request.replace(old, new), self.content_type, self.body.replace(old, new))


class Case(NamedTuple):
    revision: str
    subject: str
    change: str
    exchanges: list[Exchange]

    @property
    def name(self) -> str:
        return f"{self.revision} {self.subject} {self.change}"


def compact(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"))


def other_types(value: Any) -> list[Any]:
    if isinstance(value, bool):
        return [compact(value), int(value)]
    if isinstance(value, int | float):
        return [compact(value)]
    if isinstance(value, str):
        return [7]
    return [[]] if isinstance(value, dict) else [{}]


def edits(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Yields each description of an edit with an edited copy of the value."""
    if path:
        for new in [None, *other_types(value), *WORDS.get(path.split(".")[-1], [])]:
            yield f"{path} as string" if new == str(ID) else f"{path} = {compact(new)}", new
    if isinstance(value, dict):
        prefix = f"{path}." if path else ""
        for key, new in [("extra", 1), *ADDITIONS.get(path, [])]:
            if key not in value:
                yield f"{prefix}{key} added as {compact(new)}", {**value, key: new}
        for key, member in value.items():
            yield f"{prefix}{key} deleted", {k: v for k, v in value.items() if k != key}
            for change, new in edits(member, prefix + key):
                yield change, {**value, key: new}
    elif isinstance(value, list):
        for index, item in enumerate(value):
            for change, new in edits(item, f"{path}[{index}]"):
                yield change, [*value[:index], new, *value[index + 1 :]]


def answers(base: Exchange) -> Iterator[tuple[str, Exchange]]:
    for change, message in edits(json.loads(base.body)):
        # The TypeScript client's id for server/discover is a string already.
        if (base.method, change) != ("server/discover", "id as string"):
            yield change, base._replace(body=compact(message))
    sse = "text/event-stream"
    for kind in [None, "text/plain", "application/json; charset=utf-8", "Application/JSON", "application/json-rpc", sse]:
        yield f"Content-Type {kind or 'missing'}", base._replace(content_type=kind)
    data = f"data: {base.body}\n\n"
    for kind in [None, sse, f"{sse}; charset=utf-8", "Text/Event-Stream", "application/json"]:
        yield f"SSE with Content-Type {kind or 'missing'}", Exchange(base.request, kind, data)
    for event in ["message", "result"]:
        yield f"SSE event {event}", Exchange(base.request, sse, f"event: {event}\n{data}")


def mutants(base: Case) -> Iterator[Case]:
    *before, last = base.exchanges
    seen = {last}
    for change, answer in answers(last):
        if answer not in seen:
            seen.add(answer)
            yield base._replace(change=change, exchanges=[*before, answer])


def sample(bases: list[Case], size: int, seed: int) -> list[Case]:
    """Keeps the bases, and prefers changes that the sample does not have yet."""
    cases = [case for base in bases for case in mutants(base)]
    random.Random(seed).shuffle(cases)
    seen: Counter[tuple[str, str]] = Counter()

    def rank(case: Case) -> float:
        depends_on_tool = case.change.startswith(("result.structuredContent", "result.isError"))
        key = (case.subject if depends_on_tool else "", case.change)
        seen[key] += 1
        # The many deep members of content and schemas would crowd out the rest.
        depth = case.change.count(".")
        if depends_on_tool or depth < 2:
            return seen[key] - 0.5
        return seen[key] * (2 if "Schema." in case.change and depth > 3 else 1)

    return bases + sorted(cases, key=rank)[: size - len(bases)]
