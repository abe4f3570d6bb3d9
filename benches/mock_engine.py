"""A mock container engine on a Unix socket, for workloads with more containers than a machine can run."""

import asyncio
import json
import shutil
import threading
import time
from collections.abc import Coroutine
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

STREAM = b"HTTP/1.1 200 OK\r\nContent-Type: application/octet-stream\r\nTransfer-Encoding: chunked\r\n\r\n"


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


@dataclass
class Container:
    """A container that has printed one line."""

    id: str
    name: str
    labels: dict[str, str]
    line: str
    auto_remove: bool = False
    started: str = field(default_factory=lambda: datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%f000Z"))
    exited: asyncio.Event = field(default_factory=asyncio.Event)

    @property
    def state(self) -> str:
        return "exited" if self.exited.is_set() else "running"


class Engine:
    """Serves its containers from a thread. With `files`, each has a log file."""

    def __init__(self, folder: Path, files: bool) -> None:
        folder.mkdir()
        self.host = f"unix://{folder}/engine.sock"
        self.logs = folder / "containers" if files else None
        self.containers: dict[str, Container] = {}
        # The connections that follow the events.
        self.listeners: set[asyncio.StreamWriter] = set()
        self.loop = asyncio.new_event_loop()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        self.server = self.call(asyncio.start_unix_server(self.answer, folder / "engine.sock", backlog=2048))

    def call(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Runs a coroutine on the engine's thread."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result()

    def log_path(self, container: Container) -> str:
        return str(self.logs / container.id / f"{container.id}-json.log") if self.logs else ""

    async def start(self, containers: list[Container]) -> None:
        for container in containers:
            self.containers[container.id] = container
            if path := self.log_path(container):
                record = {"log": container.line + "\n", "stream": "stdout", "time": container.started}
                Path(path).parent.mkdir(parents=True)
                Path(path).write_text(json.dumps(record, separators=(",", ":")) + "\n")
            self.emit(container, "create", "start")

    async def stop(self, containers: list[Container]) -> None:
        for container in containers:
            container.exited.set()
            self.emit(container, "die")

    async def remove(self, containers: list[Container]) -> None:
        for container in containers:
            del self.containers[container.id]
            if path := self.log_path(container):
                shutil.rmtree(Path(path).parent)
            self.emit(container, "destroy")

    def emit(self, container: Container, *actions: str) -> None:
        attributes = {**container.labels, "name": container.name, "image": "demo:latest", "exitCode": "0"}
        for action in actions:
            event = {"Type": "container", "Action": action, "Actor": {"ID": container.id, "Attributes": attributes}}
            data = chunk(json.dumps({**event, "timeNano": time.time_ns()}).encode() + b"\n")
            for listener in self.listeners:
                listener.write(data)

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            path, _, query = (await reader.readuntil(b"\r\n\r\n")).decode().split(" ")[1].partition("?")
            parts = [part for part in path.split("/")[1:] if not part.startswith("v1.")]
            container = self.containers.get(parts[1]) if len(parts) == 3 else None
            if parts == ["events"]:
                writer.write(STREAM)
                if "until=" not in query:
                    self.listeners.add(writer)
                    await reader.read()
                writer.write(chunk(b""))
            elif container and parts[2] == "logs":
                record = f"{container.started} {container.line}\n".encode()
                writer.write(STREAM + chunk(b"\1\0\0\0" + len(record).to_bytes(4, "big") + record))
                if "follow=1" in query:
                    await container.exited.wait()
                writer.write(chunk(b""))
            else:
                found = self.resource(parts, container)
                body = json.dumps({"message": "No such container"} if found is None else found).encode()
                status = 404 if found is None else 200
                writer.write(b"HTTP/1.1 %d X\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s" % (status, len(body), body))
            await writer.drain()
        except (OSError, asyncio.IncompleteReadError):
            pass
        finally:
            self.listeners.discard(writer)
            writer.close()

    def resource(self, parts: list[str], container: Container | None) -> object:
        """The body of a response that is no stream, or None."""
        if parts == ["version"]:
            return {"Version": "24.0.9", "ApiVersion": "1.43", "MinAPIVersion": "1.12"}
        if parts == ["info"]:
            return {"NCPU": 4, "MemTotal": 8_000_000_000}
        if parts == ["containers", "json"]:
            return [{
                "Id": one.id, "Names": [f"/{one.name}"], "Image": "demo:latest", "Created": 1700000000,
                "State": one.state, "Status": "Up 5 minutes", "Command": "python -m server --with --many --options" * 3,
                "Labels": one.labels, "Ports": [],
                "NetworkSettings": {"Networks": {"bridge": {"NetworkID": "f" * 64, "Gateway": ""}}},
            } for one in self.containers.values()]
        if container is None:
            return None
        return {
            "Id": container.id, "Name": f"/{container.name}", "Created": container.started,
            "State": {"Status": container.state, "Running": container.state == "running", "StartedAt": container.started},
            "Config": {"Image": "demo:latest", "Labels": container.labels, "OpenStdin": container.auto_remove},
            "HostConfig": {"AutoRemove": container.auto_remove}, "LogPath": self.log_path(container),
        } if parts[2] == "json" else {}
