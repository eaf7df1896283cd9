#!/usr/bin/env bash
# Times the dashboard's pages on a cluster of 100 nodes and 1,000 modules. It takes 4 GB of memory and a few minutes.
#
# The script needs Chromium, and the Python packages that `.ci/slow dashboard` installs.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
cargo build --release --package outpost-cli

# All nodes share one machine, so each gossips less often and has more patience than it would have alone.
crowded=(
  --at-once 8
  --set cluster.gossip_interval=2s --set cluster.lease_duration=30s --set cluster.handover_timeout=20s --set supervision.stall_threshold=10s
  --set cluster.max_rebalance_moves=64 --set cluster.max_concurrent_moves=64
)
# The nodes share the workers too, and each has two control threads. Two workers would get too little of the machine.
export TOKIO_WORKER_THREADS=12 GLIBC_TUNABLES=glibc.malloc.hugetlb=1

# An operator's browser has a machine of its own. Here the nodes give way to it.
nice -n 19 cargo bench --package outpost-benches --bench cluster -- many --modules 1000 --hold 120 "${crowded[@]}" 2>&1 |
  while IFS= read -r line; do
    echo "$line"
    if [[ $line == *"outpost dashboard --node "* ]]; then
      "$target/tools/bin/python" -B tests/e2e/dashboard.py --built "$target/release" --measure "${line##* }" "$@" </dev/null
    fi
  done
