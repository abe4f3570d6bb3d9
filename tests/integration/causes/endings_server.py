"""A FastMCP server whose tools end as their names say."""

import asyncio

from fastmcp import FastMCP
from fastmcp.exceptions import ToolError

mcp = FastMCP("desk")


@mcp.tool
def works(key: str):
    return "done"


@mcp.tool
def finds(key: str):
    if key != "known":
        raise ToolError(f"Issue {key} not found")
    return "found"


@mcp.tool
def reads(key: str):
    raise PermissionError("Unauthorized (401)")


@mcp.tool
def writes(key: str):
    raise PermissionError("Unauthorized (401)")


@mcp.tool
def says(key: str):
    return "Error: the quota is used up"


@mcp.tool
async def waits(key: str):
    if key != "known":
        await asyncio.Event().wait()
    return "done"


mcp.run(transport="http", host="127.0.0.1", port=8000, show_banner=False)
