#!/usr/bin/env bash
# Runs a three-node shop behind the proxy configurations from docs/proxies.md, and checks that:
#
# - calls, pages and WebSockets work through every proxy
# - the retry loop from docs/errors.md receives complete streams when a module moves or a node is killed
# - the gateways drop no requests during a rolling restart
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build-for-tests --bin shop --bin outpost
shops=() proxies=()
finish() {
  status=$?
  # Use SIGTERM for the proxies, because SIGKILL would orphan nginx's workers.
  kill "${proxies[@]}" 2>/dev/null || true
  kill -KILL "${shops[@]}" 2>/dev/null || true
  wait 2>/dev/null
  if [ "$status" -ne 0 ]; then tail -n 40 "$dir"/*.log; fi
  rm -rf "$dir"
}
trap finish EXIT

# Stay below the ephemeral port range. All nodes use the same ports, each on its own loopback address.
base=$((20000 + $$ % 500 * 20))
ingress=$base admin_port=$((base + 1)) cluster=$((base + 2)) health=$((base + 3))
start_shop() {
  "$built/shop" --listen "127.0.0.$1:$ingress" --admin-listen "127.0.0.$1:$admin_port" \
    --set "node.name=shop-$1" --set "store.url=sqlite:$dir/store.db" \
    --set "cluster.listen=127.0.0.$1:$cluster" --set "health.listen=127.0.0.$1:$health" \
    --set ingress.stop_delay=3s --set ingress.client_address_header=x-forwarded-for \
    --set modules.orders.step_ms=2000 2>"$dir/shop-$1.log" &
  shops[$1]=$!
}
wait_until_serving() { wait_for "$dir/shop-$1.log" ' serving application=' "shop-$1"; }
for node in 1 2 3; do start_shop "$node"; done
# Wait for the nodes before starting the proxies, which back off from a node that refuses a connection.
for node in 1 2 3; do wait_until_serving "$node"; done

# configuration LANGUAGE PORT: Prints the matching code block from docs/proxies.md, rewritten to use local addresses.
configuration() {
  sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" docs/proxies.md | sed -E \
    -e "s/\b10\.0\.0\./127.0.0./g; s/0\.0\.0\.0/127.0.0.1/; s/\b7000\b/$ingress/g; s/\b7003\b/$health/" \
    -e "s/(listen |bind ):?8080/\1127.0.0.1:8080/; s/\b8080\b/$2/" \
    -e "s/listen 8081/listen 127.0.0.1:$((base + 16))/"
}
# proxy NAME COMMAND...: Starts a proxy in the temporary directory.
proxy() {
  (cd "$dir" && exec "${@:2}" >"$1.log" 2>&1) &
  proxies+=($!)
}
configuration nginx $((base + 10)) >"$dir/site.conf"
echo "daemon off; pid $dir/nginx.pid; events {} http { access_log off; include $dir/site.conf; }" >"$dir/nginx.conf"
proxy nginx nginx -e stderr -c "$dir/nginx.conf"
configuration haproxy $((base + 11)) >"$dir/haproxy.cfg"
proxy haproxy haproxy -db -f haproxy.cfg
configuration "yaml traefik" $((base + 12)) >"$dir/traefik.yml"
proxy traefik traefik --configFile traefik.yml
configuration caddyfile $((base + 13)) >"$dir/Caddyfile"
proxy caddy env HOME="$dir" CADDY_ADMIN="127.0.0.1:$((base + 14))" caddy run
classic=(--proxy "nginx=127.0.0.1:$((base + 10)),127.0.0.1:$((base + 16))" --proxy "haproxy=127.0.0.1:$((base + 11))")
gateways=(--proxy "traefik=127.0.0.1:$((base + 12))" --proxy "caddy=127.0.0.1:$((base + 13))")
if command -v envoy >/dev/null; then
  configuration "yaml envoy" $((base + 15)) >"$dir/envoy.yaml"
  proxy envoy envoy --config-path envoy.yaml --disable-hot-restart --concurrency 1
  gateways+=(--proxy "envoy=127.0.0.1:$((base + 15))")
fi

admin=(--node "127.0.0.1:$admin_port" --context none)
client() { PYTHONPATH=$clients "$python" -u tests/e2e/proxies.py --stubs "$dir/stubs" "$@"; }

client "${classic[@]}" "${gateways[@]}" calls
if [ "$("$built/outpost" module hosts orders "${admin[@]}")" = shop-1 ]; then target=shop-2; else target=shop-1; fi
echo "moving orders to $target"
client "${classic[@]}" "${gateways[@]}" streams "$built/outpost" move orders --to "$target" "${admin[@]}"
# This node does not host `orders`, but a third of the streams pass through it.
echo "killing shop-3"
disown "${shops[3]}" # Suppress bash's "Killed" message.
client "${classic[@]}" "${gateways[@]}" streams kill -KILL "${shops[3]}"
start_shop 3
wait_until_serving 3

echo "restarting each node"
# The restarts are in quick succession, so nginx has to retry a node that was down a moment ago.
until [ -e "$dir/restarted" ]; do
  curl --silent --noproxy '*' --output /dev/null --write-out '%{http_code}\n' "http://127.0.0.1:$((base + 16))/" || true
  sleep 0.02
done >"$dir/statuses" &
pages=$!
proxies+=("$pages")
# The client keeps calling until its stdin is closed.
exec {restarting}> >(client "${gateways[@]}" load >"$dir/load.log" 2>&1)
load=$!
wait_for "$dir/load.log" calling "the load generator"
for node in 1 2 3; do
  kill "${shops[node]}"
  wait "${shops[node]}"
  start_shop "$node" {restarting}>&-
  wait_until_serving "$node"
done
exec {restarting}>&-
wait "$load"
cat "$dir/load.log"
touch "$dir/restarted"
wait "$pages"
echo "page loads through nginx, by status:"
sort "$dir/statuses" | uniq -c
[ "$(sort -u "$dir/statuses")" = 200 ]
