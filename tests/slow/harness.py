"""The base class of the slow tests. Each test has its own name, HOME, network and images, and removes them."""

import gzip
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.request
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, TypeVar

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
TOOLS = ROOT / "target/slow"
MCPP = os.environ["MCPP"]
BUSYBOX, FASTMCP, HAPROXY = "mcpp-test/busybox", "mcpp-test/fastmcp", "mcpp-test/haproxy"
PYTHON = "/opt/fastmcp4/bin/python"
# Seconds after which a wait fails. It only ends a test that hangs.
PATIENCE = int(os.environ.get("MCPP_TEST_PATIENCE", "600"))
# Options of a network on which ports can be published, but servers cannot call out.
NO_MASQUERADING = {"com.docker.network.bridge.enable_ip_masquerade": "false"}

T = TypeVar("T")


def run(*command: object, env: dict[str, str] | None = None, stdin: str = "") -> str:
    """Returns the standard output of a command that must succeed."""
    words = [str(word) for word in command]
    done = subprocess.run(words, env=env, input=stdin, capture_output=True, text=True, timeout=PATIENCE, check=False)
    if done.returncode != 0:
        raise AssertionError(f"{' '.join(words)} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def until(
    description: str, condition: Callable[[], T | None], patience: float = PATIENCE, describe: Callable[[], str] = str
) -> T:
    """Returns the condition's first true value. `describe` adds the state to a failure."""
    limit = time.monotonic() + patience
    while not (value := condition()):
        if time.monotonic() > limit:
            raise AssertionError(f"waited {patience} s for {description} {describe()}")
        time.sleep(1)
    return value


def report(text: str) -> None:
    """Prints a figure that decides nothing."""
    print(f"\n    {text}", end=" ", file=sys.stderr, flush=True)


def scrape(address: str, metric: str, **labels: str) -> float:
    """The sum of the series of a metric that have these labels; 0 while nothing listens."""
    try:
        with urllib.request.urlopen(f"http://{address}/metrics") as response:
            lines = response.read().decode().splitlines()
    except OSError:
        return 0
    own = [line for line in lines if line.startswith(metric + "{")]
    return sum(float(line.split()[-1]) for line in own if all(f'{key}="{text}"' in line for key, text in labels.items()))


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def listens(host: str, port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, port)) == 0


def copy_libraries(program: Path | str, root: Path) -> None:
    """Copies a program's loader and libraries to where an image finds them, wherever this machine has them."""
    for library in map(Path, re.findall(r"(/\S+) \(0x", run("ldd", program))):
        folder = root / (library.parent.relative_to("/") if library.name.startswith("ld-") else "usr/lib")
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, folder)


def conda_program(name: str, package: str = "") -> str:
    """Installs a program from conda-forge into target/, and returns its path."""
    program = TOOLS / name / "bin" / name
    if not program.exists():
        run("micromamba", "create", "--quiet", "--yes", "--prefix", TOOLS / name, "--channel", "conda-forge", package or name)
    return str(program)


def python_with(requirement: str) -> Path:
    """Installs a package into an environment of its own in target/, and returns that Python."""
    environment = TOOLS / requirement
    if not (environment / "installed").exists():
        run("python3", "-m", "venv", environment)
        run(environment / "bin/pip", "install", "--quiet", requirement)
        (environment / "installed").touch()
    return environment / "bin/python"


def dashboard_api(output: Path, *shell: object) -> Callable[[str], Any]:
    """Waits for the dashboard's link in a process's output, and returns a function that requests a route.

    `shell` is the start of a command that runs where the process does.
    """
    link = re.compile(r"(\S+) and its token is in (.+)\n")
    url, path = until("the link", lambda: link.findall(output.read_text()), describe=output.read_text)[0]
    token = run(*shell, "cat", path).strip()
    return lambda route: json.loads(run("curl", "--silent", "--oauth2-bearer", token, f"{url}api/{route}"))


class Sink(ThreadingHTTPServer):
    """Collects the events of an `http` sink, or the notifications of a webhook."""

    def __init__(self) -> None:
        events: list[dict[str, Any]] = []

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                body = gzip.decompress(body) if self.headers["Content-Encoding"] == "gzip" else body
                events.extend([json.loads(line) for line in body.splitlines()])
                self.send_response(204)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                pass

        address = os.environ.get("NODE_IP", "127.0.0.1")
        super().__init__((address, 0), Handler)
        self.events = events
        self.url = f"http://{address}:{self.server_port}/logs"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def numbers(self, word: str = "line") -> list[int]:
        matches = (re.fullmatch(rf"{word} (\d+)", event["message"]) for event in self.events)
        return [int(match[1]) for match in matches if match]


class Case(unittest.TestCase):
    def setUp(self) -> None:
        # A test that runs again inside the cluster keeps the name of its images.
        self.name = os.environ.get("CLUSTER_TEST") or "slow" + uuid.uuid4().hex[:8]
        self.network = f"{self.name}-net"
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcpp-slow-")))
        (self.dir / "home").mkdir()
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("MCPP_", "MCP_", "XDG_", "HOST_HOME")) and not name.lower().endswith("_proxy")
        }
        self.env.update(
            HOME=str(self.dir / "home"),
            MCP_CUSTOM_TEMPLATES_DIR=str(self.dir / "templates"),
            MCP_PLATFORM_NETWORK_NAME=self.network,
            MCPP_BALANCER_IMAGE=HAPROXY,
        )

    def mcpp(self, *arguments: object) -> str:
        return run(MCPP, *arguments, env=self.env)

    def write(self, name: str, text: str) -> Path:
        path = self.dir / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def launch(self, *command: object, env: dict[str, str] | None = None, **streams: Any) -> subprocess.Popen[bytes]:
        """Starts a process that is killed at the end of the test."""
        process = self.enterContext(
            subprocess.Popen([str(word) for word in command], env=self.env | (env or {}), **streams)
        )
        self.addCleanup(process.kill)
        return process

    def start_kafka(self, topic: str, partitions: int) -> str:
        """Starts a private broker with one topic, and returns its address."""
        script, host, port = ROOT / "tests/services/kafka", os.environ.get("NODE_IP", "127.0.0.1"), free_port()
        self.launch(script, "run", self.dir / "kafka", port, env={"KAFKA_ADDRESS": host}, stdout=subprocess.DEVNULL)
        until("the broker", lambda: listens(host, port))
        where = ("--bootstrap-server", f"{host}:{port}", "--topic", topic)
        run(script, "tool", "org.apache.kafka.tools.TopicCommand", *where, "--create", "--partitions", partitions)
        return f"{host}:{port}"

    def image(self, role: str) -> str:
        return f"localhost/{self.name}-{role}:1"

    def build_image(self, role: str, dockerfile: str) -> str:
        """Builds an image from the files in the test's directory `role`."""
        # A label after FROM keeps tests from sharing layers, and marks the image's containers.
        labelled = dockerfile.replace("\n", f"\nLABEL slow-test={self.name}\n", 1)
        context = self.write(f"{role}/Dockerfile", labelled).parent
        run("docker", "build", "--quiet", "--network=none", "--tag", self.image(role), context)
        self.addCleanup(run, "docker", "rmi", self.image(role))
        return self.image(role)

    def build_server_image(self) -> str:
        self.write("server/server.py", (HERE / "server.py").read_text())
        return self.build_image(
            "server",
            f"FROM {FASTMCP}\nCOPY server.py /srv/\nENV FASTMCP_CHECK_FOR_UPDATES=off\nEXPOSE 8000\n"
            f'CMD ["{PYTHON}", "/srv/server.py"]\n',
        )

    def create_network(self) -> None:
        options = [f"--opt={name}={value}" for name, value in NO_MASQUERADING.items()]
        run("docker", "network", "create", *options, self.network)
        self.addCleanup(self.remove_network)
        self.addCleanup(self.remove_containers)

    def remove_network(self) -> None:
        try:
            run("docker", "network", "rm", self.network)
        except AssertionError as error:
            # Docker 20.10 may miscount endpoints that change at the same time, until it restarts.
            endpoints = run("docker", "network", "inspect", "--format={{len .Containers}}", self.network)
            if "has active endpoints" not in str(error) or int(endpoints):
                raise
            report(f"Docker cannot remove the empty network {self.network}")

    def remove_containers(self) -> None:
        filters = (f"label=mcpp.group={self.name}", f"label=slow-test={self.name}", f"network={self.network}")
        ids = {one for each in filters for one in run("docker", "ps", "--all", "--quiet", "--filter", each).split()}
        # One at a time, because Docker may miscount the network's endpoints otherwise.
        for one in ids:
            run("docker", "rm", "--force", "--volumes", one)


class ClusterCase(Case):
    """Builds images with Docker, then runs the test in a second process, inside the namespaces of `cluster`."""

    def build_images(self) -> list[str]:
        raise NotImplementedError

    def build_mcpp_image(self) -> str:
        """Builds the final stage of packaging/Dockerfile, on busybox with this machine's libraries."""
        copy_libraries(MCPP, self.dir / "mcpp/root")
        run("strip", "-o", self.dir / "mcpp/mcpp", MCPP)
        _, rest = (ROOT / "packaging/Dockerfile").read_text().split("COPY --from=build /src/target/release/mcpp")
        base = f"FROM {BUSYBOX}\nENV PATH=/usr/local/bin:/bin\nCOPY root /\n"
        # A new Docker volume takes its owner from the image's directory.
        data_dir = "RUN mkdir -p /var/lib/mcpp && chown 10001 /var/lib/mcpp\n"
        return self.build_image("mcpp", f"{base}{data_dir}COPY mcpp{rest}")

    def in_cluster(self, test: Callable[[], None]) -> None:
        if "CLUSTER_TEST" in os.environ:
            test()
            return
        pause = self.build_image("pause", f'FROM {BUSYBOX}\nCMD ["sleep", "2147483647"]\n')
        archive = self.dir / "images.tar"
        run("docker", "save", "--output", archive, pause, *self.build_images())
        env = {**os.environ, "CLUSTER_TEST": self.name, "PAUSE_IMAGE": pause}
        command = [str(HERE / "cluster"), str(archive), sys.executable, "-m", "unittest", "--quiet", self.id()]
        status = subprocess.run(command, env=env, cwd=HERE, check=False).returncode
        self.assertEqual(status, 0, "the test failed inside the cluster; see its output above")
