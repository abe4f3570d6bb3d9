"""Computes the figures of `mcpp analyze --format json` for an export on standard input, without mcpp."""

import json
import sys
from collections import Counter, defaultdict

records = [json.loads(line) for line in sys.stdin]
deployments, tools = defaultdict(list), defaultdict(list)
for record in records:
    deployments[record["template"], record["deployment"]].append(record)
    if {"tool_call", "tool_error", "tool_duration_ms"} & set(record):
        tools[record["template"], record["tool"]].append(record)


def counts(own, all_of_server):
    row = {"calls": sum("tool_call" in record for record in own), "errors": sum("tool_error" in record for record in own)}
    shows_errors = any("tool_error" in record or "tool_duration_ms" in record for record in all_of_server)
    return {key: count for key, count in row.items() if count or key == "errors" and shows_errors}


def tool_row(server, tool, own):
    row = {"server": server, "tool": tool} | counts(own, [record for record in records if record["template"] == server])
    if "calls" in row and "errors" in row:
        row["error_rate"] = row["errors"] / row["calls"]
    if values := sorted(float(record["tool_duration_ms"]) for record in own if "tool_duration_ms" in record):
        row |= {f"p{p}_ms": values[-(-p * len(values) // 100) - 1] for p in (50, 95, 99)} | {"max_ms": values[-1]}
    return row


errors = [r for r in records if "event.kind" not in r and ("tool_error" in r or r.get("level") in ("ERROR", "FATAL"))]
exits = [r for r in records if r.get("event.kind") == "container_exit"]
figures = {
    "records": len(records),
    "first": min(record["timestamp"] for record in records),
    "last": max(record["timestamp"] for record in records),
    "levels": Counter(record.get("level", "none") for record in records),
    "deployments": [
        {"server": server, "deployment": name, "records": len(own)} | counts(own, own)
        for (server, name), own in sorted(deployments.items())
    ],
    "tools": [tool_row(server, tool, own) for (server, tool), own in sorted(tools.items())],
    "errors": Counter(record["template"] for record in errors),
    "exits": [{"deployment": r["deployment"], "timestamp": r["timestamp"], "code": r["exit_code"]} for r in exits],
}
json.dump(figures, sys.stdout)
