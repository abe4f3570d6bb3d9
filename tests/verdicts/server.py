"""A server on the Python SDK, and the conversations that the cases start from."""

from typing import Any

import httpx2
from mcp.server import Server
from mcp.shared.exceptions import MCPError
from mcp_types import (
    CallToolResult,
    GetPromptResult,
    ListToolsResult,
    ReadResourceResult,
)
from mutations import ID, MODERN, Case, Exchange, compact

TEXT = {"type": "text", "text": "hello"}
NOTES = {"audience": ["user"], "priority": 0.5, "lastModified": "2026-01-02T03:04:05Z"}
FILE = {"uri": "note://a", "mimeType": "text/plain", "text": "hello"}
BLOB = {"uri": "note://b", "blob": "aGk="}
RICH = [
    {**TEXT, "annotations": NOTES},
    {"type": "image", "data": "aGk=", "mimeType": "image/png", "annotations": {"priority": 1}},
    {"type": "audio", "data": "aGk=", "mimeType": "audio/wav"},
    {"type": "resource_link", "uri": "note://a", "name": "a", "size": 5},
    {"type": "resource", "resource": FILE},
    {"type": "resource", "resource": BLOB},
]
ITEM = {
    "type": "object",
    "properties": {
        "state": {"enum": ["open", "closed"]},
        "at": {"type": "string", "format": "date-time"},
        "count": {"type": "integer", "minimum": 0},
    },
    "required": ["state", "count"],
    "additionalProperties": False,
}
NESTED = {
    "type": "object",
    "properties": {"item": {"$ref": "#/$defs/Item"}},
    "required": ["item"],
    "$defs": {"Item": ITEM},
}
VALUE = {"item": {"state": "open", "at": "2026-01-02T03:04:05Z", "count": 2}}
SCHEMAS = {"nested": NESTED, "failing": NESTED, "list": {"type": "array", "items": {"type": "integer"}}}
RESULTS: dict[str, Any] = {
    "plain": {"content": [TEXT]},
    "rich": {"content": RICH},
    "nested": {"content": [TEXT], "structuredContent": VALUE},
    "list": {"content": [TEXT], "structuredContent": [1, 2]},
    "failing": {"content": [TEXT], "structuredContent": VALUE, "isError": True},
}


def tool_names(revision: str) -> list[str]:
    return [name for name in [*RESULTS, "refusing"] if name != "list" or revision == MODERN]


async def list_tools(context: Any, _params: Any) -> ListToolsResult:
    tools: list[dict[str, Any]] = [
        {"name": name, "inputSchema": {"type": "object"}, "outputSchema": SCHEMAS.get(name)}
        for name in tool_names(context.protocol_version)
    ]
    tools[0].update(title="Plain", description="Greets.", annotations={"readOnlyHint": True})
    return ListToolsResult.model_validate({"tools": tools})


async def call_tool(_context: Any, params: Any) -> CallToolResult:
    if params.name == "refusing":
        raise MCPError(-32050, "out of stock", {"left": 0})
    return CallToolResult.model_validate(RESULTS[params.name])


async def read_resource(_context: Any, _params: Any) -> ReadResourceResult:
    return ReadResourceResult.model_validate({"contents": [FILE, BLOB]})


async def get_prompt(_context: Any, _params: Any) -> GetPromptResult:
    return GetPromptResult.model_validate({"description": "Greets.", "messages": [{"role": "user", "content": TEXT}]})


async def never_called(_context: Any, _params: Any) -> Any:
    """The SDK declares a capability only if its list has a handler."""
    raise NotImplementedError


async def converse(http: httpx2.AsyncClient, revision: str) -> list[Case]:
    info = {"name": "recorder", "version": "1"}

    async def ask(method: str, **params: Any) -> Exchange:
        headers = {"accept": "application/json, text/event-stream", "mcp-protocol-version": revision}
        if revision == MODERN:
            headers["mcp-method"] = method
            if name := params.get("name", params.get("uri")):
                headers["mcp-name"] = name
            meta = {"protocolVersion": revision, "clientInfo": info, "clientCapabilities": {}}
            params["_meta"] = {f"io.modelcontextprotocol/{key}": value for key, value in meta.items()}
        request = {"jsonrpc": "2.0", "id": ID, "method": method, "params": params}
        answer = await http.post("http://127.0.0.1:8000/mcp", json=request, headers=headers)
        return Exchange(compact(request), answer.headers["content-type"], answer.text)

    if revision == MODERN:
        hello = await ask("server/discover")
    else:
        hello = await ask("initialize", protocolVersion=revision, capabilities={}, clientInfo=info)
    tools = await ask("tools/list")
    conversations = {
        hello.method: [hello],
        "tools/list": [hello, tools],
        "resources/read": [hello, await ask("resources/read", uri="note://a")],
        "prompts/get": [hello, await ask("prompts/get", name="greet")],
    }
    for name in tool_names(revision):
        conversations[f"tools/call {name}"] = [hello, tools, await ask("tools/call", name=name, arguments={})]
    return [Case(revision, subject, "unmutated", exchanges) for subject, exchanges in conversations.items()]


async def capture() -> list[Case]:
    server = Server(
        "shop",
        version="1",
        instructions="Ask.",
        on_list_tools=list_tools,
        on_call_tool=call_tool,
        on_list_resources=never_called,
        on_read_resource=read_resource,
        on_list_prompts=never_called,
        on_get_prompt=get_prompt,
    )
    app = server.streamable_http_app(json_response=True, stateless_http=True)
    cases = []
    async with server.session_manager.run(), httpx2.AsyncClient(transport=httpx2.ASGITransport(app)) as http:
        for revision in ["2025-03-26", "2025-06-18", "2025-11-25", MODERN]:
            cases += await converse(http, revision)
    return cases
