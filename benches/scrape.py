"""Measures scrape time. See scrape.sh."""

import argparse
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

from measure import MCPP

HERE = os.path.dirname(os.path.abspath(__file__))
# Milliseconds.
GOAL = 50

PIPELINE = """
sources: {{ log: {{ file: {{ paths: ["{log}"] }} }} }}
stages: [ {{ parse: json }} ]
sinks:
  scrape:
    stages: [ {{ metrics: {{ tools: false, max_series: 1000000, own: [ {metric} ] }} }} ]
    prometheus: {{ listen: "127.0.0.1:{port}" }}
"""
METRICS = {
    "counters": ("{ counter: requests_total, labels: user }", 1),
    # 17 buckets, +Inf, sum and count.
    "histograms": ("{ histogram: took_seconds, field: took, labels: user }", 20),
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="benches/scrape.sh")
    parser.add_argument("--series", type=int, default=10_000, help="series of each kind, 10000 by default")
    parser.add_argument("--runs", type=int, default=20, help="scrapes; their median is shown")
    parser.add_argument("--strict", action="store_true", help=f"fail if a median is above {GOAL} ms")
    args = parser.parse_args()
    slow = False
    for kind, (metric, lines) in METRICS.items():
        times, size = measure(metric, args.series // lines, args.series, args.runs)
        median = statistics.median(times) * 1000
        slow |= median > GOAL
        print(f"{args.series} series of {kind}: {median:.1f} ms, {max(times) * 1000:.1f} ms max, {size / 1e6:.2f} MB", flush=True)
    sys.exit(1 if args.strict and slow else 0)


def measure(metric: str, users: int, series: int, runs: int) -> tuple[list[float], int]:
    with tempfile.TemporaryDirectory() as folder, socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
        free.close()
        log, pipeline = os.path.join(folder, "in.log"), os.path.join(folder, "scrape.yaml")
        with open(log, "w") as file:
            file.writelines(f'{{"message":"m","user":"user-{user % users}","took":{user % 7 / 10}}}\n' for user in range(users * 3))
        with open(pipeline, "w") as file:
            file.write(PIPELINE.format(log=log, metric=metric, port=port))
        command = [MCPP, "run", pipeline, "--data-dir", os.path.join(folder, "data")]
        process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        try:
            for _ in range(300):
                text = scrape(port)[1]
                if sum(1 for line in text.splitlines() if b"user-" in line) >= series:
                    break
                time.sleep(0.1)
            else:
                sys.exit(f"timed out waiting for {series} series")
            found = [scrape(port) for _ in range(runs)]
            return [seconds for seconds, _ in found], len(found[0][1])
        finally:
            process.terminate()
            process.wait()


def scrape(port: int) -> tuple[float, bytes]:
    """Returns the scrape's duration and body; empty if the server is not up yet."""
    began = time.monotonic()
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as answer:
            text = answer.read()
    except OSError:
        return 0, b""
    return time.monotonic() - began, text


main()
