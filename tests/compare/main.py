"""Runs the last release beside the working copy, compares their answers, and tries what its manual offers."""

import argparse
import fcntl
import json
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import accepted
import answers
import command_cases
import inputs
import manual
import pipeline_cases
import releases
from accepted import AcceptedError, Change
from answers import Answer
from case import Case, Output
from differ import Difference
from manual import ManualError, Offer
from pipeline_cases import PipelineError
from releases import ROOT, Release, ReleaseError
from verdicts import Judgement, Verdict, judge, judge_differences

SHOWN_DIFFERENCES = 5
SHOWN_CHARACTERS = 200


@dataclass(frozen=True)
class Comparison:
    release: Release
    working_copy: Path
    changes: list[Change]
    shows_all: bool

    @property
    def inputs(self) -> Path:
        return self.release.folder / "inputs"

    @property
    def answers(self) -> Path:
        return self.release.folder / "answers"

    def prepare(self) -> list[Case | Offer]:
        """Writes the inputs, and returns all cases."""
        for folder in (self.inputs, self.answers):
            shutil.rmtree(folder, ignore_errors=True)
        inputs.write_all(self.inputs)

        shipped = self.release.source / "pipelines"
        return [
            *command_cases.all_cases(self.inputs),
            *pipeline_cases.write_all(shipped, self.inputs),
            *manual.all_offers(self.release.source),
        ]

    def run(self, case: Case | Offer) -> Judgement:
        if isinstance(case, Offer):
            return self.run_offer(case)

        old = answers.ask(self.release.binary, case, self.inputs)
        new = answers.ask(self.working_copy, case, self.inputs)
        judgement = judge(case, old, new, self.changes)

        if judgement.verdict in (Verdict.DIFFERENT, Verdict.UNANSWERED):
            self.save(case, old, new)
            show(self.describe(case, judgement, old, new))
        return judgement

    def run_offer(self, offer: Offer) -> Judgement:
        reply = manual.ask(self.working_copy, offer)
        judgement = judge_differences(offer.name, manual.shortfall(offer, reply, self.release.binary), self.changes)

        for difference in judgement.unaccepted:
            command = shlex.join([str(self.working_copy), *offer.arguments])
            if offer.text:
                command += f" <<<{shlex.quote(offer.text)}"
            refusal = f"  refusal: {self.cut(reply.messages.strip())}"
            show([f"{judgement.verdict.value}: {offer.name}", *self.describe_difference(difference), refusal, f"  repeat:  {command}"])
        return judgement

    def save(self, case: Case, old: Answer, new: Answer) -> None:
        folder = self.answers / case.name
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "old.json").write_text(json.dumps(old.as_json(), indent=1))
        (folder / "new.json").write_text(json.dumps(new.as_json(), indent=1))

    def describe(self, case: Case, judgement: Judgement, old: Answer, new: Answer) -> list[str]:
        lines = [f"{judgement.verdict.value}: {case.name}"]

        shown = judgement.unaccepted
        if not self.shows_all:
            shown = shown[:SHOWN_DIFFERENCES]
        for difference in shown:
            lines += self.describe_difference(difference)
        if hidden := len(judgement.unaccepted) - len(shown):
            lines.append(f"  and {hidden} more; --all shows them")

        if judgement.verdict is Verdict.UNANSWERED or old.exit_code != new.exit_code:
            lines.append(f"  the release exits with {old.exit_code}: {self.cut(old.messages.strip())}")
            lines.append(f"  the working copy exits with {new.exit_code}: {self.cut(new.messages.strip())}")

        lines.append(f"  answers: {self.answers / case.name}")
        binary = shlex.quote(str(self.working_copy))
        lines.append(f"  repeat:  MCPP={binary} tests/compare/run --all --case {case.name}")

        command = shlex.join(answers.command_line(self.working_copy, case))
        if case.output is not Output.PIPELINE and len(command) < 2 * SHOWN_CHARACTERS:
            lines.append(f"  or:      cd {shlex.quote(str(self.inputs))} && {command}")
        return lines

    def describe_difference(self, difference: Difference) -> list[str]:
        place = difference.place
        lines = [f"  {place.key} of {place.log}" if place.log else f"  {place.key}"]
        if place.record and place.record not in (difference.old, difference.new):
            lines.append(f"    record: {self.cut(place.record)}")
        return [*lines, f"    old:    {self.cut(difference.old)}", f"    new:    {self.cut(difference.new)}"]

    def cut(self, text: str) -> str:
        if self.shows_all or len(text) <= SHOWN_CHARACTERS:
            return text
        return text[:SHOWN_CHARACTERS] + "…"


def show(lines: list[str]) -> None:
    """Prints with one write, so that the lines of two threads do not mix."""
    print("\n".join(lines) + "\n\n", end="", flush=True)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/compare/run", description=__doc__)
    parser.add_argument("--case", action="append", metavar="TEXT", help="Run the cases whose name contains TEXT; repeatable")
    parser.add_argument("--list", action="store_true", help="Print the names of the cases instead of running them")
    parser.add_argument("--all", action="store_true", help="Print every difference in full")
    return parser.parse_args()


def build_working_copy() -> Path:
    if named := os.environ.get("MCPP"):
        return Path(named)

    subprocess.run(["cargo", "build", "--locked"], cwd=ROOT, check=True)
    return releases.TARGET / "debug/mcpp"


def unused_changes(changes: list[Change], judgements: list[Judgement], left_out: list[Case | Offer]) -> list[Change]:
    """Returns the changes that have matched nothing, although all their cases have run."""
    used = {change for judgement in judgements for change in judgement.used}
    unused = [change for change in changes if change not in used]
    return [change for change in unused if not any(change.covers_case(case.name) for case in left_out)]


def compare(comparison: Comparison, selected: list[Case | Offer], left_out: list[Case | Offer]) -> bool:
    """Prints the differences and the counts, and returns whether the comparison has passed."""
    started = time.monotonic()
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        judgements = list(pool.map(comparison.run, selected))

    unused = unused_changes(comparison.changes, judgements, left_out)
    for change in unused:
        print(f"unused: {', '.join(change.keys)} in {', '.join(change.cases)}")
        print(f"  old: {' or '.join(change.old)}\n  new: {' or '.join(change.new)}")
        print(f"  no difference matches it; remove it from {accepted.FILE.name}\n")

    counts = Counter(judgement.verdict for judgement in judgements)
    totals = ", ".join(f"{counts[verdict]} {verdict.value}" for verdict in Verdict)
    seconds = time.monotonic() - started
    print(f"{comparison.release.name}: {len(judgements)} compared, {totals}, {len(unused)} unused entries, in {seconds:.0f} s")

    return not (counts[Verdict.DIFFERENT] or counts[Verdict.UNANSWERED] or unused)


def main() -> int:
    arguments = parse_arguments()
    changes = accepted.read()
    release = releases.last()
    comparison = Comparison(release, build_working_copy(), changes, arguments.all)
    manual.check_refusals(comparison.working_copy)
    releases.build(release)

    # A second run would replace the inputs of the first.
    with (release.folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)

        cases = comparison.prepare()
        texts = arguments.case or [""]
        selected = [case for case in cases if any(text in case.name for text in texts)]
        if not selected:
            print(f"compare: no case has {' or '.join(texts)} in its name; --list prints the names", file=sys.stderr)
            return 2

        if arguments.list:
            print("\n".join(case.name for case in selected))
            return 0

        has_passed = compare(comparison, selected, [case for case in cases if case not in selected])
        return 0 if has_passed else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (ReleaseError, AcceptedError, ManualError, PipelineError, subprocess.CalledProcessError) as error:
        print(f"compare: {error}", file=sys.stderr)
        sys.exit(2)
