"""The official clients use every tool of `mcpp mcp`, through a relay that checks its answers."""

import json
import shutil

from harness import HERE, MCPP, ROOT, Case, python_with, run
from load import typescript_sdk

# The tool, its arguments, whether it is a mistake, and a part of the answer.
CALLS = [
    ("status", {}, False, "TOOLS, worst first"),
    ("report", {"server": "kb.log"}, False, "LOOPS"),
    ("search_logs", {"text": "replica"}, False, '"count":6'),
    ("query", {"query": "stats count(tool.error) as failed"}, False, '{"failed":6}'),
    ("sessions", {"id": "59ee"}, False, "replica db:5433 unreachable"),
    ("query", {"query": "stats cuont()"}, True, "did you mean"),
]


class Assistant(Case):
    def test_official_clients(self) -> None:
        clients: dict[str, tuple[list[object], int]] = {
            "python": ([python_with("mcp==2.3.0"), HERE / "tool_caller.py"], 2),
            "typescript": (["node", shutil.copy(HERE / "tool_caller.mjs", typescript_sdk())], 1),
        }
        for name, (client, rounds) in clients.items():
            with self.subTest(name):
                log = self.dir / f"{name}.log"
                server = [MCPP, "wrap", "--log", log, "--", MCPP, "mcp", ROOT / "fixtures/kb.log"]
                printed = run("unshare", "--net", *client, json.dumps([call[:2] for call in CALLS]), *server, env=self.env)
                for line, (*_, is_mistake, part) in zip(printed.splitlines(), CALLS * rounds, strict=True):
                    is_error, text = json.loads(line)
                    self.assertEqual(is_error, is_mistake, text)
                    self.assertIn(part, text)

                lines = log.read_text()
                self.assertEqual(lines.count('"tools/call"'), len(CALLS) * rounds)
                self.assertNotRegex(lines, r"mcpp\.(violation|problem|unchecked)")
