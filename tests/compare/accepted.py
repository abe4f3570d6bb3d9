"""Reads accepted.toml, whose first lines describe its format, and finds the entry that names a difference."""

import re
import tomllib
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from differ import Difference, Json

FILE = Path(__file__).with_name("accepted.toml")
CHANGELOG = Path(__file__).resolve().parents[2] / "CHANGELOG.md"


class AcceptedError(Exception):
    """An entry is incomplete, too wide or not in the changelog."""


@dataclass(frozen=True)
class Change:
    """One row of an entry's `changes`. Each tuple has patterns, of which one must match."""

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


def read() -> list[Change]:
    return parse(FILE.read_text(), CHANGELOG.read_text())


def parse(text: str, changelog: str) -> list[Change]:
    changes = []
    for number, entry in enumerate(tomllib.loads(text).get("difference", []), start=1):
        try:
            changes += parse_entry(entry, changelog)
        except KeyError as error:
            raise AcceptedError(f"entry {number} of {FILE.name} lacks {error}; add it") from error
        except ValueError as error:
            raise AcceptedError(f"entry {number} of {FILE.name} is invalid: {error}") from error
    return changes


def parse_entry(entry: Json, changelog: str) -> list[Change]:
    check_keys(entry, {"changelog", "cases", "logs", "changes"})
    check_line(entry["changelog"], changelog)

    changes = []
    for row in entry["changes"]:
        check_keys(row, {"cases", "logs", "key", "record", "old", "new"})
        settings = {"logs": "", "record": "*"} | entry | row
        change = Change(
            cases=as_tuple(settings["cases"]),
            logs=as_tuple(settings["logs"]),
            keys=as_tuple(row["key"]),
            record=as_tuple(settings["record"]),
            old=as_tuple(row["old"]),
            new=as_tuple(row["new"]),
        )
        check_change(change)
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


def check_line(quoted: str, changelog: str) -> None:
    """The changelog's first section is that of the working version. An item of a list counts as one line."""
    section = changelog.partition("\n## ")[2].partition("\n## ")[0]
    items = re.findall(r"^- (.*(?:\n  .*)*)", section, re.MULTILINE)

    words = " ".join(quoted.split())
    found = [item for item in items if words and words in " ".join(item.split())]
    if not found:
        raise ValueError(f"the first section of {CHANGELOG.name} has no line with {quoted!r}; tell users of the change there")
    if len(found) > 1:
        raise ValueError(f"{len(found)} lines of {CHANGELOG.name} have {quoted!r}; quote more of one")


def check_change(change: Change) -> None:
    if "*" in change.cases or "*" in change.keys:
        raise ValueError("it accepts any case or any key; name them")
    if all("*" in patterns for patterns in (change.old, change.new, change.record, change.logs)):
        raise ValueError("it accepts any value in any log; name a value, a record or the logs")
