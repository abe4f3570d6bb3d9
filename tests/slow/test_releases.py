"""The working copy gives the answers of the last release, and accepts what its manual offers."""

import subprocess
import unittest

from harness import ROOT, report


class Releases(unittest.TestCase):
    def test_answers_are_those_of_the_last_release(self) -> None:
        """It has no time limit, because the first run builds the release."""
        done = subprocess.run([ROOT / "tests/compare/run"], capture_output=True, text=True, check=False)

        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        report(done.stdout.strip())
