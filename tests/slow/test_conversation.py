"""The official clients talk to the reference server `everything` through a relay, which must log each request once."""

import json
import shlex
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import HERE, MCPP, Case, python_with, run
from load import npm_package, typescript_sdk

SERVER_VERSION, PYTHON_SDK = "2026.8.31", "mcp==1.30.0"


def server() -> list[object]:
    return ["node", npm_package("server-everything", SERVER_VERSION) / "node_modules/.bin/mcp-server-everything"]


def clients() -> Iterator[tuple[str, list[object]]]:
    yield "python", [python_with(PYTHON_SDK), HERE / "every_request.py"]
    yield "typescript", ["node", shutil.copy(HERE / "every_request.mjs", typescript_sdk())]


def line(*words: object) -> str:
    return shlex.join(map(str, words))


class Conversation(Case):
    def check(self, script: Callable[[list[object], Path], str]) -> None:
        """`script` gives the shell line for a client and a log. It runs without a network."""
        for name, client in clients():
            with self.subTest(name):
                log = self.dir / f"{name}.log"
                record = run("unshare", "--net", "sh", "-ec", f"ip link set lo up; {script(client, log)}", env=self.env)
                expected = Counter(record.splitlines())
                self.assertEqual(expected["resources/read ok"] + expected["resources/read failed"], 2)
                report = json.loads(self.mcpp("analyze", log, "--format=json"))
                found: Counter[str] = Counter()
                for row in report["requests"] + report["tools"]:
                    method = row.get("method", "tools/call")
                    found[f"{method} ok"] += row.get("requests", row.get("calls")) - row["errors"]
                    found[f"{method} failed"] += row["errors"]
                self.assertEqual(found, expected)
                self.assertEqual([row["client"] for row in report["clients"]], ["slow-test"])
                self.assertNotIn("start_problems", report)
                self.assertNotIn("echo", report["tool_lists"][0]["unused"])

    def test_stdio(self) -> None:
        self.check(lambda client, log: line(*client, MCPP, "wrap", "--log", log, "--", *server(), "stdio"))

    def test_http(self) -> None:
        def script(client: list[object], log: Path) -> str:
            flags = ["--listen=127.0.0.1:9000", "--upstream=http://127.0.0.1:3001", "--log", log]
            proxy = line(MCPP, "proxy", *flags, "--", *server(), "streamableHttp")
            wait = "until ss -ltn | grep -q :3001; do kill -0 $!; sleep 0.1; done"
            stop = "trap 'kill $!; wait' EXIT"
            return f"{proxy} >&2 & {stop}; {wait}; {line(*client, 'http://127.0.0.1:9000/mcp')}"

        self.check(script)
