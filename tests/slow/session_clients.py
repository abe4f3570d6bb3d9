"""session_clients.py MODE TARGET…: three concurrent clients of the official Python SDK, and with `serve` their server.

MODE is `stdio` with a command, or `legacy` or `auto` with a URL. Client N is the user `userN`, and calls `echo` with
the texts N-0 to N-4. Then it calls `fail` three times.
"""

import asyncio
import sys

import httpx2
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client
from mcp.server.mcpserver import MCPServer

MODE, *TARGET = sys.argv[1:]


def serve() -> None:
    server = MCPServer("shop")

    @server.tool()
    async def echo(text: str) -> str:
        await asyncio.sleep(0.01)
        return text

    @server.tool()
    async def fail(first: int, second: int) -> str:
        print(f"WARNING no replica for {first}", file=sys.stderr, flush=True)
        await asyncio.sleep(0.05)
        raise ValueError(second)

    if TARGET == ["stdio"]:
        server.run()
    else:
        server.run("streamable-http", port=8000, stateless_http=TARGET == ["stateless"])


async def session(number: int) -> None:
    if MODE == "stdio":
        client = Client(StdioServerParameters(command=TARGET[0], args=TARGET[1:]))
    else:
        http = httpx2.AsyncClient(headers={"X-User": f"user{number}"})
        client = Client(streamable_http_client(TARGET[0], http_client=http), mode=MODE)

    async with client:
        for call in range(5):
            await client.call_tool("echo", {"text": f"{number}-{call}"})
        for arguments in [{"first": number, "second": 0}, {"second": 0, "first": number}, {"first": number, "second": 0}]:
            await client.call_tool("fail", arguments)


async def main() -> None:
    await asyncio.gather(*map(session, range(3)))


if MODE == "serve":
    serve()
else:
    asyncio.run(main())
