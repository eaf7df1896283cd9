#!/usr/bin/env bash
# Records the current commit as a release and archives the data it stores. Later versions are tested against both.
set -euo pipefail
cd "$(dirname "$0")/../.."
source .ci/tools.sh

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
release=$PWD/tests/releases/$version
if [ -e "$release/commit" ]; then
  echo "error: $version has already been released; bump the version in Cargo.toml" >&2
  exit 1
fi
if [ -n "$(git status --porcelain --untracked-files=no)" ]; then
  echo "error: the working tree has uncommitted changes; commit them first" >&2
  exit 1
fi

cargo_tool nextest 0.9.148
database_tools
mkdir -p "$release"
TEST_RECORD=$release cargo nextest run --run-ignored all releases::data_of_each_release
if [ ! -s "$release/postgres.tar.gz" ]; then
  echo "error: no PostgreSQL archive was created; install PostgreSQL and try again" >&2
  exit 1
fi
git rev-parse HEAD >"$release/commit"
echo "recorded $version; commit tests/releases"
