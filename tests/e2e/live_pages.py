"""Uses a live page in Chromium through updates, deploys, crashes and an outage (INV-31).

    .ci/slow browser/live-pages
    python tests/e2e/live_pages.py --quick      # 2 deploys, 1 crash and an outage of 10 s
    python tests/e2e/live_pages.py --latency    # Only measure the time from a write on one node to the DOM on another

The page is `board` in tests/src/boards.rs. Its content security policy is `default-src 'self'`.
"""

import argparse
import contextlib
import os
import re
import shutil
import socket
import statistics
import tempfile
import threading
import time
from pathlib import Path

import pexpect
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
BUILT = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
PORT = 27400
SITE = f"http://127.0.0.1:{PORT}"
BOARD = f"{SITE}/boards/news"
LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)

# Returns everything about the page that the user would hate to lose.
USER_STATE = """() => ({
  isSameDocument: window.isSameDocument,
  focus: document.activeElement.ariaLabel,
  caret: [document.activeElement.selectionStart, document.activeElement.selectionEnd],
  values: [...document.querySelectorAll(":is(input, textarea)[name=text]")].map((control) => control.value),
  isModal: editor.matches(":modal"),
  isExpanded: document.querySelector("details").open,
  scroll: notes.scrollTop,
})"""
# A headless browser never hides a tab.
SET_HIDDEN = """(value) => {
  Object.defineProperty(document, "hidden", { value, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}"""
RECORD_VIEWERS = """() => {
  window.seenViewers = new Set([viewers.textContent]);
  new MutationObserver(() => seenViewers.add(viewers.textContent)).observe(document.body, { subtree: true, characterData: true, childList: true });
}"""


def step(text):
    print(text, flush=True)


class Cluster:
    """Three nodes behind the load balancer of `outpost dev`."""

    def __init__(self, stack):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.chdir(directory)
        self.release = directory / "release"
        self.release.write_text("0 0")
        os.environ.update(OUTPOST_CONTEXTS=f"{directory}/contexts.toml", TEST_APP="boards", TEST_RELEASE=str(self.release))
        command = ["dev", f"--base-port={PORT}", "--", str(BUILT / "node")]
        self.dev = pexpect.spawn(str(BUILT / "outpost"), command, encoding="utf-8", timeout=LIMIT_S)
        stack.enter_context(contextlib.closing(self.dev))
        self.dev.expect("ready on 3 nodes")

    def start(self, node, command="s"):
        self.dev.sendline(f"{command} {node}")
        self.dev.expect(f"node-{node} is ready")

    def kill(self, node):
        self.dev.sendline(f"k {node}")
        self.dev.expect(f"node-{node} is down")

    def deploy(self, release, style=0):
        self.release.write_text(f"{release} {style}")
        for node in [1, 2, 3]:
            self.start(node, "r")


class Viewer:
    def __init__(self, browser, name, url=BOARD):
        self.page = browser.new_page()
        self.errors = []
        self.page.on("pageerror", lambda error: self.errors.append(error))
        self.page.on("console", lambda message: "Content Security Policy" in message.text and self.errors.append(message.text))
        self.page.context.add_cookies([{"name": "user", "value": name, "url": SITE}])
        self.page.goto(url)
        self.wait_until("connected")
        self.page.evaluate("window.isSameDocument = true")

    def wait_until(self, state):
        expect(self.page.locator("html")).to_have_attribute("data-live", state)

    def expect_notes(self, notes):
        expect(self.page.locator("#notes li")).to_have_text(notes)


def add_note(viewer, notes, url=BOARD):
    notes.append(f"note {len(notes)}")
    assert viewer.page.request.post(url, form={"text": notes[-1]}, max_redirects=0, timeout=LIMIT_S * 1000).status == 303


def use_forms(ada, bob, notes):
    step("a form is submitted once, without a reload, and then cleared")
    ada.page.get_by_label("Note").fill("first")
    ada.page.get_by_role("button", name="Add").dblclick()
    notes.append("first")
    for viewer in [ada, bob]:
        viewer.expect_notes(notes)
        expect(viewer.page).to_have_title("first")
    expect(ada.page.get_by_label("Note")).to_have_value("")

    step("an error is shown next to the draft, and both survive an update")
    ada.page.get_by_label("Note").fill("<b>")
    ada.page.get_by_role("button", name="Add").click()
    expect(ada.page.get_by_role("alert")).to_have_text("A note cannot contain markup.")
    ada.page.get_by_label("Latest").fill("my own text")
    ada.page.get_by_label("Even").focus()
    add_note(bob, notes)
    ada.expect_notes(notes)
    expect(ada.page.get_by_role("alert")).to_have_text("A note cannot contain markup.")
    expect(ada.page.get_by_label("Note")).to_have_value("<b>")
    expect(ada.page.get_by_label("Even")).to_be_focused()

    step("a control follows the server unless it has a draft")
    expect(ada.page.get_by_label("Latest")).to_have_value("my own text")
    expect(bob.page.get_by_label("Latest")).to_have_value(notes[-1])
    expect(bob.page.get_by_label("Even")).to_be_checked()
    ada.page.get_by_label("Note").fill("second")
    ada.page.get_by_role("button", name="Add").click()
    notes.append("second")
    expect(ada.page.get_by_label("Latest")).to_have_value("second")
    expect(ada.page.get_by_role("alert")).to_have_text("")

    step("a form that the handler returns with its errors stays until it is submitted again")
    ada.page.get_by_label("Note").fill("short")
    ada.page.get_by_role("button", name="Add").click()
    expect(ada.page.get_by_text("Too short")).to_be_visible()
    add_note(bob, notes)
    ada.expect_notes(notes)
    expect(ada.page.get_by_text("Too short")).to_be_visible()
    ada.page.get_by_label("Note").fill("long enough")
    ada.page.get_by_role("button", name="Add").click()
    notes.append("long enough")
    expect(ada.page.get_by_text("Too short")).to_be_hidden()
    expect(ada.page.get_by_label("Note")).to_have_value("")

    step("any other HTML may be an error too, so the form keeps its draft")
    ada.page.get_by_label("Note").fill("full")
    ada.page.get_by_role("button", name="Add").click()
    expect(ada.page.get_by_role("alert")).to_have_text("The board is full.")
    expect(ada.page.get_by_label("Note")).to_have_value("full")
    ada.page.get_by_label("Note").fill("")

    step("a choice that is refused shows the error, and goes back")
    ada.page.get_by_label("Mood").select_option(label="bad")
    expect(ada.page.get_by_role("status")).to_have_text("A note cannot contain markup.")
    expect(ada.page.get_by_label("Mood")).to_have_value("fine")

    step("a search changes the URL and the page, without a reload")
    ada.page.get_by_label("Search").press_sequentially("mug", delay=150)
    expect(ada.page.locator("#query")).to_have_text("mug")
    expect(ada.page).to_have_url(f"{BOARD}?q=mug")
    ada.page.get_by_label("Search").fill("")
    expect(ada.page.locator("#query")).to_have_text("")
    assert ada.page.evaluate("window.isSameDocument")


def break_morph(browser, bob, notes):
    step("a page that cannot be morphed still gets its updates, and keeps its draft")
    for name in ["attributes", "nextSibling"]:
        ada = Viewer(browser, "ada", f"{BOARD}?q={name}")
        ada.page.get_by_label("Filter").press_sequentially("half")
        for _ in range(2):
            add_note(bob, notes)
            ada.expect_notes(notes)
        ada.page.keyboard.type(" typed")
        expect(ada.page.get_by_label("Filter")).to_have_value("half typed")
        ada.page.close()


def keep_choices(browser, bob, notes):
    step("the user's choices survive new options, and a new choice by the server")
    ada = Viewer(browser, "ada", f"{BOARD}?q=choices")
    ada.page.locator("[name=option]").select_option("1")
    for name in ["one", "some"]:
        ada.page.locator(f"[name={name}][value='1']").check()
    ada.page.get_by_label("Note").focus()
    for _ in range(2):
        add_note(bob, notes)
        ada.expect_notes(notes)
        assert ada.page.evaluate("String(new URLSearchParams(new FormData(choices)))") == "option=1&one=1&some=1"
    ada.page.close()


def hide_tab(ada, bob, notes):
    step("a hidden tab gives up its HTTP/1.1 connection, and catches up when it is shown")
    with ada.page.expect_event("requestfailed", lambda request: "outpost-live=" in request.url):
        ada.page.evaluate(SET_HIDDEN, True)
    expect(bob.page.locator("#viewers")).to_have_text("[bob]")
    add_note(bob, notes)
    bob.expect_notes(notes)
    ada.expect_notes(notes[:-1])
    ada.page.evaluate(SET_HIDDEN, False)
    ada.expect_notes(notes)
    expect(ada.page.locator("#viewers")).to_have_text("[ada bob]")


def survive_faults(cluster, ada, bob, notes, arguments):
    for _ in range(10):
        add_note(bob, notes)
    ada.expect_notes(notes)
    ada.page.get_by_label("Note").fill("a draft without focus")
    ada.page.get_by_text("Help").click()
    ada.page.evaluate("notes.scrollTop = 40")
    ada.page.get_by_role("button", name="Edit").click()
    ada.page.get_by_label("Draft").press_sequentially("half typed")
    ada.page.keyboard.press("Shift+ArrowLeft")
    before = ada.page.evaluate(USER_STATE)
    assert before["isModal"] and before["isExpanded"] and before["scroll"] == 40 and before["caret"] == [9, 10], before

    def check():
        add_note(bob, notes)
        for viewer in [ada, bob]:
            viewer.expect_notes(notes)
        assert ada.page.evaluate(USER_STATE) == before, ada.page.evaluate(USER_STATE)

    deploys, crashes, outage_s = (2, 1, 10) if arguments.quick else (20, 5, 300)
    step(f"the draft and the dialog survive {deploys} deploys, during which presence doesn't flicker")
    ada.page.evaluate(RECORD_VIEWERS)
    bob.page.reload()
    for release in range(1, deploys + 1):
        cluster.deploy(release)
        expect(ada.page.get_by_text(f"Release {release}")).to_be_attached()
        check()
    assert ada.page.evaluate("[...seenViewers]") == ["[ada bob]"], ada.page.evaluate("[...seenViewers]")

    step(f"and {crashes} crashes")
    for crash in range(crashes):
        cluster.kill(crash % 3 + 1)
        check()
        cluster.start(crash % 3 + 1)

    step(f"and an outage of {outage_s} s, which the page shows")
    for node in [1, 2, 3]:
        cluster.kill(node)
    expect(ada.page.get_by_text("Offline")).to_be_visible()
    ada.page.wait_for_timeout(outage_s * 1000)
    for node in [1, 2, 3]:
        cluster.start(node)
    check()
    expect(ada.page.get_by_text("Offline")).to_be_hidden()

    step("new assets reload a page, but only once it has no draft")
    for viewer in [ada, bob]:
        viewer.page.evaluate("window.isSameDocument = true")
    cluster.deploy(deploys + 1, style=1)
    expect(bob.page.locator("link[rel=stylesheet]")).to_have_attribute("href", "/style.css?1")
    check()
    ada.page.keyboard.type("d, and finished")
    ada.page.get_by_role("button", name="Save").click()
    notes.append("half typed, and finished")
    ada.expect_notes(notes)
    expect(ada.page.locator("dialog")).to_be_hidden()
    assert ada.page.evaluate("window.isSameDocument")
    ada.page.get_by_role("button", name="Add").click()
    notes.append("a draft without focus")
    expect(ada.page.locator("link[rel=stylesheet]")).to_have_attribute("href", "/style.css?1")
    ada.expect_notes(notes)


def measure_latency(browser):
    """Prints the time from the start of a write on node-2 to the DOM of one of 100 viewers on node-1."""

    def drain(stream):
        while stream.recv(1 << 16):
            pass

    for _ in range(99):
        stream = socket.create_connection(("127.0.0.1", PORT + 10))
        stream.sendall(b"GET /boards/news?outpost-live=open HTTP/1.1\r\nhost: site\r\ncookie: user=bob\r\n\r\n")
        threading.Thread(target=drain, args=[stream], daemon=True).start()
    ada = Viewer(browser, "ada", f"http://127.0.0.1:{PORT + 10}/boards/news")
    ada.page.evaluate("""() => {
      window.shownAt = {};
      new MutationObserver(() => (shownAt[document.title] ??= Date.now())).observe(notes, { childList: true, characterData: true, subtree: true });
    }""")
    notes = []
    started_at = {}
    for _ in range(100):
        started_at[f"note {len(notes)}"] = time.time() * 1000
        add_note(ada, notes, f"http://127.0.0.1:{PORT + 20}/boards/news")
        ada.page.wait_for_timeout(400)
    shown_at = ada.page.evaluate("shownAt")
    delays = [shown_at[note] - started_at[note] for note in notes]
    print(f"write to DOM, 100 viewers: p50 {statistics.median(delays):.0f} ms, p99 {sorted(delays)[98]:.0f} ms (target: 150 ms)")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--latency", action="store_true")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack)
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        if arguments.latency:
            return measure_latency(browser)
        bob = Viewer(browser, "bob")
        notes = []
        break_morph(browser, bob, notes)
        keep_choices(browser, bob, notes)
        ada = Viewer(browser, "ada")
        use_forms(ada, bob, notes)
        hide_tab(ada, bob, notes)
        survive_faults(cluster, ada, bob, notes, arguments)

        step("the dashboard shows the open pages of each route")
        dashboard = pexpect.spawn(str(BUILT / "outpost"), ["dashboard", "--no-open", "--port=0"], encoding="utf-8")
        stack.enter_context(contextlib.closing(dashboard))
        dashboard.expect(r"(http://\S+)\s")
        page = browser.new_page()
        page.goto(dashboard.match[1])
        page.get_by_role("table").get_by_role("link", name="site", exact=True).click()
        expect(page.get_by_role("row").filter(has_text="/boards/{board}").get_by_role("cell").nth(1)).to_have_text("2")

        step("a logout elsewhere takes the page to the login page")
        assert bob.page.request.post(f"{SITE}/logout").ok
        expect(bob.page).to_have_url(re.compile("/login$"))
        expect(ada.page.locator("#viewers")).to_have_text("[ada]")
        assert not ada.errors + bob.errors, ada.errors + bob.errors


if __name__ == "__main__":
    main()
