#!/usr/bin/env bash
# Runs three shops as one cluster behind proxies, which are configured as docs/proxies.md says. Calls, pages and WebSockets must work
# through all, and the gateways must lose none while each node restarts. The loop of docs/errors.md must get whole streams while a module
# moves and a node is killed.
set -euo pipefail
source "$(dirname "$0")/lib.sh"

cargo build --quiet --bin shop --bin outpost
shops=() proxies=()
finish() {
  status=$?
  # nginx ends its workers when it is asked to stop, and leaves them when it is killed.
  kill "${proxies[@]}" 2>/dev/null || true
  kill -KILL "${shops[@]}" 2>/dev/null || true
  wait 2>/dev/null
  if [ "$status" -ne 0 ]; then tail -n 40 "$folder"/*.log; fi
  rm -rf "$folder"
}
trap finish EXIT

# Below the ports that the system gives to whoever asks for any. Each node has an address of its own, and the same ports.
base=$((20000 + $$ % 500 * 20))
ingress=$base admin_port=$((base + 1)) cluster=$((base + 2)) health=$((base + 3))
start_shop() {
  "$built/shop" --listen "127.0.0.$1:$ingress" --admin-listen "127.0.0.$1:$admin_port" \
    --set "node.name=shop-$1" --set "node.data_dir=$folder/shop-$1" --set "store.url=sqlite:$folder/store.db" \
    --set "cluster.listen=127.0.0.$1:$cluster" --set "health.listen=127.0.0.$1:$health" \
    --set "cluster.seeds=[\"127.0.0.1:$cluster\", \"127.0.0.2:$cluster\", \"127.0.0.3:$cluster\"]" \
    --set 'cluster.initial_voters=["shop-1", "shop-2", "shop-3"]' \
    --set ingress.stop_delay=3s --set ingress.client_address_header=x-forwarded-for \
    --set modules.orders.step_ms=2000 2>"$folder/shop-$1.log" &
  shops[$1]=$!
}
serves() { waits_for "$folder/shop-$1.log" ' serving application=' "shop-$1"; }
for node in 1 2 3; do start_shop "$node"; done
# Before the proxies start, which leave a node alone for a while when it refuses a connection.
for node in 1 2 3; do serves "$node"; done

# configuration LANGUAGE PORT: the page's block in this language, with addresses of this machine.
configuration() {
  sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" docs/proxies.md | sed -E \
    -e "s/\b10\.0\.0\./127.0.0./g; s/0\.0\.0\.0/127.0.0.1/; s/\b7000\b/$ingress/g; s/\b7003\b/$health/" \
    -e "s/(listen |bind ):?8080/\1127.0.0.1:8080/; s/\b8080\b/$2/" \
    -e "s/listen 8081/listen 127.0.0.1:$((base + 16))/"
}
# proxy NAME COMMAND...: starts a proxy in the folder.
proxy() {
  (cd "$folder" && exec "${@:2}" >"$1.log" 2>&1) &
  proxies+=($!)
}
configuration nginx $((base + 10)) >"$folder/site.conf"
echo "daemon off; pid $folder/nginx.pid; events {} http { access_log off; include $folder/site.conf; }" >"$folder/nginx.conf"
proxy nginx nginx -e stderr -c "$folder/nginx.conf"
configuration haproxy $((base + 11)) >"$folder/haproxy.cfg"
proxy haproxy haproxy -db -f haproxy.cfg
configuration "yaml traefik" $((base + 12)) >"$folder/traefik.yml"
proxy traefik traefik --configFile traefik.yml
configuration caddyfile $((base + 13)) >"$folder/Caddyfile"
proxy caddy env HOME="$folder" CADDY_ADMIN="127.0.0.1:$((base + 14))" caddy run
classic=(--proxy "nginx=127.0.0.1:$((base + 10)),127.0.0.1:$((base + 16))" --proxy "haproxy=127.0.0.1:$((base + 11))")
gateways=(--proxy "traefik=127.0.0.1:$((base + 12))" --proxy "caddy=127.0.0.1:$((base + 13))")
if command -v envoy >/dev/null; then
  configuration "yaml envoy" $((base + 15)) >"$folder/envoy.yaml"
  proxy envoy envoy --config-path envoy.yaml --disable-hot-restart --concurrency 1
  gateways+=(--proxy "envoy=127.0.0.1:$((base + 15))")
fi

admin=(--node "127.0.0.1:$admin_port" --context none)
client() { PYTHONPATH=$clients "$python" -u tests/e2e/proxies.py --stubs "$folder/stubs" "$@"; }

client "${classic[@]}" "${gateways[@]}" calls
if [ "$("$built/outpost" module hosts orders "${admin[@]}")" = shop-1 ]; then target=shop-2; else target=shop-1; fi
echo "orders moves to $target"
client "${classic[@]}" "${gateways[@]}" streams "$built/outpost" move orders --to "$target" "${admin[@]}"
# This node does not have the orders, but a third of the streams go through it.
echo "shop-3 is killed"
disown "${shops[3]}" # or else bash tells of its death
client "${classic[@]}" "${gateways[@]}" streams kill -KILL "${shops[3]}"
start_shop 3
serves 3

echo "each node restarts"
# The restarts come so quickly that nginx must not avoid a node that has just been down.
until [ -e "$folder/restarted" ]; do
  curl --silent --noproxy '*' --output /dev/null --write-out '%{http_code}\n' "http://127.0.0.1:$((base + 16))/" || true
  sleep 0.02
done >"$folder/statuses" &
pages=$!
proxies+=("$pages")
# The client calls until its input ends.
exec {restarting}> >(client "${gateways[@]}" load >"$folder/load.log" 2>&1)
load=$!
waits_for "$folder/load.log" calling "the load"
for node in 1 2 3; do
  kill "${shops[node]}"
  wait "${shops[node]}"
  start_shop "$node" {restarting}>&-
  serves "$node"
done
exec {restarting}>&-
wait "$load"
cat "$folder/load.log"
touch "$folder/restarted"
wait "$pages"
echo "page loads through nginx, by status:"
sort "$folder/statuses" | uniq -c
[ "$(sort -u "$folder/statuses")" = 200 ]
