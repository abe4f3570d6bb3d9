"""Installs each package of packaging/release in a container without Rust, and uses it there.

The variable PACKAGES names a directory with finished packages, instead of a build that takes half an hour.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

from harness import BUSYBOX, FASTMCP, ROOT, TOOLS, Case, report, run, until

# A stdio server that answers one call and logs nothing.
SERVER = """read -r call; echo '{"jsonrpc":"2.0","id":1,"result":{"content":[]}}'"""
CALL = '{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"ship"}}\n'
LOG = "2026-01-27 16:47:00 INFO ready\n2026-01-27 16:47:01 ERROR disk is full\n"


@cache
def packages() -> Path:
    if "PACKAGES" in os.environ:
        return Path(os.environ["PACKAGES"]).resolve()
    built = subprocess.run([ROOT / "packaging/release"], stdout=subprocess.PIPE, text=True, check=True)
    return Path(built.stdout.splitlines()[-1]).parent


def package(pattern: str) -> str:
    """The path of a package inside the containers."""
    (found,) = packages().glob(pattern)
    return f"/packages/{found.name}"


@cache
def debian_packages() -> Path:
    """Downloads what the test image lacks for systemd and pipx."""
    debs = TOOLS / "debs"
    (debs / "partial").mkdir(parents=True, exist_ok=True)
    (debs / "status").write_text(run("docker", "run", "--rm", "--network=none", FASTMCP, "cat", "/var/lib/dpkg/status"))
    places = (f"-oDir::State::status={debs}/status", f"-oDir::Cache::archives={debs}", "-oDir::Cache::pkgcache=")
    run("apt-get", *places, "install", "--yes", "--download-only", "--no-install-recommends", "systemd", "pipx")
    return debs


class Packages(Case):
    def start(self, role: str, image: str, *options: str, command: tuple[str, ...] = ("sleep", "inf")) -> str:
        name = f"{self.name}-{role}"
        mounts = (f"--volume={packages()}:/packages:ro", f"--volume={ROOT}/tests/compat:/compat:ro")
        run("docker", "run", "--detach", "--pull=never", "--network=none", "--name", name, *mounts, *options, image, *command)
        self.addCleanup(run, "docker", "rm", "--force", "--volumes", name)
        return name

    def shell(self, container: str) -> Callable[..., str]:
        return lambda line, stdin="": run("docker", "exec", "--interactive", container, "sh", "-ec", line, stdin=stdin)

    def debian_image(self) -> str:
        shutil.copytree(debian_packages(), self.dir / "debian/debs")
        path = "ENV PATH=/root/.local/bin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return self.build_image("debian", f"FROM {FASTMCP}\n{path}\nCOPY debs /debs\nRUN dpkg --force-depends --install /debs/*.deb\n")

    def use(self, sh: Callable[..., str]) -> None:
        """Runs the main job on a log, `wrap`, and an upgrade over the data directories of the releases."""
        self.assertRegex(sh("mcpp --version"), r"^mcpp \d+\.\d+\.\d+")
        self.assertEqual(sh("mcpp logs - --filter 'ERROR|WARN' --format raw", LOG), LOG.splitlines(keepends=True)[1])
        # A build with failpoints would abort.
        self.assertEqual(sh("MCPP_FAULT=before-send:1 mcpp logs - --format raw", LOG), LOG)
        sh("cat >/tmp/server", SERVER)
        self.assertIn('"result"', sh("mcpp wrap --log /tmp/calls -- sh /tmp/server", CALL))
        self.assertIn('"tool":"ship"', sh("mcpp logs --file /tmp/calls --format json"))
        sh("/compat/release-1/check")

    def test_checksums_cover_every_package(self) -> None:
        (sums,) = packages().glob("*.sha256")
        checked = run("sh", "-ec", 'cd "$0"; sha256sum --check "$1"', packages(), sums)
        self.assertEqual(checked.count(": OK"), 4, checked)

    def test_tarball(self) -> None:
        sh = self.shell(self.start("tar", FASTMCP))
        sh(f"tar -xzf {package('*[0-9].tar.gz')} -C /usr/local --strip-components 1")
        sh("cd /usr/local/share; ls man/man1/mcpp-logs.1 bash-completion/completions/mcpp doc/mcpp/THIRD-PARTY-NOTICES doc/mcpp/CHANGELOG.md")
        self.use(sh)

    def test_wheel(self) -> None:
        sh = self.shell(self.start("wheel", FASTMCP))
        sh(f"python3 -m venv /tmp/venv; /tmp/venv/bin/pip install --no-index {package('*.whl')}")
        sh("ln -s /tmp/venv/bin/mcpp /usr/local/bin")
        self.use(sh)

    def test_deb_runs_its_services_and_upgrades_them(self) -> None:
        # The units' sandbox needs mount namespaces.
        capabilities = ("--cap-add=SYS_ADMIN", "--cap-add=DAC_READ_SEARCH")
        options = (*capabilities, "--security-opt=apparmor=unconfined", "--cgroupns=private", "--tmpfs=/run")
        boot = "umount -R /sys/fs/cgroup; container=docker exec /lib/systemd/systemd"
        sh = self.shell(self.start("deb", self.debian_image(), *options, command=("sh", "-c", boot)))
        until("systemd", lambda: re.match("running|degraded", sh("systemctl is-system-running || true")))
        sh(f"apt-get install --yes {package('*.deb')}")
        self.use(sh)

        def write_and_wait(lines: int) -> None:
            line = json.dumps({"log": f"INFO line {lines}\n", "stream": "stdout", "time": "2026-01-27T16:47:00Z"})
            sh("cat >>/srv/a-json.log", line + "\n")
            until("the line", lambda: f"line {lines}" in sh("systemctl is-active mcpp; cat /var/log/mcpp/all.ndjson || true"))

        sh("mcpp init container-files >/etc/mcpp/pipeline.yaml; echo 'LOGS=/srv/*.log' >>/etc/mcpp/environment")
        # As the manual advises for log files that only root can read.
        grant = "[Service]\nCapabilityBoundingSet=CAP_DAC_READ_SEARCH\nAmbientCapabilities=CAP_DAC_READ_SEARCH\n"
        sh("chmod 700 /srv; install -D -m 644 /dev/stdin /etc/systemd/system/mcpp.service.d/a.conf; systemctl daemon-reload", grant)
        sh("systemctl enable --now mcpp mcpp-monitor")
        write_and_wait(1)
        until("the monitor's state", lambda: sh("ls /var/lib/mcpp/monitor || true"))
        processes = "systemctl show --value --property MainPID mcpp mcpp-monitor"
        before = sh(processes).split()
        warned = sh(f"touch /usr/local/bin/mcpp; dpkg --install {package('*.deb')} 2>&1")
        self.assertIn("/usr/local/bin/mcpp takes precedence", warned)
        write_and_wait(2)
        self.assertFalse({"0", *before} & set(sh(processes).split()), "the upgrade restarts both services")
        sh("dpkg --purge mcpp; ! systemctl is-active mcpp mcpp-monitor")
        self.assertEqual(len(sh("cat /var/log/mcpp/all.ndjson").splitlines()), 2)
        sh("ls /var/lib/mcpp/*/*.checkpoint")

    def test_image(self) -> None:
        archive = packages() / Path(package("*.image.tar.gz")).name
        image = run("docker", "load", "--quiet", "--input", archive).split()[-1]
        self.addCleanup(run, "docker", "rmi", image)
        mcpp = ("docker", "run", "--rm", "--interactive", "--network=none")
        found = run(*mcpp, "--env=TZ=Asia/Tokyo", image, "logs", "-", "--filter=ERROR", stdin=LOG.replace(":01 ", ":01Z "))
        self.assertEqual(found.splitlines()[1:], ["01:47:01.000 ERROR disk is full"])

        self.write("wrapped/server", SERVER)
        wrapped = self.build_image("wrapped", f"FROM {BUSYBOX}\nCOPY --from={image} /mcpp /mcpp\nCOPY server /\n")
        wrap = "/mcpp wrap --log /calls -- sh /server; cat /calls"
        self.assertRegex(run(*mcpp, wrapped, "sh", "-c", wrap, stdin=CALL), r'(?s)"result".*"ship"')

        # A new container goes on where the last one ended.
        log = self.write("in/a.log", LOG)
        text = "sources: { a: { file: { paths: [/in/a.log] } } }\nsinks: { out: { console: { format: raw } } }\n"
        self.write("in/p.yaml", text)
        self.addCleanup(run, "docker", "volume", "rm", self.name)
        mounts = (f"--volume={log.parent}:/in:ro", f"--volume={self.name}:/var/lib/mcpp", "--read-only")
        once = (*mcpp, *mounts, image, "run", "/in/p.yaml", "--once", "--data-dir=/var/lib/mcpp")
        self.assertEqual(run(*once), LOG)
        log.write_text(LOG + "more\n")
        self.assertEqual(run(*once), "more\n")

        # The check needs Python, so the image's binary comes to it.
        self.use(self.shell(self.start("copy", self.build_image("copy", f"FROM {FASTMCP}\nCOPY --from={image} /mcpp /usr/local/bin/\n"))))

    def test_a_new_user_gets_from_the_wheel_to_a_silent_servers_calls(self) -> None:
        began = time.monotonic()
        run("python3", "-m", "venv", self.dir / "venv")
        run(self.dir / "venv/bin/pip", "install", "--no-index", *packages().glob("*.whl"))
        mcpp = self.dir / "venv/bin/mcpp"
        self.addCleanup(self.remove_containers)
        script = self.write("server", SERVER + "; exec cat")
        create = ["docker", "run", "--detach", "--interactive", "--network=none", "--name", self.name]
        create += [f"--label=slow-test={self.name}", f"--volume={script}:/server:ro"]
        run(*create, BUSYBOX, "sh", "/server")
        (advice,) = re.findall(r"^ +(-v .*)", run(mcpp, "doctor", self.name, env=self.env), re.MULTILINE)
        run("docker", "rm", "--force", self.name)
        run(*create, *shlex.split(advice))
        run("docker", "exec", "--interactive", self.name, "sh", "-c", "cat >/proc/1/fd/0", stdin=CALL)
        status = (mcpp, "status", self.name, "--format=json")
        until("the call", lambda: (json.loads(run(*status, env=self.env)).get("tool_calls") or {}).get("calls") == 1)
        report(f"{time.monotonic() - began:.0f} s")
