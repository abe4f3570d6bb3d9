#!/usr/bin/env bash
# Measures a long run with one container per tool call: benches/churn.sh [--containers 100000] [--read api] [--strict]
#
# Uses a mock container engine. Prints memory after the first 1,000 containers and at the end, the sizes of the data
# directory and of a scrape, and the bytes that mcpp writes while it is idle.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/churn.py "$@"
