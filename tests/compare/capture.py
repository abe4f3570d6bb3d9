"""A server on the loopback address that stores what a pipeline's sinks send to `/KIND/SINK`."""

import gzip
import json
import math
import struct
import threading
from collections import defaultdict
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import protobuf
from compression import zstd
from differ import Json, Record


class Capture(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        # By the sink's name.
        self.events: dict[str, list[Record]] = defaultdict(list)
        # By the sink's name, the last value of each series, by its labels.
        self.series: dict[str, dict[tuple[tuple[str, str], ...], float]] = defaultdict(dict)

        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: Capture

    def do_GET(self) -> None:
        """Answers as an Elasticsearch without templates."""
        if "_template" in self.path:
            self.respond({}, status=404)
        else:
            self.respond({"version": {"number": "8.17.0"}})

    def do_PUT(self) -> None:
        self.read_body()
        self.respond({"acknowledged": True})

    def do_POST(self) -> None:
        kind, sink = self.path.split("/")[1:3]
        body = self.read_body()

        response = {}
        match kind:
            case "elasticsearch":
                documents = list(bulk_documents(body))
                self.server.events[sink] += documents
                response = {"errors": False, "items": [{"create": {"status": 201}}] * len(documents)}
            case "loki":
                self.server.events[sink] += loki_entries(json.loads(body))
            case "otlp":
                self.server.events[sink] += otlp_records(json.loads(body))
            case "prometheus":
                self.server.series[sink].update(remote_write_samples(body))
            case _:
                headers = {name.lower(): value for name, value in self.headers.items() if name.lower().startswith("x-")}
                records = json.loads(body) if body.startswith(b"[") else map(json.loads, body.splitlines())
                self.server.events[sink] += [record | headers for record in records]

        self.respond(response)

    def read_body(self) -> bytes:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if self.headers["Content-Encoding"] == "gzip":
            return gzip.decompress(body)
        if self.headers["Content-Encoding"] == "zstd":
            return zstd.decompress(body)
        return body

    def respond(self, document: Json, status: int = 200) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def bulk_documents(body: bytes) -> Iterator[Record]:
    lines = body.splitlines()
    for action, document in zip(lines[::2], lines[1::2], strict=True):
        for operation, target in json.loads(action).items():
            yield json.loads(document) | {"_operation": operation, "_index": target["_index"], "id": target.get("_id")}


def loki_entries(request: Json) -> Iterator[Record]:
    for stream in request["streams"]:
        for time, line, *metadata in stream["values"]:
            entry = {"deployment": stream["stream"].get("deployment"), "timestamp": time, "message": line}
            yield entry | {"labels": stream["stream"]} | dict(*metadata)


def otlp_records(request: Json) -> Iterator[Record]:
    for group in request["resourceLogs"]:
        resource = otlp_attributes(group["resource"])
        for scope in group["scopeLogs"]:
            for record in scope["logRecords"]:
                attributes = otlp_attributes(record)
                yield record | {
                    "deployment": resource["service.name"]["stringValue"],
                    "id": attributes["log.record.uid"]["stringValue"],
                    "attributes": attributes,
                    "resource": resource,
                    "scope": scope.get("scope"),
                }


def otlp_attributes(owner: Json) -> Record:
    return {pair["key"]: pair["value"] for pair in owner.get("attributes", [])}


def remote_write_samples(body: bytes) -> Iterator[tuple[tuple[tuple[str, str], ...], float]]:
    """Yields labels and values, except the NaN that marks a series as stale. The numbers are prompb's fields."""
    request = protobuf.parse_fields(protobuf.decompress_snappy(body))
    for series in map(protobuf.parse_fields, request[1]):
        pairs = map(protobuf.parse_fields, series[1])
        labels = tuple((b"".join(pair[1]).decode(), b"".join(pair[2]).decode()) for pair in pairs)

        for sample in map(protobuf.parse_fields, series[2]):
            (value,) = struct.unpack("<d", b"".join(sample[1]) or bytes(8))
            if not math.isnan(value):
                yield labels, value
