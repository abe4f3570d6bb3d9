"""Replays each case to both clients and writes their verdicts. Run it through ./record."""

import asyncio
import gzip
import json
import re
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

from mutations import MODERN, Case, compact, sample
from server import capture

CLIENTS = {
    "typescript": ["node", "client.mjs"],
    "python": [sys.executable, str(Path(__file__).with_name("client.py"))],
}
FALLBACK = "fell back to initialize"
# Under load, the Python client can also report a broken stream.
LATE = re.compile(f"(?i)timed out|timeout|BrokenResourceError|{FALLBACK}")


class Replay(ThreadingHTTPServer):
    """Serves case N at /N, and notes which cases got to their last answer under their revision."""

    request_queue_size = 256

    def __init__(self, cases: list[Case]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.cases = cases
        self.reached: set[int] = set()


class Handler(BaseHTTPRequestHandler):
    server: Replay

    def do_GET(self) -> None:
        self.answer(405)

    def do_POST(self) -> None:
        text = self.rfile.read(int(self.headers["content-length"]))
        # A client that is closing may cut its cancellation short.
        request = json.loads(text or "{}")
        if "id" not in request:
            self.answer(202)
            return
        index, method = int(self.path[1:]), request["method"]
        case = self.server.cases[index]
        if method == "initialize" and case.revision == MODERN:
            error = {"code": -32601, "message": FALLBACK}
            self.answer(200, "application/json", compact({"jsonrpc": "2.0", "id": request["id"], "error": error}))
            return
        exchange = next(exchange for exchange in case.exchanges if exchange.method == method)
        right_revision = method == "initialize" or self.headers["mcp-protocol-version"] == case.revision
        if exchange is case.exchanges[-1] and right_revision:
            self.server.reached.add(index)
        self.answer(200, exchange.content_type, exchange.with_id(request["id"]).body)

    def answer(self, status: int, content_type: str | None = None, body: str = "") -> None:
        self.send_response_only(status)
        if content_type:
            self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body.encode())))
        self.end_headers()
        self.wfile.write(body.encode())


def replay(command: list[str], cases: list[Case]) -> list[str]:
    outcomes: dict[int, str] = {}
    pending = list(range(len(cases)))
    with Replay(cases) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        # Load can cause a timeout, and thereby a fallback or an early end. These cases run again with more time.
        for timeout in [3, 12]:
            server.reached.difference_update(pending)
            jobs = [
                {
                    "url": f"http://127.0.0.1:{server.server_port}/{index}",
                    "requests": [json.loads(exchange.request) for exchange in cases[index].exchanges],
                    "timeout": timeout,
                }
                for index in pending
            ]
            output = subprocess.check_output(command, input=compact(jobs), text=True)
            outcomes.update(zip(pending, json.loads(output), strict=True))
            pending = [index for index in pending if index not in server.reached or LATE.search(outcomes[index])]
        server.shutdown()
    for index, case in enumerate(cases):
        assert index in server.reached, f"{case.name} ended early: {outcomes[index]}"
    return list(outcomes.values())


def verdict(outcome: str) -> str:
    if not outcome:
        return "accepted"
    return "error" if re.fullmatch(r"isError|\w+: out of stock", outcome) else "rejected"


def main(out: str, seed: int) -> None:
    bases = asyncio.run(capture())
    cases = sample([base for base in bases if base.revision != MODERN], 780, seed)
    cases += sample([base for base in bases if base.revision == MODERN], 420, seed)
    cases.sort(key=lambda case: case.name)
    with ThreadPoolExecutor() as pool:
        runs = {client: pool.submit(replay, command, cases) for client, command in CLIENTS.items()}
    lines = []
    for index, case in enumerate(cases):
        exchanges = [exchange.with_id(number)._asdict() for number, exchange in enumerate(case.exchanges, 1)]
        line: dict[str, Any] = {"name": case.name, "revision": case.revision, "exchanges": exchanges}
        for client, run in runs.items():
            outcome = run.result()[index]
            line[client] = verdict(outcome)
            line[f"{client}_error"] = " ".join(outcome.split())[:160]
            if case.change == "unmutated":
                expected = "error" if case.subject.endswith(("failing", "refusing")) else "accepted"
                assert line[client] == expected, f"{client}: {case.name}: {outcome}"
        lines.append(compact(line) + "\n")
    Path(out).write_bytes(gzip.compress("".join(lines).encode(), mtime=0))


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
