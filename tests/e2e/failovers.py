"""Fails PostgreSQL over under a three-node `wallets` cluster, and checks that no money is lost silently or gets stuck.

Scenarios are named ROUTE-FATE-REPLICATION:

  ROUTE        primary-first, standby-first (both hosts in the URL), haproxy or pgbouncer
  FATE         killed, frozen or running (what happens to the old primary)
  REPLICATION  sync or async

In `zone-split`, one node and the primary are cut off from the other nodes and an asynchronous standby, which is then
promoted. Both sides take writes until the network is repaired. This scenario requires root.

The `patroni` scenario only runs if it is named explicitly. Prints a Markdown table of the pauses, each measured from
the promotion until every node that can reach the new primary has acknowledged a write that is stored in it.

Run by `.ci/slow postgres/failovers` and `.ci/slow postgres/patroni`, which install the required programs.
"""

import argparse
import contextlib
import dataclasses
import fnmatch
import itertools
import json
import os
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from failover_databases import HaProxy, HostList, Patroni, PgBouncer, Postgres, create_template
from failover_sandbox import Failure, Sandbox, Zones, check, create_directory, eventually
from failover_wallets import NODES, Cluster, Load, stored_balances

ROUTES = {
    "primary-first": lambda sandbox, primary, standby: HostList(primary, standby),
    "standby-first": lambda sandbox, primary, standby: HostList(standby, primary),
    "haproxy": HaProxy,
    "pgbouncer": lambda sandbox, primary, standby: PgBouncer(sandbox, primary),
}
MATRIX = {"-".join(it): it for it in itertools.product(ROUTES, ["killed", "frozen", "running"], ["sync", "async"])}
SCENARIOS = [*MATRIX, "zone-split"]
PAUSE_LIMIT_S = 25
# After a failed connection attempt, PgBouncer waits this long before it makes another (`server_login_retry`).
PGBOUNCER_DELAY_S = 15
# Time that the cluster has to drain its outbox and clear its problems once the load has stopped.
RECOVERY_LIMIT_S = 30


@dataclasses.dataclass
class Result:
    name: str
    pauses: list = dataclasses.field(default_factory=list)
    acknowledged: int | None = None
    lost: int | None = None
    failure: str | None = None

    def row(self):
        pauses = ", ".join(f"{pause:.1f} s" for pause in self.pauses) or None
        cells = [self.name, pauses, self.acknowledged, self.lost, "FAILED" if self.failure else "ok"]
        return f"| {' | '.join('-' if cell is None else str(cell) for cell in cells)} |"


class Trial:
    """A cluster under load, and the checks that apply to it after a failover."""

    def __init__(self, sandbox, binaries, url, primary, result, zones=None):
        self._sandbox, self._result = sandbox, result
        self.cluster = Cluster(sandbox, binaries, url, zones)
        sandbox.callback(self._save_cluster_state)
        self.load = Load(sandbox, self.cluster, primary)
        self.load.wait_for_calls(4)

    def _save_cluster_state(self):
        for command in (["status"], ["cluster", "log"], ["job", "list"]):
            with contextlib.suppress(Failure):
                self._sandbox.write(f"outpost-{command[-1]}.txt", self.cluster.outpost(*command))

    def measure_pause(self, primary, limit_s=PAUSE_LIMIT_S, nodes=NODES):
        """Waits for `nodes` to write to `primary`, which must have been promoted just now."""
        self._sandbox.note(f"promoted {primary.name}")
        pause = eventually(self.load.pause, primary, time.monotonic(), nodes, timeout_s=limit_s, interval_s=0.5)
        self._sandbox.note(f"{', '.join(nodes)} have written to {primary.name}")
        self._result.pauses.append(pause)
        check(pause <= limit_s, f"writes paused for {pause:.1f} s, which exceeds the limit of {limit_s} s")
        self.load.wait_for_calls(8, nodes)

    def verify(self, primary, is_synchronous, old_primary=None):
        """Stops the load, checks the final state and returns the acknowledged calls that were lost.

        `old_primary` is the former primary, if it is still running.
        """
        self.load.stop()
        self._sandbox.note("stopped the load")
        eventually(self._check_recovered, primary, timeout_s=RECOVERY_LIMIT_S, interval_s=0.5)
        self._sandbox.note("recovered")
        balances = stored_balances(primary)
        lost = self.load.audit(balances)
        self._result.acknowledged, self._result.lost = len(self.load.acknowledged()), len(lost)
        is_loss_reported = "state lost" in self.cluster.outpost("status")
        if is_synchronous:
            check(not lost, f"{len(lost)} acknowledged calls were lost, including {lost[:3]}")
            check(not is_loss_reported, "status reports a loss, but the standby was synchronous")
        else:
            check(lost, "the scenario is ineffective, because the standby did not miss any acknowledged call")
            check(is_loss_reported, f"{len(lost)} acknowledged calls were lost, but status does not report a loss")

        served = self.cluster.call_each(self.load.owners, "Get")
        stale = {owner: (cents, balances[owner]) for owner, cents in served.items() if cents != balances[owner]}
        check(not stale, f"served and stored balances differ: {stale}")
        self._check_writes(primary, old_primary, balances)
        self.cluster.check_no_restarts()
        return lost

    def check_placement(self, expected):
        moved = sum(before != after for before, after in zip(expected, self.cluster.healthy_placement()))
        check(moved == 0, f"{moved} shards moved to another node")

    def _check_recovered(self, primary):
        stored = int(primary.sql("SELECT count(*) FROM outpost.outpost_outbox"))
        deliveries = json.loads(self.cluster.outpost("job", "list", "-o", "json"))
        listed = sum(backlog["waiting"] for backlog in deliveries["backlogs"])
        check(stored == listed == 0, f"the outbox holds {stored} entries, and the CLI shows {listed} waiting")
        check(not deliveries["problems"], f"the job list has problems: {deliveries['problems'][:3]}")
        for node in NODES:
            self.cluster.healthy_placement(node)

    def _check_writes(self, primary, old_primary, balances):
        """Checks that every wallet accepts a deposit, which must be stored in `primary` and nowhere else."""
        old_balances = old_primary and stored_balances(old_primary)
        # New wallets are not in memory, so they also exercise the connections that load entities.
        owners = self.load.owners + [f"new-{number}" for number in range(30)]
        expected = {owner: balances.get(owner, 0) + 1 for owner in owners}
        check(self.cluster.call_each(owners, "Deposit", cents=1) == expected, "a deposit returned a wrong balance")
        check(stored_balances(primary) == expected, "deposits made after the failover are missing from the new primary")
        if old_primary:
            check(stored_balances(old_primary) == old_balances, "a node is still committing to the old primary")


def cut_replication(trial, primary, standby):
    """Makes the standby miss commits on every node, including the delivery of a transfer that it has received."""
    transfer = trial.load.spare_transfer
    with primary.lock_wallet(transfer.recipient):
        trial.load.calls.append(transfer)
        transfer.send(trial.cluster)
        check(transfer.outcome == "ok", f"{transfer} failed before the failover")
        standby.catch_up_with(primary)
        standby.stop_replicating()
    trial.load.wait_for_calls(4)


def run_matrix_scenario(sandbox, binaries, template, result):
    route_name, fate, replication = MATRIX[result.name]
    is_synchronous = replication == "sync"
    primary = Postgres(sandbox, "primary", template)
    standby = Postgres(sandbox, "standby", template, primary)
    if is_synchronous:
        primary.configure("synchronous_standby_names", "*")
    eventually(primary.expect, "SELECT sync_state FROM pg_stat_replication WHERE state = 'streaming'", replication)
    route = ROUTES[route_name](sandbox, primary, standby)
    trial = Trial(sandbox, binaries, route.url, primary, result)

    if not is_synchronous:
        cut_replication(trial, primary, standby)
        sandbox.note("cut replication")
    if fate != "running":
        primary.kill() if fate == "killed" else primary.freeze()
        sandbox.note(f"the primary is {fate}")
        # No failover manager reacts instantly, so the nodes get to see the outage before a new primary exists.
        time.sleep(1)
    standby.promote()
    route.point_to(standby)
    trial.measure_pause(standby, PAUSE_LIMIT_S + (PGBOUNCER_DELAY_S if route_name == "pgbouncer" else 0))

    if fate == "frozen":
        # The old primary now executes the requests that were queued, and accepts connections again.
        primary.thaw()
        sandbox.note("thawed the old primary")
        trial.load.wait_for_calls(8)
    trial.verify(standby, is_synchronous, old_primary=None if fate == "killed" else primary)
    trial.check_placement(trial.cluster.placement)


def run_zone_split_scenario(sandbox, binaries, template, result):
    lone, *majority = NODES
    zones = Zones(sandbox)
    primary = Postgres(zones.minority, "primary", template)
    standby = Postgres(zones.majority, "standby", template, primary)
    node_zones = {lone: zones.minority} | dict.fromkeys(majority, zones.majority)
    trial = Trial(sandbox, binaries, HostList(primary, standby).url, primary, result, node_zones)
    cluster, load = trial.cluster, trial.load

    standby.catch_up_with(primary)
    zones.split()
    sandbox.note("split the zones")
    time.sleep(1)
    standby.promote()
    trial.measure_pause(standby, nodes=majority)

    def taken_over(side):
        placement = cluster.serving_placement(side[0])
        check(set(placement) == set(side), f"{side[0]} sees shards on {sorted(set(placement))}")
        return placement

    # This is the worst case: each side has evicted the other in its own database, and serves all shards.
    eventually(taken_over, [lone], interval_s=0.5)
    placement = eventually(taken_over, majority, interval_s=0.5)
    sandbox.note("each side serves all shards")
    moved = sum(before != after for before, after in zip(cluster.placement, placement) if before != lone)
    check(moved == 0, f"{moved} shards were taken from the majority")
    since = time.monotonic()
    load.wait_for_calls(8)

    zones.repair()
    sandbox.note("repaired the network")
    eventually(cluster.healthy_placement, lone, interval_s=0.5)
    eventually(load.pause, standby, time.monotonic(), [lone], interval_s=0.5)
    sandbox.note(f"{lone} has rejoined the majority")
    load.wait_for_calls(8)
    lost = trial.verify(standby, is_synchronous=False, old_primary=primary)

    # If the majority had been evicted, its shards would have failed over to the lone node.
    trial.check_placement(placement)
    for call in load.calls:
        if call.node in majority and call.started_at >= since:
            check(call.outcome == "ok" and call not in lost, f"{call} failed or was lost in the majority")
    # The lone node can host shards again.
    cluster.outpost("move", "wallets/0", f"--to={lone}")


def run_patroni_scenario(sandbox, binaries, result):
    patroni = Patroni(sandbox)
    first = patroni.wait_for("/primary")
    trial = Trial(sandbox, binaries, patroni.url, first, result)

    second = patroni.wait_until_replicated()
    sandbox.note(f"switching over to {second.name}")
    with ThreadPoolExecutor(1) as threads:
        # The response only arrives some time after the promotion, which is where the pause starts.
        switchover = threads.submit(first.request, "/switchover", {"leader": first.name, "candidate": second.name})
        eventually(second.request, "/primary")
        trial.measure_pause(second)
        switchover.result()

    patroni.wait_until_replicated()
    second.kill()
    sandbox.note(f"killed {second.name}")
    third = patroni.wait_for("/primary")
    trial.measure_pause(third)
    trial.verify(third, is_synchronous=True)
    trial.check_placement(trial.cluster.placement)


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    built = Path(__file__).parents[2] / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
    parser.add_argument("patterns", nargs="*", metavar="SCENARIO", help="name or pattern, such as 'haproxy-*-sync'")
    parser.add_argument("--binaries", type=Path, default=built, help="directory that contains `wallets` and `outpost`")
    parser.add_argument("--jobs", type=int, default=1, help="number of scenarios to run in parallel")
    parser.add_argument("--keep", action="store_true", help="keep the logs of scenarios that pass")
    arguments = parser.parse_args()
    arguments.names = []
    for pattern in arguments.patterns or ["*"]:
        names = [pattern] if pattern == "patroni" else fnmatch.filter(SCENARIOS, pattern)
        if not names:
            parser.error(f"no scenario matches `{pattern}`; expected `patroni` or one of {', '.join(SCENARIOS)}")
        arguments.names += [name for name in names if name not in arguments.names]
    if "zone-split" in arguments.names and (os.geteuid() != 0 or not shutil.which("ip")):
        if arguments.patterns or os.environ.get("CI") == "true":
            parser.error("`zone-split` requires root and `ip`")
        print("SKIPPED: zone-split (requires root and `ip`)", file=sys.stderr)
        arguments.names.remove("zone-split")
    return arguments


def extend_path():
    """Adds the directories in which Debian installs the server programs to `PATH`."""
    versions = sorted(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: float(path.parent.name), reverse=True)
    path = os.pathsep.join([os.environ["PATH"], *map(str, versions), "/usr/sbin"])
    initdb = shutil.which("initdb", path=path) or sys.exit("error: `initdb` not found; install the PostgreSQL server")
    # Prefer the `psql` next to the server, because Debian's wrapper script is slow to start.
    os.environ["PATH"] = os.pathsep.join([str(Path(initdb).parent), path])


def main():
    arguments = parse_arguments()
    binaries = arguments.binaries.resolve()
    extend_path()
    # Let the running scenarios finish and clean up, because a frozen server would otherwise remain forever.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = create_directory(Path(tempfile.mkdtemp(prefix="failovers-")))
    template = create_template(directory / "template")

    def run_scenario(number, name):
        result, started_at = Result(name), time.monotonic()
        try:
            with Sandbox(directory / name, number) as sandbox:
                if name == "patroni":
                    run_patroni_scenario(sandbox, binaries, result)
                elif name == "zone-split":
                    run_zone_split_scenario(sandbox, binaries, template, result)
                else:
                    run_matrix_scenario(sandbox, binaries, template, result)
        except (Failure, OSError) as failure:
            result.failure = str(failure)
        verdict = f"FAILED: {result.failure}" if result.failure else "ok"
        print(f"{name} ({time.monotonic() - started_at:.0f} s): {verdict}", file=sys.stderr)
        if not result.failure and not arguments.keep:
            shutil.rmtree(directory / name)
        return result

    with ThreadPoolExecutor(arguments.jobs) as threads:
        results = list(threads.map(run_scenario, itertools.count(), arguments.names))
    print("| Scenario | Pause | Acknowledged calls | Lost | Result |\n|---|--:|--:|--:|---|")
    print("\n".join(result.row() for result in results))
    has_failed = any(result.failure for result in results)
    shutil.rmtree(template if has_failed or arguments.keep else directory)
    if directory.exists():
        print(f"logs are in {directory}", file=sys.stderr)
    sys.exit(1 if has_failed else 0)


if __name__ == "__main__":
    main()
