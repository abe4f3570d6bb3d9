"""Manifests of workloads, and users with a role, for the tests in a cluster."""

import json
import os
from pathlib import Path
from typing import Any

from harness import run

Manifest = dict[str, Any]

# A script that runs until the pod is deleted.
IDLE = "trap exit TERM; sleep 99999 & wait"


def calls(succeeded: int, failed: int) -> str:
    """A script that logs calls of the tool `search`, and then idles."""
    lines = ["INFO Tool 'search' completed in 250ms"] * succeeded + [
        "ERROR Tool 'search' failed after 9ms: no index"
    ] * failed
    return "".join(f'echo "{line}"; ' for line in lines) + IDLE


def kubectl(*arguments: object, stdin: str = "") -> str:
    return run("kubectl", *arguments, stdin=stdin)


def get(*arguments: str) -> Any:
    return json.loads(kubectl("get", "--output", "json", *arguments))


def apply(*manifests: Manifest) -> None:
    kubectl("apply", "--filename", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))


def namespace(name: str) -> Manifest:
    return {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}


def shell(script: str, name: str = "server", **more: object) -> Manifest:
    """A container that runs a script in busybox, and has its pod's name in $POD."""
    pod = {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}
    return {"name": name, "image": os.environ["PAUSE_IMAGE"], "command": ["sh", "-c", script], "env": [pod], **more}


def workload(
    scoped_name: str, *containers: Manifest, kind: str = "Deployment", replicas: int = 1, **pod: object
) -> Manifest:
    """An MCP workload. A Job runs `replicas` pods at once."""
    space, name = scoped_name.split("/")
    labels = {"app": name, "mcpp.collect": "true"}
    pod = {"containers": containers, "terminationGracePeriodSeconds": 2, **pod}
    spec: Manifest = {"template": {"metadata": {"labels": labels}, "spec": pod}}
    if kind == "Job":
        pod["restartPolicy"] = "Never"
        spec |= {"completions": replicas, "parallelism": replicas, "backoffLimit": 0}
    else:
        spec |= {"replicas": replicas, "selector": {"matchLabels": {"app": name}}}
    version = "batch/v1" if kind == "Job" else "apps/v1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": space}, "spec": spec}


def await_ready(*scoped_names: str) -> None:
    for space, name in (one.split("/") for one in scoped_names):
        kubectl("--namespace", space, "rollout", "status", f"deployment/{name}")


def user(directory: Path, name: str, role: str | None = None, space: str | None = None) -> Path:
    """The kubeconfig of a new user, who has a cluster role in one namespace or in all."""
    kubectl("create", "serviceaccount", name)
    if role:
        binding = ("rolebinding", "--namespace", space) if space else ("clusterrolebinding",)
        kubectl("create", *binding, name, "--clusterrole", role, "--serviceaccount", f"default:{name}")
    config = json.loads(kubectl("config", "view", "--raw", "--output", "json"))
    config["users"][0]["user"] = {"token": kubectl("create", "token", name).strip()}
    config["contexts"][0]["context"]["namespace"] = space or "default"
    path = directory / f"{name}.kubeconfig"
    path.write_text(json.dumps(config))
    return path
