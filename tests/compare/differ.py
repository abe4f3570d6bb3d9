"""Lists the differences between two answers, which are JSON values.

- A key that only the new answer has is no difference. Everything else is, also an added record and another order.
- A difference names its log, its key and both values, so that an entry of accepted.toml can be narrow.

The differ pairs the records of two lists by their content, so one missing record is one difference.
"""

import json
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any

Json = Any
Record = dict[str, Json]

# The text of a value that an answer lacks. It is not valid JSON, so no value has it.
ABSENT = "absent"
# The keys that name a record's log, by preference.
LOG_KEYS = ("deployment", "server", "@file")
# Two records of a log are the same one if they agree in one of these sets of keys. Earlier sets are tried first.
IDENTITIES = (("id",), ("timestamp", "message"), ("message",), ("timestamp",), ("tool", "first"), ("tool",), ("name",))


@dataclass(frozen=True)
class Place:
    log: str = ""
    # The path from the answer's root, such as `tools[].calls`.
    key: str = ""
    # The enclosing record, as text.
    record: str = ""

    def member(self, name: str) -> "Place":
        if not self.key:
            return replace(self, key=name)
        return replace(self, key=f"{self.key}.{name}")

    def element(self, record: Record) -> "Place":
        return Place(log_of(record) or self.log, self.key + "[]", text_of(record))


@dataclass(frozen=True)
class Difference:
    place: Place
    old: str
    new: str


def text_of(value: Json) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def log_of(record: Record) -> str:
    for key in LOG_KEYS:
        if key in record:
            return str(record[key])
    return ""


def differences(old: Json, new: Json) -> list[Difference]:
    return list(compare_values(old, new, Place()))


def compare_values(old: Json, new: Json, place: Place) -> Iterator[Difference]:
    if isinstance(old, dict) and isinstance(new, dict):
        yield from compare_objects(old, new, place)
    elif are_records(old) and are_records(new):
        yield from compare_records(old, new, place)
    elif are_names(old) and are_names(new) and set(old) != set(new):
        yield from compare_names(old, new, place)
    elif not are_equal(old, new):
        yield Difference(place, text_of(old), text_of(new))


def are_records(value: Json) -> bool:
    return isinstance(value, list) and all(isinstance(element, dict) for element in value)


def are_names(value: Json) -> bool:
    return isinstance(value, list) and all(isinstance(element, str) for element in value) and len(set(value)) == len(value)


def compare_names(old: list[str], new: list[str], place: Place) -> Iterator[Difference]:
    """Yields one difference for each name that a list lacks, and one if the others have another order."""
    of_element = replace(place, key=place.key + "[]")
    for name in old:
        if name not in new:
            yield Difference(of_element, text_of(name), ABSENT)
    for name in new:
        if name not in old:
            yield Difference(of_element, ABSENT, text_of(name))

    yield from compare_values([name for name in old if name in new], [name for name in new if name in old], place)


def are_equal(old: Json, new: Json) -> bool:
    """Unlike `==`, it tells `true` from 1."""
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and not any(map(differences, old, new))
    return bool(old == new) and isinstance(old, bool) == isinstance(new, bool)


def compare_objects(old: Record, new: Record, place: Place) -> Iterator[Difference]:
    for key, value in old.items():
        if key not in new:
            yield Difference(place.member(key), text_of(value), ABSENT)
        elif not isinstance(value, str) or value != new[key]:
            yield from compare_values(value, new[key], place.member(key))


def compare_records(old: list[Record], new: list[Record], place: Place) -> Iterator[Difference]:
    if text_of(old) == text_of(new):
        return

    pairing = Pairing(old, new)
    for index, record in enumerate(old):
        if index in pairing.partners:
            yield from compare_objects(record, new[pairing.partners[index]], place.element(record))
        else:
            yield Difference(place.element(record), text_of(record), ABSENT)

    for index in pairing.single_new():
        yield Difference(place.element(new[index]), ABSENT, text_of(new[index]))

    # Delivered records are sorted by id, so another id is not another order as well.
    ordered = [index for index, partner in pairing.partners.items() if old[index].get("id") == new[partner].get("id")]
    for first, second in pairwise(sorted(ordered)):
        if pairing.partners[first] > pairing.partners[second]:
            later = text_of(old[second])
            yield Difference(place.element(old[first]).member("(order)"), f"before {later}", f"after {later}")


class Pairing:
    """Finds each old record's partner among the new ones, by ever weaker evidence."""

    def __init__(self, old: list[Record], new: list[Record]) -> None:
        self.old = old
        self.new = new
        # The index of a new record, by that of an old one.
        self.partners: dict[int, int] = {}

        self.pair_by_content()
        # A new record may name a log where the old one named none.
        self.new = [{key: value for key, value in record.items() if key not in LOG_KEYS} for record in new]
        self.pair_by_content()

    def pair_by_content(self) -> None:
        text_keys = {key for record in self.old for key, value in record.items() if isinstance(value, str)}
        self.pair_by_texts(text_keys)
        self.pair_by_values({key for record in self.old for key in record} - {"id"})
        for keys in IDENTITIES:
            self.pair_by_keys(keys)
        self.pair_by_position()

    def single_old(self) -> list[int]:
        return [index for index in range(len(self.old)) if index not in self.partners]

    def single_new(self) -> list[int]:
        taken = set(self.partners.values())
        return [index for index in range(len(self.new)) if index not in taken]

    def pair_by_texts(self, keys: set[str]) -> None:
        old = {index: texts(self.old[index], keys) for index in self.single_old()}
        new = {index: texts(self.new[index], keys) for index in self.single_new()}
        self.pair(old, new)

    def pair_by_values(self, keys: set[str]) -> None:
        old = {index: values(self.old[index], keys) for index in self.single_old()}
        new = {index: values(self.new[index], keys) for index in self.single_new()}
        self.pair(old, new)

    def pair_by_keys(self, keys: tuple[str, ...]) -> None:
        self.pair(identities(self.old, self.single_old(), keys), identities(self.new, self.single_new(), keys))

    def pair_by_position(self) -> None:
        """Pairs the remaining records of a log if both answers have equally many."""
        old = {index: log_of(self.old[index]) for index in self.single_old()}
        new = {index: log_of(self.new[index]) for index in self.single_new()}

        old_counts = Counter(old.values())
        new_counts = Counter(new.values())
        self.pair({index: log for index, log in old.items() if old_counts[log] == new_counts[log]}, new)

    def pair(self, old: dict[int, str], new: dict[int, str]) -> None:
        """Pairs the indices that have the same identity, in their order."""
        waiting: dict[str, deque[int]] = defaultdict(deque)
        for index, identity in new.items():
            waiting[identity].append(index)

        for index, identity in old.items():
            if waiting[identity]:
                self.partners[index] = waiting[identity].popleft()


def texts(record: Record, keys: set[str]) -> str:
    return repr(sorted((key, value) for key, value in record.items() if key in keys and isinstance(value, str)))


def values(record: Record, keys: set[str]) -> str:
    return json.dumps({key: value for key, value in record.items() if key in keys}, sort_keys=True)


def identities(records: list[Record], indices: list[int], keys: tuple[str, ...]) -> dict[int, str]:
    """Returns the log and the values of the records that have all the keys."""
    found = {}
    for index in indices:
        record = records[index]
        if all(key in record for key in keys):
            found[index] = repr([log_of(record), *(record[key] for key in keys)])
    return found
