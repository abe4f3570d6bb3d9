"""The page of `mcpp init web` in Chromium, on real Compose. No other test may use the engine meanwhile."""

import os
import subprocess
import unittest
from pathlib import Path

from harness import MCPP, ROOT, conda_program


class PageOnCompose(unittest.TestCase):
    def test_silences_projects_and_forgotten_events(self) -> None:
        env = os.environ | {"MCPP": str(Path(MCPP).resolve()), "COMPOSE": conda_program("docker-compose")}
        done = subprocess.run([ROOT / "web/check", "--compose"], env=env, capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
