"""Renders packaging/helm without a cluster, and runs the rendered pipelines."""

import json
import re
import shutil
import socket
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from harness import MCPP, ROOT, Case, Sink, free_port, run, scrape, until

CHART = ROOT / "packaging/helm/mcpp"
# The chart of commit 31ece3fb.
RELEASED_CHART = ROOT / "fixtures/released-chart"
HELM_PREFIX = ROOT / "target/kubernetes-helm-4.2.0"
KAFKA = {"brokers": ["127.0.0.1:9092"]}
WORKLOADS = {"agent": "DaemonSet", "aggregator": "StatefulSet", "monitor": "StatefulSet"}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
# Helm is the YAML parser, because Python's standard library has none.
TO_JSON = """
{{- $all := list }}
{{- range splitList "\\n---\\n" .Values.text }}{{ $all = fromYaml . | append $all }}{{ end }}
{{- dict "documents" (compact $all) | toJson }}
"""


def released(*words: str) -> str:
    """Runs a git command, in which RELEASE stands for the last release."""
    commit = (ROOT / "tests/compare/releases.txt").read_text().splitlines()[-1].split()[0]
    return run("git", "-C", ROOT, *(word.replace("RELEASE", commit) for word in words))


def holds_back(agent: Any, other: Any) -> bool:
    """Whether an agent's pod template has an anti-affinity that selects the other one."""
    labels = other["metadata"]["labels"]
    for term in agent["spec"]["affinity"].get("podAntiAffinity", {}).get(REQUIRED, []):
        selector = term["labelSelector"]
        # `DoesNotExist` has no values, and matches a missing label.
        results = [labels.get(one["key"]) in one.get("values", [None]) for one in selector["matchExpressions"]]
        if all(results) and selector["matchLabels"].items() <= labels.items():
            return True
    return False


def pod(objects: dict[str, Any], part: str) -> Any:
    return objects[f"{WORKLOADS[part]}/one-{part}"]["spec"]["template"]


class ChartTemplates(Case):
    def setUp(self) -> None:
        super().setUp()
        if not (HELM_PREFIX / "bin/helm").exists():
            run("micromamba", "create", "--yes", "--prefix", HELM_PREFIX, "--channel", "conda-forge", "kubernetes-helm=4.2.0")
        self.env |= {"KUBECONFIG": str(self.write("kubeconfig", "")), "POD_NAME": "pod-0", "NODE_NAME": "node-1"}
        self.write("parser/Chart.yaml", "{apiVersion: v2, name: parser, version: 1.0.0}")
        self.write("parser/templates/json.yaml", TO_JSON)

    def helm(self, *arguments: object) -> str:
        return run(HELM_PREFIX / "bin/helm", *arguments, env=self.env)

    def documents(self, text: str) -> Any:
        output = self.helm("template", self.dir / "parser", f"--set-file=text={self.write('text', text)}")
        return json.loads(output[output.index("{") :])["documents"]

    def install(self, chart: Path = CHART, **values: Any) -> Any:
        file = self.write("values.json", json.dumps(values))
        flags = ("--dry-run=client", "--namespace=logs", "--output=json", "--set=image.repository=mcpp")
        return json.loads(self.helm("install", "one", chart, "--values", file, *flags))

    def render(self, chart: Path = CHART, /, **values: Any) -> dict[str, Any]:
        objects = self.documents(self.install(chart, **values)["manifest"])
        return {f"{one['kind']}/{one['metadata']['name']}": one for one in objects}

    def pipeline(self, objects: dict[str, Any], part: str) -> Any:
        return self.documents(objects[f"ConfigMap/one-{part}"]["data"]["pipeline.yaml"])[0]

    def refused(self, chart: Path = CHART, /, **values: Any) -> list[str]:
        with self.assertRaisesRegex(AssertionError, "unknown values:") as caught:
            self.helm("template", chart, "--values", self.write("values.json", json.dumps(values)))
        return re.findall(r"^  (.*)", str(caught.exception), re.MULTILINE)

    def test_released_values_keep_names_claims_and_groups(self) -> None:
        for storage in ({}, {"storage": ""}, {"storage": "3Gi", "storageClass": "fast"}):
            old = self.render(RELEASED_CHART, kafka=KAFKA, aggregator=storage, monitor=storage)
            new = self.render(kafka=KAFKA, aggregator=storage, monitor=storage)
            self.assertEqual(old.keys(), new.keys())
            for part in ("aggregator", "monitor"):
                self.assertEqual(*(one[f"StatefulSet/one-{part}"]["spec"] | {"template": None} for one in (old, new)))
                self.assertEqual(*(self.pipeline(one, part)["sources"]["agents"]["kafka"] for one in (old, new)))

    def test_the_monitor_gets_the_names_of_the_forwarders(self) -> None:
        variables = pod(self.render(kafka=KAFKA), "monitor")["spec"]["containers"][0]["env"]
        self.assertIn({"name": "MCPP_FORWARDERS_AGENTS", "value": "one-agent"}, variables)

    def test_the_first_name_decides_the_groups(self) -> None:
        for read_as, suffix in (([], ".east"), (["unnamed", "west"], ""), (["west"], ".west")):
            objects = self.render(clusterName="east", kafka=KAFKA | {"readAs": read_as})
            for part in ("aggregator", "monitor"):
                self.assertEqual(self.pipeline(objects, part)["sources"]["agents"]["kafka"]["group"], f"logs-one-{part}{suffix}")
        with self.assertRaisesRegex(AssertionError, 'invalid name "east,west"'):
            self.render(clusterName="east,west")

    def test_pipelines_are_valid(self) -> None:
        stages = [
            {"parse": {"regex": r"user=(?P<user>\w+)"}},
            {"extract": {"rules": [{"phrase": "Ran {tool}"}]}},
            {"set": {"origin": "image"}},
            {"dedupe": {"within": "5s"}},
        ]
        cases: list[dict[str, Any]] = [{}, {"clusterName": 7}, {"clusterName": "east", "stages": stages}]
        for kafka in ({}, KAFKA):
            for values in cases:
                for name, one in self.render(kafka=kafka, **values).items():
                    if one["kind"] == "ConfigMap":
                        self.mcpp("check", self.write(f"{name}.yaml", one["data"]["pipeline.yaml"]))

    def test_exclusions_and_own_pods_are_not_read(self) -> None:
        logs = ["logs_one-agent-tools-0_1/server", "prod_shop_1/istio-proxy", "kube-system_dns_2/dns", *(f"logs_one-{part}-0_3/mcpp" for part in WORKLOADS)]
        for log in logs:
            self.write(f"pods/{log}/0.log", f"2026-01-27T16:47:00.000000000Z stdout F {log}\n")

        for own_pods, expected in ((False, logs[:1]), (True, logs[:1] + logs[-2:])):
            select = {"serversOnly": False, "excludeNamespaces": ["kube-*"], "excludeContainers": ["istio-*"], "ownPods": own_pods}
            objects = self.render(select=select)
            self.mcpp("check", self.write("monitor.yaml", json.dumps(self.pipeline(objects, "monitor"))))

            sources = self.pipeline(objects, "agent")["sources"]
            del sources["pods"]["container_files"]["kubernetes"]
            text = json.dumps({"sources": sources, "sinks": {"out": {"console": {"format": "raw"}}}}).replace("/var/log", str(self.dir))
            read = run(MCPP, "run", "--once", self.write("agent.yaml", text), "--data-dir", self.dir / str(own_pods), env=self.env)
            self.assertCountEqual([log for log in logs if log in read], expected)

    def test_agent_takes_another_data_volume(self) -> None:
        volumes = pod(self.render(agent={"dataVolume": {"emptyDir": {}}}), "agent")["spec"]["volumes"]
        self.assertEqual([one for one in volumes if one["name"] == "data"], [{"name": "data", "emptyDir": {}}])

    def test_unknown_values_are_refused(self) -> None:
        agent: dict[str, Any] = {"serviceAccount": {"anotations": {}}, "resources": {"limit": {}}}
        monitor = {"storage": {"size": "5Gi"}}
        self.assertEqual(
            self.refused(agent=agent, monitor=monitor, clustername="east", kafka={"broker": []}, imagePullSecrets=[], zzz={"a": 1}),
            [
                "agent.resources.limit; did you mean agent.resources.limits?",
                "agent.serviceAccount.anotations; did you mean agent.serviceAccount.annotations?",
                "clustername; did you mean clusterName?",
                "imagePullSecrets; did you mean image.pullSecrets?",
                "kafka.broker; did you mean kafka.brokers?",
                "monitor.storage.size; monitor.storage is not a map",
                "zzz",
            ],
        )

    def test_a_made_up_key_is_refused_unless_its_map_is_free_form(self) -> None:
        """In values.yaml, a free-form map is empty, or has the keys of Kubernetes."""
        refused = []

        def with_key(value: Any, path: str) -> Any:
            if value == {} or path.endswith(("nodeSelector.", "requests.", "limits.")):
                return {"madeUp": "1"}
            refused.append(f"{path}madeUp")
            members = value if isinstance(value, dict) else {}
            return {key: with_key(inner, f"{path}{key}.") for key, inner in members.items()} | {"madeUp": "1"}

        (defaults,) = self.documents((CHART / "values.yaml").read_text())
        del defaults["env"]
        found = self.refused(**with_key(defaults, ""))
        self.assertCountEqual([line.partition(";")[0] for line in found], refused)

    def test_null_removes_an_unknown_value(self) -> None:
        self.assertEqual(self.render(zzz=None, kafka={"broker": None}), self.render())

    def test_a_parent_chart_sets_global_and_enabled(self) -> None:
        parent = self.dir / "parent"
        dependency = "{name: mcpp, version: '*', condition: mcpp.enabled}"
        self.write("parent/Chart.yaml", f"{{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{dependency}]}}")
        shutil.copytree(CHART, parent / "charts/mcpp")
        own = {"enabled": True, "image": {"repository": "mcpp"}}
        values: dict[str, Any] = {"global": {"any": {"key": 1}}, "other": 1}

        self.assertEqual(self.render(parent, mcpp=own, **values), self.render())
        self.assertEqual(self.refused(parent, mcpp=own | {"zzz": 1}, **values), ["zzz"])

    def test_the_values_of_the_last_releases_manual_are_accepted(self) -> None:
        pages = released("grep", "-l", "helm upgrade", "RELEASE", "--", "README.md", "docs").split()
        manual = released("show", *pages)
        files = re.findall(r"^```yaml\n(image:.*?)^```", manual, re.MULTILINE | re.DOTALL)
        settings = re.findall(r"helm upgrade .*--set '?([^'\s]+)", manual)
        self.assertTrue(files and settings)

        for text in [*files, released("show", "RELEASE:packaging/helm/mcpp/values.yaml")]:
            flags = ("--values", self.write("example.yaml", text), "--set=image.repository=mcpp")
            self.helm("template", CHART, *flags)
            self.helm("template", CHART, *flags, "--set=kafka.brokers={a:9092}", *(f"--set={one}" for one in settings))

    def test_agents_wait_for_the_consumers_that_would_skip_their_records(self) -> None:
        both = KAFKA | {"readAs": ["unnamed", "east"]}
        named = self.render(kafka=both, clusterName="east")
        agent = pod(named, "agent")
        installed = [
            (self.render(RELEASED_CHART, kafka=KAFKA), True),
            (self.render(kafka=KAFKA), True),
            (self.render(kafka=KAFKA | {"readAs": ["unnamed", "east2"]}), True),
            (self.render(kafka=both), False),
            (self.render(kafka=KAFKA, clusterName="east"), False),
            (named, False),
        ]
        for objects, skips_east in installed:
            self.assertEqual([holds_back(agent, pod(objects, part)) for part in WORKLOADS], [False, skips_east, skips_east])

        for values in ({"kafka": both}, {"kafka": KAFKA, "clusterName": "east"}):
            self.assertNotIn("podAntiAffinity", pod(self.render(**values), "agent")["spec"]["affinity"])

        own = {"podAntiAffinity": {REQUIRED: [{"topologyKey": "own"}]}}
        merged = pod(self.render(kafka=both, clusterName="east", agent={"affinity": own}), "agent")["spec"]["affinity"]
        self.assertEqual([term["topologyKey"] for term in merged["podAntiAffinity"][REQUIRED]], ["own", "kubernetes.io/os"])

    def test_pod_values_reach_each_part(self) -> None:
        def additions(name: str) -> dict[str, Any]:
            return {
                "env": [{"name": "WINNER", "value": name}, {"name": name, "value": 1}],
                "envFrom": [{"secretRef": {"name": name}}],
                "extraVolumes": [{"name": name, "emptyDir": {}}],
                "extraVolumeMounts": [{"name": name, "mountPath": f"/{name}"}],
                "podAnnotations": {name: 1000000, "prometheus.io/scrape": False},
                "podLabels": {name: True, "app.kubernetes.io/name": name},
            }

        verbatim = {"affinity": {"nodeAffinity": {}}, "priorityClassName": "high", "initContainers": [{"name": "first"}]}
        own = verbatim | {
            "serviceAccount": {"annotations": {"role": "logs"}},
            "securityContext": {"readOnlyRootFilesystem": False},
            "podSecurityContext": {"runAsUser": 7},
            "extraContainers": [{"name": "second"}],
        }
        values = additions("all") | {part: additions(part) | own for part in WORKLOADS} | {"kafka": KAFKA, "secret": "keys"}
        objects = self.render(**values)
        self.assertNotIn("PriorityClass/logs-one-agent", objects)
        for part in WORKLOADS:
            metadata = pod(objects, part)["metadata"]
            spec = pod(objects, part)["spec"]
            container = spec["containers"][0]
            self.assertEqual(spec, spec | verbatim)
            self.assertEqual(spec["containers"][1:], [{"name": "second"}])
            self.assertEqual([one["value"] for one in container["env"][-3:]], [part, "1", "1"])
            self.assertEqual([one["secretRef"]["name"] for one in container["envFrom"]], ["keys", "all", part])
            for items in (spec["volumes"], container["volumeMounts"]):
                self.assertEqual([one["name"] for one in items[-2:]], ["all", part])
            self.assertLess({("all", "true"), (part, "true"), ("app.kubernetes.io/name", "mcpp")}, metadata["labels"].items())
            self.assertLess({("all", "1000000"), ("prometheus.io/scrape", "false")}, metadata["annotations"].items())
            self.assertEqual(spec["securityContext"]["runAsUser"], 7)
            self.assertFalse(container["securityContext"]["readOnlyRootFilesystem"])
            self.assertEqual(container["securityContext"]["capabilities"], {"drop": ["ALL"]})
            self.assertEqual(objects[f"ServiceAccount/{spec['serviceAccountName']}"]["metadata"]["annotations"], {"role": "logs"})

    def test_an_existing_account_gets_the_permissions(self) -> None:
        objects = self.render(agent={"serviceAccount": {"create": False, "name": "mine"}})
        self.assertEqual([name for name in objects if name.startswith("ServiceAccount")], ["ServiceAccount/one-monitor"])
        self.assertEqual(pod(objects, "agent")["spec"]["serviceAccountName"], "mine")
        self.assertEqual(objects["ClusterRoleBinding/logs-one-agent"]["subjects"][0]["name"], "mine")

    def test_without_kafka_agent_and_monitor_each_apply_the_stages_once(self) -> None:
        objects = self.render(clusterName="east", stages=[{"set": {"message": 'message + " in " + cluster'}}])
        test = {"name": "once", "input": {"namespace": "prod", "lines": "paid"}, "expect": {"out": ["paid in east"]}}
        for part in ("agent", "monitor"):
            pipeline = self.pipeline(objects, part) | {"sinks": {"out": {"console": {"format": "json"}}}, "tests": [test]}
            self.mcpp("test", self.write(f"{part}.yaml", json.dumps(pipeline)))

    def start_parts(self, name: str, objects: dict[str, Any]) -> str:
        """Runs a release on six failed calls of the deployment `name`, and returns the address of its tool metrics."""
        line = json.dumps({"level": "error", "message": "Tool 'search' failed after 9ms: no index", "cluster": "redis"})
        stamp = datetime.now(UTC).strftime("%FT%T.%fZ")
        log = self.write(f"pods/prod_{name}_0b1f3c52-7d1e-4a55-9c11-5f0e2a7b9d34/server/0.log", f"{stamp} stderr F {line}\n" * 6)
        address = f"127.0.0.1:{free_port()}"
        pipelines = {part: self.pipeline(objects, part) for part in WORKLOADS}
        pipelines["agent"]["sources"]["pods"] = {"container_files": {"paths": [str(log)]}}
        pipelines["aggregator"]["sinks"]["scrape"]["prometheus"]["listen"] = address
        del pipelines["monitor"]["sources"]["pods"]
        for part, pipeline in pipelines.items():
            file = self.write(f"{name}/{part}.yaml", json.dumps(pipeline))
            self.launch(MCPP, "run", file, "--data-dir", self.dir / name / part, "--log=warn", stdout=subprocess.DEVNULL)
        return address

    def check_cluster(self, name: str, broker: str) -> None:
        logs = self.enterContext(Sink())
        pager = self.enterContext(Sink())
        self.addCleanup(logs.shutdown)
        self.addCleanup(pager.shutdown)
        objects = self.render(
            clusterName=name,
            kafka={"brokers": [broker]},
            stages=[{"set": {"passes": "(passes ?? 0) + 1"}}],
            sinks={"logs": {"http": {"url": logs.url}}},
            monitor={"alerts": {"evaluation_interval": "1s", "notifications": {"webhook": pager.url, "group_wait": "1s"}}},
        )
        deployment = f"shop{name}"
        address = self.start_parts(deployment, objects)
        until("the events", lambda: len(logs.events) >= 6)
        facts = [(one["deployment"], one["cluster"], one["passes"], one.get("mcpp_cluster")) for one in logs.events]
        self.assertEqual(facts, [(deployment, name or "redis", 1, None)] * 6)
        until("the calls", lambda: scrape(address, "mcp_tool_calls_total", deployment=deployment) == 6)
        self.assertEqual(scrape(address, "mcp_tool_calls_total"), 6)
        series = run("curl", "--silent", f"{address}/metrics", env=self.env)
        self.assertEqual(set(re.findall(r'deployment="(.*?)"', series)), {deployment}, series)
        until("the page", lambda: pager.events)
        self.assertEqual([one["labels"]["deployment"] for one in pager.events[0]["alerts"]], [deployment])
        self.assertEqual(pager.events[0]["alerts"][0]["labels"]["host"], name or socket.gethostname())

    def test_clusters_on_one_topic_see_only_their_own_events(self) -> None:
        """The topic has one partition, so each cluster reads past the records of those before it."""
        broker = self.start_kafka("mcp-logs", 1)
        for name in ("east2", "", "east", "7"):
            self.check_cluster(name, broker)
