#!/usr/bin/env bash
# Measures the dashboard in Chromium: benches/web.sh [WORKLOAD…] [--mcpp BIN] [--containers N] [--seconds N] [--megabytes N]
#
#   quick    the time until the rows of 200 containers appear, and until an exit does
#   flood    10,000 lines a second for 600 seconds: the page's longest task and heap, and mcpp's memory
#   history  the last hour of an archive of 1,000 MB on disk, and a word in all of it; its files are cached in target/bench-web/
#   cheap    mcpp's CPU and memory with 50 containers and ten viewers for 120 seconds, and a stalled viewer's effect
#
# Runs all workloads by default. Each verifies the page's content, and prints its figures beside their goals. Builds
# target/release/mcpp unless --mcpp names a binary. Needs the Docker engine, the image and Chromium of tests/services/up.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)

case " $* " in
*" --help "*) exec sed -n '2,/^set /s/^# \?//p' "$0" ;;
*" --mcpp"[\ =]*) ;;
*) (cd "$root" && cargo build --quiet --release --locked --bin mcpp) ;;
esac
MCPP=${CARGO_TARGET_DIR:-$root/target}/release/mcpp exec "$root/web/check" --dashboard-bench --cwd "$PWD" "$@"
