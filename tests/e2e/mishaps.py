"""Makes two everyday mistakes beside `outpost dev --watch`, in the project that the tutorial has left.

A copy of the project starts with the same data. Then a factory begins to fail. The cluster must answer each call meanwhile.
"""

import shutil
import sys
from contextlib import chdir, contextmanager
from pathlib import Path

from tutorial import Client, Terminal

GREETER = Path("src/greeter.rs")
SOURCE = GREETER.read_text()
GOOD = "Ok(GreeterServer::new(Greetings { counter }))"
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
        print("the copy runs beside the original")
    assert not any("ended by itself" in line for line in original.seen)


def break_factory(original):
    GREETER.write_text(SOURCE.replace(GOOD, BAD))
    original.expect("so the nodes go back to build 1")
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
