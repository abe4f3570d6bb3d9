"""Reads jobs from stdin and prints for each "", "isError" or what the Python client raises."""

import asyncio
import json
import logging
import sys
from typing import Any

import httpx2
from mcp import Client
from mcp.client.streamable_http import streamable_http_client


async def converse(url: str, requests: list[Any], timeout: float) -> str:
    modern = requests[0]["method"] == "server/discover"
    # There is no TLS, and loading the certificates takes longer than a case.
    async with httpx2.AsyncClient(verify=False, trust_env=False, timeout=None) as http:
        transport = streamable_http_client(url, http_client=http)
        async with Client(transport, mode="auto" if modern else "legacy", read_timeout_seconds=timeout) as client:
            for request in requests:
                match request["method"]:
                    case "tools/list":
                        await client.list_tools()
                    case "tools/call":
                        if (await client.call_tool(request["params"]["name"], {})).is_error:
                            return "isError"
                    case "resources/read":
                        await client.read_resource(request["params"]["uri"])
                    case "prompts/get":
                        await client.get_prompt(request["params"]["name"])
    return ""


def describe(outcome: str | BaseException) -> str:
    while isinstance(outcome, BaseExceptionGroup):
        outcome = outcome.exceptions[0]
    return outcome if isinstance(outcome, str) else f"{type(outcome).__name__}: {outcome}"


async def main() -> None:
    slots = asyncio.Semaphore(32)

    async def run(job: dict[str, Any]) -> str:
        async with slots:
            return await converse(**job)

    outcomes = await asyncio.gather(*map(run, json.load(sys.stdin)), return_exceptions=True)
    print(json.dumps([describe(outcome) for outcome in outcomes]))


if __name__ == "__main__":
    logging.disable()
    asyncio.run(main())
