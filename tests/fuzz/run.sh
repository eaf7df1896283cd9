#!/usr/bin/env bash
# Runs libFuzzer on each target and prints the number of inputs tested. Failing inputs are saved in tests/fuzz/artifacts.
# Usage: run.sh [SECONDS [TARGET...]]
set -euo pipefail
cd "$(dirname "$0")/.."
# Enables coverage instrumentation on a stable compiler.
export RUSTC_BOOTSTRAP=1

seconds=${1:-60}
targets=("${@:2}")
if [ ${#targets[@]} -eq 0 ]; then mapfile -t targets < <(ls fuzz/corpus); fi
options=(--fuzz-dir fuzz --sanitizer none --codegen-units 16 --debug-assertions)
log=$(mktemp)
trap 'rm "$log"' EXIT

cargo fuzz build "${options[@]}"
for target in "${targets[@]}"; do
  # libFuzzer writes thousands of inputs to the first directory, so the checked-in corpus must come second.
  corpora=("fuzz/target/corpus/$target" "fuzz/corpus/$target")
  mkdir -p "${corpora[0]}"
  if ! cargo fuzz run "${options[@]}" "$target" "${corpora[@]}" -- -max_total_time="$seconds" -timeout=10 2>"$log"; then
    tail -n 60 "$log"
    exit 1
  fi
  echo "$target: $(grep '^Done' "$log")"
done
