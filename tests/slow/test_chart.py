"""Installs and upgrades packaging/helm, and runs Filebeat's files for Kubernetes, on a real kubelet."""

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any
from unittest import mock

from harness import MCPP, ClusterCase, Sink, free_port, run, scrape, until
from test_chart_templates import CHART, RELEASED_CHART
from workloads import (
    IDLE,
    apply,
    await_ready,
    calls,
    get,
    kubectl,
    namespace,
    shell,
    workload,
)

LONG_NAME = "a-server-whose-name-is-so-long-that-its-pods-lose-their-hash"


def pod_address(part: str, port: int) -> str:
    [pod] = get("--namespace", "mcpp", "pods", "--selector", f"app.kubernetes.io/component={part}")["items"]
    host = pod["status"]["podIP"]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def upgrade(*flags: object, chart: Path = CHART) -> str:
    return run("helm", "upgrade", "--install", "--wait", "--namespace", "mcpp", "mcpp", chart, *flags)


def change(values: str) -> str:
    return upgrade("--reset-then-reuse-values", "--set", values)


def volumes() -> dict[str, str]:
    """The volume of each pod that has a claim."""
    bound = {one["metadata"]["name"]: one["spec"]["volumeName"] for one in get("--namespace", "mcpp", "pvc")["items"]}
    return {
        pod["metadata"]["name"]: bound[volume["persistentVolumeClaim"]["claimName"]]
        for pod in get("--namespace", "mcpp", "pods")["items"]
        for volume in pod["spec"]["volumes"]
        if "persistentVolumeClaim" in volume
    }


class Chart(ClusterCase):
    def build_images(self) -> list[str]:
        return [self.build_mcpp_image()]

    def test_the_chart_is_installed_and_upgraded_to_kafka(self) -> None:
        self.in_cluster(self.install_and_upgrade)

    def values_file(self, **values: Any) -> Path:
        name, tag = self.image("mcpp").split(":")
        values = {
            "image": {"repository": name, "tag": tag},
            "sinks": {"logs": {"http": {"url": self.logs.url}}},
            "monitor": {"storage": "", "alerts": {"notifications": {"webhook": self.pager.url}}},
            **values,
        }
        return self.write("values.json", json.dumps(values))

    def helm(self, chart: Path = CHART, **values: Any) -> None:
        upgrade("--values", self.values_file(**values), chart=chart)

    def start_sinks(self) -> None:
        self.logs = self.enterContext(Sink())
        self.pager = self.enterContext(Sink())
        self.addCleanup(self.logs.shutdown)
        self.addCleanup(self.pager.shutdown)

    def may(self, part: str, *request: str) -> bool:
        words = ["kubectl", "auth", "can-i", "--as", f"system:serviceaccount:mcpp:mcpp-{part}", *request]
        return subprocess.run(words, capture_output=True, check=False).returncode == 0

    def pages(self) -> list[tuple[str, str, str]]:
        alerts = [one for event in self.pager.events for one in event["alerts"]]
        return sorted((one["labels"].get("namespace"), one["labels"].get("deployment"), one["status"]) for one in alerts)

    def install_and_upgrade(self) -> None:
        self.start_sinks()
        other = workload("prod/other", shell(calls(1, 0)))
        del other["spec"]["template"]["metadata"]["labels"]["mcpp.collect"]
        apply(
            *map(namespace, ("mcpp", "prod", "staging")),
            other,
            workload(f"prod/{LONG_NAME}", shell(calls(2, 0)), replicas=2),
        )
        self.helm()
        apply(workload("staging/crash", shell("exit 1")))
        until("four calls", lambda: scrape(pod_address("agent", 9598), "mcp_tool_calls_total", deployment=LONG_NAME) == 4)
        until("four events", lambda: len(self.logs.events) == 4)
        facts = {
            (one["deployment"], one["namespace"], one["node"], one["image"], one["labels"]["app"])
            for one in self.logs.events
        }
        self.assertEqual(facts, {(LONG_NAME, "prod", "node-1", os.environ["PAUSE_IMAGE"], LONG_NAME)})
        until("the page about the crash loop", self.pages)
        self.assertEqual(self.pages(), [("staging", "crash", "firing")])
        self.assertIn(
            "crash_loop",
            kubectl("--namespace", "mcpp", "exec", "mcpp-monitor-0", "--", "mcpp", "alerts", "--data-dir", "/var/lib/mcpp"),
        )
        for part in ("agent", "monitor"):
            for kind in ("deployments", "statefulsets", "daemonsets"):
                self.assertTrue(self.may(part, "watch", kind, "--all-namespaces"), (part, kind))
            for request in (
                ("get", "secrets"),
                ("create", "pods", "--subresource=exec"),
                ("get", "nodes", "--subresource=proxy"),
            ):
                self.assertFalse(self.may(part, *request), (part, request))
        kubectl("delete", "--namespace", "staging", "deployment/crash", "--cascade=foreground")

        broker = self.start_kafka("mcp-logs", 3)
        self.helm(
            kafka={"brokers": [broker]},
            aggregator={"replicas": 1, "storage": ""},
            select={"namespaces": ["prod", "staging"]},
        )
        self.assertEqual(
            [self.may("monitor", "list", "pods", "--namespace", name) for name in ("prod", "default")], [True, False]
        )
        self.assertFalse(self.may("monitor", "get", "pods", "--subresource=log", "--namespace", "prod"))
        self.pager.events.clear()
        apply(workload("prod/github", shell(calls(0, 4)), replicas=3), workload("staging/github", shell(calls(7, 0))))
        until(
            "all events, and none again",
            lambda: len(self.logs.events) == 4 + 12 + 7,
            describe=lambda: str(len(self.logs.events)),
        )
        aggregator, metric = pod_address("aggregator", 9598), "mcp_tool_calls_total"
        until("the calls in prod", lambda: scrape(aggregator, metric, deployment="github", namespace="prod") == 12)
        until("the calls in staging", lambda: scrape(aggregator, metric, deployment="github", namespace="staging") == 7)
        self.assertEqual({one["labels"]["app"] for one in self.logs.events[4:]}, {"github"})
        until("the page about the failing tool", self.pages)
        self.assertEqual(self.pages(), [("prod", "github", "firing")])
        run("helm", "uninstall", "--wait", "--namespace", "mcpp", "mcpp")

    def test_a_stopped_agent_pages_once(self) -> None:
        self.in_cluster(self.stop_agent)

    def stop_agent(self) -> None:
        """The server is its pod's second container, and only its Deployment gets the label."""
        self.start_sinks()
        server = workload("prod/shop", shell(IDLE, "mesh"), shell(calls(3, 0), "app"))
        del server["spec"]["template"]["metadata"]["labels"]["mcpp.collect"]
        apply(*map(namespace, ("mcpp", "prod")), server)
        alerts = {
            "evaluation_interval": "2s",
            "defaults": {"mcpp_blind": {"engine_for": "20s"}},
            "notifications": {"webhook": self.pager.url, "group_wait": "1s", "group_interval": "1s"},
        }
        self.helm(select={"namespaces": ["prod"]}, monitor={"storage": "", "alerts": alerts})
        kubectl("--namespace", "mcpp", "rollout", "status", "daemonset/mcpp-agent")
        kubectl("--namespace", "prod", "label", "deployment/shop", "mcpp.collect=true")
        until("three calls", lambda: scrape(pod_address("agent", 9598), "mcp_tool_calls_total") == 3)
        self.assertEqual(self.pages(), [])

        def restarts() -> int:
            [pod] = get("--namespace", "mcpp", "pods", "--selector", "app.kubernetes.io/component=agent")["items"]
            return int(pod["status"]["containerStatuses"][0]["restartCount"])

        kubectl("--namespace", "mcpp", "set", "env", "daemonset/mcpp-agent", "MCPP_API=nowhere")
        until("the page", self.pages)
        before = restarts()
        until("another crash", lambda: restarts() > before)
        kubectl("--namespace", "mcpp", "rollout", "undo", "daemonset/mcpp-agent")
        until("the end of the alert", lambda: len(self.pages()) > 1)

        pages = [(one["status"], one["labels"]["node"], one["labels"]["severity"]) for event in self.pager.events for one in event["alerts"]]
        self.assertEqual(pages, [("firing", "node-1", "critical"), ("resolved", "node-1", "critical")])

        apply(workload("prod/files", shell(IDLE), shell("sleep 3; exit 3", "auth")))
        until("the page about the sidecar", lambda: "container auth" in json.dumps(self.pager.events))
        until("four restarts", lambda: " 4 " in kubectl("--namespace", "prod", "get", "pods", "--selector", "app=files"))
        self.assertEqual(len(self.pager.events), 3, self.pager.events)

    def refusal(self, values: str) -> str:
        """The message of an upgrade that stops before it creates a revision."""
        history = run("helm", "history", "--namespace", "mcpp", "mcpp")
        with self.assertRaises(AssertionError) as caught:
            change(values)
        self.assertEqual(run("helm", "history", "--namespace", "mcpp", "mcpp"), history)
        return str(caught.exception)

    def change_with_remedy(self, values: str) -> None:
        message = self.refusal(values)
        commands = re.findall(r"^  (kubectl .*)", message, re.MULTILINE)
        self.assertTrue(commands, message)
        run("sh", "-ec", "\n".join(commands))
        change(values)

    def assert_each_line_arrives_once(self) -> None:
        last = int(kubectl("--namespace", "prod", "exec", "deployment/counter", "--", "tail", "-n1", "/count"))
        until(f"line {last + 1}", lambda: last + 1 in self.logs.numbers())
        numbers = sorted(self.logs.numbers())
        self.assertEqual(numbers, list(range(1, len(numbers) + 1)))

    def test_the_released_chart_upgrades_with_its_offsets_and_volumes(self) -> None:
        self.in_cluster(self.upgrade_released_chart)

    def upgrade_released_chart(self) -> None:
        self.start_sinks()
        counter = shell('while :; do n=$((n + 1)); echo $n >>/count; echo "line $n"; sleep 0.5; done')
        apply(*map(namespace, ("mcpp", "prod")), workload("prod/counter", counter), workload("prod/github", shell(calls(7, 0))))
        kafka = {"brokers": [self.start_kafka("mcp-logs", 3)]}
        self.helm(RELEASED_CHART, kafka=kafka, aggregator={"replicas": 1, "storage": "1.5Gi"})
        await_ready("prod/counter")
        self.assert_each_line_arrives_once()
        until("seven calls", lambda: scrape(pod_address("aggregator", 9598), "mcp_tool_calls_total") == 7)
        installed = volumes()
        self.assertEqual(list(installed), ["mcpp-aggregator-0"])

        self.assertIn('first set only kafka.readAs to ["unnamed","east"]', self.refusal("clusterName=east"))
        self.assertNotIn("WARNING", upgrade("--reset-then-reuse-values"))
        self.assert_each_line_arrives_once()
        self.assertEqual(volumes(), installed)
        self.assertEqual(scrape(pod_address("aggregator", 9598), "mcp_tool_calls_total"), 7)

        for names in ("unnamed", "unnamed,east", "east"):
            self.assertIn('would skip the records of "east"', self.refusal(f"clusterName=east,kafka.readAs={{{names}}}"))
        self.assertNotIn("WARNING", change("kafka.readAs={unnamed,east}"))
        self.assertIn('unread records of "unnamed"', self.refusal("clusterName=east,kafka.readAs={east}"))
        self.assertNotIn("WARNING", change("clusterName=east,monitor.storage=1Gi"))
        until("the cluster's name", lambda: self.logs.events[-1].get("cluster") == "east")
        self.assert_each_line_arrives_once()
        self.assertIn('first set only kafka.readAs to ["unnamed","east","west"]', self.refusal("clusterName=west,kafka.readAs={unnamed}"))
        installed["mcpp-monitor-0"] = volumes()["mcpp-monitor-0"]
        upgrade("--reset-then-reuse-values")

        for values in ("aggregator.storage=1Gi", "aggregator.storageClass=fast", "monitor.storage=500Mi"):
            self.assertIn("delete pvc", self.refusal(values))
        self.change_with_remedy("aggregator.storage=3Gi,monitor.storage=2Gi,monitor.storageClass=standard")
        self.assert_each_line_arrives_once()
        self.assertEqual(volumes(), installed)
        self.assertEqual(scrape(pod_address("aggregator", 9598), "mcp_tool_calls_total"), 7)

        # Without a data directory, only the group's offsets prevent a replay.
        self.change_with_remedy("aggregator.storage=,monitor.storage=")
        self.assert_each_line_arrives_once()
        self.assertEqual(volumes(), {})
        self.change_with_remedy("aggregator.storage=3Gi,monitor.storage=2Gi")
        self.assert_each_line_arrives_once()
        self.assertEqual(volumes(), installed)

        notes = upgrade("--dry-run=server", "--reset-then-reuse-values", "--set=kafka.readAs={east}")
        self.assertRegex(notes, 'WARNING: .* deliver the records of "east" again')

    def test_rendered_agents_wait_until_every_consumer_reads_their_name(self) -> None:
        self.in_cluster(self.name_rendered_chart)

    def name_rendered_chart(self) -> None:
        """Applies both values at once, and the agents first, as a tool may that sees no installed release."""
        self.start_sinks()
        counter = shell('while :; do n=$((n + 1)); echo $n >>/count; echo "line $n"; sleep 0.5; done')
        apply(*map(namespace, ("mcpp", "prod")), workload("prod/counter", counter))
        kafka = {"brokers": [self.start_kafka("mcp-logs", 3)]}
        values = self.values_file(kafka=kafka, aggregator={"replicas": 1})

        def apply_rendered(*flags: str) -> None:
            objects = run("helm", "template", "--namespace", "mcpp", "mcpp", CHART, "--values", values, *flags)
            run("kubectl", "apply", "--filename", "-", stdin=objects)

        apply_rendered()
        await_ready("prod/counter")
        self.assert_each_line_arrives_once()

        named = "--set=clusterName=east,kafka.readAs={unnamed,east}"
        for file in ("agent", "aggregator"):
            apply_rendered(named, f"--show-only=templates/{file}.yaml")
            until("the waiting agent", lambda: "anti-affinity" in kubectl("--namespace", "mcpp", "get", "pods", "--output=jsonpath={..message}"))
        apply_rendered(named)
        until("the cluster's name", lambda: self.logs.events[-1].get("cluster") == "east")
        self.assert_each_line_arrives_once()

    def test_the_chart_runs_with_only_ipv6(self) -> None:
        with mock.patch.dict(os.environ, CLUSTER_FAMILY="ipv6"):
            self.in_cluster(self.install_on_ipv6)

    def install_on_ipv6(self) -> None:
        apply(*map(namespace, ("mcpp", "prod")), workload("prod/github", shell(calls(0, 7))))
        upgrade("--set", "image.repository=" + self.image("mcpp").replace(":", ",image.tag="))
        kubectl("--namespace", "mcpp", "rollout", "status", "daemonset/mcpp-agent")
        self.assertRegex(pod_address("agent", 9598), r"^\[fd97:")
        until("the calls", lambda: scrape(pod_address("agent", 9598), "mcp_tool_calls_total") == 7)
        port = free_port()
        self.launch("kubectl", "--namespace", "mcpp", "port-forward", "daemonset/mcpp-agent", f"{port}:9598")
        until("the calls through a port-forward", lambda: scrape(f"127.0.0.1:{port}", "mcp_tool_calls_total") == 7)
        in_monitor = ("--namespace", "mcpp", "exec", "mcpp-monitor-0", "--", "mcpp")
        until("the alert", lambda: "tool_failing" in kubectl(*in_monitor, "alerts", "--data-dir", "/var/lib/mcpp"))


AUTODISCOVER = """
filebeat.autodiscover.providers:
  - type: kubernetes
    node: ${NODE_NAME}
    hints.enabled: true
    hints.default_config:
      type: filestream
      id: kubernetes-container-logs-${data.kubernetes.pod.name}-${data.kubernetes.container.id}
      paths: ["/var/log/containers/*-${data.kubernetes.container.id}.log"]
      parsers: [container: ~]
      prospector.scanner: { fingerprint.enabled: true, symlinks: true }
    templates:
      - condition.equals.kubernetes.labels.app.kubernetes.io/name: json
        config:
          - type: container
            paths: ["/var/log/containers/*${data.kubernetes.container.id}.log"]
            json.keys_under_root: true
            fields: { from: "${data.kubernetes.namespace}" }
"""

METADATA = """
filebeat.inputs:
  - type: container
    paths: [/var/log/containers/*_shop_*.log]
    processors:
      - add_kubernetes_metadata: { host: "${NODE_NAME}", matchers: [logs_path.logs_path: /var/log/containers/] }
processors:
  - drop_event.when.not.equals.kubernetes.labels.app: hinted
"""


class Filebeat(ClusterCase):
    def build_images(self) -> list[str]:
        return []

    def test_autodiscover_and_metadata(self) -> None:
        self.in_cluster(self.run_both_files)

    def events(self, settings: str) -> list[Any]:
        file = self.write("filebeat.yml", f"{settings}\noutput.console: {{}}")
        output = run(MCPP, "run", file, "--once", env=self.env | {"NODE_NAME": "node-1"})
        return [one for one in map(json.loads, output.splitlines()) if one["kubernetes"]["namespace"] == "shop"]

    def run_both_files(self) -> None:
        hinted = workload(
            "shop/hinted", shell(f"echo secret; echo first; echo ' second'; {IDLE}"), shell(f"echo off; {IDLE}", "quiet")
        )
        hinted["spec"]["template"]["metadata"]["annotations"] = {
            "co.elastic.logs/multiline.pattern": "^ ",
            "co.elastic.logs/multiline.match": "after",
            "co.elastic.logs/exclude_lines": "^secret",
            "co.elastic.logs.quiet/enabled": "false",
        }
        templated = workload("shop/templated", shell(f"""echo '{{"message": "paid", "namespace": "orders"}}'; {IDLE}"""))
        templated["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"] = "json"
        apply(namespace("shop"), hinted, templated)
        await_ready("shop/hinted", "shop/templated")
        until(
            "the logs",
            lambda: sum(len(path.read_text().splitlines()) for path in Path("/var/log/containers").glob("*_shop_*")) == 5,
        )

        first, second = sorted(self.events(AUTODISCOVER), key=lambda one: one["message"])
        [pod] = get("--namespace", "shop", "pods", "--selector", "app=hinted")["items"]
        expected = {
            "namespace": "shop",
            "pod": {"name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]},
            "container": {"name": "server"},
            "node": {"name": "node-1"},
            "deployment": {"name": "hinted"},
            "labels": {key.replace(".", "_"): value for key, value in pod["metadata"]["labels"].items()},
        }
        self.assertEqual((first["message"], first["kubernetes"]), ("first\n second", expected))
        self.assertEqual(first["container"]["image"]["name"], os.environ["PAUSE_IMAGE"])
        self.assertEqual(first.keys() & {"namespace", "pod", "node"}, set())
        self.assertEqual((second["message"], second["namespace"], second["fields"]), ("paid", "orders", {"from": "shop"}))

        events = self.events(METADATA)
        self.assertEqual(sorted(one["message"] for one in events), [" second", "first", "off", "secret"])
        self.assertIn(expected, [one["kubernetes"] for one in events])
