#!/usr/bin/env bash
# Moves a state a thousand times under a million calls, kills fifty owners, kills whoever takes part in a move at each of
# its steps, freezes and starves owners, and has networks fail for minutes, with the default settings; prints the figures.
# It takes most of an hour, and wants a quiet machine and root. What failed is told at the end; above that, why, and the ends
# of the nodes' logs, of which the whole is kept. `tests/e2e/faults.sh long::fifty` runs one of them, and
# `MOVES=50 MINUTES=1 tests/e2e/faults.sh` makes some of them shorter.
set -euo pipefail
cd "$(dirname "$0")/../.."
export TEST_NETWORK=required TEST_KEEP=1 RUST_BACKTRACE=1

exec cargo nextest run --release --test it --run-ignored only --no-capture --no-fail-fast "${@:-::long::}"
