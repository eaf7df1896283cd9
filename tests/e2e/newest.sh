#!/usr/bin/env bash
# Runs the web, JSON and ingress tests with the newest dependencies that our manifests allow. A new project gets those,
# and not the ones in our Cargo.lock. The tests run in a copy of the working tree, so the lock file does not change.
set -euo pipefail
cd "$(dirname "$0")/../.."

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")/newest
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git ls-files -z --cached --others --exclude-standard | tar --null --files-from - --ignore-failed-read -c | tar -x -C "$copy"
cd "$copy"
cargo update
CARGO_TARGET_DIR=$target cargo nextest run --no-fail-fast --test it -E 'test(/^(web|parity::web|json|ingress)::/)'
