"""A scripted Kubernetes API server and a scripted S3 store, both on 127.0.0.1."""

import hashlib
import json
import time
import uuid
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from typing import Any

from local_http import Local, Quiet
from program import Json

CREATED = "2026-01-27T16:46:00Z"


def stamp(seconds: float) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S.%f}000Z"


def uid(key: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_URL, key))


class Cluster(Local):
    """Each workload is a StatefulSet of one pod. Its key is NAMESPACE/NAME."""

    def __init__(self) -> None:
        self.objects: dict[str, dict[str, Json]] = {"pods": {}, "statefulsets": {}}
        self.logs: dict[str, list[str]] = {}
        self.changes: list[tuple[str, str]] = []
        super().__init__(ClusterAnswer)

    def config(self) -> Json:
        return {
            "current-context": "test", "clusters": [{"name": "test", "cluster": {"server": self.url}}], "users": [{"name": "test", "user": {"token": "a"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }

    def put(self, key: str, is_up: bool = True) -> None:
        namespace, name = key.split("/")
        common = {"namespace": namespace, "labels": {"mcpp.collect": "true"}, "creationTimestamp": CREATED, "generation": 1, "resourceVersion": "1"}
        owner = {"kind": "StatefulSet", "name": name, "uid": uid(f"{key} set"), "controller": True}
        running = {"containerID": f"containerd://{hashlib.sha256(key.encode()).hexdigest()}", "state": {"running": {"startedAt": CREATED}}}
        waiting = {"state": {"waiting": {"reason": "ErrImageNeverPull", "message": "no such image"}}}
        container = {"name": "server", "image": f"{name}:1"}
        self.objects["pods"][key] = {
            "metadata": {**common, "name": f"{name}-0", "uid": uid(key), "ownerReferences": [owner]},
            "spec": {"nodeName": "node-1", "restartPolicy": "Always", "containers": [{**container, "command": ["serve"]}]},
            "status": {
                "phase": "Running" if is_up else "Pending", "conditions": [{"type": "Ready", "status": str(is_up), "lastTransitionTime": CREATED}],
                "containerStatuses": [{**container, "ready": is_up, "restartCount": 0, **(running if is_up else waiting)}],
            },
        }
        self.objects["statefulsets"][key] = {
            "metadata": {**common, "name": name, "uid": owner["uid"]}, "spec": {"replicas": 1},
            "status": {"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "readyReplicas": int(is_up)},
        }
        self.changes += [(kind, key) for kind in self.objects]

    def log(self, key: str, texts: Iterable[str], at: float | None = None) -> None:
        """Adds lines a microsecond apart, from now or from `at`."""
        at = at or time.time()
        self.logs.setdefault(key, []).extend([f"{stamp(at + n / 1e6)} {text}\n" for n, text in enumerate(texts)])


class ClusterAnswer(Quiet):
    server: Cluster

    def do_GET(self) -> None:
        path, query = self.asked()
        parts = path.split("/")
        kind = parts[-1]
        scope = parts[parts.index("namespaces") + 1] + "/" if "namespaces" in parts else ""
        objects = self.server.objects.get(kind, {})
        if kind == "log":
            log = self.server.logs.setdefault(scope + parts[-2].removesuffix("-0"), [])
            first = max(len(log) - 1, 0) if "tailLines" in query else 0
            self.stream(log, first, "follow" in query, lambda line: line if line >= query.get("sinceTime", "")[:19] else "")
        elif "metrics.k8s.io" in path or "nodes" in parts:
            self.answer(404, {"kind": "Status", "code": 404, "message": "not found"})
        elif "watch" in query:

            def event(change: tuple[str, str]) -> str:
                is_watched = change[0] == kind and change[1].startswith(scope)
                return json.dumps({"type": "MODIFIED", "object": objects[change[1]]}) + "\n" if is_watched else ""

            self.stream(self.server.changes, int(query["resourceVersion"]), True, event, int(query.get("timeoutSeconds", 3600)))
        else:
            version = str(len(self.server.changes))
            self.answer(200, {"metadata": {"resourceVersion": version}, "items": [one for key, one in objects.items() if key.startswith(scope)]})

    def stream(self, items: list[Any], sent: int, follows: bool, to_text: Callable[[Any], str], seconds: int = 3600) -> None:
        self.send_response(200)
        self.end_headers()
        end = time.monotonic() + seconds
        while True:
            new = items[sent:]
            sent += len(new)
            self.wfile.write("".join(map(to_text, new)).encode())
            if not follows or time.monotonic() > end:
                return
            time.sleep(0.1)


class Store(Local):
    """The one bucket `logs`."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.fetched: list[str] = []
        self.is_down = False
        super().__init__(StoreAnswer)


class StoreAnswer(Quiet):
    server: Store

    def do_PUT(self) -> None:
        body = self.body()
        if self.server.is_down:
            return self.answer(503, b"")
        self.server.objects[self.asked()[0].removeprefix("/logs/")] = body
        self.answer(200, b"", ETag='"a"')

    def do_GET(self) -> None:
        path, query = self.asked()
        if "list-type" not in query:
            self.server.fetched.append(path)
            return self.answer(200, self.server.objects[path.removeprefix("/logs/")])
        listed = sorted(item for item in self.server.objects.items() if item[0].startswith(query.get("prefix", "")))
        entries = (f"<Contents><Key>{key}</Key><Size>{len(body)}</Size><LastModified>{stamp(time.time())}</LastModified></Contents>" for key, body in listed)
        self.answer(200, f"<ListBucketResult><IsTruncated>false</IsTruncated>{''.join(entries)}</ListBucketResult>".encode())
