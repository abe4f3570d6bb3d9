"""What `make` and `check` share. They touch only containers, volumes and networks whose names have `release3`."""

import collections
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time

HERE = os.path.dirname(os.path.abspath(__file__))
MCPP = os.path.abspath(shutil.which(os.environ.get("MCPP", "mcpp")) or sys.exit("MCPP names no program"))
ROOT = os.path.realpath(tempfile.mkdtemp(prefix="mcpp-release-3-"))
HOME, GROUP, SINGLE, STOPPED, NETWORK, VOLUME = f"{ROOT}/home", "release3", "release3-single", "release3-stopped", "release3-net", "release3-state"
# The archive has them, so they cannot be chosen freely.
GROUP_PORT, SINGLE_PORT = 22931, 22932
# Seconds to wait for a result. Only a wrong result uses them up, so a busy machine decides nothing.
PATIENCE = 120
SERVER = ["--", "python3", "/srv/server.py"]
ENV = {key: value for key, value in os.environ.items() if not key.lower().endswith("_proxy") and not key.startswith(("MCPP_", "MCP_", "XDG_", "HOST_HOME"))}
ENV.update(HOME=HOME, MCP_CUSTOM_TEMPLATES_DIR=f"{HOME}/templates", MCP_PLATFORM_NETWORK_NAME=NETWORK, MCPP_BALANCER_IMAGE="mcpp-test/haproxy")


def run(*words):
    done = subprocess.run(list(map(str, words)), env=ENV, cwd=ROOT, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="backslashreplace")
    if done.returncode:
        sys.exit(f"WRONG {' '.join(map(str, words))[:200]}: exit code {done.returncode}: {done.stderr[-1500:]}")
    return done.stdout


def docker(*words):
    return run("docker", *words)


def mcpp(*words):
    return run(MCPP, *words)


def deploy(*flags):
    mcpp("deploy", GROUP, "--no-pull", "-v", f"{HOME}/app/server.py:/srv/server.py:ro", *flags, *SERVER)


def containers():
    ids = docker("ps", "-aq", "--filter", "name=release3").split()
    return sorted(json.loads(docker("inspect", *ids)), key=lambda one: one["Name"]) if ids else []


def empty():
    for one in containers():
        docker("rm", "-f", one["Id"])
    for kind in "volume", "network":
        for name in docker(kind, "ls", "-q", "--filter", "name=release3").split():
            docker(kind, "rm", name)
    shutil.rmtree(HOME, ignore_errors=True)
    os.makedirs(HOME)


def portable(value):
    return json.loads(json.dumps(value).replace(HOME, "~"))


def settings():
    """What the engine says of each container."""
    def of(one):
        config, host = one["Config"], one["HostConfig"]
        return {
            "runs": one["State"]["Running"], "image": config["Image"].removesuffix(":latest"), "variables": sorted(config["Env"]),
            # `recipe` is the test image's own.
            "labels": {key: value for key, value in config["Labels"].items() if key != "recipe"},
            **{key: config.get(key) or None for key in ("Cmd", "Entrypoint", "User", "WorkingDir", "StopSignal", "StopTimeout")},
            **{key: host.get(key) or None for key in ("Memory", "MemorySwap", "NanoCpus", "PortBindings", "LogConfig", "ReadonlyRootfs", "Tmpfs", "Dns")},
            "restart": host["RestartPolicy"]["Name"],
            "mounts": sorted([mount.get("Name") or mount["Source"], mount["Destination"], mount["RW"]] for mount in one["Mounts"]),
            "networks": {name: sorted({*(end["Aliases"] or [])} - {one["Id"][:12], one["Name"][1:]}) for name, end in one["NetworkSettings"]["Networks"].items()},
        }

    return portable({one["Name"][1:]: of(one) for one in containers()})


def inside(script, mode="ro"):
    """Runs a script as root, with the home directory at /x/home and the volume at /x/volume."""
    return docker("run", "--rm", "--pull", "never", "--network", "none", "-v", f"{HOME}:/x/home:{mode}", "-v", f"{VOLUME}:/x/volume:{mode}",
                  "-w", "/x", "mcpp-test/fastmcp", "bash", "-ec", script)


def files():
    """Type, owner, mode, number of links, time and target of each file, and its checksum."""
    return inside(r"""export LC_ALL=C; all='home/mcp-data home/.mcp/logs home/app/server.py volume'
        find $all -printf '%p %y %U:%G %m %l' \( -type d -o -printf ' %n %Ts' \) -printf '\n' | sort
        find $all home/templates -type f -print0 | sort -z | xargs -0 sha256sum""").splitlines()


def version(port):
    """The version that answers a new session, or why none does."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    headers = {"Content-Type": "application/json", "Accept": "application/json, text/event-stream"}
    try:
        for method in "initialize", "tools/call":
            connection.request("POST", "/mcp", json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": {"name": "who"}}), headers)
            response = connection.getresponse()
            body = response.read()
            if response.status != 200:
                return f"HTTP {response.status}"
            headers["Mcp-Session-Id"] = response.getheader("Mcp-Session-Id")
        connection.request("DELETE", "/mcp", headers=headers)
        connection.getresponse().read()
        return json.loads(body)["result"]["content"][0]["text"].split()[0]
    except (OSError, http.client.HTTPException) as error:
        return type(error).__name__
    finally:
        connection.close()


def versions(port=GROUP_PORT, sessions=40):
    return sorted(collections.Counter(version(port) for _ in range(sessions)))


def until(done, seconds):
    limit = time.monotonic() + seconds
    while not done() and time.monotonic() < limit:
        time.sleep(0.5)
