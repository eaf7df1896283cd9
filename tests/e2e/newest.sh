#!/usr/bin/env bash
# Runs the web, JSON and ingress tests against the latest compatible dependency versions, since those are what a new
# project resolves to. The tests run in a copy of the working tree so that Cargo.lock is not modified.
set -euo pipefail
cd "$(dirname "$0")/../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/newest
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git ls-files -z --cached --others --exclude-standard | tar --null --files-from - --ignore-failed-read -c | tar -x -C "$copy"
cd "$copy"
cargo update
CARGO_TARGET_DIR=$target cargo nextest run --no-fail-fast --test web
