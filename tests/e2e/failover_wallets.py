"""Runs a three-node `wallets` cluster under a load whose every call can be traced in the final balances.

The Nth deposit or transfer of a wallet has an amount of 4**N cents. Digit N of the change in its balance, written in
base 4, is therefore the number of times that the call took effect. A call with an unknown outcome cannot hide a lost or
duplicated one, as it could in a sum.
"""

import collections
import dataclasses
import http.client
import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from failover_sandbox import Failure, check, eventually, run

INGRESS_PORT, ADMIN_PORT, CLUSTER_PORT = 17000, 17001, 17002
NODES = ["node-1", "node-2", "node-3"]
TEMPORARY_NODE = "node-0"
WALLETS = 300
OPENING_BALANCE = 2**32 - 1
# Number of base-4 digits in an amount, which is a `uint32`.
DIGITS = 16
# Interval between calls to each node. This is also the resolution of the measured pause.
CALL_INTERVAL_S = 0.125
CALL_TIMEOUT_S = 5


class Cluster:
    def __init__(self, sandbox, binaries, url, zones=None):
        """Starts the nodes and spreads the shards evenly. `zones` maps nodes to the zones that they run in."""
        self._binaries, self._directory, self._url = binaries, sandbox.directory, url
        secret = run(binaries / "outpost", "secret", "generate").strip()
        self._environment = os.environ | {"OUTPOST_CLUSTER__SECRET": secret}
        self.hosts, self._processes = {}, {}
        zones = zones or dict.fromkeys(NODES, sandbox)
        # The first node receives all shards. Since rebalancing is disabled, we spread them by draining that node.
        self._start(TEMPORARY_NODE, zones[NODES[0]])
        eventually(self.serving_placement, TEMPORARY_NODE, interval_s=0.5)
        for node in NODES:
            self._start(node, zones[node])
        eventually(self.outpost, "status", "--check", f"--min-nodes={len(self.hosts)}", interval_s=0.5)
        self.outpost("node", "drain", TEMPORARY_NODE)
        self._processes.pop(TEMPORARY_NODE).terminate()
        self.placement = eventually(self._initial_placement, interval_s=0.5)

    def _start(self, node, zone):
        host = self.hosts[node] = zone.new_host()
        settings = {
            "node.name": node,
            "ingress.listen": f"{host}:{INGRESS_PORT}",
            "ingress.allow_plaintext": True,
            "admin.listen": f"{host}:{ADMIN_PORT}",
            "cluster.listen": f"{host}:{CLUSTER_PORT}",
            # Without rebalancing, any shard that moves must have been moved because of the store.
            "cluster.max_rebalance_moves": 0,
            "store.url": self._url,
        }
        flags = [f"--set={key}={json.dumps(value)}" for key, value in settings.items()]
        self._processes[node] = zone.start(node, self._binaries / "wallets", *flags, env=self._environment)

    def outpost(self, *arguments, node=NODES[0]):
        target = [f"--node={self.hosts[node]}:{ADMIN_PORT}", "--context=none"]
        return run(self._binaries / "outpost", *arguments, *target, env=self._environment)

    def status(self, node=NODES[0]):
        return json.loads(self.outpost("status", "-o", "json", node=node))

    def serving_placement(self, node=NODES[0]):
        """Checks that `node` sees all shards serving, and returns the host of each shard in hash order."""
        return shard_hosts(self.status(node))

    def healthy_placement(self, node=NODES[0]):
        """Like `serving_placement`, but also checks that all nodes are ready and that there are no problems."""
        status = self.status(node)
        check(not status["problems"], f"status has {len(status['problems'])} problems: {status['problems'][:3]}")
        states = {it["name"]: it["state"] for it in status["nodes"] if it["state"] != "left"}
        check(states == dict.fromkeys(NODES, "ready"), f"not all nodes are ready: {states}")
        return shard_hosts(status)

    def _initial_placement(self):
        placement = self.healthy_placement()
        check(set(placement) == set(NODES), f"the shards are on {sorted(set(placement))}")
        return placement

    def check_no_restarts(self):
        for node, process in self._processes.items():
            check(process.poll() is None, f"{node} exited with code {process.returncode}")
            starts = (self._directory / f"{node}.log").read_text().count(" serving application=")
            check(starts == 1, f"{node} started {starts} times")

    def call(self, node, method, **request):
        """Returns the outcome of a call, and the balance if the outcome is "ok" or the error otherwise."""
        connection = http.client.HTTPConnection(self.hosts[node], INGRESS_PORT, timeout=2 * CALL_TIMEOUT_S)
        headers = {"content-type": "application/json", "connect-timeout-ms": CALL_TIMEOUT_S * 1000}
        try:
            connection.request("POST", f"/wallets.v1.Wallet/{method}", json.dumps(request), headers)
            response = connection.getresponse()
            body = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return "unknown", str(error)
        finally:
            connection.close()
        if response.status == 200:
            return "ok", int(json.loads(body).get("free", 0))
        return response.getheader("trailer-outpost-outcome", "unknown"), body

    def call_each(self, owners, method, **request):
        """Calls a method once on each wallet, through all nodes in turn. Returns the balances."""

        def call(index, owner):
            outcome, result = self.call(NODES[index % len(NODES)], method, owner=owner, **request)
            check(outcome == "ok", f"{method} failed for wallet {owner}: {result}")
            return result

        with ThreadPoolExecutor(8) as threads:
            return dict(zip(owners, threads.map(call, range(len(owners)), owners)))


def shard_hosts(status):
    check(status["modules"], "status lists no modules")
    (module,) = status["modules"]
    for it in [module, *module["shards"]]:
        check(it["state"] == "serving" and not it["active_move"], f"{it['name']} is {it['state']}")
    return [shard["hosts"][0]["node"] for shard in sorted(module["shards"], key=lambda shard: shard["range"])]


def stored_balances(server):
    query = "SELECT json_object_agg(convert_from(key, 'UTF8'), state::json->'free') FROM outpost.outpost_entities"
    return json.loads(server.sql(query))


@dataclasses.dataclass
class Call:
    """A transfer if it has a recipient, or a deposit otherwise."""

    node: str
    owner: str
    digit: int
    recipient: str | None = None
    outcome: str = "pending"
    started_at: float = 0
    ended_at: float = 0

    def send(self, cluster):
        request = {"owner": self.owner, "cents": 4**self.digit}
        self.started_at = time.monotonic()
        if self.recipient:
            outcome, _ = cluster.call(self.node, "Transfer", to=self.recipient, **request)
        else:
            outcome, _ = cluster.call(self.node, "Deposit", **request)
        self.ended_at = time.monotonic()
        self.outcome = outcome

    def times_applied(self, balances):
        return abs(balances[self.owner] - OPENING_BALANCE) // 4**self.digit % 4


class Load:
    """Sends each node deposits for its own wallets, and transfers from its own wallets to those of the next node."""

    def __init__(self, sandbox, cluster, primary):
        self._cluster = cluster
        self.calls = []
        self.owners = [f"wallet-{number}" for number in range(WALLETS)]
        cluster.call_each(self.owners, "Deposit", cents=OPENING_BALANCE)
        unused = collections.defaultdict(list)
        for row in primary.sql("SELECT convert_from(key, 'UTF8'), hash FROM outpost.outpost_entities").splitlines():
            owner, key_hash = row.split("|")
            # Shards divide the 16-bit hash range evenly.
            unused[cluster.placement[int(key_hash) * len(cluster.placement) >> 16]].append(owner)

        self.spare_transfer = Call(NODES[0], unused[NODES[0]].pop(), 0, unused[NODES[1]].pop())
        schedule = {node: [] for node in NODES}
        for _ in range(min(len(unused[node]) for node in NODES) // 3):
            for node, next_node in zip(NODES, NODES[1:] + NODES[:1]):
                saver, sender, recipient = unused[node].pop(), unused[node].pop(), unused[next_node].pop()
                for digit in range(DIGITS):
                    schedule[node] += [Call(node, saver, digit), Call(node, sender, digit, recipient)]

        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._send, args=[zip(*schedule.values())])
        self._thread.start()
        sandbox.callback(self.stop)

    def _send(self, rounds):
        # Calls are sent on schedule even if earlier ones hang, so that a timeout doesn't inflate the measured pause.
        with ThreadPoolExecutor(int(len(NODES) * 2 * CALL_TIMEOUT_S / CALL_INTERVAL_S)) as threads:
            for calls in rounds:
                if self._stopping.wait(CALL_INTERVAL_S):
                    return
                for call in calls:
                    self.calls.append(call)
                    threads.submit(call.send, self._cluster)

    def stop(self):
        """Stops the load and waits for the calls that are in flight."""
        self._stopping.set()
        self._thread.join()

    def acknowledged(self, since=0):
        return [call for call in self.calls if call.outcome == "ok" and call.started_at >= since]

    def wait_for_calls(self, count, nodes=NODES):
        """Waits until each of `nodes` has acknowledged `count` new calls."""
        since = time.monotonic()

        def check_counts():
            counts = collections.Counter(call.node for call in self.acknowledged(since))
            check(all(counts[node] >= count for node in nodes), f"too few calls were acknowledged: {dict(counts)}")

        eventually(check_counts, interval_s=0.05)

    def pause(self, primary, since, nodes):
        """Returns how long it took until each of `nodes` had acknowledged a new call that is stored in `primary`."""
        calls = self.acknowledged(since)
        balances = stored_balances(primary)
        ends = []
        for node in nodes:
            stored = [call.ended_at for call in calls if call.node == node and call.times_applied(balances)]
            if not stored:
                raise Failure(f"{node} has not acknowledged any write that is stored in {primary.name}")
            ends.append(min(stored))
        return max(ends) - since

    def audit(self, balances):
        """Checks that the calls account for every cent. Returns the acknowledged calls that are missing."""
        expected = dict.fromkeys(self.owners, OPENING_BALANCE)
        for call in self.calls:
            times = call.times_applied(balances)
            check(times <= (0 if call.outcome == "not-executed" else 1), f"{call} was applied {times} times")
            cents = times * 4**call.digit
            expected[call.recipient or call.owner] += cents
            if call.recipient:
                expected[call.owner] -= cents
        wrong = {owner: balances[owner] - cents for owner, cents in expected.items() if balances[owner] != cents}
        check(not wrong, f"money was created or destroyed; surplus cents by wallet: {wrong}")
        return [call for call in self.acknowledged() if not call.times_applied(balances)]
