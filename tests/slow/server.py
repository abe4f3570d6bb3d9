"""A FastMCP server. VERSION is part of its answers, and BROKEN makes the tool `charge_card` fail."""

import os
import socket
import time

from fastmcp import FastMCP
from fastmcp.exceptions import ToolError

mcp = FastMCP("slow-test")
ANSWER = f"{os.environ.get('VERSION', '1')} {socket.gethostname()}"


@mcp.tool
def who() -> str:
    return ANSWER


@mcp.tool
def charge_card() -> str:
    if os.environ.get("BROKEN"):
        raise ToolError("card declined")
    return ANSWER


@mcp.tool
def burn() -> str:
    end = time.thread_time() + 0.2
    while time.thread_time() < end:
        pass
    return ANSWER


@mcp.tool
def token() -> str:
    return os.environ["API_TOKEN"]


mcp.run(transport="http", host="0.0.0.0", port=8000)
