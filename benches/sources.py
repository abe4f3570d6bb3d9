"""Sends one container's lines through each source, in the form that Docker's drivers and Filebeat give them."""

import argparse
import contextlib
import json
import re
import socket
import statistics
import struct
import subprocess
import tempfile
import zlib
from pathlib import Path

from measure import MCPP, Run, free_port, get

CONTAINER = "3f4e5d6c7b8a9012" * 4
TIME, SECONDS = "2026-01-27T16:47:00.123Z", 1769532420
# Filebeat's batch, and the datagrams that fit into a socket's usual buffer.
BATCH, BURST = 2048, 200


def to_forward(line: str) -> bytes:
    words = ["container_id", CONTAINER, "container_name", "/shop", "source", "stdout", "log", line]
    members = b"".join(b"\xd9" + bytes([len(word)]) + word.encode() for word in words)
    return b"\x93\xa4shop\xce" + struct.pack(">I", SECONDS) + b"\x84" + members


def to_syslog(line: str) -> bytes:
    return f"<30>1 {TIME} node shop/{CONTAINER[:12]} 812 - - {line}\n".encode()


def to_window(lines: list[str]) -> bytes:
    frames = []
    for number, line in enumerate(lines, 1):
        event = {
            "@timestamp": TIME,
            "@metadata": {"beat": "filebeat", "type": "_doc", "version": "8.17.0"},
            "message": line,
            "stream": "stdout",
            "log": {"offset": number * 200, "file": {"path": f"/var/lib/docker/containers/{CONTAINER}/{CONTAINER}-json.log"}},
            "container": {"id": CONTAINER, "name": "shop"},
            "host": {"name": "node"},
            "agent": {"type": "filebeat", "version": "8.17.0", "name": "node"},
        }
        text = json.dumps(event, separators=(",", ":")).encode()
        frames.append(b"2J" + struct.pack(">II", number, len(text)) + text)
    packed = zlib.compress(b"".join(frames), 3)
    return b"2W" + struct.pack(">I", len(lines)) + b"2C" + struct.pack(">I", len(packed)) + packed


def write_journal(directory: Path, lines: list[str]) -> None:
    fields = f"""_BOOT_ID={1:032} _MACHINE_ID={2:032} _HOSTNAME=node _TRANSPORT=journal _PID=812 _UID=0 _GID=0 _COMM=dockerd
        _EXE=/usr/bin/dockerd _SYSTEMD_UNIT=docker.service _SYSTEMD_SLICE=system.slice PRIORITY=6 CONTAINER_NAME=shop
        CONTAINER_ID={CONTAINER[:12]} CONTAINER_ID_FULL={CONTAINER} IMAGE_NAME=shop:1 SYSLOG_IDENTIFIER=shop"""
    common = "\n".join(fields.split())
    entries = (f"__REALTIME_TIMESTAMP={SECONDS * 10**6 + at}\n__MONOTONIC_TIMESTAMP={at}\n{common}\nMESSAGE={line}\n\n" for at, line in enumerate(lines, 1))
    (directory / "export").write_text("".join(entries))
    subprocess.run(["/lib/systemd/systemd-journal-remote", "--output", directory / "a.journal", directory / "export"], check=True, capture_output=True)


def delivered(api: int) -> int:
    return sum(map(int, re.findall(r'(?m)^mcpp_sink_events_out_total.*"delivered".* (\d+)$', get(api, "metrics"))))


def has_unread_datagrams(port: int) -> bool:
    return re.search(rf":{port:04X} \S+ 07 0+:0+ ", Path("/proc/net/udp").read_text()) is None


def send(name: str, port: int, client: socket.socket, lines: list[str]) -> None:
    client.connect(("127.0.0.1", port))
    if name == "beats":
        client.sendall(b"".join(to_window(lines[at : at + BATCH]) for at in range(0, len(lines), BATCH)))
    elif client.type == socket.SOCK_STREAM:
        client.sendall(b"".join(map(to_forward if name == "forward" else to_syslog, lines)))
    else:
        for at, message in enumerate([to_syslog(line) for line in lines]):
            while at % BURST == 0 and has_unread_datagrams(port):
                pass
            client.send(message)


def cpu_seconds(name: str, journal: str, lines: list[str]) -> float:
    """mcpp's own time, without that of journalctl."""
    port, api = free_port(), free_port()
    settings = {"directory": journal} if name == "journald" else {"listen": f"127.0.0.1:{port}"}
    with tempfile.TemporaryDirectory() as work, socket.socket(type=socket.SOCK_DGRAM if "UDP" in name else socket.SOCK_STREAM) as client:
        pipeline = {
            "sources": {"in": {name.split()[0]: settings}},
            "stages": [{"parse": "auto"}, {"extract": "tools"}, {"redact": {}}],
            "sinks": {"out": {"console": {"format": "json", "path": "/dev/null"}}},
        }
        Path(work, "p.yaml").write_text(json.dumps(pipeline))
        with contextlib.closing(Run([MCPP, "run", f"{work}/p.yaml", "--data-dir", work, f"--api=127.0.0.1:{api}"])) as run:
            run.wait_until("the start", lambda: bool(get(api, "readyz")))
            if name != "journald":
                send(name, port, client, lines)
            run.wait_until("all lines", lambda: delivered(api) == len(lines))
            return run.cpu_so_far()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lines", type=int, default=200_000)
    parser.add_argument("--runs", type=int, default=3)
    arguments = parser.parse_args()

    texts = ["INFO Tool 'search' completed in {}ms", "INFO [shop.orders] order {} was paid by card, and goes to the warehouse in Leeds"]
    lines = [f"{TIME} {texts[min(1, number % 10)].format(number)}" for number in range(arguments.lines)]
    times: dict[str, list[float]] = {name: [] for name in ("forward", "syslog over TCP", "syslog over UDP", "beats", "journald")}
    with tempfile.TemporaryDirectory() as journal:
        write_journal(Path(journal), lines)
        for _ in range(arguments.runs):
            for name, own in times.items():
                own.append(cpu_seconds(name, journal, lines))

    for name, own in times.items():
        seconds = statistics.median(own)
        print(f"{name:16} {len(lines) / seconds:9,.0f} lines per CPU-second, {statistics.median(times['forward']) / seconds:.2f} of forward's")


if __name__ == "__main__":
    main()
