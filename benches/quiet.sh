#!/usr/bin/env bash
# Measures the cost of idle containers: benches/quiet.sh [--containers 1000] [--seconds 60] [--strict]
#
# Uses a mock container engine. Prints the time to list ten times --containers, then steady-state CPU (share of one
# core) and memory when following through the API and through log files.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/quiet.py "$@"
