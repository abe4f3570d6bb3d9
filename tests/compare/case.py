"""One command that both binaries run."""

from dataclasses import dataclass
from enum import Enum, auto

PASSED = 0
GATE_FAILED = 4


class Output(Enum):
    """The form of a command's standard output."""

    RECORDS = auto()
    DOCUMENT = auto()
    # The document of `doctor`, of whose prose only the presence counts.
    DIAGNOSIS = auto()
    PROMETHEUS = auto()
    # The documents of `summary` sinks. The other sinks write to files or to the capturing server.
    PIPELINE = auto()


@dataclass(frozen=True)
class Case:
    name: str
    # Paths are relative to the folder of inputs.
    arguments: tuple[str, ...]
    output: Output
    # The exit codes of a command that has answered.
    exit_codes: tuple[int, ...] = (PASSED,)
    # The exit code alone is the answer, as that of `--fail-on` for a clean log.
    may_be_silent: bool = False
    # The answer is that of the last run. An earlier one builds an archive's index.
    runs: int = 1
    # The events of `aggregate` have other ids in each run.
    has_stable_ids: bool = True
    # Files to post to a pipeline's `otlp` source, which runs until it has answered them.
    posts: tuple[str, ...] = ()
