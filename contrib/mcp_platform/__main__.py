"""``python -m mcp_platform ARGS…`` runs mcpp with the platform's command line."""

from __future__ import annotations

import os
import shutil
import sys

from . import deployments, flags, tool_messages


def is_platform_client(path: str) -> bool:
    """Whether a program is the platform's Python client, which is also named mcpp."""
    try:
        with open(path, "rb") as file:
            head = file.read(4096)
    except OSError:
        return False
    # pyenv's launcher names neither the interpreter nor the package.
    marks = (b"mcp_platform", b"mcp_template", b"PYENV_ROOT")
    return head.startswith(b"#!") and any(mark in head for mark in marks)


def find_program() -> str | None:
    """Return the first mcpp on PATH that is not the platform's client."""
    found = (shutil.which("mcpp", path=entry) for entry in os.get_exec_path())
    return next((path for path in found if path and not is_platform_client(path)), None)


def fail(message: str, code: int) -> int:
    """Print an error and return the exit code."""
    print(f"mcp_platform: {message}", file=sys.stderr)
    return code


def main() -> int:
    """Run mcpp. Unless its output needs changes, it replaces this process."""
    program = os.environ.get("MCPP_BIN") or find_program()
    if not program:
        return fail("the mcpp binary is not on PATH; install it or set MCPP_BIN", 127)
    if is_platform_client(program):
        return fail(f"{program} is the Python client; set MCPP_BIN to the binary", 127)
    args = flags.translate(sys.argv[1:])
    try:
        if tool_messages.applies(args):
            return tool_messages.run(program, args)
        if deployments.applies(args):
            return deployments.run(program, args)
        os.execv(program, [program, *args])
    except BrokenPipeError:
        # Python would report the closed pipe again when it flushes at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 0
    except KeyboardInterrupt:
        return 130
    except OSError as error:
        return fail(f"cannot run {program}: {error.strerror}", 126)


if __name__ == "__main__":
    sys.exit(main())
