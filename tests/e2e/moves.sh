#!/usr/bin/env bash
# Runs a three-node shop and moves seven modules (five of them stateful) while Python clients call every node. Then moves
# `payment` to an external Python service and back. No calls may fail.
#
# Usage: tests/e2e/moves.sh PYTHON [MOVES]
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build-for-tests --bin shop --bin outpost
processes=()
finish() {
  status=$?
  kill "${processes[@]}" 2>/dev/null || true
  if [ "$status" -ne 0 ]; then tail -n 40 "$dir"/*.log; fi
  rm -rf "$dir"
}
trap finish EXIT

# Stay below the ephemeral port range.
base=$((20000 + $$ % 1000 * 10))
for node in 1 2 3; do
  "$built/shop" --listen "127.0.0.1:$((base + node))" --admin-listen "127.0.0.1:$((base + 3 + node))" \
    --set "node.name=shop-$node" --set "store.url=sqlite:$dir/store.db" \
    --set "cluster.listen=127.0.0.1:$((base + 6 + node))" 2>"$dir/shop-$node.log" &
  processes+=($!)
done

"$python" "$clients/payment_service.py" --listen 127.0.0.1:0 >"$dir/payment.log" &
payment=$!
processes+=("$payment")

for node in 1 2 3; do wait_for "$dir/shop-$node.log" ' serving application=' "shop-$node"; done

"$python" "$clients/loop_client.py" \
  --target "127.0.0.1:$((base + 1))" --target "127.0.0.1:$((base + 2))" --target "127.0.0.1:$((base + 3))" \
  >"$dir/client.log" &
client=$!
processes+=("$client")
wait_for "$dir/client.log" '^calling' "the client"

# The JavaScript client only runs if its packages are available in NODE_PATH.
if [ -n "${NODE_PATH:-}" ] && [ -d "$NODE_PATH/@grpc" ]; then
  node "$clients/../node/carts.js" "127.0.0.1:$((base + 1))" "127.0.0.1:$((base + 2))" "127.0.0.1:$((base + 3))"
fi

outpost() { "$built/outpost" "$@" --node "127.0.0.1:$((base + 4))" --context none >"$dir/tool.log" 2>&1; }
# Until an operator chooses its node, a module may be moved by the rebalancer, which causes our move to be rejected.
move_to() {
  for _ in 1 2 3; do
    if outpost move "$1" --to "$2"; then return; fi
    grep -q 'is already moving\|is still starting on\|was modified concurrently' "$dir/tool.log"
    # The conflicting move may have finished already.
    outpost move "$1" --wait || true
  done
  return 1
}
modules=(checkout support cart stock payment shipping orders)
for move in $(seq "${2:-28}"); do
  # Each round moves all modules to the next node.
  move_to "${modules[move % 7]}" "shop-$((move / 7 % 3 + 1))"
done

wait_for "$dir/payment.log" '^serving' "the Python service"
address=$(sed -n 's/^serving at //p' "$dir/payment.log")
if outpost move payment --to external --address "$address" </dev/null; then echo "state was discarded without confirmation"; exit 1; fi
if outpost move support --to external --address "$address"; then echo "support was moved to a server that does not implement it"; exit 1; fi
grep -q 'server is missing shop.v1.Support' "$dir/tool.log"
for node in 2 3; do
  outpost move payment --to external --address "$address" --discard-state
  outpost call --internal shop.v1.Payment/Charge '{"idempotencyKey": "direct"}'
  grep -q '"python-' "$dir/tool.log"
  outpost move payment --to "shop-$node"
done

kill -TERM "$client"
wait "$client" || { echo "calls failed while modules moved:"; cat "$dir/client.log"; exit 1; }
cat "$dir/client.log"

# Stop the Python service only after the client has exited, because stopping it would cancel any queued calls.
kill -TERM "$payment" && wait "$payment"
echo "the Python service processed $(tail -n 1 "$dir/payment.log")"
for node in 1 2 3; do
  "$built/outpost" call --internal shop.v1.Payment/Charge '{"idempotencyKey": "direct"}' \
    --node "127.0.0.1:$((base + 3 + node))" --context none >"$dir/tool.log" 2>&1 || grep -q INVALID_ARGUMENT "$dir/tool.log"
done

for process in "${processes[@]:0:3}"; do
  kill -TERM "$process"
done
for process in "${processes[@]:0:3}"; do
  wait "$process"
done
echo "the three shops stopped with exit code 0"
