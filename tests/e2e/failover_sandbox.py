"""Manages the processes, files and addresses of one failover scenario."""

import collections
import contextlib
import os
import pwd
import signal
import subprocess
import time
from pathlib import Path

TIMEOUT_S = 60


class Failure(Exception):
    """A check failed, or a step timed out."""


def check(condition, problem):
    if not condition:
        raise Failure(problem)


def eventually(function, *arguments, timeout_s=TIMEOUT_S, interval_s=0.2):
    """Calls `function` until it no longer raises `Failure`, and returns its result."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            return function(*arguments)
        except Failure as failure:
            if time.monotonic() > deadline:
                raise Failure(f"after {timeout_s} s: {failure}") from None
        time.sleep(interval_s)


def unprivileged():
    """Returns the `subprocess` options for PostgreSQL, PgBouncer and Patroni, which refuse to run as root."""
    if os.geteuid() != 0:
        return {}
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}


def create_directory(path):
    """Creates a directory that unprivileged processes can write to."""
    path.mkdir(exist_ok=True)
    owner = unprivileged()
    os.chown(path, owner.get("user", -1), owner.get("group", -1))
    return path


def run(*command, **options):
    """Runs a command to completion and returns its output."""
    command = [str(word) for word in command]
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, cwd="/", **options)
    except subprocess.TimeoutExpired:
        raise Failure(f"`{' '.join(command)}` timed out") from None
    check(result.returncode == 0, f"`{' '.join(command)}` failed: {result.stderr.strip() or result.stdout[:2000]}")
    return result.stdout


def signal_tree(pid, number):
    """Sends a signal to a process and all of its descendants.

    Signaling the process group is not enough, because every PostgreSQL backend starts its own session.
    """
    with contextlib.suppress(ProcessLookupError):
        # Stop the parent first, so that it cannot fork or react while its children are being signaled.
        os.kill(pid, signal.SIGSTOP)
    children = collections.defaultdict(list)
    for entry in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError):
            parent = Path(f"/proc/{entry}/stat").read_bytes().rpartition(b")")[2].split()[1]
            children[int(parent)].append(int(entry))
    tree = [pid]
    for member in tree:
        tree += children[member]
    for member in reversed(tree):
        with contextlib.suppress(ProcessLookupError):
            os.kill(member, number)


class Sandbox(contextlib.ExitStack):
    """A directory and a range of loopback addresses. Exiting the context kills every process that was started in it."""

    def __init__(self, directory, number):
        super().__init__()
        self.directory = create_directory(directory)
        self._network = f"127.{1 + os.getpid() % 250}.{number}"
        self._hosts = 0

    def new_host(self):
        """Returns an unused loopback address, which lets scenarios use the same ports concurrently."""
        self._hosts += 1
        return f"{self._network}.{self._hosts}"

    def write(self, name, text):
        path = self.directory / name
        path.write_text(text)
        path.chmod(0o644)
        return path

    def start(self, name, *command, **options):
        """Starts a process that logs to NAME.log."""
        # If a frozen server shared our process group, the kernel would wake it up as soon as the group was orphaned.
        options["start_new_session"] = True
        with open(self.directory / f"{name}.log", "a") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.directory, **options)
        self.callback(kill, process)
        return process

    def note(self, text):
        """Records a step with a timestamp that can be compared to those in the node logs."""
        now = time.time()
        with open(self.directory / "steps.log", "a") as log:
            print(f"{time.strftime('%FT%T', time.gmtime(now))}.{int(now % 1 * 1000):03}Z {text}", file=log)


class Zone:
    """A network namespace. It stands in for the sandbox of the servers and nodes that run in it."""

    def __init__(self, sandbox, namespace, addresses):
        self._sandbox, self._namespace, self._addresses = sandbox, namespace, addresses
        self.directory, self.callback = sandbox.directory, sandbox.callback

    def new_host(self):
        host = next(self._addresses)
        run("ip", "-n", self._namespace, "address", "add", f"{host}/24", "dev", "eth0")
        return host

    def start(self, name, *command, user=0, group=0, extra_groups=None, **options):
        # Entering a namespace requires root, so `nsenter` has to drop the privileges.
        enter = ["nsenter", f"--net=/run/netns/{self._namespace}", f"--setuid={user}", f"--setgid={group}"]
        return self._sandbox.start(name, *enter, *command, **options)


class Zones:
    """Two zones on a bridge, which can be cut off from each other. The test can always reach both. Requires root."""

    def __init__(self, sandbox):
        prefix = f"failover-{os.getpid()}"
        # This range is reserved for network tests (RFC 2544).
        addresses = (f"198.18.{os.getpid() % 256}.{host}" for host in range(1, 255))
        self._hub = self._add_namespace(sandbox, f"{prefix}-hub")
        self._ip("link add name hub up type bridge")

        # Interface names are limited to 15 bytes. Deleting the hub also deletes this interface.
        own = f"zones-{os.getpid()}"
        self._connect("test", os.getpid(), own)
        run("ip", "address", "add", f"{next(addresses)}/24", "dev", own)
        run("ip", "link", "set", own, "up")

        zones = []
        for name in ("minority", "majority"):
            namespace = self._add_namespace(sandbox, f"{prefix}-{name}")
            self._connect(name, namespace, "eth0")
            for interface in ("lo", "eth0"):
                run("ip", "-n", namespace, "link", "set", interface, "up")
            zones.append(Zone(sandbox, namespace, addresses))
        self.minority, self.majority = zones

    def split(self):
        self._set_isolated("on")

    def repair(self):
        self._set_isolated("off")

    def _set_isolated(self, value):
        # A bridge silently drops the packets between two isolated ports.
        for port in ("minority", "majority"):
            self._ip(f"link set {port} type bridge_slave isolated {value}")

    def _connect(self, port, namespace, interface):
        self._ip(f"link add name {port} master hub up type veth peer name {interface} netns {namespace}")

    def _ip(self, command):
        run("ip", "-n", self._hub, *command.split())

    @staticmethod
    def _add_namespace(sandbox, name):
        run("ip", "netns", "add", name)
        sandbox.callback(run, "ip", "netns", "delete", name)
        return name


def kill(process):
    if process.poll() is None:
        signal_tree(process.pid, signal.SIGKILL)
        process.wait()
