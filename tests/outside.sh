#!/usr/bin/env bash
# Builds the README's project where its readers have it: outside of this workspace, with the features that it asks for.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
project=$(mktemp -d)
trap 'rm -rf "$project"' EXIT

cp -r "$root"/examples/hello/{build.rs,proto,src} "$root/Cargo.lock" "$project"
# The crates of this checkout, in place of those that were pushed.
sed -E "s#^(outpost) = .*#\1 = { path = \"$root/node\" }#; s#^(outpost-build) = .*#\1 = { path = \"$root/proto/codegen\" }#" \
  "$root/tests/outside/Cargo.toml" >"$project/Cargo.toml"
cd "$project"
# Nobody debugs this program, or builds it twice.
export CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0
CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target} cargo build --quiet
echo "the README's project builds outside of this workspace"

# A program has one libsqlite3-sys, so cargo must find a version that suits both users, with the newest releases of all crates.
cargo add --quiet sqlx@0.9 --no-default-features --features sqlite
cargo generate-lockfile --quiet
echo "it may use SQLite by sqlx too"
