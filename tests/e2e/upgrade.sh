#!/usr/bin/env bash
# Performs a rolling upgrade from the latest release under load, and then rolls it back. No calls may fail.
#
# The old `node` binary is built from the latest commit listed in tests/releases, unless TEST_RELEASE points to one.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ -z "${TEST_RELEASE:-}" ]; then
  commit=$(tests/releases/last.sh)
  if [ -n "$commit" ]; then
    dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release-$commit
    mkdir -p "$dir"
    git archive "$commit" | tar -x -C "$dir"
    cargo build --manifest-path "$dir/Cargo.toml" --target-dir "$dir/target" --bin node
    export TEST_RELEASE=$dir/target/debug/node
  else
    echo "note: no release found; using the current build, so this run tests restarts but not compatibility" >&2
  fi
fi
exec cargo nextest run --run-ignored only --no-capture ::upgrade::
