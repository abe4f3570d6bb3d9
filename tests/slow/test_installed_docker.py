"""The tests on Docker pass on the machine's own engine too, which in Debian 12 is 20.10."""

import os
import subprocess
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def restart(suite: str) -> None:
    subprocess.run([ROOT / "tests/services/down", "docker"], check=True)
    subprocess.run([ROOT / "tests/services/up", "docker"], check=True, env={**os.environ, "MCPP_TEST_DOCKER_SUITE": suite})


class InstalledDocker(unittest.TestCase):
    def test_services(self) -> None:
        self.addCleanup(restart, os.environ.get("MCPP_TEST_DOCKER_SUITE", ""))
        restart("installed")
        environment = {name: value for name, value in os.environ.items() if name != "MCPP"}
        tests = subprocess.run([ROOT / "tests/run", "--services", "docker"], check=False, env=environment)
        self.assertEqual(tests.returncode, 0)
