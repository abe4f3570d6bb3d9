#!/usr/bin/env bash
# Measures the sources syslog, beats and journald beside forward: benches/sources.sh [--lines 200000] [--runs 3]
#
# Needs `tests/services/up journal`. Every line must be delivered.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/sources.py "$@"
