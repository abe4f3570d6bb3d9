#!/usr/bin/env bash
# Measures `mcpp wrap` and `mcpp proxy` beside nginx: benches/relay.sh [--calls 20000] [--runs 5]
#
# Needs nginx on PATH. Every answer must arrive whole, and mcpp must log every call.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/relay.py "$@"
