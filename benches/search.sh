#!/usr/bin/env bash
# Measures searches and reports on everyday logs and on a month's archive: benches/search.sh [--size 100MB] [--runs 3]
#
# Prints CPU seconds beside a base: ripgrep, which must be installed, or mcpp with less to do. A time counts only if the
# answer is right. --beside PATH also measures another build of mcpp, and MCPP=PATH replaces this one.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/search.py "$@"
