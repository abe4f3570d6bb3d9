"""An MCP server with sessions that starts at once. Its tools `who` and `ship` answer with $VERSION and the host name.

FAULT is one of: exit, hang, later (it hangs if /data/hang exists), health (GET fails), list (tools/list fails), ship (that
tool fails), no-ship (it is removed), discover (the server offers another protocol version), late (it closes
connections until a request names its port inside the container), crash (at the first call), published (it answers 500
to a request that names another port), host (it answers 421 to one that names another port of localhost).

With TASKS, it needs no session, and each call becomes a task that ends at its second poll, as the tool's name says.
"""

import fcntl
import http.server
import json
import os
import signal
import socket
import socketserver
import sys
import threading
import time
import uuid

FAULT = os.environ.get("FAULT")
TOOLS = ["who"] if FAULT == "no-ship" else ["who", "ship"]
SESSIONS = set()
STARTED = threading.Event()
TASKS = {}


def task_outcome(method, params):
    if method == "tools/call":
        name = uuid.uuid4().hex
        TASKS[name] = {"tool": params["name"], "polls": 0}
        return {"result": {"resultType": "task", "taskId": name, "status": "working"}}

    task = TASKS.get(params["taskId"])
    if not task or (task["tool"] == "forgotten" and task["polls"]):
        return {"error": {"code": -32602, "message": "Task not found"}}
    if method == "tasks/cancel":
        return {"result": {}}
    task["polls"] += 1
    if task["polls"] == 1:
        return {"result": {"taskId": params["taskId"], "status": "working"}}
    result = {"content": [{"type": "text", "text": "it has ended"}], "isError": task["tool"] == "fails"}
    return {"result": {"taskId": params["taskId"], "status": "completed", "result": result}}


def outcome(request):
    method = request["method"]
    if method == "initialize":
        server = {"name": "replica", "version": "1"}
        return {"result": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": server}}
    if method == "server/discover":
        return {"result": {"supportedVersions": ["2026-07-28"]}}
    if method == "tools/list" and FAULT != "list":
        return {"result": {"tools": [{"name": name, "inputSchema": {"type": "object"}} for name in TOOLS]}}
    if method == "tools/call" and "wrong" in request["params"]:
        text = request["params"]["wrong"]
        return {"result": {"content": [{"type": "text", "text": text}], "isError": True}}
    if method == "tools/call" and request["params"]["name"] in TOOLS:
        text = f"{os.environ.get('VERSION', '1')} {socket.gethostname()}"
        fails = FAULT == request["params"]["name"]
        return {"result": {"content": [{"type": "text", "text": text}], "isError": fails}}
    return {"error": {"code": -32602 if method == "tools/call" else -32603, "message": "no such thing"}}


class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, status, message=None, session=None, length=0):
        body = json.dumps(message).encode() if message else b""
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(length or len(body)))
        if session:
            self.send_header("Mcp-Session-Id", session)
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        self.answer(500 if FAULT == "health" else 404)

    def do_DELETE(self):
        SESSIONS.discard(self.headers["Mcp-Session-Id"])
        self.answer(200)

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.headers["Host"].endswith(":" + os.environ["MCP_PORT"]):
            STARTED.set()
        if FAULT == "crash" and request["method"] == "tools/call":
            os._exit(3)
        host = self.headers["Host"]
        if not host.endswith(":" + os.environ["MCP_PORT"]) and (
            FAULT == "published" or (FAULT == "host" and host.startswith("localhost"))
        ):
            self.answer(421 if FAULT == "host" else 500)
            return
        if FAULT == "late" and not STARTED.is_set():
            return
        if "TASKS" in os.environ and request["method"] in ("tools/call", "tasks/get", "tasks/cancel"):
            self.answer(200, {"jsonrpc": "2.0", "id": request["id"], **task_outcome(request["method"], request["params"])})
            return
        session = self.headers["Mcp-Session-Id"]
        if request["method"] == "initialize":
            session = uuid.uuid4().hex
            SESSIONS.add(session)
        if session not in SESSIONS and (request["method"], FAULT) != ("server/discover", "discover"):
            self.answer(404 if session else 400)
        elif "status" in request.get("params", {}):
            self.answer(request["params"]["status"], {"jsonrpc": "2.0", "id": request["id"], **outcome(request)})
        elif "endless" in request.get("params", {}):
            self.answer(200, length=1)
            time.sleep(3600)
        elif "id" in request:
            self.answer(200, {"jsonrpc": "2.0", "id": request["id"], **outcome(request)}, session)
        else:
            self.answer(202)


signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
if os.environ.get("LOCK"):
    fcntl.flock(os.open(os.environ["LOCK"], os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
if FAULT == "exit":
    sys.exit("the licence file is missing")
if FAULT == "hang" or FAULT == "later" and os.path.exists("/data/hang"):
    time.sleep(3600)
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer.request_queue_size = 128
socketserver.ThreadingTCPServer(("0.0.0.0", int(os.environ["MCP_PORT"])), Handler).serve_forever()
