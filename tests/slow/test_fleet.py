"""Runs the shipped Kafka pipelines: 20 agents on generated node logs, aggregators that count, and one that alerts."""

import os
import subprocess
import threading
import time
from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

from harness import MCPP, ROOT, Case, Sink, free_port, report, scrape, until

NODES, PARTITIONS = 20, 12
WORKLOADS = [
    (space, name)
    for space in ("prod", "staging")
    for name in ("github", "jira", "files", "search", "mail", "wiki", "db", "ci")
]
# Calls per second of each workload's pod on each node.
RATE = 4
METRICS = ("mcp_tool_calls_total", "mcp_tool_errors_total")

Counts = Counter[tuple[str, str, str]]


class Nodes:
    """Appends calls to the log of one pod per node and workload. One call in fifty fails, or all of a broken workload."""

    def __init__(self, root: Path) -> None:
        self.logs = {
            (node, space, name): root / f"node-{node}/{space}_{name}-{node}_uid-{node}/server/0.log"
            for node in range(NODES)
            for space, name in WORKLOADS
        }
        for path in self.logs.values():
            path.parent.mkdir(parents=True)
        self.truth: Counts = Counter()
        self.broken: tuple[str, str] | None = None
        self.rounds = 0
        self.pause = threading.Lock()
        self.has_ended = threading.Event()

    def write(self) -> None:
        while not self.has_ended.wait(1 / RATE):
            with self.pause:
                self.rounds += 1
                now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
                for (node, space, name), path in self.logs.items():
                    fails = (space, name) == self.broken or (self.rounds + node) % 50 == 0
                    line = (
                        "ERROR Tool 'query' failed after 9ms: no index" if fails else "INFO Tool 'query' completed in 25ms"
                    )
                    with path.open("a") as log:
                        log.write(f"{now} stderr F {line}\n")
                    self.truth.update((metric, space, name) for metric in METRICS[: 1 + fails])


def peak_memory(process: subprocess.Popen[bytes]) -> int:
    """In MiB."""
    return int(Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2].split()[0]) >> 10


class Fleet(Case):
    def run_pipeline(self, pipeline: str, name: str, *flags: str, **variables: str) -> subprocess.Popen[bytes]:
        command = (MCPP, "run", ROOT / f"pipelines/kafka-{pipeline}.yaml", "--data-dir", self.dir / "data" / name, *flags)
        return self.launch(
            *command, env={"KAFKA": self.broker, **variables}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )

    def start_counter(self, number: int) -> subprocess.Popen[bytes]:
        address = self.addresses.setdefault(number, f"127.0.0.1:{free_port()}")
        return self.run_pipeline("metrics", f"aggregator-{number}", LISTEN=address)

    def calls_of(self, number: int) -> float:
        return scrape(self.addresses[number], METRICS[0])

    def excess(self, nodes: Nodes) -> Counts:
        """Waits until the sums of all aggregators have reached the truth, and returns by how much they exceed it."""

        def count() -> Counts:
            return Counter(
                {
                    (metric, space, name): int(
                        sum(scrape(one, metric, namespace=space, deployment=name) for one in self.addresses.values())
                    )
                    for metric, space, name in nodes.truth
                }
            )

        with nodes.pause:
            until("all calls", lambda: not nodes.truth - count(), describe=lambda: str(nodes.truth - count()))
            time.sleep(3)
            all_calls = sum(self.calls_of(number) for number in self.addresses)
            self.assertEqual(
                all_calls, sum(value for key, value in count().items() if key[0] == METRICS[0]), "a series has no workload"
            )
            return count() - nodes.truth

    def test_calls_are_counted_and_one_outage_pages_once(self) -> None:
        self.broker = self.start_kafka("mcp-logs", PARTITIONS)
        self.addresses: dict[int, str] = {}
        nodes, pager = Nodes(self.dir / "nodes"), self.enterContext(Sink())
        self.addCleanup(pager.shutdown)
        self.pager = pager.url
        agents = [
            self.run_pipeline("agent", f"agent-{n}", LOGS=f"{self.dir}/nodes/node-{n}/*/*/*.log") for n in range(NODES)
        ]
        counters = [self.start_counter(number) for number in range(3)]
        alerts = self.run_pipeline("alerts", "alerts", WEBHOOK=pager.url)
        writer = threading.Thread(target=nodes.write)
        writer.start()
        self.addCleanup(writer.join)
        self.addCleanup(nodes.has_ended.set)
        time.sleep(60)
        self.assertEqual(self.excess(nodes), {})

        nodes.broken = ("prod", "github")
        until("the page", lambda: pager.events)
        counters.append(self.start_counter(3))
        until("the rebalance", lambda: self.calls_of(3))
        self.assertEqual(self.excess(nodes), {}, "after an aggregator has joined")

        victim = max(self.addresses, key=self.calls_of)
        time.sleep(2)
        for process in (counters[victim], alerts):
            process.kill()
            process.wait()
        self.run_pipeline("alerts", "alerts", WEBHOOK=pager.url)
        # Its saved counters stand for the last values that Prometheus has scraped.
        self.start_counter(victim)
        # Its partitions move when its session has expired, and rules are evaluated meanwhile.
        time.sleep(60)
        excess = self.excess(nodes)
        self.assertLessEqual(max(excess.values(), default=0), 5 * NODES * RATE, "more than a few commit intervals")

        pages = [
            (one["status"], one["labels"]["namespace"], one["labels"]["deployment"])
            for event in pager.events
            for one in event["alerts"]
        ]
        self.assertEqual(pages, [("firing", "prod", "github")])
        totals = [sum(value for key, value in counts.items() if key[0] == METRICS[0]) for counts in (nodes.truth, excess)]
        report(f"{totals[0]} calls, {totals[1]} counted twice after the kill")
        nodes.has_ended.set()
        writer.join()
        report(f"an agent: {peak_memory(agents[0])} MiB; an aggregator: {peak_memory(counters[3])} MiB")
        self.report_capacity(sum(value for key, value in nodes.truth.items() if key[0] == METRICS[0]))

    def report_capacity(self, calls: int) -> None:
        """Lets one process of each kind read all lines as a backlog, through another topic."""
        for pipeline in ("agent", "metrics", "alerts"):
            variables = {
                "LOGS": f"{self.dir}/nodes/*/*/*/*.log",
                "TOPIC": "backlog",
                "GROUP": pipeline,
                "WEBHOOK": self.pager,
            }
            process = self.run_pipeline(
                pipeline, pipeline + "-backlog", "--once", LISTEN=f"127.0.0.1:{free_port()}", **variables
            )
            _, status, usage = os.wait4(process.pid, 0)
            self.assertEqual(status, 0, pipeline)
            report(
                f"{pipeline}: {calls / (usage.ru_utime + usage.ru_stime):.0f} lines per CPU-second, {usage.ru_maxrss >> 10} MiB"
            )
        for topic in ("mcp-logs", "backlog"):
            size = sum(file.stat().st_size for file in (self.dir / "kafka/data").glob(f"{topic}-*/*.log"))
            report(f"{topic}: {size / calls:.0f} bytes per line on the broker")
