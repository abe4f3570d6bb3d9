"""Runs the workloads, verifies their output and prints their figures. See whole.sh."""

import argparse
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import everyday
import fluent_bit
import forwarding
from measure import (
    DATA,
    HERE,
    MCPP,
    TARGET,
    Environment,
    Figures,
    Run,
    Truth,
    Wrong,
    counting_server,
    expect,
    free_port,
    kafka_topic,
    measured,
    medians,
    parse_size,
    received,
)

# Goals in MB per CPU-second, for a machine whose yardstick is 908.
GOALS = {"W1": 2000, "W2a": 1000, "W2b": 800, "W3": 2000, "W3-metrics": 2000, "W4": 700}
# Workloads without a goal show the cost of checkpoints and of other destinations.
THROUGHPUT = [*GOALS, "W2a-set", "W2b-parallel", "W3-parallel", "W4-unsaved", "W4-bulk", "W4-kafka"]
WORKS = [*forwarding.WORKS, *THROUGHPUT, *everyday.WORKS]
PEERS = ["fluent-bit", "kcat"]
YARDSTICK = 908
# MiB of peak memory.
MEMORY = 40
# The workloads and hashes of the output files that were right.
VERIFIED: set[tuple[str, bytes]] = set()


def main() -> None:
    args = arguments()
    DATA.mkdir(exist_ok=True)
    source, truth = "", {}
    if set(args.works) - set(forwarding.WORKS):
        source = os.path.abspath(args.input or data(args.size))
        with open(source + ".truth.json") as file:
            truth = json.load(file)
        read_once(source)
    unit = yardstick(source, truth, args.runs) if set(args.works) & set(THROUGHPUT) else YARDSTICK
    failed = False
    for work in args.works:
        try:
            met = True
            if work in forwarding.WORKS:
                forwarding.report(work, forwarding.generate(args.size), args.runs, args.beside)
            elif work in everyday.WORKS:
                met = report_everyday(work, source, args.runs)
            else:
                met = report_throughput(work, source, truth, unit, args)
            failed |= args.strict and not met
        except Wrong as wrong:
            print(f"{work} is wrong: {wrong}", flush=True)
            failed = True
    sys.exit(1 if failed else 0)


def yardstick(source: str, truth: Truth, runs: int) -> float:
    """Prints the yardstick and returns its MB per CPU-second."""
    size = os.path.getsize(source) / 1e6
    limits = os.path.join(TARGET, "limits", "release", "limits")
    figures = measured([limits, source], {}, runs, lambda text: expect("lines", text.split()[1], truth["lines"]))
    show("yardstick", "serde_json-struct", size, figures)
    return size / figures.cpu


def report_throughput(work: str, source: str, truth: Truth, unit: float, args: argparse.Namespace) -> bool:
    """Prints the figures of mcpp and the peer, and returns whether the goal is met."""
    size = os.path.getsize(source) / 1e6
    builds = [MCPP, *(other for other in args.beside if other not in PEERS)]
    programs = [partial(run, build, work, source, truth) for build in builds]
    names = [os.path.basename(build) for build in builds]
    if "fluent-bit" in args.beside and work in fluent_bit.WORKS:
        programs.append(partial(fluent_bit.run, work, source, truth))
        names.append("fluent-bit")
    # The programs take turns, so that a change in the machine's load affects all alike.
    rounds = [[program() for program in programs] for _ in range(args.runs)]
    figures, *peers = map(medians, zip(*rounds, strict=True))
    goal = GOALS.get(work, 0) * unit / YARDSTICK
    met = not goal or (size / figures.cpu >= goal and figures.memory <= MEMORY)
    show(work, "mcpp", size, figures, verdict(f"{goal:.0f}", met) if goal else "")
    for name, peer in zip(names[1:], peers, strict=True):
        show(work, name, size, peer, f"{peer.cpu / figures.cpu:.2f} times the CPU of mcpp")
    return met


def report_everyday(work: str, source: str, runs: int) -> bool:
    """Prints the figures of each case, and returns whether all goals are met."""
    all_met = True
    with tempfile.TemporaryDirectory(dir=DATA) as scratch:
        setup = everyday.Setup(Path(source), Path(scratch), runs)
        for case, (cpu, wall, memory), goal, met in everyday.WORKS[work](setup):
            note = verdict(goal, met) if goal else ""
            print(f"{work} {case} {wall:.2f} s {cpu:.2f} CPU-s {memory:.0f} MiB {note}".rstrip(), flush=True)
            all_met &= met
    return all_met


def verdict(goal: str, met: bool) -> str:
    return f"goal {goal} {'met' if met else 'MISSED'}"


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/whole.sh")
    parser.add_argument("works", nargs="*", metavar="WORK", help=f"{' '.join(WORKS)}; all by default")
    parser.add_argument("--input", metavar="FILE", help="a json-file log with FILE.truth.json beside it")
    parser.add_argument("--size", type=parse_size, default="1GB", help="size of the generated data, 1GB by default")
    parser.add_argument("--runs", type=int, default=3, help="runs per workload; medians are shown")
    parser.add_argument("--strict", action="store_true", help="fail if a goal is missed")
    parser.add_argument("--beside", action="append", default=[], metavar="PROGRAM",
                        help=f"also run {', '.join(PEERS)} or the path of another build of mcpp; repeatable")
    args = parser.parse_intermixed_args()
    for other in args.beside:
        if other not in PEERS and os.sep not in other:
            parser.error(f"--beside: unknown program {other}; write {', '.join(PEERS)} or a path such as ./{other}")
        if not shutil.which(other):
            parser.error(f"--beside: cannot find {other}; install it, or add its directory to PATH")
    args.works = args.works or WORKS
    for work in args.works:
        if work not in WORKS:
            parser.error(f"unknown workload {work}; choose from {' '.join(WORKS)}")
    return args


def data(size: int) -> str:
    path = os.path.normpath(os.path.join(DATA, f"docker-{size // 10**6}MB.log"))
    if not os.path.exists(path + ".truth.json"):
        print(f"making {path}", file=sys.stderr, flush=True)
        subprocess.run([sys.executable, os.path.join(HERE, "gen.py"), "docker", path, str(size)], check=True,
                       stdout=subprocess.DEVNULL)
    return path


def read_once(path: str) -> None:
    """Loads the file into the page cache, so that the first run is not slower."""
    with open(path, "rb", buffering=0) as file:
        while file.read(1 << 20):
            pass


def run(build: str, work: str, source: str, truth: Truth) -> Figures:
    lanes = (os.cpu_count() or 1) if work.endswith("-parallel") else 1
    work = work.removesuffix("-parallel")
    command = [build, "run", os.path.join(HERE, work.lower().removesuffix("-unsaved") + ".yaml"), "--once"]
    output = os.path.join(DATA, work + ".ndjson")
    environment = {"INPUT": os.path.abspath(source), "OUTPUT": os.path.abspath(output), "LANES": str(lanes)}

    def check(text: str) -> None:
        if work == "W1":
            check_sums(text, truth)
        elif work == "W3":
            check_tools(text, truth)
        elif work == "W3-metrics":
            check_metrics(text, truth)
        else:
            # Equal files need no second check, which takes longer than the run.
            with open(output, "rb") as file:
                digest = hashlib.file_digest(file, "sha256").digest()
            if (work, digest) not in VERIFIED:
                check_kept(output, work.lower().removesuffix("-set"), truth)
                VERIFIED.add((work, digest))

    try:
        if work == "W4-kafka":
            return written(command, environment, truth)
        if work.startswith("W4"):
            return delivered(work, command, environment, truth)
        return measured(command, environment, 1, check)
    finally:
        if os.path.exists(output):
            os.remove(output)


def delivered(work: str, command: list[str], environment: Environment, truth: Truth) -> Figures:
    """Measures a run that sends to a counting server, starting without a checkpoint."""
    port = free_port()
    with counting_server(port), tempfile.TemporaryDirectory(dir=DATA) as positions:
        saving = [] if work == "W4-unsaved" else ["--data-dir", positions]
        figures = Run([*command, *saving], environment | {"URL": f"http://127.0.0.1:{port}/"}).wait()
        lines, sent, _ = received(port)
    expect("lines", lines, truth["lines"] * (2 if work == "W4-bulk" else 1))
    if sent < truth["stored_message_bytes"]:
        raise Wrong(f"{sent} bytes sent, but the messages alone have {truth['stored_message_bytes']}")
    return figures


def written(command: list[str], environment: Environment, truth: Truth) -> Figures:
    """Measures a run that sends to a new topic of the test Kafka broker."""
    with kafka_topic(truth["lines"]) as topic, tempfile.TemporaryDirectory(dir=DATA) as positions:
        return Run([*command, "--data-dir", positions], environment | topic).wait()


def check_sums(text: str, truth: Truth) -> None:
    words = text.split()
    if "events" not in words:
        raise Wrong(f"no totals in {text[-200:]!r}")
    words = words[words.index("events"):]
    found = dict(zip(words[::2], words[1::2], strict=False))
    for name, true in [("events", "lines"), ("with_time", "lines"), ("message_bytes", "stored_message_bytes"),
                       ("stdout", "stdout"), ("stderr", "stderr")]:
        expect(name, found.get(name), truth[true])


def check_kept(path: str, work: str, truth: Truth) -> None:
    lines = messages = 0
    levels = {"ERROR": 0, "WARN": 0}
    with open(path, "rb") as file:
        for line in file:
            event = json.loads(line)
            lines += 1
            messages += len(event["message"].encode())
            levels[event["level"]] += 1
    expect("lines", lines, truth[work + "_lines"])
    expect("bytes of messages", messages, truth[work + "_message_bytes"])
    if work == "w2a":
        expect("levels", levels, {level: truth["json_level"].get(level, 0) for level in levels})


def check_tools(text: str, truth: Truth) -> None:
    found = {}
    durations = 0
    for tool in json.loads(text[text.index("{"):])["tools"]:
        for what in ("calls", "errors", "durations"):
            if tool.get(what):
                found[what.removesuffix("s") + ":" + tool["tool"]] = tool[what]
        durations += tool.get("durations", 0)
        for name, true in truth["tool_durations"].get(tool["tool"], {}).items():
            # The histogram keeps two significant digits.
            if abs(tool.get(name, 0) - true) > 0.01 * true:
                raise Wrong(f"{tool['tool']}: {name} {tool.get(name)}, expected {true}")
    expect("tools", sorted(found.items()), sorted(truth["tool"].items()))
    expect("durations", durations, truth["durations"])


def check_metrics(text: str, truth: Truth) -> None:
    # Intermediate totals may be printed too; use the last ones.
    found = {}
    for line in text.splitlines():
        event = json.loads(line) if line.startswith("{") else {}
        for what, metric in [("call", "mcp_tool_calls_total"), ("error", "mcp_tool_errors_total"),
                             ("duration", "mcp_tool_duration_seconds_count")]:
            if event.get(metric):
                found[what + ":" + event["tool"]] = int(event[metric])
        for name, true in truth["tool_durations"].get(event.get("tool"), {}).items():
            quantile = event.get("mcp_tool_duration_seconds_" + name.removesuffix("_ms"))
            # A native bucket is 9 % wide, or twice that if the values are widely spread.
            if quantile is not None and abs(quantile * 1000 - true) > 0.1 * true:
                raise Wrong(f"{event['tool']}: {name} {quantile * 1000}, expected {true}")
    expect("tools", sorted(found.items()), sorted(truth["tool"].items()))
    durations = [count for what, count in found.items() if what.startswith("duration:")]
    expect("durations", sum(durations), truth["durations"])


def show(work: str, who: str, size: float, figures: Figures, note: str = "") -> None:
    cpu, wall, memory = figures
    print(f"{work} {who} {size / cpu:.0f} MB/CPU-s {size / wall:.0f} MB/s {memory:.0f} MiB {note}".rstrip(), flush=True)


if __name__ == "__main__":
    main()
