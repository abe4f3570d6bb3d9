"""Runs the commands with `--backend kubernetes` against a real API server and kubelet."""

import json
import os
import re
import signal
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import MCPP, ClusterCase, dashboard_api, report, run, until
from workloads import (
    IDLE,
    Manifest,
    apply,
    await_ready,
    calls,
    get,
    kubectl,
    namespace,
    shell,
    user,
    workload,
)

TRUTH = Path("/var/lib/truth")


def probe(script: str) -> Manifest:
    return {"exec": {"command": ["sh", "-c", script]}, "periodSeconds": 2}


def broken_workloads() -> list[tuple[Manifest, str, str]]:
    """Workloads, each with its health and a part of the reason."""
    scratch = {"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "missing"}}]}
    cases: list[tuple[str, Manifest, dict[str, Any], str]] = [
        ("crash", shell("exit 3"), {}, "crash loop"),
        ("memory", shell("exec tail /dev/zero", resources={"limits": {"memory": "32Mi"}}), {}, "out of memory"),
        ("image", shell(IDLE, image="localhost/none:1", imagePullPolicy="Never"), {}, "ErrImageNeverPull"),
        ("secret", shell(IDLE, envFrom=[{"secretRef": {"name": "token"}}]), {}, 'secret "token" not found'),
        ("command", shell("", command=["/missing"]), {}, "no such file"),
        ("volume", shell(IDLE), scratch, "is pending: .*persistentvolumeclaim"),
        ("readiness", shell(IDLE, readinessProbe=probe("echo database down; exit 1")), {}, "database down"),
        ("liveness", shell(IDLE, livenessProbe=probe("echo stuck; exit 1")), {}, "Liveness probe failed: stuck"),
        ("account", shell(IDLE), {"serviceAccountName": "missing"}, "has no pod; .*service account"),
        ("init", shell(IDLE), {"initContainers": [shell("exit 2", "migrate")]}, "init container migrate"),
    ]
    return [(workload(f"broken/{name}", one, **pod), "critical", why) for name, one, pod, why in cases] + [
        (workload("broken/zero", shell(IDLE), replicas=0), "unknown", "scaled to 0"),
        (workload("broken/job", shell("true"), kind="Job"), "unknown", "finished"),
    ]


class Commands(ClusterCase):
    def build_images(self) -> list[str]:
        return [self.build_server_image(), self.build_mcpp_image()]

    def test_each_command_runs_under_its_role(self) -> None:
        self.in_cluster(self.run_commands)

    def attempt(self, config: Path, *arguments: object) -> subprocess.CompletedProcess[str]:
        words = [MCPP, *map(str, arguments), "--kubeconfig", str(config)]
        return subprocess.run(words, env=self.env, capture_output=True, text=True, check=False)

    def read(self, config: Path, *arguments: object) -> Any:
        return json.loads(self.mcpp(*arguments, "--format", "json", "--kubeconfig", config))

    def run_commands(self) -> None:
        server = {"name": "server", "image": self.image("server"), "ports": [{"containerPort": 8000}]}
        service = {"selector": {"app": "real"}, "ports": [{"port": 8000}]}
        apply(
            *map(namespace, ("prod", "staging", "broken")),
            workload("prod/github", shell(calls(5, 0)), replicas=2),
            workload("staging/github", shell(calls(1, 1)), shell(calls(1, 1), "sidecar")),
            workload("prod/real", server | {"readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1}}),
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "real", "namespace": "prod"}, "spec": service},
            *(manifest for manifest, _, _ in broken_workloads()),
        )
        await_ready("prod/github", "staging/github", "prod/real")
        viewer, editor = user(self.dir, "viewer", "view"), user(self.dir, "editor", "edit", "prod")
        self.check_equal_names(viewer)
        self.check_permissions(viewer, editor)
        self.check_relay_patch(editor)
        self.check_causes(viewer)
        self.check_monitor(viewer)
        self.check_page(viewer)

    def check_equal_names(self, viewer: Path) -> None:
        def by_namespace(rows: list[Any], *keys: str) -> dict[str, list[object]]:
            return {row["namespace"]: [row[key] for key in keys] for row in rows}

        expected = {"prod": [10, 0], "staging": [2, 1]}
        rows = self.read(viewer, "status", "github")["deployments"]
        self.assertEqual(by_namespace([row | row["tool_calls"] for row in rows], "calls", "errors"), expected)
        rows = self.read(viewer, "metrics", "github")["deployments"]
        self.assertEqual(by_namespace(rows, "tool_calls", "tool_errors"), expected)
        rows = self.read(viewer, "doctor", "github")["deployments"]
        self.assertEqual({row["namespace"]: [row[key]["count"] for key in ("calls", "errors")] for row in rows}, expected)
        rows = self.read(viewer, "analyze", "github")["deployments"]
        self.assertEqual({row["deployment"]: row["calls"] for row in rows}, {"prod/github": 10, "staging/github": 2})
        self.assertEqual(
            by_namespace(self.read(viewer, "list", "github"), "status"), {"prod": ["2/2 ready"], "staging": ["1/1 ready"]}
        )
        [tool] = self.read(viewer, "analyze-performance", "staging/github")["tools"]
        self.assertEqual(tool["measured_calls"], 2)
        errors = self.attempt(viewer, "logs", "github", "--filter", "ERROR").stdout
        self.assertEqual(re.findall(r"(\S+) +ERROR", errors), ["github/server", "github/sidecar"])
        self.assertIn("prod/github, staging/github", self.attempt(viewer, "tools", "github").stderr)

    def check_permissions(self, viewer: Path, editor: Path) -> None:
        refused = self.attempt(user(self.dir, "stranger"), "logs", "--all")
        self.assertEqual(refused.returncode, 1)
        self.assertRegex(refused.stderr, 'cannot list resource "pods".*the role `view` has it')
        refused = self.attempt(viewer, "tools", "real")
        self.assertEqual(refused.returncode, 1)
        self.assertRegex(refused.stderr, "pods/portforward.*the role `edit` has it")
        without_usage = self.attempt(viewer, "status", "real")
        self.assertEqual((without_usage.returncode, "CPU and memory are unknown" in without_usage.stderr), (0, True))

        narrowed = self.attempt(editor, "list", "--format", "json")
        self.assertEqual({row["namespace"] for row in json.loads(narrowed.stdout)}, {"prod"})
        self.assertIn("using prod;", narrowed.stderr)
        self.assertEqual(len(self.read(editor, "tools", "real")["tools"]), 4)
        self.assertEqual(self.read(editor, "status", "real", "--probe")["probe"]["tools"], 4)
        [tool] = self.read(editor, "benchmark", "real", "--tool", "who", "--duration", "1s")["tools"]
        self.assertEqual((tool["calls"] > 0, tool["failures"]), (True, 0))
        admin = Path(os.environ["KUBECONFIG"])
        until("the kubelet's figures", lambda: self.read(admin, "status", "real")["container"].get("memory_usage"))

    def check_relay_patch(self, editor: Path) -> None:
        fix = self.read(editor, "doctor", "real")["deployments"][0]["fixes"][0]
        run("sh", "-ec", re.sub(r"mcpp:[\d.]+", self.image("mcpp"), fix["paste"]))
        await_ready("prod/real")
        self.assertEqual(get("--namespace", "prod", "service", "real")["spec"]["ports"][0]["targetPort"], 18000)
        until("the old pod's end", lambda: len(get("--namespace", "prod", "pods", "--selector", "app=real")["items"]) == 1)
        # The tool is slow, so that the kubelet does not rotate the relay's log.
        [tool] = self.read(editor, "benchmark", "real", "--tool", "burn", "--duration", "1s", "--concurrency", 1)["tools"]
        [after] = self.read(editor, "doctor", "real")["deployments"]
        self.assertEqual((after["calls"]["count"], after["clients"]["get_through"]), (tool["calls"], True))

    def check_causes(self, viewer: Path) -> None:
        unseen = {manifest["metadata"]["name"]: (health, why) for manifest, health, why in broken_workloads()}

        def has_seen_all() -> bool:
            for row in self.read(viewer, "status", "--namespace", "broken")["deployments"]:
                health, why = unseen.get(row["deployment_id"], ("", ""))
                if row["status"]["health"] == health and re.search(why, "; ".join(row["status"]["reasons"])):
                    del unseen[row["deployment_id"]]
            return not unseen

        until("the causes", has_seen_all, describe=lambda: str(unseen))

    def check_monitor(self, viewer: Path) -> None:
        """Each broken workload fires, and the dashboard lists it."""
        data = self.dir / "monitor"
        self.launch(MCPP, "monitor", "--kubeconfig", viewer, "--data-dir", data, stdout=subprocess.DEVNULL)
        broken = {manifest["metadata"]["name"] for manifest, health, _ in broken_workloads() if health == "critical"}

        def firing() -> set[str]:
            done = subprocess.run(
                [MCPP, "alerts", "--format", "json", "--data-dir", data], capture_output=True, check=False
            )
            alerts = json.loads(done.stdout or "{}").get("alerts", [])
            return {
                one["labels"]["deployment"]
                for one in alerts
                if one["state"] == "firing" and one["labels"]["namespace"] == "broken"
            }

        until("an alert for each broken workload", lambda: firing() == broken, describe=lambda: str(broken ^ firing()))
        screen = self.write("screen", "")
        line = f"stty rows 50 cols 200; exec {MCPP} dashboard --kubeconfig {viewer} --data-dir {data}"
        dashboard = self.launch(
            "script", "-qfc", line, screen, env={"TERM": "xterm"}, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
        )
        until(
            "the dashboard",
            lambda: all(name in screen.read_text(errors="replace") for name in ("broken/image", "staging/github")),
        )
        dashboard.communicate(b"q")

    def check_page(self, viewer: Path) -> None:
        output = self.write("page", "")
        with output.open("w") as file:
            self.launch(MCPP, "dashboard", "--web", 0, "--kubeconfig", viewer, "--data-dir", self.dir / "web", stderr=file)
        request = dashboard_api(output)
        until("the calls", lambda: request("servers/prod%2Fgithub").get("row", {}).get("calls") == 10)
        self.assertEqual(len(request("servers/prod%2Fgithub")["replicas"]), 2)
        self.assertEqual(request("servers/broken%2Fimage")["row"]["state"], "DOWN")
        self.assertEqual(len(request("lines?server=staging/github&q=tool.call")["lines"]), 2)
        self.assertEqual(request("report?server=github")["data"]["report"]["tools"], self.read(viewer, "analyze", "github")["tools"])


def writer(scoped_name: str, rounds: int, lines: int, end: str = "", **settings: Any) -> Manifest:
    """A workload that writes numbered lines ten times a second, and notes each run's last number on the node."""
    script = f"""
    run=$POD-$RANDOM$RANDOM n=0; trap exit TERM
    for _ in $(seq {rounds}); do
        seq $((n + 1)) $((n + {lines})) | sed "s/^/INFO $run /"; n=$((n + {lines})); echo $n >/truth/.$run; mv /truth/.$run /truth/$run
        sleep 0.1; [ ! -e /truth/.stop ] || break
    done
    {end}"""
    volume = {"name": "truth", "hostPath": {"path": str(TRUTH)}}
    container = shell(script, volumeMounts=[{"name": "truth", "mountPath": "/truth"}])
    return workload(scoped_name, container, volumes=[volume], **settings)


@contextmanager
def stopped(program: str) -> Iterator[None]:
    """Keeps a program of the cluster down."""
    hold = Path(os.environ["CLUSTER_DIR"], f"{program}.hold")
    hold.touch()
    os.kill(int(run("pgrep", "--exact", program)), signal.SIGKILL)
    yield
    hold.unlink()


class Follower:
    """Reads the output of `logs --follow`."""

    def __init__(self, case: ClusterCase, *arguments: object) -> None:
        command = (MCPP, "logs", "--all", "--follow", "--events", "--tail", "all", "--format", "json", *arguments)
        self.process = case.launch(*command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        self.numbers: dict[str, list[int]] = defaultdict(list)
        self.gaps: list[str] = []
        self.is_reading = threading.Event()
        self.is_reading.set()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for event in map(json.loads, self.process.stdout or []):
            self.is_reading.wait()
            if event.get("event.kind") == "gap":
                self.gaps.append(event["pod"])
            elif "event.kind" not in event:
                name, number = event["message"].split()
                self.numbers[name].append(int(number))

    def missing(self) -> dict[str, int]:
        """The number of missing lines of each run that has some."""
        written = {path.name: int(path.read_text()) for path in TRUTH.glob("[a-z]*")}
        lacking = {name: len(set(range(1, last + 1)) - set(self.numbers[name])) for name, last in written.items()}
        return {name: count for name, count in lacking.items() if count}

    def unreported(self) -> dict[str, int]:
        return {name: count for name, count in self.missing().items() if name.rpartition("-")[0] not in self.gaps}

    def await_progress(self, workload: str, runs: int) -> None:
        """Waits for further lines of this many runs."""
        seen = {name: len(numbers) for name, numbers in self.numbers.items() if name.startswith(workload)}
        until(f"lines of {workload}", lambda: sum(len(self.numbers[name]) > seen[name] + 20 for name in seen) >= runs)

    def await_end(self) -> None:
        until("the last lines", lambda: not self.unreported(), 120, lambda: str(self.unreported()))


class Following(ClusterCase):
    def build_images(self) -> list[str]:
        return []

    def test_every_line_is_shown_once_or_is_in_a_gap(self) -> None:
        self.in_cluster(self.follow_through_trouble)

    def follow_through_trouble(self) -> None:
        TRUTH.mkdir()
        viewer = user(self.dir, "follower", "view")
        prompt, stalled, frozen, polling = (
            Follower(self, "--kubeconfig", viewer, *more) for more in ((), (), (), ("--max-streams", 1))
        )
        apply(
            writer("default/busy", 10**6, 100, IDLE),
            writer("default/rolled", 10**6, 1, IDLE, replicas=2),
            writer("default/crash", 5, 3, "exit 1"),
            writer("default/short", 1, 5, kind="Job", replicas=5),
        )
        await_ready("default/busy", "default/rolled")
        stalled.is_reading.clear()
        frozen.process.send_signal(signal.SIGSTOP)
        kubectl("rollout", "restart", "deployment/rolled")
        await_ready("default/rolled")
        until("three crashes", lambda: len(list(TRUTH.glob("crash-*"))) >= 3)
        stalled.is_reading.set()
        frozen.process.send_signal(signal.SIGCONT)
        kubectl("delete", "job/short")
        self.assertEqual([pod for pod in prompt.gaps if not pod.startswith("busy")], [])

        for program in ("kubelet", "kube-apiserver"):
            with stopped(program):
                time.sleep(8)
            prompt.await_progress("rolled", 2)
        kubectl("delete", "deployment/crash", "--cascade=foreground")
        (TRUTH / ".stop").touch()
        time.sleep(2)

        for name, one in {"prompt": prompt, "stalled": stalled, "frozen": frozen, "polling": polling}.items():
            one.await_end()
            for numbers in one.numbers.values():
                self.assertEqual(numbers, sorted(set(numbers)), f"the {name} follower repeats or reorders lines")
            report(
                f"{name}: {sum(map(len, one.numbers.values()))} lines, {sum(one.missing().values())} in {len(one.gaps)} gaps"
            )
        self.assertTrue(
            any(pod.startswith("busy") for pod in frozen.gaps), "the kubelet has rotated the frozen follower's file"
        )
