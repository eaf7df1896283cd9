#!/usr/bin/env bash
# openraft 0.10.0-alpha.37 allows openraft-rt 0.10.2 but fails to compile with it.
#
# Pinning openraft to an exact version doesn't pin its subcrates, so a project that used to build breaks when its lock
# file is regenerated. Pin openraft-rt and openraft-rt-tokio as well.
# Observed: error E0308 in openraft's `raft_core.rs`, because `peek` now returns a future. It compiles with the subcrates
# at alpha.37.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
touch src/lib.rs

check_with() {
  cat >Cargo.toml <<T
[package]
name = "finding"
edition = "2024"

[dependencies]
openraft = { version = "=0.10.0-alpha.37", default-features = false, features = ["tokio-rt"] }
openraft-macros = "=0.10.2"
openraft-rt = "=$1"
openraft-rt-tokio = "=$1"
T
  cargo check --quiet
}

if check_with 0.10.2 2>errors; then
  echo "openraft compiles with openraft-rt 0.10.2"
  exit 1
fi
grep -m 1 -A 4 -F 'error[E0308]' errors | grep -F 'peek()'
check_with 0.10.0-alpha.37
echo "openraft compiles with openraft-rt 0.10.0-alpha.37"
