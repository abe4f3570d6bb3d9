#!/usr/bin/env bash
# Measures whole runs: benches/whole.sh [http W1 tail …] [--input FILE] [--size 1GB] [--runs 3] [--beside PROGRAM]…
#
# Builds the binaries, generates missing data and verifies each run's output. CPU time is user and system time.
#
# The workloads http, elasticsearch, loki, otlp, s3, kafka and filebeat run the shipped files on the logs of 100 pods, and
# print lines per CPU-second, lines per second, peak memory and the bytes sent per line.
#
# The workloads W1 to W4 read one large log, and print MB per CPU-second, MB per second and peak memory. They follow the
# yardstick: one thread that parses every line into a struct with serde_json. They use one lane, or with -parallel one per
# core. W4-unsaved is W4 without checkpoints, W4-bulk sends to a mock Elasticsearch, and W4-kafka to the test broker.
#
# The workloads tail, since, many-files, quiet-files, merge, lookup and check print wall time, CPU time and peak memory.
# They need free disk space of three times --size. MCPP=PATH measures another build.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
cargo build --quiet --release --locked --manifest-path benches/limits/Cargo.toml --target-dir "$target/limits"
cargo build --quiet --release --locked --manifest-path benches/sink/Cargo.toml --target-dir "$target/sink"
exec python3 -B benches/whole.py "$@"
