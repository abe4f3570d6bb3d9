"""tool_caller.py CALLS COMMAND…: makes the calls in a JSON list with the Python SDK, in both revisions, and prints each last text."""

import asyncio
import json
import sys

from mcp import Client, StdioServerParameters

CALLS, COMMAND, *ARGUMENTS = sys.argv[1:]


async def main() -> None:
    for mode in ["auto", "legacy"]:
        async with Client(StdioServerParameters(command=COMMAND, args=ARGUMENTS), mode=mode) as client:
            await client.list_tools()
            for name, arguments in json.loads(CALLS):
                result = await client.call_tool(name, arguments)
                print(json.dumps([result.is_error, result.content[-1].text]))


asyncio.run(main())
