"""A release build spends no more instructions on a line than `benches/instructions.txt` records."""

import os
import subprocess
import unittest

from harness import ROOT, report


class Instructions(unittest.TestCase):
    def test_no_workload_has_become_slower(self) -> None:
        """It has no time limit, because it makes a release build. The other tests' binary is unoptimised."""
        environment = {name: value for name, value in os.environ.items() if name != "MCPP"}
        done = subprocess.run([ROOT / "benches/instructions.sh"], env=environment, capture_output=True, text=True, check=False)

        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        report(done.stdout.strip())
