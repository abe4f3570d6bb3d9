"""A new user's first commands in the folder of a Compose project. The engine must have no labelled container."""

import contextlib
import itertools
import json
import re
import shlex
import subprocess
from typing import Any

from harness import (
    BUSYBOX,
    FASTMCP,
    MCPP,
    NO_MASQUERADING,
    PYTHON,
    Case,
    conda_program,
    dashboard_api,
    free_port,
    run,
    until,
)

# No rule of masking knows this for a secret.
SECRET = "plum4711"
STDIO_SERVER = """while read -r request; do echo '{"jsonrpc":"2.0","id":1,"result":{"content":[]}}'; done"""
CALL = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "add_note"}})

FASTMCP_SERVER = """
import sys, fastmcp
mcp = fastmcp.FastMCP("shop")
mcp.tool(lambda item: item, name="order")
mcp.run(transport="http", host="0.0.0.0", port=int(sys.argv[2]), show_banner=False)
"""
FASTMCP_CLIENT = """
import asyncio, fastmcp
async def call():
    async with fastmcp.Client("http://shop:8000/mcp") as client:
        await client.call_tool("order", {"item": "kettle"})
asyncio.run(call())
"""
# It listens on IPv4 and IPv6. Its argument selects the answer to every request.
PLAIN_SERVER = """
import http.server, os, socket, sys
PORT = int(os.environ.get("PORT", 8000))
class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_own_host = self.headers["Host"] == f"localhost:{PORT}"
        self.send_response({"page": 200, "locked": 401, "tied": 401 if is_own_host else 421}[sys.argv[1]])
        self.end_headers()
        self.wfile.write(b"<html></html>")
    do_GET = do_POST = answer
class Server(http.server.ThreadingHTTPServer):
    address_family = socket.AF_INET6
server = Server(("::", PORT), Handler)
print(f"MCP server listening on port {PORT}", flush=True)
server.serve_forever()
"""


def script(text: str, **settings: object) -> dict[str, object]:
    return {"image": BUSYBOX, "command": ["sh", "-c", text], **settings}


class UnlabelledProject(Case):
    def setUp(self) -> None:
        super().setUp()
        self.project = f"mcp-{self.name}"
        self.folder = self.write(f"{self.project}/.env", f"TOKEN={SECRET}\n").parent
        self.enterContext(contextlib.chdir(self.folder))
        self.env["MCPP_DATA_DIR"] = str(self.dir / "state")

        others = [server["name"] for server in json.loads(self.mcpp("list", "--format", "json"))]
        self.assertEqual(others, [], "these tests need an engine without labelled containers; remove them")

    def compose(self, *arguments: object) -> str:
        return run(conda_program("docker-compose"), *arguments, env=self.env)

    def start(self, services: dict[str, Any]) -> None:
        local = {name: {"pull_policy": "never", "stop_signal": "SIGKILL", **own} for name, own in services.items()}
        project = {"services": local, "networks": {"default": {"driver_opts": NO_MASQUERADING}}}
        (self.folder / "compose.yaml").write_text(json.dumps(project))
        self.addCleanup(self.compose, "down", "--remove-orphans")
        self.compose("up", "--detach")

    def said(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([MCPP, *arguments], env=self.env, capture_output=True, text=True, check=False)

    def await_text(self, pattern: str, *arguments: str) -> None:
        until(pattern, lambda: re.search(pattern, self.said(*arguments).stdout), describe=lambda: str(self.said(*arguments)))

    def log(self, service: str) -> str:
        return self.compose("logs", "--no-log-prefix", service)

    def fix(self, *flags: str) -> str:
        printed = self.mcpp("doctor", "--fix", *flags)
        [command] = re.findall(r"^Next: docker compose (.*)", printed, re.MULTILINE)
        self.compose(*shlex.split(command))
        return printed

    def test_three_commands_lead_to_named_calls_with_durations(self) -> None:
        port = free_port()
        check = {"test": ["CMD", PYTHON, "-c", "import socket; socket.create_connection(('127.0.0.1', 8000))"], "interval": "3s"}
        self.start({
            "shop": {"image": self.build_server_image(), "ports": [f"127.0.0.1:{port}:8000"], "healthcheck": check},
            "notes": script(STDIO_SERVER + " # ${TOKEN}", stdin_open=True),
            "billing": script("echo 'ERROR BILLING_KEY is missing'; exit 3", restart="always"),
            "db": script("echo ready; nc -ll -p 7700 -e sh -c 'echo intruder >/proc/1/fd/1'", expose=[7700]),
            "quiet": script("sleep 9999", logging={"driver": "none"}),
        })
        crash = r"billing: crash loop.*\n +BILLING_KEY is missing"
        self.await_text("charge_card", "tools", "shop")
        self.await_text(crash, "status", "--probe")
        self.check_text_views()
        self.check_page()
        self.check_scripts()
        self.assertEqual(self.log("db"), "ready\n")

        self.fix()
        self.assertNotIn(SECRET, (self.folder / "compose.override.yaml").read_text())
        until("the health check", lambda: "(healthy)" in self.compose("ps", "shop"))
        self.mcpp("benchmark", f"http://127.0.0.1:{port}/mcp", "--tool", "who", "--duration", "1s")
        client = self.launch("docker", "attach", f"{self.project}-notes-1", stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, bufsize=0)
        assert client.stdin
        client.stdin.write(f"{CALL}\n".encode())

        self.await_text(r" shop +INFO +✓ who [\d.]+ [µm]?s", "logs", "--tools")
        self.await_text(r" notes +INFO +✓ add_note [\d.]+ [µm]?s", "logs", "--tools")
        self.await_text(crash, "status")
        self.assertEqual(re.findall(r"^│ ([a-z]+)", self.mcpp("list"), re.MULTILINE), ["billing", "notes", "shop"])
        self.assertIn("Wrote nothing", self.mcpp("doctor", "--fix"))

    def test_the_proxy_takes_over_a_stated_port(self) -> None:
        port = free_port()
        (self.folder / ".env").write_text(f"TOKEN={SECRET}\nINSIDE=8000\n")
        shop = {
            "image": FASTMCP,
            "command": [PYTHON, "-c", FASTMCP_SERVER, "--port", "${INSIDE}", "--token", "${TOKEN}"],
            "environment": {"FASTMCP_CHECK_FOR_UPDATES": "off"},
            "ports": [f"127.0.0.1:{port}:8000"],
        }
        self.start({"shop": shop, "client": {"image": FASTMCP, "command": ["sleep", "9999"]}})
        override = self.folder / "compose.override.yaml"

        def order() -> None:
            self.await_text("order", "tools", "shop")
            self.compose("exec", "-T", "client", PYTHON, "-c", FASTMCP_CLIENT)
            self.await_text(r" shop +INFO +✓ order [\d.]+ [µm]?s", "logs", "--tools", "shop")

        self.await_text("order", "tools", "shop")
        [saving] = re.findall(r"^ +mcpp (logs .*) > \S+$", self.mcpp("doctor", "--fix"), re.MULTILINE)
        self.assertIn("Uvicorn running", self.mcpp(*shlex.split(saving)))
        self.assertNotIn("go past", self.fix())
        self.assertNotRegex(override.read_text(), f"{SECRET}|ports:")
        order()
        self.assertNotIn("kettle", self.log("shop"))

        self.fix("--arguments")
        order()
        self.assertIn("kettle", self.log("shop"))
        self.assertEqual(override.read_text().count('"proxy"'), 1)
        self.assertIn("Wrote nothing", self.mcpp("doctor", "--fix"))

        edited = override.read_text().replace("--errors", "--results")
        override.write_text(edited)
        self.assertIn("has been edited", self.mcpp("doctor", "--fix"))
        self.assertEqual([path.read_text() for path in self.folder.glob("compose.*.yaml")], [edited])

    def test_only_servers_get_a_proxy_and_a_later_run_keeps_it(self) -> None:
        mount = f"{self.write('plain.py', PLAIN_SERVER)}:/plain.py:ro"

        def plain(answer: str, **settings: object) -> dict[str, object]:
            return {"image": FASTMCP, "command": ["python3", "/plain.py", answer], "volumes": [mount], **settings}

        services = {
            "chat": plain("page"),
            "fixed": plain("locked", ports=["127.0.0.1::8000"], environment=["CHROMA_PORT=8000"]),
            "stated": plain("locked", environment={"PORT": "8000"}),
            "tied": plain("tied", environment=["PORT=8000"]),
        }
        self.start(services)

        def await_servers() -> None:
            for name in services:
                self.await_text("listening", "logs", name)

        def listening() -> dict[str, list[str]]:
            commands = {name: self.compose("ps", "--no-trunc", name) for name in services}
            return {name: re.findall(r"--listen (\S+)", command) for name, command in commands.items()}

        await_servers()
        untouched = self.compose("ps", "-q", "chat")
        printed = " ".join(self.fix().split())
        self.assertRegex(printed, "chat: no mcpp in front: it is not an MCP server.* fixed: .* go past the proxy")
        expected = {"chat": [], "fixed": ["0.0.0.0:18000"], "stated": ["[::]:8000"], "tied": ["0.0.0.0:18000"]}
        self.assertEqual((listening(), self.compose("ps", "-q", "chat")), (expected, untouched))

        await_servers()
        self.assertIn("Wrote nothing", self.mcpp("doctor", "--fix"))
        main = self.folder / "compose.yaml"
        main.write_text(main.read_text().replace('"PORT": "8000', '"PORT": "9000'))
        self.fix("stated")
        self.compose("up", "--detach")
        await_servers()
        self.assertEqual(listening(), expected | {"stated": ["[::]:9000"]})
        self.assertIn("listening on port 19000", self.log("stated"))

    def check_text_views(self) -> None:
        with contextlib.chdir(self.write(f"{self.project}/below/file", "").parent):
            done = self.said("logs", "--filter", "ERROR|WARN")
        self.assertIn(" billing ERROR BILLING_KEY", done.stdout)
        self.assertIn(f"there is no log of {self.project}-quiet-1", done.stderr)
        with contextlib.chdir(self.dir):
            self.assertEqual(re.findall(rf"│ (\w+) +│ {self.project}", self.mcpp("list")), ["shop"])

        lines = self.mcpp("doctor").splitlines()
        self.assertEqual([line.split()[1] for line in lines[3:8]], ["billing", "db", "notes", "quiet", "shop"])
        self.assertIn("Next: mcpp doctor --fix", lines)
        self.assertTrue(len(lines) < 24 and max(map(len, lines)) <= 100, lines)

    def check_page(self) -> None:
        output = self.dir / "dashboard"
        with output.open("w") as file:
            dashboard = self.launch(MCPP, "dashboard", "--web", free_port(), stderr=file)
        get = dashboard_api(output)
        until("the rows", lambda: "quiet" in str(get(f"servers/{self.project}-quiet-1")))

        self.assertEqual([line["text"] for line in get(f"lines?q=project:{self.project}+service:db+ready")["lines"]], ["ready"])
        self.assertEqual(get("lines?q=service!=billing+BILLING_KEY")["lines"], [])
        self.assertEqual(get(f"lines?q=service:{self.name}")["lines"], [])
        self.assertEqual(get("lines?q=project:other")["lines"], [])
        self.assertIn("has the field `tenant`", str(get("lines?q=tenant:acme")["coverage"]))
        # `quiet` keeps no log.
        self.assertIn('"partial": true', json.dumps(get("report")))

        late = f"{self.name}-late"
        with contextlib.ExitStack() as stack:
            run("docker", "run", "-d", "--network=none", "--name", late, "--label=mcpp.collect=true", BUSYBOX, "sleep", 999)
            stack.callback(run, "docker", "rm", "--force", late)
            until("a labelled container", lambda: late in str(get(f"servers/{late}")))
        dashboard.kill()

    def check_scripts(self) -> None:
        # `quiet` keeps no log.
        for command, code in [("list --format json", 0), ("logs --all --format json", 1)]:
            done = self.said(*shlex.split(command))
            self.assertEqual(done.returncode, code, command)
            self.assertIn(self.project, done.stdout, command)
            self.assertIn(f"showing Compose project {self.project}", done.stderr)
        done = self.said("stop", "--all", "--force")
        self.assertEqual((done.returncode, done.stdout), (0, ""))
        self.assertIn(f"mcpp stop --force --project {self.project}\n", done.stderr)
        self.assertEqual(self.said("logs").returncode, 2)

    def test_every_way_to_give_a_command_starts_the_same_one(self) -> None:
        """Each server prints its arguments, before and after the fix."""
        self.write("words/show", '#!/bin/sh\nprintf "<%s>" "$@"; echo .; exec cat\n').chmod(0o755)
        image = self.build_image("words", f'FROM {BUSYBOX}\nCOPY show /\nENTRYPOINT ["/show", "$A"]\nCMD ["b c", "$D"]\n')
        entry_points: list[Any] = [{}, {"entrypoint": ["/show", "${TOKEN}", "$$E"]}, {"entrypoint": "/show 'f g' --token ${TOKEN}"}]
        commands = [{}, {"command": ["-p", "${TOKEN}", ""]}, {"command": 'h "i j"'}, {"command": []}]
        forms = [entry | command for entry, command in itertools.product(entry_points, commands)]
        forms.append({"entrypoint": [""], "command": ["/show", "k"]})
        forms.append({"extends": "s5"})
        base = {"image": image, "stdin_open": True, "network_mode": "none"}
        services = {f"s{at}": base | form for at, form in enumerate(forms)}
        own = self.write(f"{self.project}/docker-compose.override.yml", "services: {s0: {ports: !reset []}}\n")
        self.start({
            **services,
            "literal": base | {"entrypoint": ["/show", "--password", SECRET]},
            "default": base | {"entrypoint": ["/show", "--password", "${UNSET-" + SECRET + "}"]},
            "private": base | {"labels": {"mcpp.collect": "false"}},
            "tcp-mcp": script("nc -ll -p 7700 -e echo no", ports=["127.0.0.1::7700"]),
        })

        def arguments(service: str) -> list[str]:
            return until(service, lambda: re.findall(r"^<.*>\.$", self.log(service), re.MULTILINE))

        before = list(map(arguments, services))
        self.assertRegex(self.mcpp("doctor", "tcp-mcp"), "tcp-mcp +│ ❌ Critical")
        printed = self.fix()
        self.assertEqual(list(map(arguments, services)), before)
        self.assertEqual(self.compose("ps", "--no-trunc").count(" wrap "), len(services), printed)
        self.assertRegex(printed, r"(?s)literal: .* has a secret.*tcp-mcp: .* does not answer in HTTP")
        self.assertNotIn(SECRET, (self.folder / "compose.mcpp.yaml").read_text())
        self.assertIn("!reset", own.read_text())

    def test_the_printed_command_changes_nothing_else(self) -> None:
        self.start({
            "notes": script("cat", stdin_open=True, environment=["FROM_SHELL"], depends_on=["job"]),
            "side": script("sleep 9999", network_mode=f"container:{self.project}-notes-1", depends_on=["notes"]),
            "many": script("cat", stdin_open=True, extends="db"),
            "job": script("echo ran; exit 1"),
            "db": script("sleep 9999", environment={"KEY": "${INHERITED:-}"}),
            "mcp-init": script("true"),
            "mcp-seed": script("false"),
            "deaf-mcp": script("cat", restart="always"),
        })
        self.write(f"{self.project}/prod.yaml", "services: {notes: {environment: {MODE: prod}}}")
        self.compose(*shlex.split("-f compose.yaml -f prod.yaml up -d --no-deps --force-recreate --scale many=2 notes side many"))
        self.compose("up", "-d", "--force-recreate", "db")
        self.await_text("stdin_open: true", "status")
        untouched = self.compose("ps", "-q", "db")

        self.assertIn("This shell lacks: FROM_SHELL, INHERITED", self.fix())
        self.assertIn("MODE=prod", self.compose("exec", "-T", "notes", "env"))
        self.assertIn("eth0", self.compose("exec", "-T", "side", "cat", "/proc/net/dev"))
        self.assertEqual(len(self.compose("ps", "-q", "many").split()), 2)
        self.assertEqual((self.log("job"), self.compose("ps", "-q", "db")), ("ran\n", untouched))
        self.assertRegex(self.said("list").stderr, r"5 unlabelled containers \(failing: .*job")
        self.assertIn("Wrote nothing", self.mcpp("doctor", "--fix"))

    def test_the_file_has_only_this_projects_present_services(self) -> None:
        server = script("cat", stdin_open=True, network_mode="none", pull_policy="never", stop_signal="SIGKILL")
        self.start({"old": server})
        self.write(f"{self.project}/parts/new.yaml", json.dumps({"services": {"new": server}}))
        self.write(f"{self.project}/compose.yaml", "include: [parts/new.yaml]")
        self.compose("up", "-d")
        self.compose("run", "-T", "new", "true")
        self.assertNotIn("-run-", self.mcpp("list"))
        self.addCleanup(self.compose, "-p", self.name, "down")
        self.compose("-p", self.name, "up", "-d")

        self.assertIn("old: no mcpp in front", self.fix("--project", self.project))
        self.assertIn(" wrap ", self.compose("ps", "--no-trunc", "new"))
        self.assertNotIn("wrap", self.compose("-p", self.name, "config"))
