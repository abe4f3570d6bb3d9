#!/usr/bin/env bash
# Counts instructions per line with valgrind: benches/instructions.sh [http W3 …] [--beside PATH] [--record]
#
# Fails if a count is 3 % above that of benches/instructions.txt. --record writes the new counts there; the commit says why one
# has risen. MCPP=PATH measures another build.
set -euo pipefail
cd "$(dirname "$0")/.."

target=${CARGO_TARGET_DIR:-target}
[ -n "${MCPP:-}" ] || cargo build --quiet --release --locked --bin mcpp
cargo build --quiet --release --locked --manifest-path benches/sink/Cargo.toml --target-dir "$target/sink"
exec python3 -B benches/instructions.py "$@"
