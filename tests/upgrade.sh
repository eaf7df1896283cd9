#!/usr/bin/env bash
# Upgrades a cluster of the last release node by node under load, and rolls it back. No call may fail.
#
# The script builds the program `node` of the last tag `v*` before this commit, unless TEST_RELEASE names such a program.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ -z "${TEST_RELEASE:-}" ]; then
  if tag=$(git describe --tags --abbrev=0 --match 'v[0-9]*' HEAD^ 2> /dev/null); then
    folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/release-$tag
    mkdir -p "$folder"
    git archive "$tag" | tar -x -C "$folder"
    cargo build --manifest-path "$folder/Cargo.toml" --target-dir "$folder/target" --bin node
    export TEST_RELEASE=$folder/target/debug/node
  else
    echo "There is no release tag yet. The present program stands in, so this run proves restarts, and no compatibility." >&2
  fi
fi
exec cargo nextest run --run-ignored only --no-capture ::upgrade::
