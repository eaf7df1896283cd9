#!/usr/bin/env bash
# Runs three shops as one cluster, and moves six modules, four of them with state, while clients in Python use each of the
# three: no call may fail. `tests/moves.sh PYTHON 100` makes a hundred moves.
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
    --set "node.name=shop-$node" --set "node.data_dir=$folder/shop-$node" \
    --set "cluster.listen=127.0.0.1:$((base + 6 + node))" \
    --set "cluster.seeds=[\"127.0.0.1:$((base + 7))\", \"127.0.0.1:$((base + 8))\", \"127.0.0.1:$((base + 9))\"]" \
    --set 'cluster.initial_voters=["shop-1", "shop-2", "shop-3"]' 2>"$folder/shop-$node.log" &
  processes+=($!)
done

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

modules=(checkout support cart payment shipping orders)
for move in $(seq "${2:-30}"); do
  # Each round goes to the next node.
  "$built/outpost" move "${modules[move % 6]}" --to "shop-$((move / 6 % 3 + 1))" --node "127.0.0.1:$((base + 4))" --context none \
    >"$folder/move.log" 2>&1 || { cat "$folder/move.log"; exit 1; }
done

kill -TERM "$client"
wait "$client" || { echo "calls failed while modules moved:"; cat "$folder/client.log"; exit 1; }
cat "$folder/client.log"
for process in "${processes[@]:0:3}"; do
  kill -TERM "$process"
done
for process in "${processes[@]:0:3}"; do
  wait "$process"
done
echo "the three shops stopped with exit code 0"
