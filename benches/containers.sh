#!/usr/bin/env bash
# Measures reading a real container's log: benches/containers.sh [--size 250MB] [--runs 3] [--keep]
#
# Creates a container that prints --size of text, then reads it with `docker logs`, with mcpp through the API, and with
# mcpp from the log file. Each must read every line. Prints per reader: CPU seconds (user and system), wall seconds,
# MB/s, peak memory, and the container engine's CPU seconds.
# The engine is the one that tests/services/up starts, or DOCKER_HOST.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/containers.py "$@"
