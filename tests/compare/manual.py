"""The flags, settings and pipelines that the release's manual offers, and whether a binary accepts them.

- All offers come from the release's source: its help texts, README, docs/, JSON Schema and pipelines/.
- No offer starts any work: a flag is followed by `--help`, and a file goes to `mcpp check`.
- The working copy must accept an offer at least as far as the release does. So a generated value need not be valid.
"""

import json
import re
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from itertools import takewhile
from pathlib import Path

import answers
import schema_examples
from differ import Difference, Place, Record

# The messages of `mcpp check` about a key, a word or a type that it does not know.
UNKNOWN_SETTING = re.compile(r"unknown key|is not a valid value for this setting|expected .*, found ")
# The messages about a flag that exists, but does not take this value.
REFUSED_VALUE = re.compile(r"error: (invalid|unexpected) value")
# The sections that make a pipeline of a fragment.
FRAME = {"sources": "{ in: { stdin: {} } }", "sinks": "{ out: { console: {} } }"}


class ManualError(Exception):
    """The manual cannot be read, or the answers to it cannot be judged."""


class Acceptance(IntEnum):
    UNKNOWN = 0
    # The binary knows the names, but refuses a value or a combination.
    INVALID = 1
    ACCEPTED = 2


@dataclass(frozen=True)
class Offer:
    name: str
    arguments: tuple[str, ...]
    # The standard input.
    text: str = ""
    # What the manual promises by itself. It covers the parts that the release's build lacks, such as Kafka.
    at_least: Acceptance = Acceptance.UNKNOWN


@dataclass(frozen=True)
class Reply:
    acceptance: Acceptance
    messages: str


@dataclass(frozen=True)
class Flag:
    # The long name, the short one and the aliases.
    names: list[str]
    takes_value: bool
    # A switch, or a flag whose value is optional.
    stands_alone: bool
    choices: list[str]


def all_offers(source: Path) -> list[Offer]:
    commands = parse_help((source / "fixtures/help/long.txt").read_text())
    paths = [source / "README.md", *sorted(source.glob("docs/**/*.md"))]
    pages = {str(path.relative_to(source)): path.read_text() for path in paths}
    schema = json.loads((source / "docs/pipeline.schema.json").read_text())

    groups = {
        "flags in its help": list(listed_flags(commands)),
        "command lines": list(shown_flags(commands, "\n".join(pages.values()))),
        "settings": list(settings(schema)),
        "YAML examples": list(examples(pages)),
        "ready-made pipelines": list(ready_made(source / "pipelines")),
    }
    offers: dict[str, Offer] = {}
    for kind, group in groups.items():
        if not group:
            raise ManualError(f"found no {kind} in {source}; adapt tests/compare/manual.py to that manual")
        for offer in group:
            offers.setdefault(offer.name, offer)
    return list(offers.values())


def parse_help(text: str) -> dict[str, list[Flag]]:
    """Returns the flags of each command, such as `dlq list`. Those of `mcpp` itself are under the empty name."""
    parts = re.split(r"^\$ mcpp (.*)--help$", text, flags=re.MULTILINE)
    commands = {}
    for command, page in zip(parts[1::2], parts[2::2], strict=True):
        entries = re.split(r"^(?=  -\w, --|      --)", page, flags=re.MULTILINE)[1:]
        commands[command.strip()] = [parse_flag(entry) for entry in entries]
    return commands


def parse_flag(entry: str) -> Flag:
    usage, _, rest = entry.partition("\n")
    description = re.split(r"^\S", rest, maxsplit=1, flags=re.MULTILINE)[0]

    names = re.findall(r"(?<= )--?\w[\w-]*", usage)
    for aliases in re.findall(r"\[alias(?:es)?:([^\]]+)\]", description):
        names += aliases.replace(",", " ").split()

    choices = re.findall(r"^ +- ([\w/-]+)(?::|$)", description.partition("Possible values:")[2], re.MULTILINE)
    for listed in re.findall(r"\[possible\s+values:([^\]]+)\]", description):
        choices += listed.replace(",", " ").split()

    return Flag(names, takes_value="<" in usage, stands_alone=not re.search(r"\w <", usage), choices=choices)


def flag_offer(command: str, word: str, at_least: Acceptance) -> Offer:
    """A value is part of `word`, because a flag might otherwise take `--help` for its value."""
    name = "/".join(["manual/flags", *command.split(), word])
    return Offer(name, (*command.split(), word, "--help"), at_least=at_least)


def listed_flags(commands: dict[str, list[Flag]]) -> Iterator[Offer]:
    for command, flags in commands.items():
        for flag in flags:
            for name in flag.names:
                if flag.stands_alone:
                    yield flag_offer(command, name, Acceptance.ACCEPTED)
                if flag.takes_value and not flag.choices:
                    yield flag_offer(command, f"{name}=1", Acceptance.INVALID)
                for choice in flag.choices:
                    yield flag_offer(command, f"{name}={choice}", Acceptance.ACCEPTED)


def shown_flags(commands: dict[str, list[Flag]], text: str) -> Iterator[Offer]:
    """Yields the flags of the manual's command lines with their values. The help hides some of both."""
    for line in re.findall(r"(?:\bmcpp |`(?:mcpp )?)([a-z][^`\n]*)", text.replace("\\\n", " ")):
        words = own_words(line)
        command = " ".join(words[:2])
        if command not in commands:
            command = " ".join(words[:1])
        if not command or command not in commands:
            continue

        switches = [name for flag in commands[command] if flag.stands_alone for name in flag.names]
        for word, following in zip(words, [*words[1:], "1"], strict=True):
            if not re.match(r"--?[a-zA-Z]", word):
                continue
            if word in switches or "=" in word:
                yield flag_offer(command, word, Acceptance.UNKNOWN)
            else:
                yield flag_offer(command, f"{word}={following}", Acceptance.UNKNOWN)


def own_words(line: str) -> list[str]:
    """Returns the words before another command begins."""
    try:
        words = shlex.split(line, comments=True)
    except ValueError:
        return []
    return list(takewhile(lambda word: word not in ("--", "|", "||", "&&", "&", ";"), words))


def file_offer(name: str, text: str, at_least: Acceptance) -> Offer:
    return Offer(name, ("check", "--format=json", "-"), text, at_least)


def settings(schema: Record) -> Iterator[Offer]:
    for place, pipeline in schema_examples.all_examples(schema):
        yield file_offer(f"manual/settings/{place}", json.dumps(pipeline), Acceptance.INVALID)


def examples(pages: dict[str, str]) -> Iterator[Offer]:
    """Yields each YAML block as it is, and as part of a pipeline. The release refuses those of other programs."""
    for path, page in pages.items():
        for number, block in enumerate(re.findall(r"^```yaml\n(.*?)^```", page, re.MULTILINE | re.DOTALL), start=1):
            name = f"manual/examples/{path}/{number}"
            yield file_offer(name, block, Acceptance.UNKNOWN)

            missing = [f"{key}: {value}\n" for key, value in FRAME.items() if not re.search(f"^{key}:", block, re.MULTILINE)]
            if missing:
                yield file_offer(f"{name}/completed", block + "".join(missing), Acceptance.UNKNOWN)


def ready_made(folder: Path) -> Iterator[Offer]:
    for path in sorted(folder.glob("*.yaml")):
        yield Offer(f"manual/pipelines/{path.stem}/init", ("init", path.stem))
        yield Offer(f"manual/pipelines/{path.stem}/check", ("check", "--format=json", str(path)), at_least=Acceptance.ACCEPTED)


def ask(binary: Path, offer: Offer) -> Reply:
    with tempfile.TemporaryDirectory(prefix="mcpp-compare-") as home:
        # An example may take a token or an address from a variable without a default.
        variables = dict.fromkeys(re.findall(r"\$\{(\w+)\}", offer.text), "https://example.invalid/a")
        done = subprocess.run(
            [binary, *offer.arguments],
            cwd=home,
            env=variables | answers.isolated_environment(home),
            input=offer.text,
            capture_output=True,
            encoding="utf-8",
            timeout=answers.PATIENCE,
            check=False,
        )

    if done.returncode == 0:
        return Reply(Acceptance.ACCEPTED, "")

    if offer.arguments[-1] == "--help" or not done.stdout.startswith("{"):
        is_known = bool(REFUSED_VALUE.search(done.stderr))
        return Reply(Acceptance.INVALID if is_known else Acceptance.UNKNOWN, done.stderr)

    findings = [finding for file in json.loads(done.stdout)["files"] for finding in file["findings"]]
    errors = [finding["message"] for finding in findings if finding["severity"] == "error"]
    is_known = not any(map(UNKNOWN_SETTING.search, errors))
    return Reply(Acceptance.INVALID if is_known else Acceptance.UNKNOWN, "; ".join(errors))


def shortfall(offer: Offer, reply: Reply, release: Path) -> list[Difference]:
    """Returns the difference if the working copy's reply is less than the manual or the release promises."""
    if reply.acceptance is Acceptance.ACCEPTED:
        return []

    promised = max(offer.at_least, ask(release, offer).acceptance)
    if reply.acceptance >= promised:
        return []
    return [Difference(Place(key="acceptance"), promised.name.lower(), reply.acceptance.name.lower())]


def check_refusals(binary: Path) -> None:
    """Fails unless made-up names count as unknown. With reworded messages, a removed setting would otherwise pass."""
    offers = [flag_offer("logs", "--made-up=1", Acceptance.UNKNOWN)]
    for console in ("{ made_up: 1 }", "{ color: made_up }", "{ color: [] }"):
        pipeline = f"sources: {FRAME['sources']}\nsinks: {{ out: {{ console: {console} }} }}\n"
        offers.append(file_offer(f"console: {console}", pipeline, Acceptance.UNKNOWN))

    for offer in offers:
        reply = ask(binary, offer)
        if reply.acceptance is not Acceptance.UNKNOWN:
            raise ManualError(f"cannot recognise the refusal of {offer.name}: {reply.messages!r}; adapt tests/compare/manual.py")
