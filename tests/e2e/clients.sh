#!/usr/bin/env bash
# Runs the shop's two Python clients against it. One uses generated stubs, and the other uses server reflection.
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build-for-tests --bin shop
start_node shop

for client in shop_client reflection_client; do
  "$python" "$clients/$client.py" --target "$address"
done

kill -TERM "$pid"
wait "$pid"
echo "the shop stopped with exit code 0"
