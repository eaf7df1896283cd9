#!/usr/bin/env bash
# Runs three shops as one cluster, and moves six modules, four of them with state, while clients in Python use each of the
# three. Then moves `payment` to a service in Python, and back. No call may fail. `tests/e2e/moves.sh PYTHON 100` makes 100 moves.
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build --quiet --bin shop --bin outpost
processes=()
finish() {
  status=$?
  kill "${processes[@]}" 2>/dev/null || true
  if [ "$status" -ne 0 ]; then tail -n 40 "$folder"/*.log; fi
  rm -rf "$folder"
}
trap finish EXIT

# Below the ports that the system gives to whoever asks for any.
base=$((20000 + $$ % 1000 * 10))
for node in 1 2 3; do
  "$built/shop" --listen "127.0.0.1:$((base + node))" --admin-listen "127.0.0.1:$((base + 3 + node))" \
    --set "node.name=shop-$node" --set "node.data_dir=$folder/shop-$node" --set "store.url=sqlite:$folder/store.db" \
    --set "cluster.listen=127.0.0.1:$((base + 6 + node))" \
    --set "cluster.seeds=[\"127.0.0.1:$((base + 7))\", \"127.0.0.1:$((base + 8))\", \"127.0.0.1:$((base + 9))\"]" \
    --set 'cluster.initial_voters=["shop-1", "shop-2", "shop-3"]' 2>"$folder/shop-$node.log" &
  processes+=($!)
done

"$python" "$clients/payment_service.py" --listen 127.0.0.1:0 >"$folder/payment.log" &
payment=$!
processes+=("$payment")

for node in 1 2 3; do waits_for "$folder/shop-$node.log" ' serving application=' "shop-$node"; done

"$python" "$clients/loop_client.py" \
  --target "127.0.0.1:$((base + 1))" --target "127.0.0.1:$((base + 2))" --target "127.0.0.1:$((base + 3))" \
  >"$folder/client.log" &
client=$!
processes+=("$client")
waits_for "$folder/client.log" '^calling' "the client"

# The client in JavaScript runs where NODE_PATH has its packages.
if [ -n "${NODE_PATH:-}" ] && [ -d "$NODE_PATH/@grpc" ]; then
  node "$clients/../node/carts.js" "127.0.0.1:$((base + 1))" "127.0.0.1:$((base + 2))" "127.0.0.1:$((base + 3))"
fi

outpost() { "$built/outpost" "$@" --node "127.0.0.1:$((base + 4))" --context none >"$folder/tool.log" 2>&1; }
# The cluster balances a module until an operator has chosen its node, and refuses a second move meanwhile.
move_to() {
  for _ in 1 2 3; do
    if outpost move "$1" --to "$2"; then return; fi
    grep -q 'it is on its way\|has not begun to serve\|changed in between' "$folder/tool.log"
    # That move may be over already.
    outpost move "$1" --wait || true
  done
  return 1
}
modules=(checkout support cart payment shipping orders)
for move in $(seq "${2:-24}"); do
  # Each round goes to the next node.
  move_to "${modules[move % 6]}" "shop-$((move / 6 % 3 + 1))"
done

waits_for "$folder/payment.log" '^serving' "the service in Python"
address=$(sed -n 's/^serving at //p' "$folder/payment.log")
if outpost move payment --to external --address "$address" </dev/null; then echo "state was lost without a word"; exit 1; fi
if outpost move support --to external --address "$address"; then echo "support went to a server without it"; exit 1; fi
grep -q 'it lacks shop.v1.Support' "$folder/tool.log"
for node in 2 3; do
  outpost move payment --to external --address "$address" --discard-state
  outpost call --internal shop.v1.Payment/Charge '{"idempotencyKey": "direct"}'
  grep -q '"python-' "$folder/tool.log"
  outpost move payment --to "shop-$node"
done

kill -TERM "$client"
wait "$client" || { echo "calls failed while modules moved:"; cat "$folder/client.log"; exit 1; }
cat "$folder/client.log"

# Only now is no call under way to the service in Python. Its stop would cancel one that still waits for a thread.
kill -TERM "$payment" && wait "$payment"
echo "the service in Python made $(tail -n 1 "$folder/payment.log")"
for node in 1 2 3; do
  "$built/outpost" call --internal shop.v1.Payment/Charge '{"idempotencyKey": "direct"}' \
    --node "127.0.0.1:$((base + 3 + node))" --context none >"$folder/tool.log" 2>&1 || grep -q INVALID_ARGUMENT "$folder/tool.log"
done

for process in "${processes[@]:0:3}"; do
  kill -TERM "$process"
done
for process in "${processes[@]:0:3}"; do
  wait "$process"
done
echo "the three shops stopped with exit code 0"
