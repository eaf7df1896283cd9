"""Runs replicated PostgreSQL servers, and the routes that lead clients to the current primary."""

import contextlib
import http.server
import json
import signal
import subprocess
import threading
import urllib.request

from failover_sandbox import Failure, check, eventually, kill, run, signal_tree, unprivileged

PORT = 15432
HTTP_PORT = 18008
# The nodes use an ordinary role, as they would in production.
SETUP = ["CREATE ROLE wallets LOGIN", "CREATE DATABASE wallets OWNER wallets"]
SETTINGS = {
    "fsync": "off",
    "shared_buffers": "16MB",
    "wal_keep_size": "64MB",
    "unix_socket_directories": "",
    # Otherwise, a killed server would leave files in /dev/shm.
    "dynamic_shared_memory_type": "mmap",
}


def store_url(*hosts):
    return f"postgres://wallets@{','.join(f'{host}:{PORT}' for host in hosts)}/wallets?sslmode=disable"


def psql(host, database="wallets", user="postgres"):
    return ["psql", "-XAtq", "-v", "ON_ERROR_STOP=1", f"postgres://{user}@{host}:{PORT}/{database}?connect_timeout=5"]


def create_template(directory):
    """Initializes the data directory that each primary and standby starts from."""
    run("initdb", "-D", directory, "-U", "postgres", "-A", "trust", "--no-sync", "--wal-segsize=1", **unprivileged())
    run("postgres", "--single", "-F", "-D", directory, "postgres", input="\n".join(SETUP) + "\n", **unprivileged())
    # By default, only loopback addresses are allowed, which excludes the zones.
    with open(directory / "pg_hba.conf", "a") as file:
        file.write("host all all samenet trust\nhost replication all samenet trust\n")
    return directory


class Server:
    """A PostgreSQL server with its own address and data directory."""

    def __init__(self, sandbox, name):
        self.name, self.host, self.data = name, sandbox.new_host(), sandbox.directory / name
        self.process = None
        sandbox.callback(self._remove_shared_memory)

    def sql(self, statement):
        return run(*psql(self.host), "-c", statement).strip()

    def expect(self, query, expected):
        found = self.sql(query)
        check(found == expected, f"expected `{query}` to return {expected!r} on {self.name}, but got {found!r}")

    def kill(self):
        kill(self.process)

    def _remove_shared_memory(self):
        """Removes the System V segment that a killed server leaves behind."""
        with contextlib.suppress(OSError, IndexError, Failure):
            run("ipcrm", "-m", (self.data / "postmaster.pid").read_text().splitlines()[6].split()[1])


class Postgres(Server):
    """A server that is promoted by the test itself."""

    def __init__(self, sandbox, name, template, primary=None):
        super().__init__(sandbox, name)
        run("cp", "-a", template, self.data)
        settings = SETTINGS | {"listen_addresses": self.host, "port": PORT}
        if primary:
            (self.data / "standby.signal").touch()
            settings["primary_conninfo"] = f"host={primary.host} port={PORT} user=postgres"
        with open(self.data / "postgresql.conf", "a") as file:
            file.writelines(f"{key} = '{value}'\n" for key, value in settings.items())
        self.process = sandbox.start(name, "postgres", "-D", self.data, **unprivileged())
        eventually(self.sql, "SELECT 1", interval_s=0.05)

    def configure(self, key, value):
        self.sql(f"ALTER SYSTEM SET {key} = '{value}'")
        self.sql("SELECT pg_reload_conf()")

    def catch_up_with(self, primary):
        position = primary.sql("SELECT pg_current_wal_lsn()")
        eventually(self.expect, f"SELECT pg_last_wal_replay_lsn() >= '{position}'", "t", interval_s=0.02)

    def stop_replicating(self):
        self.configure("primary_conninfo", "")
        eventually(self.expect, "SELECT count(*) FROM pg_stat_wal_receiver", "0", interval_s=0.02)

    def promote(self):
        self.expect("SELECT pg_promote()", "t")

    def freeze(self):
        signal_tree(self.process.pid, signal.SIGSTOP)

    def thaw(self):
        signal_tree(self.process.pid, signal.SIGCONT)

    @contextlib.contextmanager
    def lock_wallet(self, owner):
        """Blocks commits to a wallet until the context exits."""
        with subprocess.Popen(psql(self.host), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
            lock = f"SELECT FROM outpost.outpost_entities WHERE key = '{owner}' FOR UPDATE"
            session.stdin.write(f"BEGIN; SET LOCAL lock_timeout = '10s'; SELECT count(*) FROM ({lock}) AS locked;\n")
            session.stdin.flush()
            check(session.stdout.readline() == "1\n", f"failed to lock wallet {owner}")
            yield


class HostList:
    """A URL that lists both servers, leaving it to the nodes to find the primary."""

    def __init__(self, *servers):
        self.url = store_url(*(server.host for server in servers))

    def point_to(self, server):
        pass


def start_haproxy(sandbox, servers, server_options=""):
    """Starts an HAProxy that routes to the servers whose `/primary` endpoint returns 200. Returns its address."""
    host = sandbox.new_host()
    lines = [
        "global",
        "  maxconn 100",
        "defaults",
        "  mode tcp",
        "  retries 2",
        "  timeout client 30m",
        "  timeout connect 4s",
        "  timeout server 30m",
        "  timeout check 5s",
        "listen primary",
        f"  bind {host}:{PORT}",
        "  option httpchk GET /primary",
        "  http-check expect status 200",
        *(f"  server {it.name} {it.host}:{PORT} check port {HTTP_PORT} {server_options}" for it in servers),
    ]
    sandbox.start("haproxy", "haproxy", "-db", "-f", sandbox.write("haproxy.cfg", "\n".join(lines) + "\n"))

    # HAProxy considers every server healthy until its first check.
    def check_standbys_are_down():
        down = (sandbox.directory / "haproxy.log").read_text().count(" is DOWN")
        check(down >= len(servers) - 1, "HAProxy is still routing to a standby")

    eventually(check_standbys_are_down)
    return host


class HaProxy:
    """HAProxy with the default check intervals. Established sessions stay on a server after it is marked as down."""

    def __init__(self, sandbox, primary, standby):
        self._primary = primary
        for server in (primary, standby):
            self._serve_health_checks(sandbox, server)
        self.url = store_url(start_haproxy(sandbox, [primary, standby]))

    def point_to(self, server):
        self._primary = server

    def _serve_health_checks(self, sandbox, server):
        """Stands in for a failover manager, since a former primary that is still running claims to be the primary."""
        route = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self):
                with contextlib.suppress(ConnectionError):
                    self.send_response_only(200 if route._primary is server else 503)
                    self.end_headers()

        listener = sandbox.enter_context(http.server.HTTPServer((server.host, HTTP_PORT), Handler))
        threading.Thread(target=listener.serve_forever, args=[0.1], daemon=True).start()
        sandbox.callback(listener.shutdown)


class PgBouncer:
    """PgBouncer in transaction mode, with the default timeouts."""

    def __init__(self, sandbox, primary):
        self._sandbox, self._host = sandbox, sandbox.new_host()
        self.url = store_url(self._host)
        sandbox.write("users.txt", '"wallets" ""\n"postgres" ""\n')
        sandbox.start("pgbouncer", "pgbouncer", self._write_config(primary), **unprivileged())
        eventually(run, *psql(self._host, user="wallets"), "-c", "SELECT 1")

    def point_to(self, server):
        self._write_config(server)
        run(*psql(self._host, database="pgbouncer"), "-c", "RELOAD")

    def _write_config(self, server):
        lines = [
            "[databases]",
            f"wallets = host={server.host} port={PORT}",
            "[pgbouncer]",
            f"listen_addr = {self._host}",
            f"listen_port = {PORT}",
            "unix_socket_dir =",
            "pool_mode = transaction",
            "auth_type = trust",
            "auth_file = users.txt",
            "admin_users = postgres",
        ]
        return self._sandbox.write("pgbouncer.ini", "\n".join(lines) + "\n")


class PatroniMember(Server):
    """A server that is managed by Patroni."""

    def __init__(self, sandbox, name, etcd):
        super().__init__(sandbox, name)
        address, api = f"{self.host}:{PORT}", f"{self.host}:{HTTP_PORT}"
        config = {
            "scope": "wallets",
            "name": name,
            "etcd3": {"host": etcd},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {
                # This is the shortest `ttl` that Patroni accepts. It determines how soon a dead leader is replaced.
                "dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": True},
                "initdb": ["no-sync", {"wal-segsize": "1"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "data_dir": str(self.data),
                "pgpass": f"{self.data}.pgpass",
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "pg_hba": ["host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"],
                "parameters": SETTINGS,
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
            },
            "watchdog": {"mode": "off"},
        }
        # JSON is valid YAML.
        config_file = sandbox.write(f"{name}.yml", json.dumps(config))
        self.process = sandbox.start(name, "patroni", config_file, **unprivileged())
        sandbox.callback(self.kill)

    def kill(self):
        """Kills both Patroni and PostgreSQL, as if the machine had failed."""
        if self.process.returncode is not None:
            return
        super().kill()
        # Patroni detaches the server from its own process tree.
        with contextlib.suppress(FileNotFoundError):
            signal_tree(int((self.data / "postmaster.pid").read_text().split()[0]), signal.SIGKILL)

    def request(self, path, body=None):
        """Calls Patroni's REST API."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            opener.open(f"http://{self.host}:{HTTP_PORT}{path}", body and json.dumps(body).encode(), 30).close()
        except OSError as error:
            raise Failure(f"request for {path} to {self.name} failed: {error}") from None


class Patroni:
    """Three Patroni members in synchronous mode, behind the HAProxy configuration that Patroni ships as an example."""

    def __init__(self, sandbox):
        host = sandbox.new_host()
        clients, peers = f"http://{host}:12379", f"http://{host}:12380"
        sandbox.start(
            "etcd",
            "etcd",
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            f"--listen-peer-urls={peers}",
            f"--initial-advertise-peer-urls={peers}",
            f"--initial-cluster=default={peers}",
        )
        self.members = [PatroniMember(sandbox, f"patroni-{number}", f"{host}:12379") for number in (1, 2, 3)]
        leader = self.wait_for("/primary")
        for statement in SETUP:
            run(*psql(leader.host, database="postgres"), "-c", statement)
        self.wait_until_replicated()
        options = "inter 3s fall 3 rise 2 on-marked-down shutdown-sessions"
        self.url = store_url(start_haproxy(sandbox, self.members, options))

    def wait_for(self, path):
        """Returns the member whose health check at `path` succeeds."""

        def find():
            for member in self.members:
                with contextlib.suppress(Failure):
                    member.request(path)
                    return member
            raise Failure(f"no Patroni member passes the {path} check")

        return eventually(find)

    def wait_until_replicated(self):
        """Waits until both standbys are streaming, and returns the synchronous one."""
        streaming = "pg_stat_replication WHERE state = 'streaming'"
        states = f"SELECT string_agg(sync_state, ' ' ORDER BY sync_state) FROM {streaming}"
        eventually(self.wait_for("/primary").expect, states, "async sync")
        return self.wait_for("/synchronous")
