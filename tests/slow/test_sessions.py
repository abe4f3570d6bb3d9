"""Concurrent official clients call a real server through a relay. Each session must have exactly its client's calls."""

import json
import shlex

from harness import HERE, MCPP, Case, python_with, run


def script(*arguments: object) -> str:
    return shlex.join(map(str, [python_with("mcp==2.3.0"), HERE / "session_clients.py", *arguments]))


class Sessions(Case):
    def check(self, shell_line: str, *, inferred: bool, has_users: bool) -> None:
        log = self.dir / "shop.log"
        run("unshare", "--net", "sh", "-ec", f"ip link set lo up; exec 2>{log}; {shell_line}", env=self.env)

        numbers = []
        for session in map(json.loads, self.mcpp("sessions", log, "--format=json").splitlines()):
            self.assertEqual([session[key] for key in ["calls", "failed", "repeats", "inferred"]], [8, 3, 2, inferred])
            calls = [json.loads(line) for line in self.mcpp("sessions", log, "--id", session["id"], "--format=json").splitlines()]
            arguments = [json.loads(call["arguments"]) for call in calls]
            number = arguments[-1]["first"]
            self.assertEqual(arguments, [{"text": f"{number}-{call}"} for call in range(5)] + [{"first": number, "second": 0}] * 3)
            self.assertEqual(session["user"], f"user{number}" if has_users else None)
            self.assertIn(f"no replica for {number}", self.mcpp("sessions", log, "--id", session["id"]))
            numbers.append(number)
        self.assertEqual(sorted(numbers), [0, 1, 2])

        loops = json.loads(self.mcpp("analyze", log, "--format=json"))["loops"]
        self.assertEqual([(row["tool"], row["sessions"], row["repeats"]) for row in loops], [("fail", 3, 6)])

    def test_wrap(self) -> None:
        self.check(f"{script('stdio', MCPP, 'wrap', '--arguments', '--')} {script('serve', 'stdio')}", inferred=False, has_users=False)

    def test_proxy(self) -> None:
        flags = "--listen=9000 --upstream=http://127.0.0.1:8000 --arguments --trusted-proxy=127.0.0.1 --user-header=X-User"
        wait = "until ss -ltn | grep -q :8000; do kill -0 $!; sleep 0.1; done"
        for server, client, inferred in [("stateful", "legacy", False), ("stateless", "legacy", True), ("stateful", "auto", True)]:
            with self.subTest(server=server, client=client):
                proxy = f"{MCPP} proxy {flags} -- {script('serve', server)} >&2 & trap 'kill $!; wait' EXIT"
                self.check(f"{proxy}; {wait}; {script(client, 'http://127.0.0.1:9000/mcp')}", inferred=inferred, has_users=True)
