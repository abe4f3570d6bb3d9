"""Runs packaging/kubernetes on a real kubelet."""

import json
import os
import re
import shutil
import signal
from collections import Counter
from pathlib import Path

from harness import ROOT, ClusterCase, Sink, report, run, scrape, until

# Writes numbered lines, of which every tenth is a tool call. The file `exit` restarts the container; `stop` ends the log.
WRITER = """
n=$(cat /state/count 2>/dev/null || echo 0)
echo "INFO login password=hunter2"
until [ -e /state/stop ]; do
    for _ in 1 2 3 4 5 6 7 8 9; do n=$((n + 1)); echo "INFO line $n"; done
    n=$((n + 1)); echo "level=info msg=\\"line $n\\" tool=search duration_ms=250"
    echo $n >/state/count
    if [ -e /state/exit ]; then rm /state/exit; exit 1; fi
    sleep 0.05
done
echo "INFO total $n"
exec sleep 3600
"""


def writer_file(name: str) -> Path:
    return next(Path("/var/lib/kubelet/pods").glob("*/volumes/kubernetes.io~empty-dir/state")) / name


def rotations() -> set[str]:
    """The names of the writer's rotated files, compressed or not."""
    files = Path("/var/log/pods").glob("default_writer_*/writer/*.log.*")
    return {file.name.removesuffix(".gz").removesuffix(".tmp") for file in files}


def await_rotations() -> None:
    """Waits until the kubelet has compressed the current file and its successor."""
    before = rotations()
    until("three rotations", lambda: len(rotations() - before) >= 3)


def restart_writer() -> None:
    def logs() -> set[Path]:
        return set(Path("/var/log/pods").glob("default_writer_*/writer/*.log"))

    before = logs()
    writer_file("exit").touch()
    until("the log of the writer's next container", lambda: logs() - before)


def agent(*arguments: str) -> str:
    return run("kubectl", "--namespace", "mcpp", *arguments)


def agent_pid() -> int:
    return int(run("pgrep", "--exact", "mcpp"))


def tool_calls() -> float:
    address = agent("get", "pods", "--output", "jsonpath={.items[0].status.podIP}")
    labels = {"deployment": "writer", "tool": "search", "io_kubernetes_pod_namespace": "default"}
    return scrape(f"{address}:9598", "mcp_tool_calls_total", **labels)


class DaemonSet(ClusterCase):
    def build_images(self) -> list[str]:
        return [self.build_mcpp_image()]

    def install(self, sink: Sink) -> None:
        """Applies the shipped manifests with the two edits that the manual asks for."""
        manifests = shutil.copytree(ROOT / "packaging/kubernetes", self.dir / "manifests")
        text = (manifests / "kustomization.yaml").read_text()
        name, tag = self.image("mcpp").split(":")
        for key, value in (("newName: ", name), ("newTag: ", f'"{tag}"'), ("- LOGS_URL=", sink.url)):
            text, count = re.subn(rf"{key}\S+", key + value, text)
            self.assertEqual(count, 1, key)
        (manifests / "kustomization.yaml").write_text(text)
        run("kubectl", "apply", "--validate=strict", "--warnings-as-errors", "--kustomize", manifests)
        agent("rollout", "status", "daemonset/mcpp")

    def start_writer(self) -> None:
        container = {
            "name": "writer",
            "image": self.image("pause"),
            "command": ["sh", "-c", WRITER],
            "volumeMounts": [{"name": "state", "mountPath": "/state"}],
        }
        spec = {"containers": [container], "volumes": [{"name": "state", "emptyDir": {}}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer", "labels": {"team": "a"}}, "spec": spec}
        run("kubectl", "apply", "--filename", "-", stdin=json.dumps(pod))

    def assert_complete(self, sink: Sink, phase: str) -> None:
        """Waits for every line that the writer has written so far."""
        last = int(until("the writer's count", lambda: writer_file("count").read_text()))
        until(f"line {last} {phase}", lambda: max(sink.numbers(), default=0) >= last)
        try:
            until("earlier lines", lambda: set(range(1, last + 1)) <= set(sink.numbers()), patience=120)
        except AssertionError:
            missing = sorted(set(range(1, last + 1)) - set(sink.numbers()))
            self.fail(f"{len(missing)} lines from {missing[0]} to {missing[-1]} are lost {phase}")

    def test_no_line_is_lost_across_rotations_and_restarts(self) -> None:
        self.in_cluster(self.forward_across_rotations_and_restarts)

    def forward_across_rotations_and_restarts(self) -> None:
        sink = self.enterContext(Sink())
        self.addCleanup(sink.shutdown)
        self.start_writer()
        await_rotations()
        self.install(sink)
        self.assert_complete(sink, "from the backlog")

        status = Path(f"/proc/{agent_pid()}/status").read_text()
        for line in ("CapEff:\t0000000000000000", "NoNewPrivs:\t1", "Seccomp:\t2"):
            self.assertIn(line, status)

        await_rotations()
        restart_writer()
        await_rotations()
        self.assert_complete(sink, "after the writer's restart")

        # The DaemonSet replaces a deleted pod at once. A selector that matches no node keeps it deleted.
        patch = ("patch", "daemonset/mcpp", "--patch")
        agent(*patch, '{"spec": {"template": {"spec": {"nodeSelector": {"absent": "true"}}}}}')
        until("the deletion of mcpp's pod", lambda: not agent("get", "pods", "--output", "name"))
        await_rotations()
        restart_writer()
        await_rotations()
        agent(*patch, '{"spec": {"template": {"spec": {"nodeSelector": {"absent": null}}}}}')
        self.assert_complete(sink, "after the deletion of mcpp's pod")
        self.assertEqual([number for number, count in Counter(sink.numbers()).items() if count > 1], [])

        # The kubelet restarts a killed container at once. Freezing the process first extends the downtime.
        pid = agent_pid()
        os.kill(pid, signal.SIGSTOP)
        await_rotations()
        os.kill(pid, signal.SIGKILL)
        self.assert_complete(sink, "after the kill")

        writer_file("stop").touch()
        total = until("the last line", lambda: sink.numbers("total"))[0]
        until("all lines", lambda: set(sink.numbers()) == set(range(1, total + 1)))
        until(f"{total // 10} calls in the metrics", lambda: tool_calls() >= total // 10)
        self.assertEqual(tool_calls(), total // 10)

        origins = {(one["deployment"], one["node"], one["labels"]["team"], one["image"]) for one in sink.events}
        self.assertEqual(origins, {("writer", "node-1", "a", self.image("pause"))}, "mcpp must not read its own log")
        others = {event["message"] for event in sink.events if not event["message"].startswith(("line ", "total "))}
        self.assertEqual(others, {"login password=*******"})
        report(f"{total} lines, {len(sink.numbers()) - total} resent after the kill, {total // 10} calls")
