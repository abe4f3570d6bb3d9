#!/usr/bin/env bash
# Measures what users' own settings cost beside the defaults: benches/settings.sh [--size 1GB] [--runs 3]
#
# Prints CPU seconds. A time counts only if the output is right. MCPP=PATH measures another build.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/settings.py "$@"
