# What the scripts here share. Each is given a Python that has the packages of the clients.
python=$(realpath -s "${1:?write: $0 PYTHON, which has examples/shop/clients/python/requirements.txt}")
cd "$(dirname "$0")/../.."
clients=examples/shop/clients/python
built=${CARGO_TARGET_DIR:-target}/debug
folder=$(mktemp -d)

# waits_for FILE TEXT WHO: until the text is in the file; fails after half a minute.
waits_for() {
  for _ in $(seq 300); do
    if grep -q "$2" "$1"; then return; fi
    sleep 0.1
  done
  echo "$3 did not start:"
  cat "$1"
  exit 1
}

# starts PROGRAM FLAGS...: starts a node on free ports, until the script ends. Sets `pid`, `address` and `admin`.
starts() {
  "$built/$1" "${@:2}" --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --cluster-listen 127.0.0.1:0 --set log.format=json \
    --set "node.data_dir=$folder/$1" 2>"$folder/log" &
  pid=$!
  trap 'kill $(jobs -p) 2>/dev/null || true; rm -rf "$folder"' EXIT
  # The line is written once the node accepts calls.
  waits_for "$folder/log" '"ingress":' "$1"
  address=$(sed -n 's/.*"ingress":"\([^"]*\)".*/\1/p' "$folder/log" | head -n 1)
  admin=$(sed -n 's/.*"admin":"\([^"]*\)".*/\1/p' "$folder/log" | head -n 1)
}
