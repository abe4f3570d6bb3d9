"""Judges the two answers of a case. It performs no I/O."""

from dataclasses import dataclass, field
from enum import Enum

from accepted import Change
from answers import Answer
from case import Case
from differ import Difference, Record, differences


class Verdict(Enum):
    EQUAL = "equal"
    ACCEPTED = "accepted"
    DIFFERENT = "different"
    # Both binaries have failed, or printed nothing, so their agreement shows nothing.
    UNANSWERED = "unanswered"


@dataclass(frozen=True)
class Judgement:
    verdict: Verdict
    # The differences that no entry names.
    unaccepted: list[Difference] = field(default_factory=list)
    used: set[Change] = field(default_factory=set)


def has_answered(case: Case, answer: Answer) -> bool:
    return answer.exit_code in case.exit_codes and (case.may_be_silent or bool(answer.content))


def judge(case: Case, old: Answer, new: Answer, changes: list[Change]) -> Judgement:
    if not has_answered(case, old) and not has_answered(case, new):
        return Judgement(Verdict.UNANSWERED)

    # An output that only one binary has counts as empty for the other. Otherwise it would pass as an added key.
    outputs: Record = {name: [] for name in old.content | new.content}
    return judge_differences(case.name, differences(outputs | old.as_json(), outputs | new.as_json()), changes)


def judge_differences(case: str, found: list[Difference], changes: list[Change]) -> Judgement:
    if not found:
        return Judgement(Verdict.EQUAL)

    candidates = [change for change in changes if change.covers_case(case)]
    unaccepted = []
    used = set()
    for difference in found:
        covering = [change for change in candidates if change.covers(case, difference)]
        used.update(covering)
        if not covering:
            unaccepted.append(difference)

    if unaccepted:
        return Judgement(Verdict.DIFFERENT, unaccepted, used)
    return Judgement(Verdict.ACCEPTED, used=used)
