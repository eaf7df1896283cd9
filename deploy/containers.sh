#!/usr/bin/env bash
# End-to-end test for the container images. Starts a three-node cluster with podman, using the environment, files, user,
# privileges and limits from kubernetes/outpost.yaml, and then runs the placement Job against it. The containers run on
# a private network in their own network namespace. Also prints the image sizes.
#
# Usage: containers.sh [--exercise] [DIR]
#
# With --exercise, the script also tests a rolling restart, a crash and a network partition under load, followed by
# quorum loss, volume loss, scaling, and key and certificate rotation.
#
# DIR must contain statically linked `shop` and `outpost` binaries. It defaults to the release directory for
# x86_64-unknown-linux-gnu. Requires root, podman, buildah, runc, jq, iptables and iproute2. All containers, networks
# and temporary files are removed on exit.
set -euo pipefail
source "$(dirname "$0")/lib.sh"
export PYTHONDONTWRITEBYTECODE=1

exercise=
[ "${1:-}" != --exercise ] || { exercise=yes; shift; }
programs=$(cd "${1:-$deploy/../target/x86_64-unknown-linux-gnu/release}" && pwd) || die "binary directory not found"
[ "$(id -u)" = 0 ] || die "this script must be run as root"
for tool in podman buildah runc jq ip nsenter iptables; do
  command -v "$tool" >/dev/null || die "required command not found: $tool"
done
need_python
work=$(mktemp -d)
netns=outpost-$$
network=10.79.30
seconds() { awk "BEGIN { printf \"%.1f\", $EPOCHREALTIME - $1 }"; }

# Use runc because crun rejects some cgroup layouts. This wrapper also removes rlimits from the container spec, since we
# may not be allowed to set them if this script is itself running in a container.
cat >"$work/runc" <<'R'
#!/usr/bin/env bash
previous= bundle=
for argument in "$@"; do
  case $previous in --bundle | -b) bundle=$argument ;; esac
  previous=$argument
done
if [ -n "$bundle" ] && [ -f "$bundle/config.json" ]; then
  changed=$(jq 'del(.process.rlimits)' "$bundle/config.json")
  printf '%s' "$changed" >"$bundle/config.json"
fi
exec runc "$@"
R
chmod +x "$work/runc"
cat >"$work/containers.conf" <<C
[engine]
runtime = "runc-here"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_backend = "netavark"
[engine.runtimes]
runc-here = ["$work/runc"]
C
export CONTAINERS_CONF=$work/containers.conf

in_netns() { nsenter --net=/run/netns/"$netns" "$@"; }
storage=(--root "$work/root" --runroot "$work/run")
run_podman() { in_netns podman "${storage[@]}" "$@"; }
client=
cleanup() {
  [ -z "$client" ] || kill "$client" 2>/dev/null || true
  run_podman rm --all --force --time 0 >/dev/null 2>&1 || true
  run_podman network rm outpost --force >/dev/null 2>&1 || true
  # Podman's storage driver leaves mounts behind, which must be unmounted before the directory can be removed.
  awk -v prefix="$work/" 'index($2, prefix) == 1 { print $2 }' /proc/mounts | sort -r |
    xargs -r -n 1 umount 2>/dev/null || true
  ip netns del "$netns" 2>/dev/null || true
  rm -rf "$work"
}
trap cleanup EXIT
ip netns add "$netns"
ip -n "$netns" link set lo up

say "building images"
mkdir -p "$work/programs"
for program in shop outpost; do
  [ -x "$programs/$program" ] || die "executable not found: $programs/$program"
  ! file -L "$programs/$program" 2>/dev/null | grep -q 'dynamically linked' ||
    die "$programs/$program is not statically linked"
  # Strip debug info and non-function symbols, as the Dockerfile does.
  strip --strip-debug --wildcard -N 'GCC_except_table*' -N 'anon.*' -o "$work/programs/$program" \
    "$programs/$program" 2>/dev/null || cp "$programs/$program" "$work/programs/$program"
  in_netns buildah "${storage[@]}" bud --quiet --isolation chroot -f "$deploy/Dockerfile.prebuilt" \
    --build-arg "PROGRAM=$program" -t "localhost/$program:here" "$work/programs" >/dev/null
done
run_podman images --format '{{.Repository}}:{{.Tag}} {{.Size}}' >&2

# Create the Secrets that the manifests expect the user to provide.
outpost=$work/programs/outpost
trust=$work/trust
"$outpost" ca init --dir "$trust" --domain example.org >/dev/null
"$outpost" ca issue shop-0 shop-1 shop-2 --cluster shop --dir "$trust" >/dev/null
"$outpost" ca issue --operator deploy --cluster shop --dir "$trust" >/dev/null
mkdir -p "$work/secret/shop-trust" "$work/secret/shop-deploy"
cp "$trust"/shop-*.pem "$trust"/shop-*.key "$trust"/ca.pem "$trust"/gossip.keys "$work/secret/shop-trust"
cp "$trust"/deploy.pem "$trust"/deploy.key "$trust"/ca.pem "$work/secret/shop-deploy"
export OUTPOST_CONTEXTS=$work/contexts.toml
"$outpost" context set here --node "$network.10:7001" --certificate "$trust/deploy.pem" --key "$trust/deploy.key" \
  --ca "$trust/ca.pem" >/dev/null 2>&1

# Older binaries have no health listener, in which case we skip the probe checks.
if "$work/programs/shop" config --set health.listen=127.0.0.1:7003 >/dev/null 2>&1; then
  health=yes
else
  health='' && export WITHOUT_HEALTH=yes
  say "note: this shop binary does not support health.listen; skipping probe checks"
fi

run_podman network create --subnet "$network.0/24" outpost >/dev/null
start() { # start NUMBER ADDRESS
  local zone arguments
  zone=$(printf 'abc' | cut -c$(($1 + 1)))
  mapfile -t arguments < <("$CHECKS_PYTHON" "$deploy/check/container.py" "$deploy/kubernetes/outpost.yaml" shop "shop-$1" "$2" "$work" \
    "topology.kubernetes.io/zone=$zone" | sed '/^$/d')
  run_podman rm --force --time 0 "shop-$1" >/dev/null 2>&1 || true
  run_podman run --detach --name "shop-$1" --hostname "shop-$1" --network outpost --ip "$2" --network-alias shop-nodes \
    "${arguments[@]}" localhost/shop:here >/dev/null
}
ready() { # ready COUNT: succeeds if COUNT nodes are ready and the cluster reports no unexpected problems
  # The containers do not share a store, so the problem about separate SQLite files is expected.
  in_netns "$outpost" status --node "${admin_host:-$network.10}:7001" -o json 2>/dev/null |
    jq -e --argjson count "$1" '([.nodes[] | select(.state == "ready")] | length) == $count
      and all(.problems[]; contains("separate SQLite file"))' >/dev/null
}
wait_for() { # wait_for DESCRIPTION SECONDS COMMAND...
  local description=$1 limit=$2 since=$EPOCHREALTIME
  shift 2
  until "$@"; do
    if awk "BEGIN { exit !($EPOCHREALTIME - $since > $limit) }"; then
      for number in 0 1 2; do say "--- shop-$number"; run_podman logs --tail 15 "shop-$number" >&2 || true; done
      in_netns "$outpost" status >&2 || true
      die "timed out after $limit s waiting until $description"
    fi
    sleep 0.1
  done
  say "$description: $(seconds "$since") s"
}
has_voters() { # has_voters COUNT
  [ "$(in_netns "$outpost" cluster voters --node "${admin_host:-$network.10}:7001" -o json 2>/dev/null |
    jq '[.voters[] | select(.state == "leader" or .state == "follower")] | length')" = "$1" ]
}
probe() { [ -z "$health" ] || [ "$(in_netns curl -s -o /dev/null -w '%{http_code}' --max-time 2 "http://$1:7003$2")" = "$3" ]; }

for number in 0 1 2; do start "$number" "$network.1$number"; done
wait_for "three nodes are ready" 60 ready 3
for number in 0 1 2; do
  [ -z "$health" ] || wait_for "/livez and /readyz return 200 on shop-$number" 20 \
    eval "probe $network.1$number /livez 200 && probe $network.1$number /readyz 200"
done
in_netns "$outpost" status >&2
[ "$(in_netns "$outpost" node list -o json | jq -r '[.[].labels.zone] | sort | join("")')" = abc ] ||
  die "node zones do not match the pod labels"

say "running the placement job"
mapfile -t lines < <("$CHECKS_PYTHON" "$deploy/check/container.py" "$deploy/kubernetes/placement/placement.yaml" shop-placement job - "$work")
options=() after=() target=options
for line in "${lines[@]}"; do
  if [ -z "$line" ]; then target=after; else eval "$target+=(\"\$line\")"; fi
done
for attempt in first second; do
  run_podman run --rm --network outpost "${options[@]}" localhost/outpost:here "${after[@]}" >&2 ||
    die "the placement job failed on its $attempt run"
done
[ "$(in_netns "$outpost" module hosts catalog | wc -l)" = 3 ] || die "the placement was not applied"
versions=$(in_netns "$outpost" placement history -o json | jq length)
say "placement versions after running the job twice: $versions"

[ -n "$exercise" ] || { say "containers: all checks passed"; exit 0; }

say "setting up clients"
python=$cache/clients
if [ ! -e "$python/complete" ]; then
  rm -rf "$python"
  python3 -m venv "$python"
  "$python/bin/pip" install --quiet --disable-pip-version-check -r "$deploy/../examples/shop/clients/python/requirements.txt"
  touch "$python/complete"
fi
# Give each client the addresses of all nodes, so that it fails over when its node goes down, as it would behind a
# Service.
nodes=("$network.10:7000" "$network.11:7000" "$network.12:7000")
targets=()
for first in 0 1 2; do
  targets+=(--target "ipv4:${nodes[$first]},${nodes[$(((first + 1) % 3))]},${nodes[$(((first + 2) % 3))]}")
done
min_ready_seconds=$(sed -n 's/^  minReadySeconds: //p' "$deploy/kubernetes/outpost.yaml")
start_clients() {
  # Call nsenter directly. Backgrounding a shell function would make $! the PID of a subshell instead of the client.
  nsenter --net=/run/netns/"$netns" "$python/bin/python" "$deploy/check/clients.py" \
    "$deploy/../examples/shop/clients/python" "${targets[@]}" >"$work/client" 2>&1 &
  client=$!
  wait_for "the clients are sending requests" 60 grep -q calling "$work/client"
  sleep 2
}
stop_clients() { # stop_clients SCENARIO
  kill -TERM "$client"
  wait "$client" || true
  client=
  summary=$(tail -n 1 "$work/client")
  # Print each distinct failure once. Output from two threads can end up on one line, so split the lines first.
  sed 's/FAILED/\n&/g' "$work/client" | sed -n 's/^FAILED \(.*\) through [^ ]*: /  failed: \1: /p' | sort | uniq -c | sort -rn | head -20 >&2
  say "$1: $summary"
}

start_clients
for number in 2 1 0; do
  since=$EPOCHREALTIME
  # Emulate the kubelet: run the preStop sleep, send SIGTERM, and send SIGKILL after the grace period.
  sleep 3
  run_podman stop "shop-$number" >/dev/null
  code=$(run_podman inspect "shop-$number" --format '{{.State.ExitCode}}')
  stopped=$(seconds "$since")
  [ "$code" = 0 ] || die "shop-$number exited with status $code"
  admin_host=$network.1$(((number + 1) % 3))
  start "$number" "$network.1$number"
  wait_for "shop-$number is ready again (shutdown took $stopped s, including the 3 s preStop sleep)" 60 ready 3
  [ -z "$health" ] || wait_for "/readyz returns 200 on shop-$number" 20 probe "$network.1$number" /readyz 200
  # Kubernetes only waits for minReadySeconds before it replaces the next pod, so the node must be a voter by then.
  wait_for "the cluster has three voters after restarting shop-$number" "$min_ready_seconds" has_voters 3
done
stop_clients "rolling restart"
case $summary in *' calls, 0 failed') ;; *) die "calls failed during the rolling restart" ;; esac

start_clients
admin_host=$network.10
run_podman kill --signal KILL shop-1 >/dev/null
say "killed shop-1"
sleep 15
# A recreated pod keeps its volume but is assigned a new IP address.
start 1 "$network.21"
wait_for "shop-1 has rejoined with a new address" 60 ready 3
sleep 3
stop_clients "crash"

wait_for "the cluster has three voters" 60 has_voters 3

# Network partition. The isolated node's modules should fail over, and the node should rejoin once the partition heals.
isolate() { # isolate -A|-D NODE: adds or deletes firewall rules that drop all of the node's traffic
  local network
  network=/proc/$(run_podman inspect "$2" --format '{{.State.Pid}}')/ns/net
  nsenter --net="$network" iptables "$1" INPUT ! -i lo -j DROP
  nsenter --net="$network" iptables "$1" OUTPUT ! -o lo -j DROP
}
served_without() { # served_without NODE: succeeds if every module is being served by a node other than NODE
  in_netns "$outpost" status -o json --node "$admin_host:7001" 2>/dev/null |
    jq -e --arg node "$1" 'all(.modules[]; any(.hosts[]; .state == "serving" and .node != $node))' >/dev/null
}
start_clients
admin_host=$network.10
isolate -A shop-2
wait_for "all modules have failed over from the partitioned shop-2" 60 served_without shop-2
[ -z "$health" ] || probe "$network.12" /livez 000 || die "shop-2 is still reachable during the partition"
isolate -D shop-2
wait_for "shop-2 has rejoined" 60 ready 3
sleep 3
stop_clients "network partition"
wait_for "the cluster has three voters" 60 has_voters 3

# Quorum loss. The remaining node should keep passing its liveness probe and reject changes, and the cluster should
# recover when the other voters restart with their volumes.
run_podman kill --signal KILL shop-1 shop-2 >/dev/null
has_no_leader() { # succeeds if shop-0 responds and reports that it has no leader
  in_netns "$outpost" status --local --node "$network.10:7001" >/dev/null 2>&1 &&
    in_netns "$outpost" status --node "$network.10:7001" -o json 2>/dev/null | jq -e '.leader == ""' >/dev/null
}
wait_for "shop-0 reports that it has no leader" 30 has_no_leader
[ -z "$health" ] || probe "$network.10" /livez 200 || die "shop-0 failed its liveness probe after losing quorum"
if in_netns "$outpost" placement rollback 1 --reason 'should fail' --node "$network.10:7001" >/dev/null 2>&1; then
  die "the placement was changed without a quorum"
fi
start 1 "$network.21"
start 2 "$network.12"
admin_host=$network.10
wait_for "the voters have rejoined" 60 ready 3
wait_for "the cluster has three voters" 60 has_voters 3

# Volume loss. The pod should join as a new member under its old name.
run_podman kill --signal KILL shop-2 >/dev/null
rm -rf "$work/data/shop-2"
start 2 "$network.22"
has_rejoined() { # queries the new process directly, so that a stale view of the old member cannot pass the check
  in_netns "$outpost" status --local --node "$network.22:7001" >/dev/null 2>&1 &&
    admin_host=$network.22 has_voters 3 && ready 3
}
wait_for "shop-2 has rejoined as a voter with an empty volume" 120 has_rejoined
in_netns "$outpost" cluster voters >&2

# Scale up to four nodes and back down.
"$outpost" ca issue shop-3 --cluster shop --dir "$trust" >/dev/null
cp "$trust"/shop-3.pem "$trust"/shop-3.key "$work/secret/shop-trust"
start 3 "$network.13"
wait_for "a fourth node is ready" 60 ready 4
run_podman stop shop-3 >/dev/null
in_netns "$outpost" node remove shop-3 >&2
wait_for "three nodes remain" 60 ready 3

# Rotate the gossip key, following the three steps in docs/security.md.
old=$(cat "$trust/gossip.keys")
new=$("$outpost" keyring generate 2>/dev/null)
has_keys() { # has_keys COUNT: succeeds if every node has COUNT gossip keys
  in_netns "$outpost" keyring list -o json 2>/dev/null |
    jq -e --argjson count "$1" 'length == 3 and all(.gossip_keys | length == $count)' >/dev/null
}
# Prints each node's primary key (the one used for encryption), one per line.
primary_keys() { in_netns "$outpost" keyring list -o json 2>/dev/null | jq -r '.[].gossip_keys[0]'; }
install_keys() { for number in 0 1 2; do printf '%s\n' "$1" >"$work/mounts/shop-$number/gossip/gossip.keys"; done; }
in_netns "$outpost" keyring list >&2
install_keys "$old"$'\n'"$new"
wait_for "all nodes have two keys" 20 has_keys 2
before=$(primary_keys)
install_keys "$new"$'\n'"$old"
rotated() { local now; now=$(primary_keys) && [ "$(sort -u <<<"$now" | wc -l)" = 1 ] && [ "$now" != "$before" ]; }
wait_for "all nodes encrypt with the new key" 20 rotated
install_keys "$new"
wait_for "all nodes have only the new key" 20 has_keys 1
wait_for "three nodes are ready" 30 ready 3

# Renew the node certificates, reusing the existing private keys.
expiries() {
  in_netns "$outpost" node list -o json 2>/dev/null |
    jq -c '[.[] | select(.state == "ready") | {name, certificate_expires_ms}] | sort_by(.name)'
}
before=$(expiries)
renewed() { # succeeds if the certificate expiry time has changed on every ready node
  expiries | jq -e --argjson before "$before" 'length == 3 and all(. as $now | $before[] | select(.name == $now.name) | .certificate_expires_ms != $now.certificate_expires_ms)' >/dev/null
}
for number in 0 1 2; do
  "$outpost" ca issue "shop-$number" --cluster shop --dir "$trust" --days 7 >/dev/null
  cat "$trust/shop-$number.pem" >"$work/mounts/shop-$number/trust/shop-$number.pem"
done
wait_for "all nodes have loaded their new certificates" 30 renewed
wait_for "three nodes are ready" 30 ready 3
for number in 0 1 2; do run_podman logs "shop-$number" 2>&1 | grep -i certificate | tail -n 1 >&2 || true; done

# Disaster recovery. If a majority of the voters lose their volumes, the only option is to create a new cluster and
# apply the saved placement to it.
in_netns "$outpost" placement show "$(in_netns "$outpost" placement history -o json | jq 'map(.version) | max')" \
  >"$work/placement.toml"
modules() {
  in_netns "$outpost" status --node "$admin_host:7001" -o json | jq -c '[.modules[] | {name, kind, replicas}] | sort'
}
before=$(modules)
for number in 0 1 2; do
  run_podman rm --force --time 0 "shop-$number" >/dev/null
  rm -rf "$work/data/shop-$number"
done
for number in 0 1 2; do start "$number" "$network.1$number"; done
admin_host=$network.10
wait_for "the new cluster is ready" 60 ready 3
in_netns "$outpost" placement apply "$work/placement.toml" --reason 'a new cluster' --node "$admin_host:7001" >&2
wait_for "the new cluster is healthy with the restored placement" 30 ready 3
[ "$(modules)" = "$before" ] || die "the restored placement does not match the original"
say "containers: all checks passed"
