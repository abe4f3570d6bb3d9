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
    """One row of an entry's `changes`. All texts but the reason are patterns."""

    kind: Kind
    reason: str
    releases: tuple[str, ...]
    cases: tuple[str, ...]
    logs: tuple[str, ...]
    keys: tuple[str, ...]
    record: str
    old: str
    new: str

    def covers_case(self, case: str) -> bool:
        return any(matches(pattern, case) for pattern in self.cases)

    def covers(self, case: str, difference: Difference) -> bool:
        return (
            self.covers_case(case)
            and any(matches(pattern, difference.place.key) for pattern in self.keys)
            and any(matches(pattern, difference.place.log) for pattern in self.logs)
            and matches(self.record, difference.place.record)
            and matches(self.old, difference.old)
            and matches(self.new, difference.new)
        )


@cache
def compiled(pattern: str) -> re.Pattern[str]:
    return re.compile(".*".join(map(re.escape, pattern.split("*"))), re.DOTALL)


def matches(pattern: str, text: str) -> bool:
    """Only `*` is special, because keys and values are full of brackets."""
    return compiled(pattern).fullmatch(text) is not None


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
            record=settings["record"],
            old=row["old"],
            new=row["new"],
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
    if change.old == change.new == change.record == "*" and "*" in change.logs:
        raise ValueError("it accepts any value in any log; name a value, a record or the logs")
