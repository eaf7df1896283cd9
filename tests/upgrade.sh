#!/usr/bin/env bash
# Upgrades a cluster node by node under load, and rolls it back. No call may fail.
#
# The script builds two earlier versions from this repository's history, unless a variable names their program `node`:
# TEST_OLDER, the last one without budgets, and TEST_PREVIOUS, the last one without pools and external modules.
set -euo pipefail
cd "$(dirname "$0")/.."
folder=$(realpath -m "${CARGO_TARGET_DIR:-target}")/before

# before FILE: builds the version before the commit that added the file, and prints the path of its program.
before() {
  first=$(git log --diff-filter=A --format=%H -- "$1" | tail -n 1)
  mkdir -p "$folder/$first"
  git archive "$first^" | tar -xm -C "$folder/$first"
  cargo build --manifest-path "$folder/$first/Cargo.toml" --target-dir "$folder/target" --bin node || exit
  cp "$folder/target/debug/node" "$folder/$first/program"
  echo "$folder/$first/program"
}
TEST_OLDER=${TEST_OLDER:-$(before node/src/placement/budget.rs)}
TEST_PREVIOUS=${TEST_PREVIOUS:-$(before node/src/placement/pool.rs)}
export TEST_OLDER TEST_PREVIOUS
exec cargo nextest run --run-ignored only --no-capture ::upgrade::
