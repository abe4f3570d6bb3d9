"""Applies ``--template`` and ``--status`` to the output of ``list-deployments``."""

from __future__ import annotations

import json
import os
import subprocess
import sys

from .flags import split_option

COLUMNS = ("id", "name", "template", "state", "ports")


def applies(args: list[str]) -> bool:
    """Whether the command lists deployments with a filter."""
    names = {arg.partition("=")[0] for arg in args}
    return (
        args[:1] == ["list-deployments"]
        and not names.isdisjoint({"--template", "--status"})
        and names.isdisjoint({"-h", "--help"})
    )


def to_table(deployments: list[dict[str, object]]) -> str:
    """Format aligned columns. Labels cannot control the terminal."""
    rows = [[column.upper() for column in COLUMNS]]
    for one in deployments:
        cells = (str(one.get(column, "")) for column in COLUMNS)
        rows.append([cell if cell.isprintable() else ascii(cell) for cell in cells])
    widths = [max(map(len, column)) for column in zip(*rows)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


def run(program: str, args: list[str]) -> int:
    """Print the matching deployments and return the exit code."""
    template, args = split_option(args, "--template")
    status, args = split_option(args, "--status")
    output, args = split_option(args, "--format")
    output = output or os.environ.get("MCPP_LIST_DEPLOYMENTS_FORMAT", "table")
    # mcpp reports an unknown format.
    command = [program, *args, "--format", "json" if output == "table" else output]
    done = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    if done.returncode != 0:
        return done.returncode
    states = (
        ("stopped", "exited", "failed")
        if status in ("stopped", "exited")
        else (status,)
    )
    matches = [
        one
        for one in json.loads(done.stdout)
        if (not template or one.get("template") == template)
        and (not status or one.get("state") in states)
    ]
    print(to_table(matches) if output == "table" else json.dumps(matches, indent=2))
    sys.stdout.flush()
    return 0
