"""Holds a session with the Python SDK for each JSON line on standard input, and prints each call's outcome as JSON.

`Cell.session` in test_outages.py writes the lines. A session starts a call every 2 s, unless 8 are open. It lasts until
the SDK ends it, or with `reconnects` for one call. An HTTP session is then opened again.
"""

import asyncio
import itertools
import json
import os
import sys
from typing import Any

import httpx2
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client


async def hold(session: dict[str, Any]) -> None:
    def show(failed: bool, text: object) -> None:
        print(json.dumps({"server": session["server"], "failed": failed, "text": repr(text)[:300]}), flush=True)

    async def call(client: Client) -> None:
        try:
            if "uri" in (request := next(calls)):
                return show(False, await client.read_resource(request["uri"]))
            result = await client.call_tool(**request, read_timeout_seconds=session["timeout"])
            show(result.is_error, result.content[0].text)
        except Exception as error:  # noqa: BLE001
            show(True, error)

    calls, url, (command, *arguments) = itertools.cycle(session["calls"]), session["url"], session["command"]
    http = httpx2.AsyncClient(headers=session["headers"], timeout=None, trust_env=False)
    stdio = StdioServerParameters(command=command, args=arguments)
    while True:
        try:
            transport = streamable_http_client(url, http_client=http) if url else stdio
            async with Client(transport) as client, asyncio.TaskGroup() as group:
                tasks = [group.create_task(call(client))]
                while not session["reconnects"]:
                    await asyncio.sleep(2)
                    tasks = [task for task in tasks if not task.done()]
                    if len(tasks) < 8:
                        tasks.append(group.create_task(call(client)))
        except Exception as error:  # noqa: BLE001
            show(True, error)
        if not url:
            return
        await asyncio.sleep(2)


async def main() -> None:
    async with asyncio.TaskGroup() as group:
        while line := await asyncio.to_thread(sys.stdin.readline):
            group.create_task(hold(json.loads(line)))
        os._exit(0)


asyncio.run(main())
