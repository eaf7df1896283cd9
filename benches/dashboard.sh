#!/usr/bin/env bash
# Measures dashboard page load times on a cluster with 100 nodes and 1,000 modules. Needs 4 GB of memory and takes a few minutes.
#
# Requires Chromium and the Python packages installed by `.ci/slow browser/dashboard`.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-target}
cargo build --release --package outpost-cli

# All nodes share one machine, so gossip less often and use longer timeouts than in production.
crowded=(
  --start-concurrency 8
  --set cluster.gossip_interval=2s --set cluster.lease_duration=30s --set cluster.handover_timeout=20s --set supervision.stall_threshold=10s
  --set cluster.max_rebalance_moves=64 --set cluster.max_concurrent_moves=64
)
# The nodes also share one worker pool, while each has two control threads of its own. With only two workers, the pool
# would be starved of CPU time.
export TOKIO_WORKER_THREADS=12 GLIBC_TUNABLES=glibc.malloc.hugetlb=1

# In practice the browser runs on a separate machine, so give it priority over the nodes.
nice -n 19 cargo bench --package outpost-benches --bench cluster -- scale --modules 1000 --hold 120 "${crowded[@]}" 2>&1 |
  while IFS= read -r line; do
    echo "$line"
    if [[ $line == *"outpost dashboard --node "* ]]; then
      "$target/tools/bin/python" -B tests/e2e/dashboard.py --built "$target/release" --measure "${line##* }" "$@" </dev/null
    fi
  done
