"""Runs Docker Compose: on the files of packaging/, whose images are replaced by local ones, and around mcpp's changes."""

import json
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path

from harness import (
    BUSYBOX,
    FASTMCP,
    MCPP,
    NO_MASQUERADING,
    PYTHON,
    ROOT,
    Case,
    conda_program,
    copy_libraries,
    dashboard_api,
    free_port,
    run,
    until,
)

PACKAGING = ROOT / "packaging"
DEMO = PACKAGING / "demo"


class ShippedCompose(Case):
    def compose(self, file: Path) -> list[str]:
        return [conda_program("docker-compose"), "--project-name", self.name, "--file", str(file)]

    def build_mcpp_image(self) -> str:
        """Builds the final stage of packaging/Dockerfile, on busybox with this machine's libraries."""
        context = self.dir / "mcpp"
        copy_libraries(MCPP, context / "root")
        run("strip", "-o", context / "mcpp", MCPP)
        for name in ("LICENSE", "THIRD-PARTY-NOTICES"):
            shutil.copy(ROOT / name, context)
        text = (PACKAGING / "Dockerfile").read_text()
        rest = text[text.index("COPY LICENSE") :].replace("--from=build /src/target/release/", "")
        return self.build_image("mcpp", f"FROM {BUSYBOX}\nENV PATH=/usr/local/bin:/bin\nCOPY root /\n{rest}")

    def build_demo_image(self) -> str:
        """Builds the demo's Dockerfile on the test image, which has the same version of FastMCP."""
        shutil.copytree(DEMO, self.dir / "demo")
        _, install = (DEMO / "Dockerfile").read_text().split("RUN pip install --no-cache-dir ")
        requirement, rest = install.split("\n", 1)
        self.assertIn(requirement, (ROOT / "tests/services/fastmcp4.txt").read_text().split())
        return self.build_image("demo", f"FROM {FASTMCP}\nENV PATH={Path(PYTHON).parent}:$PATH\n{rest}")

    def test_sidecar_requires_the_address_of_elasticsearch(self) -> None:
        command = [*self.compose(PACKAGING / "compose.yaml"), "config"]
        self.env.pop("ELASTIC_URL", None)
        refused = subprocess.run(command, env=self.env, capture_output=True, text=True, check=False)
        self.assertNotEqual(refused.returncode, 0)
        self.assertRegex(refused.stderr, "ELASTIC_URL .* set it to the address of Elasticsearch or OpenSearch")

        accepted = run(*command, env={**self.env, "ELASTIC_URL": "http://search:9200"})
        self.assertIn("ELASTIC_URL: http://search:9200", accepted)

    def test_demo_shows_and_counts_calls_and_failures(self) -> None:
        port = free_port()
        env = {**self.env, "METRICS_PORT": str(port), "WEB_PORT": str(free_port())}
        compose = self.compose(DEMO / "compose.yaml")
        images = {PACKAGING / "Dockerfile": self.build_mcpp_image(), DEMO / "Dockerfile": self.build_demo_image()}
        services = json.loads(run(*compose, "config", "--format", "json", env=env))["services"]
        local = {
            "services": {
                name: {"image": images[Path(service["build"]["context"], service["build"]["dockerfile"])]}
                for name, service in services.items()
            },
            "networks": {"default": {"driver_opts": NO_MASQUERADING}},
        }
        compose += ["--file", str(self.write("local.json", json.dumps(local)))]
        published = [one["host_ip"] for service in services.values() for one in service.get("ports", [])]
        self.assertEqual(published, ["127.0.0.1"] * 2)

        output = self.dir / "output"
        self.addCleanup(run, *compose, "down", "--volumes", "--timeout", 1, env=env)
        with output.open("w") as file:
            up = subprocess.Popen([*compose, "up", "--no-build", "--pull", "never"], env=env, stdout=file, stderr=file)
        self.addCleanup(up.wait)
        self.addCleanup(up.terminate)

        get = dashboard_api(output, "docker", "exec", f"{self.name}-mcpp-1")
        shop = f"{self.name}-shop-1"
        until("a failed call on the page", lambda: "card declined" in str(get(f"servers/{shop}")), describe=output.read_text)
        for call in ("✓ search", "✓ get_price", "✓ charge_card", "✗ charge_card"):
            self.assertIn(call, str(get(f"lines?server={shop}")))
        self.assertNotIn("exited with code", output.read_text())

        def tools(metric: str) -> set[str]:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
                text = response.read().decode()
            return set(re.findall(rf'^{metric}{{deployment="{self.name}-shop-1",tool="(\w+)"}} [1-9]', text, re.MULTILINE))

        self.assertEqual(until("a counted failure", lambda: tools("mcp_tool_errors_total")), {"charge_card"})
        self.assertEqual(tools("mcp_tool_calls_total"), {"search", "get_price", "charge_card"})


class ComposeProject(Case):
    def compose(self, *arguments: object) -> str:
        file = self.dir / "compose.yaml"
        return run(conda_program("docker-compose"), "--project-name", self.name, "--file", file, *arguments, env=self.env)

    def test_up_after_a_restore_has_the_restored_data(self) -> None:
        # The image has no tools, so the balancer's copies the volume.
        image = self.build_image("bare", f"FROM {BUSYBOX}\nRUN rm /bin/find /bin/cp\n")
        service = {"image": image, "command": ["sleep", "999"], "stop_signal": "SIGKILL", "network_mode": "none"}
        project = {"services": {"notes": {**service, "volumes": ["state:/state"]}}, "volumes": {"state": {}}}
        self.write("compose.yaml", json.dumps(project))
        copies = ("docker", "volume", "ls", "--quiet", "--filter", f"name={self.name}_state-before-restore")
        self.addCleanup(lambda: run("docker", "volume", "rm", *run(*copies).split()))
        self.addCleanup(self.compose, "down", "--volumes")

        def add_note(text: str) -> list[str]:
            return self.compose("exec", "-T", "notes", "sh", "-c", f"echo {text} >>/state/notes; cat /state/notes").split()

        self.compose("up", "--detach", "--pull", "never")
        add_note("good")
        self.mcpp("backup", "--project", self.name, "--include-data", "--output", self.dir / "backup.tar.gz")
        add_note("damaged")
        self.mcpp("restore", self.dir / "backup.tar.gz", "--force")

        self.compose("up", "--detach", "--pull", "never")
        self.assertEqual(add_note("later"), ["good", "later"])
        self.compose("down")
        self.compose("up", "--detach", "--pull", "never")
        self.assertEqual(add_note("last"), ["good", "later", "last"])

    def test_a_rendered_file_has_the_networks_user_labels_and_volumes(self) -> None:
        run("docker", "network", "create", "--internal", self.network)
        self.addCleanup(run, "docker", "network", "rm", self.network)
        flags = ("--network", self.network, "--user", "7:8", "--label", "team=search", "-v", f"{self.name}-db:/db")
        self.write("compose.yaml", self.mcpp("deploy", "--image", BUSYBOX, "--name", self.name, *flags, "--render", "compose"))
        self.addCleanup(self.compose, "down", "--volumes")
        self.compose("create", "--pull", "never")

        [container] = json.loads(run("docker", "container", "inspect", self.name))
        self.assertEqual((container["Config"]["User"], container["Config"]["Labels"]["team"]), ("7:8", "search"))
        self.assertEqual(list(container["NetworkSettings"]["Networks"]), [self.network])
        self.assertIn(f"{self.name}-db", [mount.get("Name") for mount in container["Mounts"]])
