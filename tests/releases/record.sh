#!/usr/bin/env bash
# Freezes the current commit as a release: records its hash, and a store for each engine. See docs/releases.md.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=/dev/null
source .ci/tools.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
release=tests/releases/$version
if [ -e "$release" ]; then
  echo "error: $release exists, and a release is never recorded again; raise the version in Cargo.toml" >&2
  exit 1
fi
if [ -n "$(git status --porcelain)" ]; then
  echo "error: the working tree has uncommitted changes; commit them first" >&2
  exit 1
fi

cargo_tool nextest 0.9.148
database_tools
recorded=$(mktemp -d)
trap 'rm -rf "$recorded"' EXIT
export TEST_RECORD=$recorded
cargo nextest run --package outpost-store --lib released_migrations_are_unchanged
cargo nextest run --test store -E 'test(/^release_.*_store_of_the_current_code_/)'

git rev-parse HEAD >"$recorded/commit"
mkdir "$release"
cp "$recorded"/{commit,sqlite.db,postgres.sql} "$release"
echo "recorded $release; add its tests to tests/store, and commit both"
