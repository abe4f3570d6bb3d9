"""every_request.py URL | COMMAND…: like every_request.mjs, with the Python SDK."""

import asyncio
import sys
from collections.abc import Awaitable

from mcp import ClientSession, McpError, StdioServerParameters, stdio_client
from mcp.client.streamable_http import streamable_http_client
from mcp.types import Implementation, PromptReference

URI = "demo://resource/dynamic/text/1"


async def record(method: str, request: Awaitable[object]) -> None:
    try:
        has_failed = getattr(await request, "isError", False)
    except McpError:
        has_failed = True
    print(method, "failed" if has_failed else "ok")


async def main(command: str, *args: str) -> None:
    stdio = StdioServerParameters(command=command, args=list(args))
    transport = streamable_http_client(command) if command.startswith("http:") else stdio_client(stdio)
    name = Implementation(name="slow-test", version="1")
    async with transport as (read, write, *_), ClientSession(read, write, client_info=name) as client:
        await record("initialize", client.initialize())
        await record("tools/list", client.list_tools())
        prompt = PromptReference(type="ref/prompt", name="completable-prompt")
        await asyncio.gather(
            record("ping", client.send_ping()),
            record("tools/call", client.call_tool("echo", {"message": "hello"})),
            record("tools/call", client.call_tool("absent", {})),
            record("resources/list", client.list_resources()),
            record("resources/templates/list", client.list_resource_templates()),
            record("resources/read", client.read_resource(URI)),
            record("resources/read", client.read_resource("demo://absent")),
            record("prompts/list", client.list_prompts()),
            record("prompts/get", client.get_prompt("simple-prompt")),
            record("prompts/get", client.get_prompt("absent")),
            record("completion/complete", client.complete(prompt, {"name": "department", "value": "E"})),
            record("logging/setLevel", client.set_logging_level("error")),
        )


asyncio.run(main(*sys.argv[1:]))
