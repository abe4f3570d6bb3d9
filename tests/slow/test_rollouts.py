"""Rolls out FastMCP servers while the official clients call them."""

import json
import subprocess
import time
from pathlib import Path

from harness import MCPP, PATIENCE, Case, free_port, report, run, until
from load import Load, assert_each_call_is_logged_once

SCALING = """
high_availability:
  replication: { min_replicas: 1, max_replicas: 2, scale_trigger: cpu_usage > 20% }
"""


class Rollouts(Case):
    def setUp(self) -> None:
        super().setUp()
        image, tag = self.build_server_image().split(":")
        template = {
            "name": "Slow test",
            "docker_image": image,
            "docker_tag": tag,
            "ports": {"8000": 8000},
            "transport": {"default": "http", "supported": ["http"], "port": 8000},
        }
        self.write(f"templates/{self.name}/template.json", json.dumps(template))
        self.create_network()
        self.port = free_port()

    def deploy(self, *arguments: object) -> None:
        address = ("--host", "127.0.0.1", "--port", self.port)
        self.mcpp("deploy", self.name, *address, "--no-pull", "--timeout", "5m", *arguments)

    def replicas(self) -> set[str]:
        """The running containers of the group that have the server's image."""
        labels = (f"--filter=label=mcpp.group={self.name}", f"--filter=label=slow-test={self.name}")
        return set(run("docker", "ps", "--quiet", *labels).split())

    def start_monitor(self) -> Path:
        """Returns the file with the monitor's output."""
        output = self.dir / "monitor.ndjson"
        with output.open("w") as file:
            command = [MCPP, "monitor", self.name, "--format", "json", "--data-dir", str(self.dir / "data")]
            monitor = subprocess.Popen(command, env=self.env, cwd=self.dir, stdin=subprocess.DEVNULL, stdout=file)
        self.addCleanup(monitor.wait, PATIENCE)
        self.addCleanup(monitor.terminate)
        return output

    def test_rolling_update_fails_no_call_and_logs_each_once(self) -> None:
        rolling = ("--strategy", "rolling", "--instances", 3)
        self.deploy(*rolling)
        old = self.replicas()
        with Load(self, self.port, "who", "charge_card", "who") as load:
            load.await_replicas(3)
            self.deploy(*rolling, "--env", "VERSION=2")
            load.await_only_version("2")
            load.await_replicas(3)
        self.assertEqual(load.failures(), [])
        self.assertEqual((len(old), len(self.replicas()), old & self.replicas()), (3, 3, set()))
        assert_each_call_is_logged_once(self, load)
        report(f"{len(load.calls)} calls")

    def test_blue_to_green_and_back_fails_no_call(self) -> None:
        self.deploy("--name", f"{self.name}-blue")
        with Load(self, self.port, "who", "charge_card", "who") as load:
            self.deploy("--name", f"{self.name}-green", "--env", "VERSION=2")
            load.await_only_version("1")
            self.assertEqual([call for call in load.calls if call.text.startswith("2 ")], [])
            self.mcpp("promote", f"{self.name}-green")
            load.await_only_version("2")
            self.mcpp("rollback", self.name)
            load.await_only_version("1")
        self.assertEqual(load.failures(), [])
        report(f"{len(load.calls)} calls")

    def test_canary_with_a_failing_tool_loses_its_traffic(self) -> None:
        self.deploy("--strategy", "rolling", "--instances", 1)
        output = self.start_monitor()
        with Load(self, self.port, "who", "charge_card") as load:
            self.deploy("--canary", "30%", "--env", "VERSION=2", "--env", "BROKEN=1")
            start = time.monotonic()
            alerts = until(
                "the alert canary_failing",
                lambda: [line for line in output.read_text().splitlines() if "canary_failing" in line],
            )
            report(f"alert after {time.monotonic() - start:.0f} s")
            self.assertIn("charge_card", alerts[0])
            # With a share of 30 %, 100 sessions in a row do not miss the canary by chance.
            load.await_only_version("1", calls=200)
        self.assertEqual({(call.tool, call.text) for call in load.failures()}, {("charge_card", "card declined")})
        report(f"{len(load.failures())} of {len(load.calls)} calls failed")

    def test_scaling_adds_a_replica_under_load_and_removes_it_afterwards(self) -> None:
        self.deploy("--ha-config", self.write("ha-config.yaml", SCALING), "--cpu", 0.5)
        self.assertEqual(len(self.replicas()), 1)
        self.start_monitor()
        with Load(self, self.port, "burn", "burn", "burn") as load:
            start = time.monotonic()
            load.await_replicas(2)
            report(f"second replica after {time.monotonic() - start:.0f} s")
        self.assertEqual(load.failures(), [])
        self.assertEqual(len(self.replicas()), 2)
        start = time.monotonic()
        until("the removal of a replica", lambda: len(self.replicas()) == 1, patience=2 * PATIENCE)
        report(f"removed {time.monotonic() - start:.0f} s after the load")
        with Load(self, self.port, "who") as load:
            load.await_only_version("1")
        self.assertEqual(load.failures(), [])
