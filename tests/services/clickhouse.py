"""Serves ClickHouse's engine over HTTP, with its data in the directory of the first argument. Further arguments are statements to run first.

It prints its address, and then each result as JSON. As in ClickHouse's server, the body continues the parameter `query`, and other
parameters are settings.
"""

import importlib
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl, urlsplit

# chDB depends on it.
ARROW = importlib.import_module("pyarrow")
SESSION = importlib.import_module("chdb.session").Session(sys.argv[1])


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        parameters = dict(parse_qsl(urlsplit(self.path).query))
        query = parameters.pop("query", "")
        parameters.pop("wait_end_of_query", None)
        for name, value in parameters.items():
            SESSION.query(f"SET {name} = '{value}'")

        body = self.rfile.read(int(self.headers["Content-Length"]))
        body = ARROW.input_stream(ARROW.py_buffer(body), compression=self.headers["Content-Encoding"]).read()
        print(SESSION.query(f"{query}\n{body.decode()}", "JSONEachRow"), end="", flush=True)

        self.send_response(200)
        self.end_headers()


for statement in sys.argv[2:]:
    SESSION.query(statement)
with HTTPServer(("127.0.0.1", 0), Handler) as server:
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
