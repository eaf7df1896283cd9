"""Executes a guide's code blocks in the current directory. Run by tests/e2e/outside.sh, which installs the CLI.

In a `console` block, a line starting with `$ ` is a command, a line starting with `> ` is typed into the first
terminal, and `^C` interrupts that terminal. Any other line must appear in the output. A command must succeed unless its
expected output starts with `error:`, and `curl -N` is interrupted before the next command. A `diff` block edits a file,
and a `rust`, `proto` or `sql` block creates the file named on its first line. An `sh` block needs Docker or Kubernetes, so only
its syntax is checked.

While the tutorial's cluster is running, a background client places orders. None may fail before a node is killed, and
every order that was acknowledged must be served.
"""

import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.request
from pathlib import Path

BLOCK = re.compile(r"^```(\w+).*?\n(.*?)^```", re.DOTALL | re.MULTILINE)
SERVERS = ("cargo run", "outpost dev")
# Timeout in seconds, which has to allow for the first build.
LIMIT = 1800
# Matches the lines that `outpost dev` prints when a build fails to compile or to start.
BUILD_FAILURE = re.compile(r"build (\d+ )?failed|but module .* failed to start")
# Maximum number of lines that `outpost dev --watch` may print for a successful rebuild, including node logs.
MAX_REBUILD_LINES = 5
# Matches Cargo's warnings about the patches with which `outside.sh` provides the packaged crates.
UNUSED_PATCH = re.compile(r"^(warning: patch `|help: Check that the patched).*\n( {6}\S.*\n)*", re.MULTILINE)


class Terminal:
    """Runs a command in the background."""

    def __init__(self, command):
        pipes = dict(stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self.process = subprocess.Popen(["bash", "-c", f"exec {command}"], text=True, start_new_session=True, **pipes)
        self.lines = queue.Queue()
        self.seen = []
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        for line in self.process.stdout:
            self.seen.append(line)
            self.lines.put(line)
        self.lines.put(None)

    def expect(self, text):
        while (line := self.lines.get(timeout=LIMIT)) is not None:
            if text in line:
                return
            assert not BUILD_FAILURE.search(line), line
        raise AssertionError(f"the program exited without printing `{text}`")

    def type(self, line):
        print(line, file=self.process.stdin, flush=True)

    def end(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)
        return self.process.wait(timeout=60)


class Client(threading.Thread):
    """Repeatedly orders tea at the café, using a new connection for each request."""

    def __init__(self, database_url):
        super().__init__(daemon=True)
        self.database_url = database_url
        [self.last_earlier_id] = self.query("SELECT coalesce(max(id), 0) FROM orders")
        self.succeeded = 0
        self.failures = []
        self.is_running = True
        self.start()

    def query(self, statement):
        command = ["psql", "--no-align", "--tuples-only", "--command", statement, self.database_url]
        return [int(number) for number in subprocess.check_output(command, text=True).split("|")]

    def run(self):
        while self.is_running:
            try:
                urllib.request.urlopen("http://127.0.0.1:7000/", data=b"drink=Tea", timeout=60).read()
                self.succeeded += 1
            except OSError as error:
                self.failures.append(error)
            time.sleep(0.05)

    def finish(self):
        self.is_running = False
        self.join()
        deadline = time.monotonic() + 60
        while True:
            orders, served = self.query(f"SELECT count(*), count(served_by) FROM orders WHERE id > {self.last_earlier_id}")
            if served == orders:
                break
            assert time.monotonic() < deadline, f"only {served} of {orders} orders were served"
            time.sleep(0.2)
        print(f"{self.succeeded} orders succeeded, {len(self.failures)} failed, and {served} were served")
        assert self.succeeded <= served <= self.succeeded + len(self.failures)


class Reader:
    """Follows the tutorial's instructions."""

    def __init__(self):
        self.terminal = None
        self.client = None
        self.edited = None
        self.lines_before_edit = 0

    def console(self, block):
        output = None
        stream = None
        lines = block.splitlines()
        for line, following in zip(lines, lines[1:] + [""]):
            print(line, flush=True)
            if stream and line.startswith("$ "):
                stream.end()
                stream = None
            if line.startswith("$ curl -N"):
                stream = Terminal(f"{line[2:]} --silent --show-error --max-time 30")
            elif line.startswith("$ "):
                output = self.command(line[2:], must_fail=following.startswith("error:"))
            elif line.startswith("> "):
                self.type(line[2:])
            elif line == "^C":
                # Only Outpost stops gracefully.
                assert self.terminal.end() == (0 if "outpost-rs" in Path("Cargo.toml").read_text() else -signal.SIGINT)
            elif stream:
                stream.expect(line)
            elif output is None:
                self.wait_for(line)
            else:
                assert line in output, output
        if stream:
            stream.end()

    def command(self, command, must_fail):
        """Runs a command and returns its output, or None if it keeps running in the first terminal."""
        if command.startswith(SERVERS):
            self.terminal = Terminal(command)
            return None
        if command.startswith("cd "):
            os.chdir(command[3:])
            return ""
        result = subprocess.run(["bash", "-c", command], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=LIMIT)
        assert (result.returncode != 0) == must_fail, result.stdout
        assert "Compiling outpost-rs" not in result.stdout, f"Outpost was rebuilt:\n{result.stdout}"
        return result.stdout

    def type(self, line):
        if line == "q":
            self.client.finish()
        else:
            assert self.client.succeeded > 0 and not self.client.failures, self.client.failures
        self.terminal.type(line)

    def wait_for(self, line):
        self.terminal.expect(line)
        if "build 1 is ready" in line:
            self.client = Client(os.environ["DATABASE_URL"])
        if "build 2 is ready" in line:
            print(f"the edit was live on all nodes after {time.monotonic() - self.edited:.1f} s")
            self.check_rebuild_output(line)
        if "stopping all" in line:
            assert self.terminal.process.wait(timeout=60) == 0

    def check_rebuild_output(self, last_line):
        """Checks how many lines were printed from the last edit up to and including `last_line`."""
        output = "".join(self.terminal.seen[self.lines_before_edit :])
        lines = UNUSED_PATCH.sub("", output).splitlines(keepends=True)
        count = next(index for index, line in enumerate(lines, 1) if last_line in line)
        assert count <= MAX_REBUILD_LINES, f"the rebuild printed {count} lines:\n{''.join(lines[:count])}"

    def diff(self, block):
        head, *lines = block.splitlines(keepends=True)
        file = Path(head.removeprefix("--- ").strip())
        before = "".join(line[1:] for line in lines if line[0] != "+")
        after = "".join(line[1:] for line in lines if line[0] != "-")
        assert file.read_text().count(before) == 1, f"expected exactly one match in {file} for:\n{before}"
        self.lines_before_edit = len(self.terminal.seen) if self.terminal else 0
        file.write_text(file.read_text().replace(before, after))
        self.edited = time.monotonic()

    def rust(self, block):
        Path(block.splitlines()[0].removeprefix("// ")).write_text(block)

    proto = rust

    def sql(self, block):
        Path(block.splitlines()[0].removeprefix("-- ")).write_text(block)

    def sh(self, block):
        subprocess.run(["bash", "-n"], input=block, text=True, check=True)


if __name__ == "__main__":
    # A shell ignores SIGINT in its background jobs, and the terminals would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    reader = Reader()
    try:
        for kind, block in BLOCK.findall(Path(sys.argv[1]).read_text()):
            getattr(reader, kind)(block)
        if reader.terminal:
            assert reader.terminal.end() == 0
    except BaseException:
        if reader.terminal:
            print("output of the first terminal:\n" + "".join(reader.terminal.seen[-150:]), file=sys.stderr)
            reader.terminal.end()
        raise
