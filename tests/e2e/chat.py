"""Uses the chat example in Chromium, on a desktop and a phone. Answers stream through a move, an upgrade and a crash.

    .ci/slow browser/chat
    python tests/e2e/chat.py --pictures docs/pictures    # Also update the screenshot in the example's README
"""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pexpect
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
BUILT = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
PORT = 27700
SITE = f"http://127.0.0.1:{PORT}"
LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)

# Records every text that the latest answer has had.
RECORD_ANSWERS = """() => {
  window.seen = [];
  const record = () => {
    const text = [...document.querySelectorAll(".answer .text")].at(-1).textContent;
    if (text !== seen.at(-1)) seen.push(text);
  };
  new MutationObserver(record).observe(document.body, { subtree: true, characterData: true, childList: true });
}"""


def step(text):
    print(text, flush=True)


class Cluster:
    """Three nodes behind the load balancer of `outpost dev`."""

    def __init__(self, stack):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.environ["OUTPOST_CONTEXTS"] = f"{directory}/contexts.toml"
        os.chdir(directory)
        self.program = Path(shutil.copy(BUILT / "chat", directory))
        settings = ["--set=node.stop_timeout=60s", f"--set=resources.attachments.url=file://{directory}/attachments"]
        command = ["dev", f"--base-port={PORT}", *settings, "--", str(self.program)]
        self.dev = pexpect.spawn(str(BUILT / "outpost"), command, encoding="utf-8", timeout=LIMIT_S)
        stack.enter_context(contextlib.closing(self.dev))
        self.dev.expect("ready on 3 nodes")

    def run(self, *words):
        return subprocess.check_output([BUILT / "outpost", *words], text=True)

    def running_answer(self):
        """Returns the ID of the job that is writing an answer."""
        [job] = json.loads(self.run("job", "list", "--state=running", "--method=Model/answer", "-o", "json"))["jobs"]
        return job["id"]

    def nodes_of(self, job):
        """Returns the node of each of a job's attempts."""
        return [attempt["node"] for attempt in json.loads(self.run("job", "get", job, "-o", "json"))["attempts"]]

    def release(self, old, new):
        """Replaces the program with one that has another text, which saves building it twice."""
        program = self.program.read_bytes()
        assert old in program and len(old) == len(new)
        self.program.unlink()
        self.program.write_bytes(program.replace(old, new))
        self.program.chmod(0o755)

    def restart(self, node):
        self.dev.sendline(f"r {node}")
        self.dev.expect(f"{node} is ready")

    def kill(self, node):
        self.dev.sendline(f"k {node}")
        self.dev.expect(f"{node} is down")


def check_fits(page):
    for element in ["html", "main", "#history"]:
        overflow = page.locator(element).evaluate_all("all => all.some(it => it.scrollWidth > it.clientWidth)")
        assert not overflow, f"`{element}` is wider than the screen at {page.url}"


def answer(page):
    return page.locator(".answer").last


def ask(page, text):
    count = page.locator(".question").count()
    page.get_by_label("Message").fill(text)
    page.get_by_role("button", name="Send").click()
    expect(page.locator(".question")).to_have_count(count + 1)
    expect(page.get_by_label("Message")).to_have_value("")


def expect_answer(pages, text):
    for page in pages:
        expect(answer(page).locator(".text")).to_contain_text(text)
        expect(answer(page)).to_have_attribute("aria-busy", "false")


def create_team(page, team, name):
    page.goto(SITE)
    page.get_by_label("Team name").fill(team)
    page.get_by_label("Your name").fill(name)
    page.get_by_role("button", name="Create team").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text(name)


def share(ada, bob):
    step("a link brings a teammate into a session")
    create_team(ada, "Acme", "Ada")
    ask(ada, "What can you do for our launch?")
    expect_answer([ada], "see the README")
    ada.get_by_role("button", name="Share").click()
    bob.goto(ada.get_by_label("Link").text_content())
    ada.get_by_role("button", name="Done").click()
    check_fits(bob)
    bob.get_by_label("Your name").fill("Bob")
    bob.get_by_role("button", name="Join").click()
    for page in [ada, bob]:
        expect(page.get_by_label("Viewers").get_by_role("listitem")).to_have_count(2)

    step("another team cannot open it")
    eve = ada.context.browser.new_page()
    create_team(eve, "Globex", "Eve")
    assert eve.goto(ada.url).status == 404
    eve.close()


def use_tools(ada, bob, pictures):
    step("a tool call waits for anyone's approval")
    ask(bob, "Remember that we launch on Thursday at 9:00")
    expect(ada.get_by_role("button", name="Approve")).to_be_visible()
    check_fits(bob)
    if pictures:
        ada.screenshot(path=pictures / "chat.png")
    ada.get_by_role("button", name="Approve").click()
    expect_answer([ada, bob], "The note was saved.")
    ask(ada, "Remember that Bob pays for lunch")
    bob.get_by_role("button", name="Deny").click()
    expect_answer([ada, bob], "denied")
    ask(ada, "What is in our notes?")
    bob.get_by_role("button", name="Approve").click()
    expect_answer([ada, bob], '["we launch on Thursday at 9:00"]')


def attach(ada, bob):
    step("an attachment reaches the model, and is downloaded rather than opened")
    script = b"<script>throw new Error('this must not run')</script>"
    bob.get_by_label("Attachment").set_input_files({"name": "plän.html", "mimeType": "text/html", "buffer": script})
    ask(bob, "What does this say?")
    expect_answer([ada, bob], script.decode())
    expect(bob.get_by_label("Attachment")).to_have_value("")
    check_fits(bob)
    with ada.expect_download() as download:
        ada.get_by_role("link", name="plän.html").click()
    assert download.value.suggested_filename == "plän.html"
    assert download.value.path().read_bytes() == script

    step("a file that is too large is refused")
    bob.get_by_label("Attachment").set_input_files({"name": "large", "mimeType": "text/plain", "buffer": bytes(8 << 20)})
    bob.get_by_label("Message").fill("And this?")
    bob.get_by_role("button", name="Send").click()
    expect(bob.get_by_role("alert")).to_contain_text("The limit is 5 MiB.")
    bob.get_by_label("Attachment").set_input_files([])


def stop(ada, bob):
    step("anyone can stop an answer")
    ask(ada, "Count to 1000")
    expect(answer(bob)).to_contain_text("1 2 3")
    bob.get_by_role("button", name="Stop").click()
    expect(answer(ada)).to_contain_text("Stopped by Bob")
    expect_answer([ada, bob], "1 2 3")
    expect(answer(ada)).not_to_contain_text("1000")


@contextlib.contextmanager
def counting(cluster, ada, bob, last, attempts):
    """Yields the node that is writing an answer. Then checks what the pages have shown, and how often it started."""
    ask(ada, f"Count to {last}")
    expect(answer(bob).locator(".text")).to_contain_text("1 2 3 4 5 6 7 8 9 10")
    expect(answer(bob)).to_have_attribute("aria-busy", "true")
    for page in [ada, bob]:
        page.evaluate("seen = []")
    bob.get_by_label("Message").fill("A draft")
    job = cluster.running_answer()
    yield cluster.nodes_of(job)[0]

    whole = " ".join(str(number) for number in range(1, last + 1))
    expect_answer([ada, bob], whole)
    assert len(cluster.nodes_of(job)) == attempts, cluster.nodes_of(job)
    for page in [ada, bob]:
        seen = page.evaluate("seen")
        assert len(seen) > 10 and seen[-1] == whole, seen
        assert all(whole.startswith(text) for text in seen), seen
        restarts = sum(len(after) < len(before) for before, after in zip(seen, seen[1:]))
        assert restarts == attempts - 1, seen
    expect(bob.get_by_label("Message")).to_have_value("A draft")


def survive(cluster, ada, bob):
    nodes = ["node-1", "node-2", "node-3"]
    for page in [ada, bob]:
        page.evaluate(RECORD_ANSWERS)

    step("an answer continues while its session moves")
    with counting(cluster, ada, bob, 200, attempts=1):
        for node in nodes[:2]:
            cluster.run("move", "sessions", "--to", node)
        expect(answer(ada)).to_have_attribute("aria-busy", "true")

    step("an answer continues through an upgrade, which starts with its node")
    cluster.release(b"Ask anything", b"Ask us again")
    with counting(cluster, ada, bob, 150, attempts=1) as writer:
        for node in sorted(nodes, key=lambda node: node != writer):
            cluster.restart(node)
    expect(ada.get_by_placeholder("Ask us again")).to_be_visible()

    step("if the node with the answer and its session crashes, the answer starts over without repeated text")
    with counting(cluster, ada, bob, 200, attempts=2) as writer:
        cluster.run("move", "sessions", "--to", writer)
        cluster.kill(writer)

    step("the history is the same after a reload")
    history = bob.locator("article").all_text_contents()
    bob.reload()
    assert bob.locator("article").all_text_contents() == history


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=Path)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack)
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        ada = browser.new_page(viewport={"width": 1100, "height": 760})
        bob = browser.new_page(viewport={"width": 390, "height": 780})
        errors = []
        for page in [ada, bob]:
            page.on("pageerror", lambda error: errors.append(error))
            page.on("console", lambda message: "Content Security Policy" in message.text and errors.append(message.text))

        share(ada, bob)
        use_tools(ada, bob, arguments.pictures and ROOT / arguments.pictures)
        attach(ada, bob)
        stop(ada, bob)
        survive(cluster, ada, bob)
        assert not errors, errors
        cluster.dev.sendline("q")
        cluster.dev.expect(pexpect.EOF)


if __name__ == "__main__":
    main()
