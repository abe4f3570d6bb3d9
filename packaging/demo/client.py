"""client.py URL: buys one product after another from the demo's server. The piano exceeds the card's limit."""

import asyncio
import itertools
import sys

from fastmcp import Client


async def main() -> None:
    async with Client(sys.argv[1]) as client:
        for product in itertools.cycle(["kettle", "piano", "toaster"]):
            await client.call_tool("search", {"text": product})
            price = await client.call_tool("get_price", {"product": product})
            await client.call_tool("charge_card", {"amount": price.data}, raise_on_error=False)
            await asyncio.sleep(2)


asyncio.run(main())
