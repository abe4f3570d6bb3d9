#!/usr/bin/env bash
# Measures the scrape time of a running pipeline: benches/scrape.sh [--series 10000] [--runs 20] [--strict]
#
# Prints one result for counters and one for histograms. Each sample line counts as one series, as in Prometheus.
# With --strict it fails if the median is above 50 ms.
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
exec python3 -B benches/scrape.py "$@"
