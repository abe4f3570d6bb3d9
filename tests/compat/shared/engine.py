"""A scripted container engine with one container, whose server answers on 127.0.0.1. Each release's handler serves the log."""

import json
import socketserver
import threading

import tool_server
from local_http import Local, Quiet
from program import Json

IDS = {"mcp-a": "aa" * 32}


def cpu(second: int) -> Json:
    """The counters of a container that uses up its limit of 0.4 CPUs."""
    usage = {"cpu_usage": {"total_usage": second * 400_000_000}, "system_cpu_usage": second * 4_000_000_000, "online_cpus": 4}
    return {**usage, "throttling_data": {"periods": second * 1000, "throttled_periods": second * 800, "throttled_time": second * 1_000_000}}


class Tools(Quiet):
    """The server of tool_server.py, over streamable HTTP."""

    def do_POST(self) -> None:
        answered = tool_server.answer(json.loads(self.body()))
        self.answer(200 if answered else 202, answered or b"", **{"Content-Type": "application/json"})


class Engine(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, path: str, handler: type[Quiet]) -> None:
        self.tools = Local(Tools)
        self.labels = {"template": "demo", "managed-by": "mcp-template", "mcpp.url": f"{self.tools.url}/mcp"}
        self.samples = 0
        self.host = f"unix://{path}"
        super().__init__(path, handler)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """A client has disconnected."""

    def answer(self, path: str) -> object:
        """The answer to a path without its version."""
        name = next((name for name, id in IDS.items() if id in path), None)
        state = {"Status": "running", "Running": True, "StartedAt": "2026-01-27T16:47:00Z", "ExitCode": 0, "Health": {"Status": "healthy"}}
        if path == "/version":
            return {"Version": "27.0.0", "ApiVersion": "1.41", "MinAPIVersion": "1.12", "Components": [{"Name": "Engine"}]}
        if path == "/info":
            return {"NCPU": 4, "MemTotal": 8_000_000_000, "Name": "there"}
        if path == "/containers/json":
            ports = [{"IP": "127.0.0.1", "PrivatePort": 8000, "PublicPort": self.tools.server_port, "Type": "tcp"}]
            one = {"State": "running", "Status": "Up 5 minutes", "Created": 1769532400, "Image": "demo:1", "Labels": self.labels, "Ports": ports}
            return [{**one, "Id": id, "Names": [f"/{name}"]} for name, id in IDS.items()]
        if name and path.endswith("/stats"):
            self.samples += 1
            return {
                "cpu_stats": cpu(self.samples + 1), "precpu_stats": cpu(self.samples), "pids_stats": {"current": 3},
                "memory_stats": {"usage": 190_000_000, "limit": 200_000_000, "stats": {"inactive_file": 400_000}},
            }
        if name and path.endswith("/json"):
            config = {"Image": "demo:1", "Labels": self.labels, "Tty": False, "Env": [], "Cmd": ["serve"]}
            return {"Id": IDS[name], "Name": f"/{name}", "RestartCount": 1, "SizeRw": 4096, "State": state, "Config": config,
                    "HostConfig": {"LogConfig": {"Type": "local"}, "RestartPolicy": {"Name": "always"}, "NanoCpus": 400_000_000, "Memory": 200_000_000},
                    "Created": "2026-01-27T16:46:00Z",
                    "NetworkSettings": {"Networks": {"bridge": {"IPAddress": "127.0.0.1"}}}}
        return None
