#!/usr/bin/env bash
# Runs the shop, and its clients in Python against it: one on generated stubs, one that knows only server reflection.
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build --quiet --bin shop
starts shop

for client in shop_client reflection_client; do
  "$python" "$clients/$client.py" --target "$address"
done

kill -TERM "$pid"
wait "$pid"
echo "the shop stopped with exit code 0"
