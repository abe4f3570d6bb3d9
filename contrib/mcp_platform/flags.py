"""Translates the platform's command line to mcpp's."""

from __future__ import annotations

LIST_COMMANDS = ("list", "list-deployments")
ENGINE_COMMANDS = (*LIST_COMMANDS, "logs", "status", "tools", "metrics", "doctor")

# JSON is valid YAML.
LIST_FORMATS = {"grouped": "table", "yaml": "json"}


def split_option(args: list[str], name: str) -> tuple[str | None, list[str]]:
    """Return an option's last value and the other arguments."""
    value, others, rest = None, [], list(args)
    while rest and rest[0] != "--":
        arg = rest.pop(0)
        if arg == name and rest:
            value = rest.pop(0)
        elif arg.startswith(f"{name}="):
            value = arg[len(name) + 1 :]
        else:
            others.append(arg)
    return value, others + rest


def without(args: list[str], *switches: str) -> list[str]:
    """Return the arguments without these switches."""
    return [arg for arg in args if arg not in switches]


def translate(args: list[str]) -> list[str]:
    """Return mcpp's arguments, command first. mcpp reports unknown ones."""
    at = 0
    while at < len(args) and args[at].startswith("-"):
        at += 2 if args[at] in ("--backend", "--log") else 1
    backend, leading = split_option(without(args[:at], "-v", "--verbose"), "--backend")
    if at >= len(args):
        return leading
    command, rest = args[at], leading + args[at + 1 :]
    if command in ("tools", "list-tools"):
        # mcpp has no cache, and always asks the running server.
        command, rest = "tools", without(rest, "--force-refresh", "--no-static")
    if command == "list" and "--deployed" in rest:
        command = "list-deployments"
        rest = ["--status=running", *without(rest, "--deployed")]
    if command in LIST_COMMANDS:
        output, rest = split_option(rest, "--format")
        if output is not None:
            rest.insert(0, f"--format={LIST_FORMATS.get(output, output)}")
    if backend and command in ENGINE_COMMANDS:
        own, rest = split_option(rest, "--backend")
        rest.insert(0, f"--backend={own or backend}")
    return [command, *rest]
