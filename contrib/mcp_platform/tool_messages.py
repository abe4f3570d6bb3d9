"""Writes the tool calls that mcpp found into ``message``, where scripts look for them.

A message has ``tool_call:``, ``tool_error:`` or ``tool_duration:`` exactly if its record
counts that signal, so scripts get the same totals as mcpp.
"""

from __future__ import annotations

import json
import os
import select
import signal
import stat
import subprocess
import sys
from typing import Any

from .flags import split_option

MESSAGE_KEY = '"message":'


def applies(args: list[str]) -> bool:
    """Whether the command prints logs as JSON."""
    output = split_option(args, "--format")[0] or os.environ.get("MCPP_LOGS_FORMAT")
    return args[:1] == ["logs"] and output == "json"


def to_message(record: dict[str, Any]) -> str:
    """Return the record's message, preceded by the markers that it lacks."""
    message: str = record["message"]
    name = "_".join(str(record.get("tool", "")).split()) or "unknown"
    duration = []
    if isinstance(milliseconds := record.get("tool_duration_ms"), (int, float)):
        duration = [name, f"{milliseconds / 1000:.9f}".rstrip("0").rstrip(".") + "s"]
    expected = {
        "tool_call:": [name] if record.get("tool_call") is True else [],
        "tool_duration:": duration,
        "tool_error:": [name] if record.get("tool_error") else [],
    }
    prefix = []
    for marker, words in expected.items():
        if not words:
            message = message.replace(marker, marker.replace("_", " "))
        elif message.partition(marker)[2].split(maxsplit=2)[: len(words)] != words:
            prefix += [marker, *words]
    return " ".join([*prefix, message] if message else prefix)


def rewrite(line: bytes) -> bytes:
    """Replace the message of a JSON line, and keep all other bytes."""
    if b"tool_" not in line:
        return line
    try:
        text = line.decode()
        record = json.loads(text)
        # Only the time and the level precede the message.
        start = text.index(MESSAGE_KEY) + len(MESSAGE_KEY)
        old, end = json.JSONDecoder().raw_decode(text, start)
    except (ValueError, RecursionError):
        return line
    new = to_message(record)
    return (
        line if new == old else (text[:start] + json.dumps(new) + text[end:]).encode()
    )


def escape_non_ascii(lines: bytes) -> bytes:
    """Escape JSON for a terminal, which mcpp cannot detect behind the pipe."""
    text = lines.decode(errors="replace")
    return "".join(c if c < "\x7f" else json.dumps(c)[1:-1] for c in text).encode()


def copy_lines(source: int) -> None:
    """Copy rewritten lines to standard output as they arrive."""
    out = sys.stdout.buffer
    poll = select.poll()
    poll.register(source, select.POLLIN)
    if stat.S_ISFIFO(os.fstat(out.fileno()).st_mode):
        # Reports a closed pipe even while the log is idle.
        poll.register(out, 0)
    pending = bytearray()
    while True:
        if any(ready != source for ready, _ in poll.poll()):
            raise BrokenPipeError
        piece = os.read(source, 1 << 16)
        if not piece:
            return
        complete, newline, partial = piece.rpartition(b"\n")
        if newline:
            lines = b"\n".join(map(rewrite, bytes(pending + complete).split(b"\n")))
            out.write((escape_non_ascii(lines) if out.isatty() else lines) + newline)
            out.flush()
            pending.clear()
        pending += partial


def run(program: str, args: list[str]) -> int:
    """Run mcpp, forward signals to it, and return its exit code."""
    with subprocess.Popen([program, *args], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda received, _: child.send_signal(received))
        try:
            copy_lines(child.stdout.fileno())
        except BrokenPipeError:
            # Closing its pipe stops mcpp, which still decides the exit code.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return child.returncode if child.returncode >= 0 else 128 - child.returncode
