"""HTTP servers and a client, all on 127.0.0.1."""

import contextlib
import http.client
import json
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote

# Seconds to wait for a response.
PATIENCE = 120


class Quiet(BaseHTTPRequestHandler):
    def answer(self, status: int, body: object, **headers: str) -> None:
        encoded = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(encoded))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(encoded)

    def asked(self) -> tuple[str, dict[str, str]]:
        path, _, query = self.path.partition("?")
        return unquote(path), dict(parse_qsl(query))

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers["Content-Length"]))

    def log_message(self, format: str, *args: object) -> None:
        pass


class Local(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, handler: type[Quiet]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """A client has disconnected."""


class Receiver(Local):
    """Keeps the bodies that are posted to it, until it has `capacity` of them."""

    def __init__(self) -> None:
        self.capacity = sys.maxsize
        self.bodies: list[str] = []
        super().__init__(ReceiverAnswer)


class ReceiverAnswer(Quiet):
    server: Receiver

    def do_POST(self) -> None:
        body = self.body()
        if len(self.server.bodies) >= self.server.capacity:
            return self.answer(503, {})
        self.server.bodies.append(body.decode())
        self.answer(200, {})


def free() -> str:
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{held.getsockname()[1]}"


def listens(address: str) -> bool:
    host, port = address.split(":")
    with contextlib.suppress(OSError), socket.create_connection((host, int(port)), PATIENCE):
        return True
    return False


def request(address: str, path: str, **headers: str) -> tuple[int, str]:
    """Returns the status and the body of the response to a GET."""
    with contextlib.closing(http.client.HTTPConnection(address, timeout=PATIENCE)) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
