"""client.py URL TOOL…: holds sessions with the Python SDK until standard input ends, and prints each call as JSON.

Each session calls every tool once. Sessions alternate between the newest protocol and the handshake with a session id;
there is at least one of each. Nothing is retried.
"""

import asyncio
import json
import sys

from mcp import Client

URL, *TOOLS = sys.argv[1:]


async def session(mode: str) -> None:
    def show(tool: str, failed: bool, text: str) -> None:
        print(json.dumps({"client": f"python-{mode}", "tool": tool, "failed": failed, "text": text}), flush=True)

    try:
        async with Client(URL, mode=mode) as client:
            for tool in TOOLS:
                result = await client.call_tool(tool, {})
                show(tool, result.is_error, result.content[0].text)
                await asyncio.sleep(0.2)
    except Exception as error:  # noqa: BLE001
        show("", True, repr(error))
        await asyncio.sleep(0.2)


async def main() -> None:
    end = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    while not end.done():
        await session("auto")
        await session("legacy")


asyncio.run(main())
