#!/usr/bin/env bash
# Measures `mcpp logs` on a file beside hl and ripgrep, if they are installed: benches/reading.sh [--size 1GB] [--runs 5]
#
# Prints CPU seconds, with the output discarded. A first run checks mcpp's number of lines. MCPP=PATH measures another build.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/reading.py "$@"
