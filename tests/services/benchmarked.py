"""An MCP server for `mcpp benchmark`. Each tool prints its name when it is called."""

from fastmcp import FastMCP
from fastmcp.exceptions import ToolError

mcp = FastMCP("benchmarked")
READ_ONLY = {"readOnlyHint": True}


def called(name: str) -> str:
    print(f"<<{name}>>", flush=True)
    return name


@mcp.tool(annotations=READ_ONLY)
def list_orders(limit: int = 10) -> str:
    """Succeeds."""
    return called("list_orders")


@mcp.tool(annotations=READ_ONLY)
def check_stock() -> str:
    """Fails."""
    called("check_stock")
    raise ToolError("the warehouse is closed")


@mcp.tool(annotations=READ_ONLY)
def get_order(number: int) -> str:
    """Needs an argument."""
    return called(f"get_order {number}")


@mcp.tool
def delete_orders() -> str:
    """Writes."""
    return called("delete_orders")


mcp.run(transport="http", host="0.0.0.0", port=8000)
