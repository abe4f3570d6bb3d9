"""The cost of `mcpp wrap` and `mcpp proxy`, beside nginx. See relay.sh.

One client makes calls in a row to a minimal server, which is this script with `serve`. CPU time and memory are those of
the process in between. Each writes one log line per call to a file.
"""

import argparse
import contextlib
import json
import re
import socket
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, NamedTuple, cast

from measure import DATA, MCPP, expect, free_port

SMALL, LARGE = 200, 50_000_000
LOG = DATA / "relay.log"
SERVE = [sys.executable, __file__, "serve"]

# Unbuffered, as MCP needs it, and with reused connections to the server.
NGINX = """
daemon off; master_process off; pid {data}/nginx.pid; error_log stderr; events {{}}
http {{
  access_log {log}; client_body_temp_path {data}; proxy_temp_path {data};
  fastcgi_temp_path {data}; uwsgi_temp_path {data}; scgi_temp_path {data};
  keepalive_requests 100000000;
  upstream mcp {{ server 127.0.0.1:{upstream}; keepalive 4; keepalive_requests 100000000; }}
  server {{
    listen 127.0.0.1:{port};
    location / {{
      proxy_pass http://mcp; proxy_http_version 1.1; proxy_buffering off;
      proxy_set_header Connection ""; proxy_set_header Host $http_host;
    }}
  }}
}}
"""


class Relay(NamedTuple):
    """A started relay: its process id (None for a direct connection), and a function that makes one call."""

    pid: int | None
    call: Callable[[bytes], bytes]


class Figures(NamedTuple):
    """Milliseconds, except for the CPU seconds of the large result and the peak in MiB."""

    start: float
    latency: float
    cpu: float
    large_cpu: float
    memory: float


def request(number: int, size: int) -> bytes:
    params = {"name": "export", "arguments": {"size": size}}
    return json.dumps({"jsonrpc": "2.0", "id": number, "method": "tools/call", "params": params}).encode()


def answer(message: bytes) -> bytes:
    """A result whose text is JSON rows, so that it is full of escapes, as real results are."""
    call = json.loads(message)
    row = rb"{\"id\": 1041, \"customer\": \"Ada Lovelace\", \"state\": \"shipped\"}\n"
    text = row * (call["params"]["arguments"]["size"] // len(row) + 1)
    return b'{"result":{"content":[{"type":"text","text":"%s"}]},"jsonrpc":"2.0","id":%d}' % (text, call["id"])


def read_body(stream: IO[bytes]) -> bytes:
    """Reads an HTTP message that has a length. Returns nothing at the end of the connection."""
    length = 0
    while (line := stream.readline()).strip():
        if line.lower().startswith(b"content-length:"):
            length = int(line.split(b":")[1])
    return stream.read(length)


def serve_connection(connection: socket.socket) -> None:
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with connection, connection.makefile("rb") as stream, contextlib.suppress(OSError):
        while message := read_body(stream):
            body = answer(message)
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))


def serve(port: int | None) -> None:
    if port is None:
        for line in sys.stdin.buffer:
            sys.stdout.buffer.write(answer(line) + b"\n")
            sys.stdout.buffer.flush()
        return
    with socket.create_server(("127.0.0.1", port)) as listener:
        while True:
            threading.Thread(target=serve_connection, args=(listener.accept()[0],), daemon=True).start()


@contextlib.contextmanager
def started(command: list[str]) -> Iterator["subprocess.Popen[bytes]"]:
    with LOG.open("ab") as log, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def over_stdio(prefix: list[str], server: list[str]) -> Iterator[Relay]:
    with started(prefix + server) as process:
        stdin, stdout = cast(IO[bytes], process.stdin), cast(IO[bytes], process.stdout)

        def call(message: bytes) -> bytes:
            stdin.write(message + b"\n")
            stdin.flush()
            return stdout.readline()[:-1]

        yield Relay(process.pid if prefix else None, call)


@contextlib.contextmanager
def over_http(command: list[str], port: int) -> Iterator[Relay]:
    with contextlib.ExitStack() as stack:
        pid = stack.enter_context(started(command)).pid if command else None
        connection = stack.enter_context(connect(port))
        stream = stack.enter_context(connection.makefile("rb"))
        head = (
            b"POST /mcp HTTP/1.1\r\nHost: localhost\r\nAccept: application/json, text/event-stream\r\n"
            b"Content-Type: application/json\r\nMcp-Session-Id: 5f2c9a1e\r\nMCP-Protocol-Version: 2025-11-25\r\n"
        )

        def call(message: bytes) -> bytes:
            connection.sendall(b"%sContent-Length: %d\r\n\r\n%s" % (head, len(message), message))
            return read_body(stream)

        yield Relay(pid, call)


def connect(port: int) -> socket.socket:
    for _ in range(20_000):
        with contextlib.suppress(ConnectionRefusedError):
            return socket.create_connection(("127.0.0.1", port))
        time.sleep(0.0005)
    raise SystemExit(f"nothing listens on port {port}: {LOG.read_text()[-500:]}")


def cpu_seconds(pid: int | None) -> float:
    """The scheduler's count in nanoseconds, because clock ticks are too coarse."""
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat") if pid else []
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def peak_mib(pid: int | None) -> float:
    found = re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()) if pid else None
    return int(found[1]) / 1024 if found else 0


Opener = Callable[[], contextlib.AbstractContextManager[Relay]]


def measure(open_relay: Opener, open_for_start: Opener, calls: int) -> Figures:
    began = time.perf_counter()
    with open_for_start() as relay:
        relay.call(request(0, SMALL))
        start = time.perf_counter() - began
    LOG.unlink(missing_ok=True)
    with open_relay() as relay:
        relay.call(request(0, SMALL))
        latencies, before = [], cpu_seconds(relay.pid)
        for number in range(1, calls + 1):
            message, began = request(number, SMALL), time.perf_counter()
            got = relay.call(message)
            latencies.append(time.perf_counter() - began)
            expect("the answer is intact:", got == answer(message), True)
        between = cpu_seconds(relay.pid)
        expect("the large answer is intact:", relay.call(request(0, LARGE)) == answer(request(0, LARGE)), True)
        large, memory = cpu_seconds(relay.pid) - between, peak_mib(relay.pid)
    if relay.pid:
        expect("logged calls", len(re.findall(r'tool call finished|"POST /mcp', LOG.read_text())), calls + 2)
    return Figures(start * 1e3, statistics.median(latencies) * 1e3, (between - before) / calls * 1e3, large, memory)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--calls", type=int, default=20_000)
    parser.add_argument("--runs", type=int, default=5)
    args = parser.parse_args()
    DATA.mkdir(exist_ok=True)
    port, upstream = free_port(), free_port()
    (DATA / "nginx.conf").write_text(NGINX.format(data=DATA, log=LOG, port=port, upstream=upstream))
    nginx = ["nginx", "-e", "stderr", "-c", str(DATA / "nginx.conf")]
    proxy = [MCPP, "proxy", "--listen", f"127.0.0.1:{port}", "--upstream", f"http://127.0.0.1:{upstream}"]
    wrap = [MCPP, "wrap", "--"]
    relays: dict[str, Opener] = {
        "HTTP, direct": lambda: over_http([], upstream),
        "nginx": lambda: over_http(nginx, port),
        "mcpp proxy": lambda: over_http(proxy, port),
        "stdio, direct": lambda: over_stdio([], SERVE),
        "mcpp wrap": lambda: over_stdio(wrap, SERVE),
    }
    # Python's own start would hide that of the wrapper.
    starts = relays | {"stdio, direct": lambda: over_stdio([], ["cat"]), "mcpp wrap": lambda: over_stdio(wrap, ["cat"])}
    with started([*SERVE, str(upstream)]):
        connect(upstream).close()
        runs = [{name: measure(relay, starts[name], args.calls) for name, relay in relays.items()} for _ in range(args.runs)]
    print(f"{'':14} {'first answer':>13} {'median call':>12} {'CPU per call':>13} {'CPU for 50 MB':>14} {'peak':>9}")
    for name in relays:
        one = Figures(*map(statistics.median, zip(*(run[name] for run in runs), strict=True)))
        print(f"{name:14} {one.start:10.1f} ms {one.latency:9.3f} ms {one.cpu:10.4f} ms {one.large_cpu:12.3f} s {one.memory:5.1f} MiB")


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:
        serve(int(sys.argv[2]) if sys.argv[2:] else None)
    else:
        main()
