"""Follows the tutorial in the working directory, block by block. tests/e2e/outside.sh prepares the tool.

In a `console` block, `$ ` begins a command, `> ` a line that is typed into the first terminal, and `^C` ends that terminal's
program. Each other line must appear in the output. A `diff` edits a file, and a block that begins with a path creates one.

While the cluster runs, a client counts. No call may fail before the crash, and no answered one may be lost in it.
"""

import json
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
# The seconds that the first build may take.
LIMIT = 1800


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
            assert "has failed" not in line and "build failed" not in line, line
        raise AssertionError(f"the program has ended without `{text}`")

    def type(self, line):
        print(line, file=self.process.stdin, flush=True)

    def end(self):
        if self.process.poll() is None:
            os.killpg(self.process.pid, signal.SIGINT)
        return self.process.wait(timeout=60)


class Client(threading.Thread):
    """Adds to one counter, with a new connection for each call."""

    def __init__(self):
        super().__init__(daemon=True)
        self.before = self.call("Get")
        self.answered = 0
        self.failures = []
        self.is_wanted = True
        self.start()

    @staticmethod
    def call(method):
        url = f"http://127.0.0.1:7000/app.v1.Counter/{method}"
        request = urllib.request.Request(url, b'{"name": "load"}', {"content-type": "application/json"})
        return json.load(urllib.request.urlopen(request, timeout=60)).get("value", 0)

    def run(self):
        while self.is_wanted:
            try:
                self.call("Add")
                self.answered += 1
            except OSError as error:
                self.failures.append(error)
            time.sleep(0.02)

    def finish(self):
        self.is_wanted = False
        self.join()
        count = self.call("Get") - self.before
        print(f"{self.answered} calls were answered, {len(self.failures)} failed, and the count is {count}")
        assert self.answered <= count <= self.answered + len(self.failures)


class Reader:
    """Does what the page says."""

    def __init__(self):
        self.terminal = None
        self.client = None
        self.edited = None

    def console(self, block):
        output = None
        for line in block.splitlines():
            print(line, flush=True)
            if line.startswith("$ "):
                output = self.command(line[2:])
            elif line.startswith("> "):
                self.type(line[2:])
            elif line == "^C":
                assert self.terminal.end() == 0
            elif output is None:
                self.wait_for(line)
            else:
                assert line in output, output

    def command(self, command):
        """Returns the output, unless the command goes on in the first terminal."""
        if command.startswith(SERVERS):
            self.terminal = Terminal(command)
            return None
        if command.startswith("cd "):
            os.chdir(command[3:])
            return ""
        ran = subprocess.run(["bash", "-c", command], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=LIMIT)
        assert ran.returncode == 0, ran.stdout
        assert "Compiling outpost-rs" not in ran.stdout, f"Outpost was built again:\n{ran.stdout}"
        return ran.stdout

    def type(self, line):
        if line == "q":
            self.client.finish()
        else:
            assert self.client.answered > 0 and not self.client.failures, self.client.failures
        self.terminal.type(line)

    def wait_for(self, line):
        self.terminal.expect(line)
        if line.startswith("build 1 "):
            self.client = Client()
        if line.startswith("build 2 "):
            print(f"the edit was served by all nodes after {time.monotonic() - self.edited:.1f} s")
        if line == "stopping all":
            assert self.terminal.process.wait(timeout=60) == 0

    def diff(self, block):
        head, *lines = block.splitlines(keepends=True)
        file = Path(head.removeprefix("--- ").strip())
        before = "".join(line[1:] for line in lines if line[0] != "+")
        after = "".join(line[1:] for line in lines if line[0] != "-")
        assert file.read_text().count(before) == 1, f"{file} does not have this once:\n{before}"
        file.write_text(file.read_text().replace(before, after))
        self.edited = time.monotonic()

    def rust(self, block):
        Path(block.splitlines()[0].removeprefix("// ")).write_text(block)


if __name__ == "__main__":
    reader = Reader()
    try:
        for kind, block in BLOCK.findall(Path(sys.argv[1]).read_text()):
            getattr(reader, kind)(block)
    except BaseException:
        if reader.terminal:
            print("the first terminal:\n" + "".join(reader.terminal.seen[-150:]), file=sys.stderr)
            reader.terminal.end()
        raise
