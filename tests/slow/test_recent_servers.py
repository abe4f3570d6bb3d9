"""The integration tests that need only a search server, Podman or Prometheus pass on recent versions of them."""

import os
import subprocess
import unittest

from harness import HERE, ROOT, report

# Elastic's build for integration tests lacks the module with the `_data_stream` routes.
NEED_DATA_STREAM_API = (
    "elasticsearch::ecs_format_with_template_accepts_every_record",
    "index_templates::a_data_stream_without_a_template_does_not_become_a_plain_index",
    "index_templates::a_name_with_fields_keeps_its_edited_template_beside_a_wider_one",
)


class RecentServers(unittest.TestCase):
    def run_in_checkout(self, *command: object) -> str:
        """Returns the output of a command that must succeed. It has no time limit, because it may build or install."""
        words = [str(word) for word in command]
        variables = {name: value for name, value in os.environ.items() if name != "MCPP"}
        done = subprocess.run(words, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
        output = done.stdout + done.stderr
        self.assertEqual(done.returncode, 0, output)
        return output

    def assert_tests_pass(self, kind: str, version: str, *, part: str, omitted: tuple[str, ...] = ()) -> None:
        """Runs the tests that need this part of tests/services/up, with the server in its place."""
        # Cargo cannot download crates in the server's network namespace.
        self.run_in_checkout("cargo", "fetch", "--locked")
        output = self.run_in_checkout(HERE / "recent-server", kind, version, "tests/run", "--needs", part, *omitted)

        for line in output.splitlines():
            if " passed" in line:
                report(line.strip())

    def test_opensearch_3(self) -> None:
        self.assert_tests_pass("opensearch", "3.5", part="search")

    def test_elasticsearch_8(self) -> None:
        """8.10 is the last version that needs a data stream's timestamp exempted from `ignore_malformed`."""
        self.assert_tests_pass("elasticsearch", "8.10.4", part="search", omitted=NEED_DATA_STREAM_API)

    def test_elasticsearch_9(self) -> None:
        self.assert_tests_pass("elasticsearch", "9.1.4", part="search", omitted=NEED_DATA_STREAM_API)

    def test_podman_5(self) -> None:
        self.assert_tests_pass("podman", "5.8", part="podman")

    def test_prometheus_3(self) -> None:
        self.assert_tests_pass("prometheus", "3.16.0", part="prometheus")
