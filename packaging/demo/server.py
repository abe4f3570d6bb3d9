"""An MCP server with a fast tool, a slow tool and a tool that sometimes fails."""

import asyncio

from fastmcp import FastMCP
from fastmcp.exceptions import ToolError

mcp = FastMCP("shop")
PRICES = {"kettle": 40, "toaster": 60, "piano": 9000}
CARD_LIMIT = 500


@mcp.tool
def get_price(product: str) -> int:
    return PRICES[product]


@mcp.tool
async def search(text: str) -> list[str]:
    await asyncio.sleep(0.3)
    return [product for product in PRICES if text in product]


@mcp.tool
def charge_card(amount: int) -> str:
    if amount > CARD_LIMIT:
        raise ToolError("card declined")
    return "paid"


mcp.run(transport="http", host="0.0.0.0", port=8000)
