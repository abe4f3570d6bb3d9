#!/usr/bin/env bash
# Measures the CPU cost of an open dashboard: benches/dashboard.sh [--containers 50] [--seconds 120] [--strict]
#
# Starts containers on the local Docker engine that log a tool call every five seconds and answer probes with 404, and
# runs the dashboard in tmux at 160x50 with a server selected. Prints the share of one core that mcpp and the engine
# (dockerd, containerd and the shims) use, and the engine's share without mcpp. Needs the image of tests/services/up.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/dashboard.py "$@"
