# Shared helpers. Scripts that source this file take a Python interpreter with the client packages as their first argument.
python=$(realpath -s "${1:?usage: $0 PYTHON (with examples/shop/clients/python/requirements.txt installed)}")
cd "$(dirname "$0")/../.."
clients=examples/shop/clients/python
built=${CARGO_TARGET_DIR:-target}/debug
dir=$(mktemp -d)

# wait_for FILE PATTERN NAME: Waits up to 30 seconds for PATTERN to appear in FILE.
wait_for() {
  for _ in $(seq 300); do
    if grep -q "$2" "$1"; then return; fi
    sleep 0.1
  done
  echo "$3 did not start:"
  cat "$1"
  exit 1
}

# start_node PROGRAM FLAGS...: Runs a node on free ports until the script exits. Sets `pid`, `address` and `admin`.
start_node() {
  "$built/$1" "${@:2}" --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 --set log.format=json \
    --set "store.url=sqlite:$dir/$1.db" 2>"$dir/log" &
  pid=$!
  trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
  # The node logs its addresses once it is accepting calls.
  wait_for "$dir/log" '"ingress":' "$1"
  address=$(sed -n 's/.*"ingress":"\([^"]*\)".*/\1/p' "$dir/log" | head -n 1)
  admin=$(sed -n 's/.*"admin":"\([^"]*\)".*/\1/p' "$dir/log" | head -n 1)
}
