"""Calls a server with the official Python and TypeScript clients, and compares their calls with `mcpp logs`."""

import json
import shutil
import subprocess
import threading
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Self

from harness import FASTMCP, HERE, PATIENCE, PYTHON, TOOLS, Case, run, until

SDK_VERSION = "1.32.3"
CLIENTS = {"python-auto", "python-legacy", "typescript"}


@dataclass
class Call:
    client: str
    # Empty if the session failed.
    tool: str
    failed: bool
    # The server's version and host name, or the error.
    text: str


def npm_package(name: str, version: str) -> Path:
    """Installs a package of the MCP project into target/, and returns the directory that has its node_modules."""
    directory = TOOLS / f"typescript-{name}-{version}"
    if not (directory / "node_modules/.package-lock.json").exists():
        package = f"@modelcontextprotocol/{name}@{version}"
        run("npm", "install", "--prefix", directory, "--ignore-scripts", "--no-audit", "--no-fund", package)
    return directory


def typescript_sdk() -> Path:
    return npm_package("sdk", SDK_VERSION)


def typescript_client() -> list[str]:
    return ["node", str(shutil.copy(HERE / "client.mjs", typescript_sdk()))]


class Load:
    """Inside `with`, two processes hold short sessions in a loop. Each session calls `tools` in order."""

    def __init__(self, case: Case, port: int, *tools: str) -> None:
        self.calls: list[Call] = []
        container = ["docker", "run", "--rm", "--interactive", "--network=host", f"--label=slow-test={case.name}"]
        python = [*container, FASTMCP, PYTHON, "-c", (HERE / "client.py").read_text()]
        self.clients = [
            subprocess.Popen(
                [*command, f"http://127.0.0.1:{port}/mcp", *tools], stdin=subprocess.PIPE, stdout=subprocess.PIPE
            )
            for command in (python, typescript_client())
        ]
        self.readers = [threading.Thread(target=self.read, args=(client.stdout,)) for client in self.clients]
        for reader in self.readers:
            reader.start()
        case.addCleanup(self.stop)

    def read(self, output: IO[bytes]) -> None:
        with output:
            for line in output:
                self.calls.append(Call(**json.loads(line)))

    def __enter__(self) -> Self:
        until("a call of each client", lambda: {call.client for call in self.running_calls()} == CLIENTS)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Lets the clients finish their sessions."""
        for client in self.clients:
            assert client.stdin
            client.stdin.close()
        for client, reader in zip(self.clients, self.readers, strict=True):
            client.wait(PATIENCE)
            reader.join()

    def running_calls(self) -> list[Call]:
        assert all(client.poll() is None for client in self.clients), "a client has exited"
        return self.calls.copy()

    def failures(self) -> list[Call]:
        return [call for call in self.calls if call.failed]

    def await_only_version(self, version: str, calls: int = 30) -> None:
        """Waits until this version has answered a number of further calls in a row, from all clients."""
        start = len(self.calls)

        def answered() -> bool:
            latest = self.running_calls()[start:][-calls:]
            complete = len(latest) == calls and {call.client for call in latest} == CLIENTS
            return complete and all(call.text.startswith(f"{version} ") for call in latest)

        until(f"{calls} answers of version {version} in a row", answered)

    def await_replicas(self, count: int) -> None:
        """Waits until further calls have reached this number of replicas."""
        start = len(self.calls)
        until(
            f"answers of {count} replicas",
            lambda: len({call.text for call in self.running_calls()[start:] if not call.failed}) >= count,
        )


def assert_each_call_is_logged_once(case: Case, load: Load) -> None:
    def logged() -> Counter[str]:
        counts: Counter[str] = Counter()
        for line in case.mcpp("logs", case.name, "--tools", "--format", "json").splitlines():
            event = json.loads(line)
            counts[event.get("tool", "")] += event.get("tool_call", 0)
        return +counts

    try:
        until("all calls in the log", lambda: logged().total() >= len(load.calls), patience=60)
    finally:
        case.assertEqual(logged(), Counter(call.tool for call in load.calls))
