"""Checks that `outpost dev --watch` tolerates two common mistakes. Runs in the project created by the tutorial.

The first mistake is running a copy of the project, including its store. The second is an edit that makes a
factory fail. No calls may fail in either case.
"""

import shutil
import sys
from contextlib import chdir, contextmanager
from pathlib import Path

from tutorial import Client, Terminal

GREETER = Path("src/greeter.rs")
SOURCE = GREETER.read_text()
GOOD = "Ok(Greeter { counter })"
BAD = 'Err("no greeting today".into())'


@contextmanager
def cluster():
    terminal = Terminal("outpost dev --watch")
    try:
        terminal.expect("build 1 is ready on 3 nodes")
        yield terminal
    except BaseException:
        print("".join(terminal.seen[-150:]), file=sys.stderr)
        raise
    finally:
        terminal.end()


def start_copy(original):
    with chdir("../copy"), cluster():
        print("the copy runs alongside the original")
    assert not any("exited unexpectedly" in line for line in original.seen)


def break_factory(original):
    GREETER.write_text(SOURCE.replace(GOOD, BAD))
    original.expect("rolling back to build 1")
    original.expect("build 1 is ready on 3 nodes")
    print("the build with the failing factory was rolled back")


shutil.copytree(".", "../copy")
with cluster() as original:
    client = Client()
    start_copy(original)
    break_factory(original)
    client.finish()
    assert not client.failures, client.failures
GREETER.write_text(SOURCE)
