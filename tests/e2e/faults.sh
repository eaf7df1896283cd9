#!/usr/bin/env bash
# Runs the long fault injection tests with default settings and prints their results. The tests move a module 1,000
# times during a million calls, kill 50 owners, kill each participant at every step of a move, freeze and starve owners,
# and simulate network failures lasting several minutes.
#
# This takes almost an hour, and requires root and an otherwise idle machine. Failures are summarized at the end, after
# their details and the tail of each node's log. The full logs are kept on disk.
#
#   tests/e2e/faults.sh long::fifty           # Run a single test
#   MOVES=50 MINUTES=1 tests/e2e/faults.sh    # Shorten some of the tests
set -euo pipefail
cd "$(dirname "$0")/../.."
export TEST_KEEP=1 RUST_BACKTRACE=1

exec cargo nextest run --release --test cluster --test entities --run-ignored only --no-capture --no-fail-fast "${@:-long::}" -- --skip suspicions
