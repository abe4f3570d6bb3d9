"""Runs the output of `mcpp deploy --render` on Kubernetes and with Compose."""

import json
import os
import subprocess
import urllib.request

from harness import (
    NO_MASQUERADING,
    Case,
    ClusterCase,
    conda_program,
    free_port,
    report,
    run,
    until,
)
from load import Load, assert_each_call_is_logged_once
from workloads import get

HA_CONFIG = """
high_availability:
  load_balancer: { enabled: true, algorithm: round_robin, health_check_interval: 30s }
  replication: { min_replicas: 2, max_replicas: 5, scale_trigger: cpu_usage > 70% }
  failover: { enabled: true, timeout: 30s, max_failures: 3 }
"""
RENDERED_TOKEN, RUNTIME_TOKEN = "given-to-render", "given-at-runtime"


def render(case: Case, target: str, *arguments: object) -> str:
    """Renders without a reachable container engine."""
    server = ("--image", case.image("server"), "--name", case.name, "--env", f"API_TOKEN={RENDERED_TOKEN}")
    no_engine = ("--engine", f"unix://{case.dir}/missing.sock")
    text = case.mcpp("deploy", *server, "--memory", "256m", "--cpu", 0.5, *no_engine, "--render", target, *arguments)
    case.assertNotIn(RENDERED_TOKEN, text)
    return text


def call_tool(url: str, tool: str) -> str:
    """Opens a session and returns the text of one call."""
    headers = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream"}

    def send(method: str, **members: object) -> str:
        body = json.dumps({"jsonrpc": "2.0", "method": method, **members}).encode()
        with urllib.request.urlopen(urllib.request.Request(url, body, headers)) as response:
            if session := response.headers["Mcp-Session-Id"]:
                headers["Mcp-Session-Id"] = session
            return str(response.read().decode())

    client = {"name": "slow-test", "version": "1"}
    send("initialize", id=1, params={"protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": client})
    send("notifications/initialized")
    stream = send("tools/call", id=2, params={"name": tool, "arguments": {}})
    return str(json.loads(stream.rpartition("data:")[2])["result"]["content"][0]["text"])


class Kubernetes(ClusterCase):
    def build_images(self) -> list[str]:
        return [self.build_server_image()]

    def test_rendered_manifests_serve_calls(self) -> None:
        self.in_cluster(self.apply_both_forms)

    def apply_both_forms(self) -> None:
        levels = (f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn"))
        run("kubectl", "label", "namespace", "default", *levels)
        run("kubectl", "create", "secret", "generic", self.name, f"--from-literal=API_TOKEN={RUNTIME_TOKEN}")
        kinds = {"deployment.apps", "service", "poddisruptionbudget.policy"}
        self.apply_and_call(kinds, "--instances", 2)
        ha_config = self.write("ha-config.yaml", HA_CONFIG)
        self.apply_and_call(kinds | {"horizontalpodautoscaler.autoscaling"}, "--ha-config", ha_config)

    def apply_and_call(self, kinds: set[str], *arguments: object) -> None:
        manifests = self.write("manifests.yaml", render(self, "kubernetes", "--port", 8000, "--namespace", "default", *arguments))
        apply = ("kubectl", "apply", "--validate=strict", "--warnings-as-errors", "--filename", manifests)
        objects = run(*apply, "--dry-run=server", "--output", "name").split()
        self.assertEqual(set(objects), {f"{kind}/{self.name}" for kind in kinds})
        run(*apply)

        # There is no kube-proxy, so the test calls the Service's endpoints directly.
        def ready_urls() -> list[str]:
            slices = get("endpointslices", "--selector", f"kubernetes.io/service-name={self.name}")["items"]
            urls = [
                f"http://{endpoint['addresses'][0]}:{each['ports'][0]['port']}/mcp"
                for each in slices
                for endpoint in each["endpoints"] or []
                if endpoint["conditions"]["ready"]
            ]
            return urls if len(urls) == 2 else []

        for url in until("two ready pods", ready_urls):
            self.assertEqual(call_tool(url, "token"), RUNTIME_TOKEN)
        [listed] = json.loads(self.mcpp("list", "--backend", "kubernetes", "--format", "json"))
        self.assertEqual((listed["name"], listed["status"]), (self.name, "2/2 ready"))
        container = get("deployment", self.name)["spec"]["template"]["spec"]["containers"][0]
        self.assertEqual(container["resources"]["limits"], {"cpu": "500m", "memory": "256Mi"})
        until("a budget that covers both pods", lambda: get("pdb", self.name)["status"]["currentHealthy"] == 2)
        run("kubectl", "delete", "--cascade=foreground", "--filename", manifests)


class Compose(Case):
    def test_rendered_instances_serve_calls_that_are_logged_once(self) -> None:
        self.start_and_call("--instances", 2)

    def test_rendered_ha_config_serves_calls_that_are_logged_once(self) -> None:
        self.start_and_call("--ha-config", self.write("ha-config.yaml", HA_CONFIG))

    def start_and_call(self, *arguments: object) -> None:
        self.build_server_image()
        port = free_port()
        text = render(self, "compose", "--host", "127.0.0.1", "--port", f"{port}:8000", *arguments)
        program = conda_program("docker-compose")
        compose = [program, "--project-name", self.name, "--file", str(self.write("compose.yaml", text))]

        without_token = {name: value for name, value in os.environ.items() if name != "API_TOKEN"}
        refused = subprocess.run([*compose, "config"], env=without_token, capture_output=True, text=True, check=False)
        self.assertNotEqual(refused.returncode, 0)
        self.assertIn("API_TOKEN", refused.stderr)

        env = {**without_token, "API_TOKEN": RUNTIME_TOKEN}
        networks = json.loads(run(*compose, "config", "--format", "json", env=env))["networks"]
        isolated = {"networks": {name: {"driver_opts": NO_MASQUERADING} for name in networks}}
        compose += ["--file", str(self.write("isolated.json", json.dumps(isolated)))]
        self.addCleanup(run, *compose, "down", "--volumes", "--timeout", 1, env=env)
        run(*compose, "up", "--detach", "--wait", "--pull", "never", env=env)

        # Compose does not know when the servers answer.
        def answering_replicas() -> int:
            ids = run("docker", "ps", "--quiet", f"--filter=label=slow-test={self.name}").split()
            return sum("GET /health" in run("docker", "logs", one) for one in ids)

        until("two replicas that answer the balancer's checks", lambda: answering_replicas() == 2)
        with Load(self, port, "who", "charge_card") as load:
            load.await_replicas(2)
        self.assertEqual(load.failures(), [])
        assert_each_call_is_logged_once(self, load)
        self.assertEqual(call_tool(f"http://127.0.0.1:{port}/mcp", "token"), RUNTIME_TOKEN)
        report(f"{len(load.calls)} calls")
