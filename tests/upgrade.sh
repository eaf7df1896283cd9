#!/usr/bin/env bash
# Upgrades a cluster node by node under load, and rolls it back. No call may fail.
#
# The earlier version is the last one without external modules and pools. The script builds it from this repository's history, unless
# TEST_OLDER names its program `node`.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -z "${TEST_OLDER:-}" ]; then
  first=$(git log --diff-filter=A --format=%H -- node/src/placement/pool.rs | tail -n 1)
  folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/before
  mkdir -p "$folder"
  git archive "$first^" | tar -x -C "$folder"
  cargo build --manifest-path "$folder/Cargo.toml" --target-dir "$folder/target" --bin node
  export TEST_OLDER=$folder/target/debug/node
fi
exec cargo nextest run --run-ignored only --no-capture ::upgrade::
