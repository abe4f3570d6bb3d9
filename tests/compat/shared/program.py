"""The environment in which mcpp runs, and its output."""

import json
import os
import re
from typing import Any

Json = dict[str, Any]

# With these, no other source of credentials is asked.
AWS = {"AWS_ACCESS_KEY_ID": "made-up", "AWS_SECRET_ACCESS_KEY": "made-up-too", "AWS_REGION": "eu-west-1", "AWS_EC2_METADATA_DISABLED": "true"}
MACHINE_SETTINGS = re.compile("MCP|DOCKER|CONTAINER|KUBE|AWS_|CLAUDE_|HOST_HOME|USERPROFILE|XDG_|.*_proxy$", re.IGNORECASE)


def environment(home: str) -> dict[str, str]:
    """Hides this machine's settings, engines, clusters and cloud accounts."""
    kept = {name: value for name, value in os.environ.items() if not MACHINE_SETTINGS.match(name)}
    return {**kept, **AWS, "HOME": home, "DOCKER_HOST": f"unix://{home}/none.sock"}


def lines(text: str) -> list[Json]:
    return [json.loads(line) for line in text.splitlines(keepends=True) if line.startswith("{") and line.endswith("\n")]


def document(text: str) -> Json:
    found: Json = json.loads(text or "{}")
    return found
