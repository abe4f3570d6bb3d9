"""Follows each page of docs/guides in one shell, and compares the output that the page quotes.

* A block after "as `NAME`:" is a file, a `console` block has commands, and a `text` block is later output of a background job.
* The quoted lines must appear in order. `…` is any text; VARIABLE lists what else may differ.
* A count of a tool's documents must equal its calls in the latest benchmark.
* A command must succeed, so a page shows a failure with `echo $?`.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from harness import (
    FASTMCP,
    HAPROXY,
    MCPP,
    PATIENCE,
    PYTHON,
    ROOT,
    ClusterCase,
    conda_program,
    free_port,
    report,
    run,
    until,
)

GUIDES = ROOT / "docs/guides"
MCPP_IMAGE = "mcpp:" + run(MCPP, "--version").split()[1]
BLOCK = re.compile(r"(?:as\s`(\S+)`:\n\n)?^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
STEP = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
# These would change the machine, compile mcpp, or need a registry or Grafana.
SKIPPED = re.compile(r"\bsudo |cargo install |packaging/Dockerfile|docker push |grafana/grafana|rm -f grafana")
# These only read, so they are repeated until the quoted state is reached.
REPEATED = re.compile(r"curl (?!.*-X)|mcpp (tools|logs|status|query|analyze|alerts|check|spool|dlq list)|kubectl .*(exec|logs)")
BENCHMARK_ROW = re.compile(r"^│ (\w+) +│ ([\d,]+) ", re.MULTILINE)
COUNTED_TOOL = re.compile(r"_count\?q=tool:(\w+)")
VARIABLE = {
    r"\d{4}-\d\d-\d\d|\d\d:\d\d(:\d\d(\.\d+)?)?": "TIME",
    r"(?<!\.)\b[0-9a-f]{8,}\b": "ID",
    r"\b\d[\d.]* ?(µs|ms|s|min)\b": "DURATION",
    r"\b\d[\d.]* ?([KMG]i)?B\b": "SIZE",
    # Counts depend on the machine's speed. Single digits, such as 0 failures or 2 replicas, must match.
    r"\d[\d.,]*\d": "NUMBER",
    r"[ ─]+": " ",
}


def normalise(text: str) -> str:
    for pattern, name in VARIABLE.items():
        text = re.sub(pattern, name, text)
    return text


def appears(quoted: str, output: str) -> bool:
    rest = normalise(output)
    for part in re.split(r"[…\n]", normalise(quoted)):
        if (start := rest.find(part.strip())) < 0:
            return False
        rest = rest[start + len(part.strip()) :]
    return True


def replace_words(text: str, words: dict[str, str]) -> str:
    return re.sub(rf"(?<!\w)({'|'.join(map(re.escape, words))})(?!\w)", lambda match: words[match[0]], text)


class Guides(ClusterCase):
    def setUp(self) -> None:
        super().setUp()
        self.home = self.dir / "home"
        self.shop = f"shop{self.name[-4:]}"
        # Private names and ports, which are changed back in the output.
        self.private = {port: str(free_port()) for port in ("8080", "8090", "9090", "9200", "9598")}
        self.private |= {"shop": self.shop, "/home/you": str(self.home)}
        [requirement] = re.findall(r"^fastmcp==\S+", (ROOT / "tests/services/fastmcp4.txt").read_text(), re.MULTILINE)
        self.stand_ins = {
            f"python:3.15-slim\nRUN pip install {requirement}": (
                f"{FASTMCP}\nLABEL slow-test={self.name}\nENV PATH={Path(PYTHON).parent}:$PATH"
            )
        }
        (self.dir / "bin").mkdir()
        (self.dir / "bin/mcpp").symlink_to(MCPP)
        self.env.update(
            PATH=f"{self.dir}/bin:{os.environ['PATH']}",
            TZ="UTC",
            MCPP_DATA_DIR=str(self.dir / "state"),
            LABEL=f"slow-test={self.name}",
            WEB_PORT=self.private["8090"],
        )
        self.jobs: list[Path] = []
        self.calls: dict[str, str] = {}
        if "CLUSTER_TEST" not in os.environ:
            self.addCleanup(self.remove_images)
            self.create_network()
            for name, _, body in BLOCK.findall((GUIDES / "1-first-steps.md").read_text()):
                if name:
                    (self.home / name).write_text(self.localise(body))
            run("docker", "build", "--network=none", "--tag", f"{self.shop}:1", self.home)

    def remove_images(self) -> None:
        for image in run("docker", "images", "--format={{.Repository}}:{{.Tag}}", self.shop).split():
            run("docker", "rmi", image)

    def localise(self, text: str) -> str:
        return replace_words(text, self.stand_ins | self.private)

    def read(self, *outputs: Path) -> str:
        text = "".join(path.read_text(errors="replace") for path in outputs)
        return replace_words(text, {private: public for public, private in self.private.items()})

    def execute(self, command: str, output: Path) -> bool:
        status = self.write("status", "")
        assert self.shell.stdin
        self.shell.stdin.write(f"{{ {self.localise(command)}\n}} </dev/null >{output} 2>&1; echo $? >{status}\n".encode())
        return until(command, status.read_text, describe=lambda: self.read(output)) == "0\n"

    def await_jobs(self, quoted: str) -> None:
        until(quoted, lambda: appears(quoted, self.read(*self.jobs)), describe=lambda: self.read(*self.jobs))

    def step(self, command: str, quoted: str) -> None:
        output = self.dir / f"output-{len(self.jobs)}"
        counted = COUNTED_TOOL.search(command)
        exact = f'"count":{self.calls[counted[1]]},' if counted else ""

        def passes() -> bool:
            return self.execute(command, output) and appears(quoted, self.read(output)) and exact in self.read(output)

        if SKIPPED.search(command):
            report(f"not run: {command}")
        elif command.endswith("&"):
            self.execute(command, output)
            self.jobs.append(output)
            self.await_jobs(quoted)
        elif REPEATED.match(command):
            until(f"{command}\n{quoted}{exact}but got\n", passes, describe=lambda: self.read(output))
        else:
            self.assertTrue(passes(), f"{command}\n{quoted}but got\n{self.read(output)}")
            if command.startswith("mcpp benchmark"):
                self.calls = {tool: calls.replace(",", "") for tool, calls in BENCHMARK_ROW.findall(self.read(output))}

    def follow(self, page: str, without: str = "") -> None:
        """`without` is the heading of a section that another test follows."""
        sections = (GUIDES / page).read_text().split("\n## ")
        text = "\n## ".join(section for section in sections if section.splitlines()[0] != without)
        self.shell = self.launch("bash", stdin=subprocess.PIPE, bufsize=0, cwd=self.home, start_new_session=True)
        self.addCleanup(os.killpg, self.shell.pid, signal.SIGKILL)
        for name, language, body in BLOCK.findall(text):
            if name:
                (self.home / name).write_text(self.localise(body))
            elif language == "text":
                self.await_jobs(body)
            else:
                self.assertEqual((language, body[:2]), ("console", "$ "), f"neither a file nor commands:\n{body}")
                for command, quoted in STEP.findall(body):
                    self.step(command, quoted)

    def use_compose(self) -> None:
        compose = conda_program("docker-compose")
        self.private["demo"] = f"demo{self.name[-4:]}"
        self.stand_ins |= {"docker compose up": f"{compose} up --pull never", "docker compose": compose}
        self.addCleanup(run, compose, "--project-name", self.private["demo"], "down", "--volumes", "--timeout", 1)

    def use_opensearch(self) -> str:
        """Returns the address of the OpenSearch of tests/services/up, and removes this test's indices afterwards."""
        [url] = re.findall(r"MCPP_TEST_OPENSEARCH=(\S+)", (ROOT / "target/test-services.env").read_text())
        for path in ("_index_template/*", ""):
            self.addCleanup(run, "curl", "--silent", "-X", "DELETE", f"{url}/{path}{self.shop}*")
        return str(url).removeprefix("http://")

    def test_first_steps(self) -> None:
        self.use_compose()
        self.follow("1-first-steps.md")

    def test_desktop_clients(self) -> None:
        self.follow("2-desktop-clients.md")

    def test_forwarding(self) -> None:
        """The container relays to the OpenSearch of tests/services/up, so stopping it disturbs no other test."""
        self.stand_ins["opensearchproject/opensearch:2"] = (
            f"--label slow-test={self.name} --network host --init --entrypoint socat {HAPROXY} "
            f"TCP-LISTEN:{self.private['9200']},bind=127.0.0.1,fork,reuseaddr TCP:{self.use_opensearch()}"
        )
        self.follow("3-forwarding.md")

    def test_archive(self) -> None:
        self.follow("4-archive.md")

    def test_prometheus(self) -> None:
        program = shutil.which("prometheus") or conda_program("prometheus")
        self.stand_ins["prom/prometheus"] = f"--label slow-test={self.name} -v {program}:/prometheus:ro {FASTMCP} /prometheus"
        self.follow("5-prometheus.md")

    def build_images(self) -> list[str]:
        return [f"{self.shop}:1", self.build_mcpp_image(), HAPROXY]

    def test_kubernetes(self) -> None:
        self.stand_ins["registry.example.com/shop"] = self.shop
        self.stand_ins["registry.example.com/mcpp"] = self.image("mcpp").replace(":1", ', tag: "1"')
        self.stand_ins["~/src/mcpp"] = str(ROOT)
        self.in_cluster(lambda: self.follow("6-kubernetes.md"))

    def test_updates(self) -> None:
        self.follow("7-updates.md")

    def test_one_user(self) -> None:
        self.stand_ins["~/src/mcpp"] = str(ROOT)
        self.follow("9-one-user.md")

    def relay_opensearch(self) -> tuple[Path, list[str]]:
        """Relays OpenSearch to a Unix socket, because its loopback port is unreachable from a container's network.

        Returns the socket's directory, and the command that serves it on the guide's port from a mount at /relay.
        """
        directory = Path(tempfile.gettempdir()) / f"{self.name}-relay"
        if "CLUSTER_TEST" not in os.environ:
            directory.mkdir()
            directory.chmod(0o777)  # The image does not run as root.
            self.addCleanup(shutil.rmtree, directory)
            options = (f"--label=slow-test={self.name}", "--network=host", f"--volume={directory}:/relay")
            addresses = ("UNIX-LISTEN:/relay/socket,fork,mode=666", f"TCP:{self.use_opensearch()}")
            run("docker", "run", "--detach", "--pull=never", *options, "--entrypoint=socat", HAPROXY, *addresses)
        return directory, ["socat", f"TCP-LISTEN:{self.private['9200']},fork,reuseaddr", "UNIX-CONNECT:/relay/socket"]

    def test_sidecar_in_compose(self) -> None:
        directory, command = self.relay_opensearch()
        # Docker would forward the name of a stopped service to the machine's resolver.
        self.stand_ins[MCPP_IMAGE] = f"{self.build_mcpp_image()}\n    dns: 127.0.0.1"
        self.stand_ins["stop shop mcpp"] = f"stop --timeout {PATIENCE} {self.shop} mcpp"
        self.stand_ins["opensearchproject/opensearch:2"] = (
            f"{HAPROXY}\n    entrypoint: {json.dumps(command)}\n    volumes: ['{directory}:/relay']"
        )
        self.use_compose()
        self.follow("8-sidecar.md", without="In a pod")

    def test_sidecar_in_a_pod(self) -> None:
        directory, command = self.relay_opensearch()
        mount = {"name": "relay", "mountPath": "/relay"}
        container = {"name": "search", "image": HAPROXY, "imagePullPolicy": "Never", "command": command}
        spec = {
            "hostNetwork": True,
            "containers": [{**container, "volumeMounts": [mount]}],
            "volumes": [{"name": "relay", "hostPath": {"path": str(directory)}}],
        }

        def follow() -> None:
            pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "search"}, "spec": spec}
            run("kubectl", "create", "--filename=-", stdin=json.dumps(pod))
            run("kubectl", "wait", "--for=condition=Ready", f"--timeout={PATIENCE}s", "pod/search")
            self.stand_ins["kubectl delete"] = f"kubectl delete --grace-period {PATIENCE}"
            self.stand_ins["search.example.com"] = os.environ["NODE_IP"]
            self.stand_ins["registry.example.com/shop"] = self.shop
            self.stand_ins[f"registry.example.com/{MCPP_IMAGE}"] = self.image("mcpp")
            self.follow("8-sidecar.md", without="In Docker Compose")

        self.in_cluster(follow)
