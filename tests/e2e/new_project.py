"""Uses the project that `outpost new` has created in the current directory. Run by tests/e2e/outside.sh.

First makes two common mistakes under `outpost dev --watch`: running a copy of the project, and an edit that makes a
factory fail. No request may fail in either case. Then replaces the program with the example in the README.
"""

import re
import shutil
import sys
import urllib.request
from contextlib import chdir, contextmanager
from pathlib import Path

from tutorial import Client, Terminal

README = Path(__file__).parents[2] / "README.md"
SITE = Path("src/site.rs")
GOOD = "Ok(router.with_state(site))"
BAD = f'"closed".parse::<u8>()?; {GOOD}'


@contextmanager
def cluster(variables=""):
    terminal = Terminal(f"env {variables} outpost dev --watch")
    try:
        terminal.expect("build 1 is ready on 3 nodes")
        yield terminal
    except BaseException:
        print("".join(terminal.seen[-150:]), file=sys.stderr)
        raise
    finally:
        terminal.end()


def start_copy(original):
    # The project is built without the `otlp` feature, so an endpoint should only cause a warning.
    with chdir("../copy"), cluster("OTEL_EXPORTER_OTLP_ENDPOINT=http://localhost:4317") as copy:
        print("the copy runs alongside the original")
    assert any("enable the `otlp` feature" in line for line in copy.seen), copy.seen
    assert not any("exited unexpectedly" in line for line in original.seen)


def break_factory(original):
    SITE.write_text(SITE.read_text().replace(GOOD, BAD))
    original.expect("rolling back to build 1")
    original.expect("build 1 is ready on 3 nodes")
    print("the build with the failing factory was rolled back")


def database_url(terminal):
    """Returns the URL of the database that `outpost dev` has started."""
    return re.search(r"postgres(ql)?://\S+", "".join(terminal.seen))[0]


def make_mistakes():
    shutil.copytree(".", "../copy")
    with cluster() as original:
        client = Client(database_url(original))
        start_copy(original)
        break_factory(original)
        client.finish()
        assert not client.failures, client.failures


def run_readme_example():
    shutil.rmtree(".outpost-dev")
    Path("src/main.rs").write_text(re.search(r"```rust.*?\n(.*?)```", README.read_text(), re.DOTALL)[1])
    with cluster():
        page = Terminal("curl --silent --no-buffer --max-time 30 'localhost:7000/?outpost-live=open'")
        page.expect("Coffees served: 0")
        urllib.request.urlopen("http://127.0.0.1:7000/", data=b"").read()
        page.expect("Coffees served: 1")
        page.end()
    print("the README's example served an order")


make_mistakes()
run_readme_example()
