#!/usr/bin/env bash
# Upgrades a cluster of the last release node by node under load, and rolls it back. No call may fail.
#
# The script builds the program `node` of the last commit in tests/releases, unless TEST_RELEASE names such a program.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ -z "${TEST_RELEASE:-}" ]; then
  commit=$(tests/releases/last.sh)
  if [ -n "$commit" ]; then
    folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release-$commit
    mkdir -p "$folder"
    git archive "$commit" | tar -x -C "$folder"
    cargo build --manifest-path "$folder/Cargo.toml" --target-dir "$folder/target" --bin node
    export TEST_RELEASE=$folder/target/debug/node
  else
    echo "There is no release yet. The present program stands in, so this run proves restarts, and no compatibility." >&2
  fi
fi
exec cargo nextest run --run-ignored only --no-capture ::upgrade::
