"""Uses the help desk example in Chromium, on a desktop and a phone, through a move, an upgrade and a crash.

    .ci/slow browser/helpdesk
    python tests/e2e/helpdesk.py --pictures docs/pictures    # Also update the screenshot in the example's README

The upgrade needs a second build, which `.ci/slow` leaves in `helpdesk-next`.
"""

import argparse
import contextlib
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import pexpect
from failover_sandbox import create_directory, unprivileged
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
BUILT = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
PORT = 27300
DATABASE_PORT = 27299
SITE = f"http://127.0.0.1:{PORT}"
PASSWORD = "correct horse"
SUBJECT = "The printer is on fire"
DESCRIPTION = "A customer in the Lisbon office reports smoke from the paper tray."
LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)


def step(text):
    print(text, flush=True)


def start_database(stack, directory):
    """Starts PostgreSQL, and returns its URL."""
    data = directory / "postgres"
    directory.chmod(0o755)
    create_directory(data)

    def run(*command):
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, **unprivileged())

    run("initdb", "-D", data, "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-sync")
    options = f"-p {DATABASE_PORT} -c fsync=off -c unix_socket_directories="
    run("pg_ctl", "-D", data, "-l", data / "log", "-o", options, "start")
    stack.callback(run, "pg_ctl", "-D", data, "-m", "immediate", "stop")
    return f"postgres://postgres@127.0.0.1:{DATABASE_PORT}/postgres"


class Cluster:
    """Three nodes behind the load balancer of `outpost dev`, which rolls out every new program."""

    def __init__(self, stack):
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.chdir(directory)
        os.environ.update(OUTPOST_CONTEXTS=f"{directory}/contexts.toml", DATABASE_URL=start_database(stack, directory))
        self.program = directory / "helpdesk"
        self.program.symlink_to(BUILT / "helpdesk")
        command = ["dev", "--watch", f"--base-port={PORT}", "--", str(self.program)]
        self.dev = pexpect.spawn(str(BUILT / "outpost"), command, encoding="utf-8", timeout=LIMIT_S)
        stack.enter_context(contextlib.closing(self.dev))
        self.dev.expect("ready on 3 nodes")

    def start_move(self, module, node):
        return subprocess.Popen([BUILT / "outpost", "move", module, "--to", node])

    def start_upgrade(self):
        link = self.program.with_name("next")
        link.symlink_to(BUILT / "helpdesk-next")
        link.replace(self.program)
        self.dev.expect("rolling out build 2")

    def is_upgraded(self):
        found = self.dev.expect(["build 2 is ready on 3 nodes", pexpect.TIMEOUT, "rolling back"], timeout=0.2)
        assert found != 2, self.dev.before
        return found == 0

    def kill(self, node):
        self.dev.sendline(f"k {node}")
        self.dev.expect(f"node-{node} is down")

    def quit(self):
        self.dev.sendline("q")
        self.dev.expect(pexpect.EOF)


class Conversation:
    """A ticket that several pages have open."""

    def __init__(self, *pages):
        self.pages = pages
        self.history = [DESCRIPTION]

    def say(self, page, text):
        page.get_by_label("Message").fill(text)
        self.send(page, text)

    def send(self, page, text):
        """Sends the text that has been typed, and checks that everyone sees each message once."""
        expect(page.get_by_label("Message")).to_have_value(text)
        page.get_by_role("button", name="Send").click()
        self.history.append(text)
        for viewer in self.pages:
            # The page shows the last 50 messages.
            expect(viewer.locator("#messages p")).to_have_text(self.history[-50:])
        expect(page.get_by_label("Message")).to_have_value("")


def submit(page, form, button, fields):
    form = page.get_by_role("form", name=form)
    for label, text in fields.items():
        form.get_by_label(label, exact=True).fill(text)
    form.get_by_role("button", name=button).click()
    return form


def sign_up(page):
    page.goto(SITE)
    page.get_by_role("link", name="Create a team").click()
    fields = {"Team name": "Acme Support", "Your name": "Ada", "Email": "ada@example.org", "Password": PASSWORD}
    return submit(page, "Create a team", "Sign up", fields)


def check_fits(page):
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{page.url} is wider than the screen"


def set_up_team(ada, bob):
    step("an email address can only sign up once")
    sign_up(ada)
    expect(ada.get_by_role("heading", name="Tickets")).to_be_visible()
    expect(sign_up(bob).get_by_role("alert")).to_have_text("This email address already has an account.")
    check_fits(bob)

    step("the card is charged, and the owner adds a teammate")
    ada.get_by_role("link", name="Billing").click()
    expect(ada.get_by_role("status").first).to_have_text("In review")
    ada.get_by_role("link", name="Team").click()
    submit(ada, "Add a teammate", "Add", {"Name": "Bob", "Email": "bob@example.org", "Password": PASSWORD})
    expect(ada.get_by_role("listitem")).to_have_count(2)
    bob.get_by_role("link", name="Log in").click()
    form = submit(bob, "Log in", "Log in", {"Email": "bob@example.org", "Password": "a guess"})
    expect(form.get_by_role("alert")).to_have_text("Wrong email address or password.")
    submit(bob, "Log in", "Log in", {"Password": PASSWORD})
    expect(bob.get_by_role("listitem")).to_have_text("No tickets here.")


def open_tickets(ada, bob):
    step("tickets are listed newest first, 20 to a page")
    for number in range(21):
        assert ada.request.post(f"{SITE}/tickets", form={"subject": f"Question {number}", "text": "Why?"}).ok
    ada.goto(SITE)
    ada.get_by_role("link", name="New ticket").click()
    submit(ada, "New ticket", "Open ticket", {"Subject": SUBJECT, "Description": DESCRIPTION})
    expect(ada.get_by_role("heading", name=SUBJECT)).to_be_visible()
    expect(bob.get_by_role("listitem").first).to_contain_text(SUBJECT)
    expect(bob.get_by_role("listitem")).to_have_count(20)
    check_fits(bob)
    bob.get_by_role("link", name="Older tickets").click()
    expect(bob.get_by_role("listitem").get_by_role("link")).to_have_text(["Question 1", "Question 0"])

    step("a ticket shows who is viewing it, and its assignee updates live")
    bob.goto(ada.url)
    expect(ada.locator("#viewers li")).to_have_count(2)
    bob.get_by_label("Message").fill("Hel")
    expect(ada.locator("#viewers")).to_contain_text("Bob is typing")
    expect(ada.locator("#viewers")).not_to_contain_text("typing")
    ada.get_by_label("Assignee").select_option(label="Bob")
    expect(bob.get_by_label("Assignee").locator("option:checked")).to_have_text("Bob")
    expect(bob.get_by_label("Message")).to_have_value("Hel")
    bob.goto(SITE)
    expect(ada.locator("#viewers li")).to_have_text(["Ada"])
    bob.get_by_role("link", name="Assigned to me").click()
    expect(bob.get_by_role("listitem")).to_have_count(1)
    bob.get_by_role("link", name=SUBJECT).click()
    expect(bob.get_by_role("heading", name=SUBJECT)).to_be_visible()
    check_fits(bob)


def chat(cluster, ada, bob, pictures):
    conversation = Conversation(ada, bob)
    conversation.say(bob, "Is it still burning?")
    conversation.say(ada, "Only a little. They have unplugged it and opened a window.")
    conversation.say(bob, "Good. I have ordered a replacement for tomorrow morning.")
    if pictures:
        expect(ada.locator("#viewers")).not_to_contain_text("typing")
        bob.get_by_label("Message").fill("And")
        expect(ada.locator("#viewers")).to_contain_text("Bob is typing")
        ada.screenshot(path=pictures / "helpdesk.png")
    for page in [ada, bob]:
        page.evaluate("window.isSameDocument = true")

    step("the chat continues during a move")
    with cluster.start_move("tickets", "node-3") as move:
        while move.poll() is None:
            conversation.say(bob, f"<b>message {len(conversation.history)}</b>")
    assert move.returncode == 0

    step("the chat continues during an upgrade, and a draft survives it")
    ada.get_by_label("Message").fill("Typed before the upgrade")
    cluster.start_upgrade()
    while not cluster.is_upgraded():
        conversation.say(bob, f"message {len(conversation.history)}")
    for page in [ada, bob]:
        expect(page.locator("footer")).to_have_text("Helpdesk 0.2.0")
    conversation.send(ada, "Typed before the upgrade")

    step("no message is lost or repeated when the node of the tickets crashes")
    assert cluster.start_move("tickets", "node-2").wait() == 0
    conversation.say(ada, "Are you still there?")
    cluster.kill(2)
    conversation.say(bob, "Yes.")
    conversation.say(ada, "So am I.")
    for page in [ada, bob]:
        assert page.evaluate("window.isSameDocument"), "the page was reloaded"
        expect(page.locator("#viewers li")).to_have_text(["Ada", "Bob"])


def close_and_delete(ada, bob):
    step("a ticket works without JavaScript")
    plain = ada.context.browser.new_page(java_script_enabled=False, storage_state=ada.context.storage_state())
    plain.goto(ada.url)
    plain.get_by_label("Message").fill("No scripts here.")
    plain.get_by_role("button", name="Send").click()
    for page in [plain, bob]:
        expect(page.locator("#messages p").last).to_have_text("No scripts here.")

    step("closing a ticket updates the report, and moves it to another list")
    ada.get_by_role("link", name="Reports").click()
    report = ada.get_by_role("row", name="Bob").locator("td")
    expect(report).to_have_text(["1", "0", re.compile(r"\d+ (s|min)")])
    bob.get_by_label("Status").select_option("Closed")
    expect(report).to_have_text(["0", "1", re.compile(r"\d+ (s|min)")])
    bob.goto(f"{SITE}/tickets?filter=closed")
    expect(bob.get_by_role("listitem")).to_contain_text([SUBJECT])
    for path in ["team", "billing", "reports"]:
        bob.goto(f"{SITE}/{path}")
        check_fits(bob)

    step("logging out closes the other pages of that session")
    plain.get_by_role("button", name="Log out").click()
    expect(ada).to_have_url(f"{SITE}/login")
    submit(ada, "Log in", "Log in", {"Email": "ada@example.org", "Password": PASSWORD})

    step("deleting the team logs everyone out")
    ada.get_by_role("link", name="Team", exact=True).click()
    ada.once("dialog", lambda dialog: dialog.accept())
    ada.get_by_role("button", name="Delete team").click()
    for page in [ada, bob]:
        expect(page).to_have_url(f"{SITE}/login")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=Path)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack)
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        ada = browser.new_page(viewport={"width": 1000, "height": 660})
        bob = browser.new_page(viewport={"width": 360, "height": 740})
        errors = []
        for page in [ada, bob]:
            page.on("pageerror", lambda error: errors.append(error))
            page.on("console", lambda message: "Content Security Policy" in message.text and errors.append(message.text))

        set_up_team(ada, bob)
        open_tickets(ada, bob)
        chat(cluster, ada, bob, arguments.pictures and ROOT / arguments.pictures)
        close_and_delete(ada, bob)
        assert not errors, errors
        cluster.quit()


if __name__ == "__main__":
    main()
