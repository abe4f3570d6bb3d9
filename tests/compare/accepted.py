"""Reads accepted.toml, whose first lines describe its format, and finds the entry that names a difference."""

import re
import tomllib
from dataclasses import dataclass
from enum import Enum
from functools import cache
from pathlib import Path

from differ import Difference, Json

FILE = Path(__file__).with_name("accepted.toml")


class AcceptedError(Exception):
    """An entry is incomplete or too wide."""


class Kind(Enum):
    CORRECTED = "corrected"
    RELEASED = "released"


@dataclass(frozen=True)
class Change:
    """One row of an entry's `changes`. Each tuple but the releases has patterns, of which one must match."""

    kind: Kind
    reason: str
    releases: tuple[str, ...]
    cases: tuple[str, ...]
    logs: tuple[str, ...]
    keys: tuple[str, ...]
    record: tuple[str, ...]
    old: tuple[str, ...]
    new: tuple[str, ...]

    def covers_case(self, case: str) -> bool:
        return matches(self.cases, case)

    def covers(self, case: str, difference: Difference) -> bool:
        return (
            self.covers_case(case)
            and matches(self.keys, difference.place.key)
            and matches(self.logs, difference.place.log)
            and matches(self.record, difference.place.record)
            and matches(self.old, difference.old)
            and matches(self.new, difference.new)
        )


@cache
def compiled(pattern: str) -> re.Pattern[str]:
    """Only `*` is special, because keys and values are full of brackets. mcpp's own `<*>` stands for itself."""
    literals = re.split(r"(?<!<)\*|\*(?!>)", pattern)
    return re.compile(".*".join(map(re.escape, literals)), re.DOTALL)


def matches(patterns: tuple[str, ...], text: str) -> bool:
    return any(compiled(pattern).fullmatch(text) for pattern in patterns)


def parse(text: str, known_releases: list[str]) -> list[Change]:
    changes = []
    for number, entry in enumerate(tomllib.loads(text).get("difference", []), start=1):
        try:
            changes += parse_entry(entry, known_releases)
        except KeyError as error:
            raise AcceptedError(f"entry {number} of {FILE.name} lacks {error}; add it") from error
        except ValueError as error:
            raise AcceptedError(f"entry {number} of {FILE.name} is invalid: {error}") from error
    return changes


def parse_entry(entry: Json, known_releases: list[str]) -> list[Change]:
    check_keys(entry, {"kind", "reason", "releases", "cases", "logs", "changes"})

    changes = []
    for row in entry["changes"]:
        check_keys(row, {"releases", "cases", "logs", "key", "record", "old", "new"})
        settings = {"logs": "", "record": "*"} | entry | row
        change = Change(
            kind=Kind(entry["kind"]),
            reason=entry["reason"].strip(),
            releases=as_tuple(settings["releases"]),
            cases=as_tuple(settings["cases"]),
            logs=as_tuple(settings["logs"]),
            keys=as_tuple(row["key"]),
            record=as_tuple(settings["record"]),
            old=as_tuple(row["old"]),
            new=as_tuple(row["new"]),
        )
        check_change(change, known_releases)
        changes.append(change)
    return changes


def as_tuple(value: str | list[str]) -> tuple[str, ...]:
    if isinstance(value, str):
        return (value,)
    return tuple(value)


def check_keys(table: Json, known: set[str]) -> None:
    for key in table:
        if key not in known:
            raise ValueError(f"unknown key `{key}`; choose from {', '.join(sorted(known))}")


def check_change(change: Change, known_releases: list[str]) -> None:
    for release in change.releases:
        if release not in known_releases:
            raise ValueError(f"unknown release {release}; choose from {', '.join(known_releases)}")

    if not change.reason:
        raise ValueError("its reason is empty; say why the new answer is right")
    if "*" in change.cases or "*" in change.keys:
        raise ValueError("it accepts any case or any key; name them")
    if all("*" in patterns for patterns in (change.old, change.new, change.record, change.logs)):
        raise ValueError("it accepts any value in any log; name a value, a record or the logs")
