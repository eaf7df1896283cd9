#!/usr/bin/env bash
# Names the present commit as a release, and keeps the data that it stores. Each later version is tested against both.
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/tools.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
release=$PWD/tests/releases/$version
if [ -e "$release/commit" ]; then
  echo "error: $version is released already; raise the version in Cargo.toml" >&2
  exit 1
fi
if [ -n "$(git status --porcelain --untracked-files=no)" ]; then
  echo "error: the tree has changes, so no commit has this code; commit them first" >&2
  exit 1
fi

cargo_tool nextest 0.9.148
database_tools
mkdir -p "$release"
TEST_RECORD=$release cargo nextest run --run-ignored all releases::data_of_each_release
if [ ! -s "$release/postgres.tar.gz" ]; then
  echo "error: there is no archive for PostgreSQL; install it, and try again" >&2
  exit 1
fi
git rev-parse HEAD >"$release/commit"
echo "recorded $version; commit tests/releases"
