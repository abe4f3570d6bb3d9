"""Times printing and filtering a file in mcpp and its peers. See reading.sh."""

import argparse
import json
import random
import re
import shutil
from pathlib import Path

import pods
from measure import DATA, MCPP, PRINTED, Figures, Run, expect, medians, parse_size
from whole import data


def short_lines(count: int) -> tuple[str, int]:
    """Writes short JSON lines. Returns their path, and the number of warnings and errors."""
    path, serious = DATA / "short.log", 0
    with path.open("w") as file:
        for _, text in pods.records(random.Random(1), count):
            serious += '"WARN"' in text or '"ERROR"' in text
            print(text, file=file)
    return str(path), serious


def rare_word(log: str) -> tuple[str, int]:
    """The id of the log's first request, and the number of messages that have it."""

    def message(line: str) -> str:
        text = json.loads(line)["log"]
        return str(json.loads(text)["message"] if text.startswith("{") else text)

    with open(log) as file:
        word = next(found[1] for line in file if (found := re.search(r": request id=(\w+)", line)))
        return word, 1 + sum(word in line and word in message(line) for line in file)


def discarding(command: list[str]) -> Figures:
    return Run(["sh", "-c", 'exec "$@" >/dev/null', "sh", *command]).wait()


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/reading.sh")
    parser.add_argument("--size", type=parse_size, default="1GB", help="size of the Docker log; 1GB also means a million short lines")
    parser.add_argument("--runs", type=int, default=5, help="runs per program; medians are shown")
    args = parser.parse_args()
    DATA.mkdir(exist_ok=True)
    log, count = data(args.size), args.size // 1000
    levels = json.loads(Path(f"{log}.truth.json").read_text())["level"]
    (short, serious), (word, hits) = short_lines(count), rare_word(log)
    # Output with times has one more line, with the date.
    cases = [
        ("print short lines", [short], count + 1, ["hl", "-P", short]),
        ("--level warn", [short, "--level=warn"], serious + 1, ["hl", "-P", "--level=warn", short]),
        ("--filter ERROR|WARN", [log, "--filter=ERROR|WARN"], levels["ERROR"] + levels["WARN"] + 1, ["rg", "ERROR|WARN", log]),
        ("--filter a rare word", [log, f"--filter={word}"], hits + 1, ["rg", word, log]),
    ]
    print(f"{'work':<22}{'mcpp':>6}{'peer':>10}{'ratio':>7}")
    for name, flags, lines, peer in cases:
        own = [MCPP, "logs", "--quiet", "--utc", "--file", *flags]
        Run(own).wait()
        with PRINTED.open("rb") as printed:
            expect(f"lines of {name}", sum(1 for _ in printed), lines)
        turns = [[discarding(command) for command in (own, peer) if shutil.which(command[0])] for _ in range(args.runs)]
        cpu, *others = (medians(runs).cpu for runs in zip(*turns, strict=True))
        print(f"{name:<22}{cpu:>6.2f}" + "".join(f"{peer[0]:>5}{other:>5.2f}{cpu / other:>7.2f}" for other in others))


if __name__ == "__main__":
    main()
