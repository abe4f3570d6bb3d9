"""A scripted MCP server. As a program it serves stdio. release-4 has stored the fingerprints of its tools."""

import json
import sys

from program import Json

COMMAND = [sys.executable, "-B", __file__]
TOOLS = ["ok", "fails", "internal", "broken"]
RESULTS = {
    "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "scripted", "version": "1"}},
    "tools/list": {"tools": [{"name": one, "inputSchema": {"type": "object"}, "annotations": {"readOnlyHint": True}} for one in TOOLS]},
    "tools/call": {"content": [{"type": "text", "text": "done"}], "isError": False},
}


def answer(asked: Json) -> Json | None:
    """Returns the response to a message, if it gets one."""
    if "id" not in asked:
        return None
    return {"jsonrpc": "2.0", "id": asked["id"], "result": RESULTS.get(asked["method"], {})}


if __name__ == "__main__":
    for line in sys.stdin:
        if answered := answer(json.loads(line)):
            print(json.dumps(answered), flush=True)
