#!/usr/bin/env bash
# Measures latency from log to destination: benches/latency.sh [--rate 1000] [--seconds 30] [--strict]
#
# Writes a container log at a steady rate while mcpp forwards it to a local server, and prints latency percentiles.
# Every line must arrive exactly once.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/latency.py "$@"
