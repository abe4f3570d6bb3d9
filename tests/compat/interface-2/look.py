"""What a binary offers, as far as it can be seen from outside: `look` gives it as JSON."""

import contextlib
import csv
import json
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import features
from world import Engine

# Values for flags whose help does not list them, by the name that the help gives them.
SAMPLES = {
    "TIME": "5m", "DURATION": "5s", "N": "5", "PERCENT": "50", "REGEX": "x", "EXPR": "level >= WARN", "ADDRESS": "127.0.0.1:9701", "URL": "http://localhost/x",
    "KEY=VALUE": "a=b", "NAME: VALUE": "a: b", "ZONE": "UTC", "LEVEL": "warn", "EXPRESSION": "level >= WARN",
}


def environment(folder):
    """Nothing of this machine's settings, and no engine that is not ours."""
    kept = {name: value for name, value in os.environ.items() if not re.match("MCPP|DOCKER|.*_proxy$", name, re.IGNORECASE)}
    return {**kept, "HOME": folder, "XDG_STATE_HOME": folder, "DOCKER_HOST": f"unix://{folder}/none.sock", "COLUMNS": "100"}


class Program:
    def __init__(self, path, folder):
        self.path, self.folder, self.environment = path, folder, environment(folder)

    def start(self, *arguments):
        pipe = subprocess.PIPE
        return subprocess.Popen([self.path, *arguments], cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True)

    def run(self, *arguments):
        process = self.start(*arguments)
        try:
            out, err = process.communicate(timeout=300)
        except subprocess.TimeoutExpired:
            process.kill()
            out, err = process.communicate()
        return process.returncode, out, err

    def write(self, name, text):
        with open(os.path.join(self.folder, name), "w") as file:
            file.write(text if isinstance(text, str) else json.dumps(text))
        return name


def commands(mcpp, words=()):
    """Every command with its arguments and flags."""
    _, text, _ = mcpp.run(*words, "--help")
    usage = re.search(r"^Usage: (.*)$", text, re.MULTILINE)
    # The words that an argument may be, where they are few.
    taken = re.findall(r"(?!\[OPTIONS)[\[<][A-Z]+[\]>](?:\.\.\.)?(?= |$)", re.sub(r"--\S+ <\S+", "", usage[1])) if usage else []
    listed = re.search(r"^Arguments:\n.*?\[possible values: ([^\]]+)\]", text, re.MULTILINE)
    arguments = {name: re.split(r",\s+", listed[1]) if listed else [] for name in taken}
    found = {" ".join(words): {"arguments": arguments, "flags": flags(text)}}
    listed = re.search(r"^Commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL)
    for name in re.findall(r"^  ([a-z][-\w]*)", listed[1], re.MULTILINE) if listed else []:
        found.update(commands(mcpp, (*words, name)))
    return found


def flags(text):
    found = {}
    starts = list(re.finditer(r"^ {2,6}(?:(-\w), +)?(--[-\w]+)(?: <([^>]+)>(\.\.\.)?)?", text, re.MULTILINE))
    for start, following in zip(starts, [*starts[1:], None]):
        # Up to the next flag, or to the next part of the page.
        about = re.split(r"\n\n(?=\S)", text[start.end() : following.start() if following else None])[0]
        words = re.findall(r"^ +- ([-\w]+):? ", about, re.MULTILINE) if "Possible values" in about else []
        listed = re.search(r"\[possible\s+values:\s+([^\]]+)\]", about)
        flag = {"short": start[1], "value": start[3], "several": bool(start[4]), "words": re.split(r",\s+", listed[1]) if listed else words}
        for name in "env", "default", "alias":
            said = re.search(rf"\[{name}:\s+([^\]]+)\]", about)
            flag[name] = said and said[1]
        found[start[2]] = {name: value for name, value in flag.items() if value}
    return found


def tries(flag, about):
    """Command lines with a flag in every way that it can be written."""
    values = about.get("words") or ([SAMPLES.get(about["value"], "x")] if "value" in about else [None])
    for name in filter(None, [flag, about.get("short"), *about.get("alias", "").split(", ")]):
        yield from ([name] if value is None else [name, value] for value in values)


def keys(value, place=""):
    """The places of all keys of a document."""
    if isinstance(value, list):
        return set().union(*(keys(one, f"{place}[]") for one in value)) if value else set()
    if isinstance(value, dict):
        below = (keys(one, f"{place}.{name}" if place else name) | {f"{place}.{name}" if place else name} for name, one in value.items())
        return set().union(*below) if value else set()
    return set()


def metrics(page):
    """Names, types and labels; and the words that a label may have where these are fixed."""
    kinds = dict(re.findall(r"^# TYPE (\S+) (\w+)", page, re.MULTILINE))
    found = {name: {"type": kind, "labels": {}} for name, kind in kinds.items()}
    for name, labels in re.findall(r"^(\w+)\{(.*)\} ", page, re.MULTILINE):
        base = name if name in kinds else re.sub("_(bucket|sum|count)$", "", name)
        for label, value in re.findall(r'(\w+)="([^"]*)"', labels):
            words = found[base]["labels"].setdefault(label, [])
            if label in ("origin", "outcome", "state", "reason", "signal") and value not in words:
                words.append(value)
    return found


def page(address):
    for _ in range(60):
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(f"http://{address}/metrics", timeout=5).read().decode()
        time.sleep(0.1)
    return ""


def port():
    """A port that is ours and answers nobody, until it is closed."""
    held = socket.socket()
    held.bind(("127.0.0.1", 0))
    return held, f"127.0.0.1:{held.getsockname()[1]}"


def free():
    held, address = port()
    held.close()
    return address


def runs(mcpp, engine):
    """What a pipeline writes and shows, and what it leaves in its data directory."""
    api, scrape, (held, dead) = free(), free(), port()
    refuses = f"http://127.0.0.1:{engine.tools.server_port}/refuse"
    source = {"all": True, "host": engine.host, "events": True, "longest_line": "128KiB"}
    rules = [{"regex": rf"call (?<id>\d+) of (?<tool>\w+) {kind}s", "kind": kind.replace("begin", "start")} for kind in ("begin", "end")]
    pipeline = {
        "name": "all", "api": {"listen": api}, "sources": {"in": {"docker": source}},
        "stages": [{"parse": "auto"}, {"extract": {"rules": rules}}, {"enrich": {"host": True, "image": True, "labels": True}}],
        "sinks": {
            "file": {"file": {"path": "all.ndjson"}}, "refused": {"http": {"url": refuses}}, "away": {"http": {"url": f"http://{dead}/"}},
            "scrape": {"stages": [{"metrics": "tools"}], "prometheus": {"listen": scrape}},
        },
    }
    process = mcpp.start("run", mcpp.write("all.yaml", pipeline), "--data-dir", "data")
    shown, tools, until = {}, {}, time.monotonic() + 90
    # These come from different containers, which a busy machine reads one after the other.
    awaited = {"mcp_tool_duration_seconds", "mcp_tool_oldest_call_start_time_seconds"}
    while time.monotonic() < until and not (awaited <= set(tools) and mcpp.run("dlq", "show", "refused", "--data-dir", "data")[1]):
        shown, tools = metrics(page(api)), metrics(page(scrape))
    codes = {"healthcheck of one that runs": mcpp.run("healthcheck", "--api", api)[0]}
    time.sleep(2)  # On a busy machine, other containers are still being read.
    process.terminate()
    process.communicate()
    held.close()
    written = set()
    with contextlib.suppress(OSError), open(f"{mcpp.folder}/all.ndjson") as file:
        written = written.union(*(keys(json.loads(line)) for line in file))
    output = {"run, sink file": sorted(name for name in written if not name.startswith("labels."))}
    for words in ("dlq", "show", "refused"), ("dlq", "list", "--format", "json"), ("spool", "inspect", "--json"):
        _, out, _ = mcpp.run(*words, "--data-dir", "data")
        documents = [json.loads(line) for line in out.splitlines()] if words[1] == "show" else json.loads(out or "[]")
        output[" ".join(words[:2])] = sorted(name for name in keys(documents) if not re.search(r"\.(labels|frame|reasons)\.", name))
    strict = {"sources": {"in": {"file": {"paths": ["table.csv"]}}}, "sinks": {"out": {"http": {"url": refuses}}}}
    codes["run --strict with dead letters"] = mcpp.run("run", mcpp.write("strict.yaml", strict), "--once", "--strict", "--data-dir", "strict")[0]
    return {"run, api": shown, "run, sink prometheus": tools}, output, codes


def asks(mcpp, engine):
    """What commands say of containers."""
    output, since = {}, ("--since", "2026-01-27")
    for words in (
        ("list", "--status"), ("list-deployments",), ("status", "--detailed", "--probe"), ("tools", "mcp-a"), ("doctor", *since), ("metrics", "--probe"),
    ):
        _, out, _ = mcpp.run(*words, "--format", "json", "--host", engine.host)
        output[words[0]] = sorted(name for name in keys(json.loads(out or "[]")) if "inputSchema." not in name)
    _, out, _ = mcpp.run("metrics", "--probe", "--format", "csv", "--host", engine.host)
    output["metrics, csv"] = next(csv.reader(out.splitlines()), [])
    _, once, _ = mcpp.run("metrics", "--probe", "--format", "prometheus", "--host", engine.host)
    address = free()
    process = mcpp.start("metrics", "--serve", address, "--host", engine.host)
    served, until = {}, time.monotonic() + 90
    while time.monotonic() < until and not {"mcpp_extract_coverage", "mcp_deployment_status"} <= set(served):
        served = metrics(page(address))
    process.terminate()
    process.communicate()
    return {"metrics": metrics(once), "metrics --serve": served}, output


def look(path, expressions):
    """The parts run side by side, each with its own folder and engine."""

    def part(function):
        with tempfile.TemporaryDirectory() as folder:
            shutil.copytree(f"{os.path.dirname(os.path.abspath(__file__))}/files", folder, dirs_exist_ok=True)
            engine = Engine(folder)
            try:
                return function(Program(path, folder), engine)
            finally:
                engine.stop()

    parts = [
        runs, asks, lambda mcpp, engine: features.monitors(mcpp, engine, keys), lambda mcpp, _: commands(mcpp),
        lambda mcpp, _: mcpp.run("--version")[1].strip(), lambda mcpp, _: features.values(mcpp, expressions),
        lambda mcpp, _: features.conditions(mcpp), lambda mcpp, _: features.templates(mcpp), lambda mcpp, _: features.files(mcpp),
    ]
    with ThreadPoolExecutor(len(parts)) as pool:
        (shown, output, ends), (more, said), (written, ended), offered, version, *results = pool.map(part, parts)
    return {
        "version": version, "commands": offered, "metrics": {**shown, **more}, "output": {**output, **said, **written},
        "exit": {**ends, **ended}, "results": dict(zip(("expression", "PromQL condition", "template", "file"), results)),
    }
