#!/usr/bin/env python3
"""Renders excerpts of a command's terminal output as SVG: picture.py OUT.svg TITLE COUNT:TEXT... -- COMMAND...

    docs/picture.py docs/images/quickstart.svg 'mcpp run pipelines/quickstart.yaml --once' \\
        '4:✓ slow_query 202 ms' '11:→ slow_query' '2:✓ read_file 100' '2:✗ broken 45 ms' \\
        '5:✓ slow_query 1.2 s mcp.tool' '21:deployment  tool' -- \\
        target/debug/mcpp run pipelines/quickstart.yaml --once

Each excerpt is COUNT lines, starting at the first line that contains TEXT. `⋮` separates the excerpts. Without
excerpts, the whole output is drawn.

The command runs on a pseudo-terminal, so it colours and wraps as in interactive use. Its ANSI colours become
SVG text. Needs only Python."""

import fcntl
import html
import os
import pty
import re
import struct
import sys
import termios
import unicodedata
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

COLUMNS, ROWS, CELL, LINE = 118, 60, 7.83, 17
PALETTE = ["#45475a", "#f38ba8", "#a6e3a1", "#f9e2af", "#89b4fa", "#f5c2e7", "#94e2d5", "#bac2de"]
FOREGROUND, BACKGROUND = "#cdd6f4", "#1e1e2e"
FONT = "ui-monospace,Menlo,Consolas,DejaVu Sans Mono,monospace"
CONTROL_SEQUENCE = re.compile(r"(\x1b\[[0-9;?]*[A-Za-z])")
BARS = "▁▂▃▄▅▆▇█"
# Bars and rules become rectangles, because fonts leave gaps between them. Words keep to the grid in any font.
PIECE = re.compile(rf"([{BARS}─│])\1*|[^{BARS}─│ ]+(?: [^{BARS}─│ ]+)*")


@dataclass(frozen=True)
class Style:
    fill: str = FOREGROUND
    bold: bool = False
    dim: bool = False
    inverse: bool = False


def run(command: list[str]) -> str:
    pid, fd = pty.fork()
    if pid == 0:
        # Set the terminal size before the command reads it.
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", ROWS, COLUMNS, 0, 0))
        os.environ.update(TERM="xterm-256color", COLUMNS=str(COLUMNS), LINES=str(ROWS), TZ="UTC")
        os.environ.pop("NO_COLOR", None)
        os.execvp(command[0], command)
    out = b""
    with suppress(OSError):
        while data := os.read(fd, 65536):
            out += data
    os.waitpid(pid, 0)
    return out.decode("utf-8", "replace")


def indexed_colour(number: int) -> str:
    if number < 16:
        return PALETTE[number % 8]
    if number >= 232:
        return "#" + f"{8 + 10 * (number - 232):02x}" * 3
    levels = [0, 95, 135, 175, 215, 255]
    return "#" + "".join(f"{levels[(number - 16) // step % 6]:02x}" for step in (36, 6, 1))


def restyle(style: Style, parameters: str) -> Style:
    codes = (int(code or 0) for code in parameters.split(";"))
    for code in codes:
        if code == 0:
            style = Style()
        elif code == 1:
            style = replace(style, bold=True)
        elif code == 2:
            style = replace(style, dim=True)
        elif code == 22:
            style = replace(style, bold=False, dim=False)
        elif code in (7, 27):
            style = replace(style, inverse=code == 7)
        elif code == 39:
            style = replace(style, fill=FOREGROUND)
        elif 30 <= code <= 37 or 90 <= code <= 97:
            style = replace(style, fill=PALETTE[code % 10])
        elif code == 38 and next(codes) == 5:
            style = replace(style, fill=indexed_colour(next(codes)))
    return style


def width(text: str) -> int:
    return sum(2 if unicodedata.east_asian_width(c) in "WF" else 0 if unicodedata.combining(c) else 1 for c in text)


def choose(lines: list[str], excerpts: list[str]) -> list[str]:
    chosen: list[str] = []
    for excerpt in excerpts:
        count, text = excerpt.split(":", 1)
        start = next(at for at, line in enumerate(lines) if text in CONTROL_SEQUENCE.sub("", line))
        chosen += (["\x1b[2m⋮\x1b[0m"] if chosen else []) + lines[start : start + int(count)]
    return chosen or lines


def rectangle(x: float, y: float, wide: float, high: float, look: str) -> str:
    return f'<rect x="{x:.2f}" y="{y:.1f}" width="{wide:.2f}" height="{high:.1f}"{look}/>'


def draw_text(text: str, style: Style, left: float, top: int) -> Iterator[str]:
    if style.inverse and text:
        yield rectangle(left, top, width(text) * CELL, LINE, f' fill="{style.fill}"')
    look = f' fill="{BACKGROUND if style.inverse else style.fill}"'
    look += ' font-weight="bold"' * style.bold + ' opacity="0.6"' * style.dim
    for piece in PIECE.finditer(text):
        x, wide = left + width(text[: piece.start()]) * CELL, width(piece[0]) * CELL
        if piece[1] == "─":
            yield rectangle(x, top + LINE // 2, wide, 1, look)
        elif piece[1] == "│":
            yield rectangle(x + CELL / 2, top, 1, LINE, look)
        elif piece[1]:
            high = LINE * (BARS.index(piece[1]) + 1) / len(BARS)
            yield rectangle(x, top + LINE - high, wide, high, look)
        else:
            yield f'<text x="{x:.1f}" y="{top + 13}" textLength="{wide:.1f}"{look}>{html.escape(piece[0])}</text>'


def draw(lines: list[str], title: str) -> Iterator[str]:
    columns = max(COLUMNS, *(width(CONTROL_SEQUENCE.sub("", line)) for line in lines))
    high, wide = len(lines) * LINE + 60, round(columns * CELL + 32)
    size = f'width="{wide}" height="{high}" viewBox="0 0 {wide} {high}"'
    yield f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="{FONT}" role="img">'
    yield f"<title>{html.escape(title)}</title>"
    yield f'<rect width="100%" height="100%" rx="8" fill="{BACKGROUND}"/>'
    for x, colour in [(20, 1), (40, 3), (60, 2)]:
        yield f'<circle cx="{x}" cy="18" r="6" fill="{PALETTE[colour]}"/>'
    yield f'<text x="{wide // 2}" y="22" fill="#a6adc8" font-size="12" text-anchor="middle">{html.escape(title)}</text>'
    yield '<g font-size="13" shape-rendering="crispEdges">'
    style = Style()
    for row, line in enumerate(lines):
        column = 0
        for part in CONTROL_SEQUENCE.split(line):
            if not part.startswith("\x1b["):
                yield from draw_text(part, style, 16 + column * CELL, 39 + row * LINE)
                column += width(part)
            elif part.endswith("m"):
                style = restyle(style, part[2:-1])
    yield "</g>\n</svg>\n"


def main() -> None:
    if "--" not in sys.argv[3:]:
        sys.exit(__doc__)
    dashes = sys.argv.index("--")
    (out, title, *excerpts), command = sys.argv[1:dashes], sys.argv[dashes + 1 :]
    lines = run(command).replace("\r\n", "\n").rstrip("\n").split("\n")
    Path(out).write_text("\n".join(draw(choose(lines, excerpts), title)), encoding="utf-8")


main()
