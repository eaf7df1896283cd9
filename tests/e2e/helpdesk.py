"""Uses the help desk example in Chromium, on a desktop and a phone, while its tickets move and their node crashes.

    .ci/slow helpdesk
    python tests/e2e/helpdesk.py --pictures docs/pictures    # Also update the screenshot in the example's README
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
from playwright.sync_api import expect, sync_playwright

ROOT = Path(__file__).resolve().parents[2]
BUILT = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug"
PORT = 27300
SITE = f"http://127.0.0.1:{PORT}"
PASSWORD = "correct horse"
LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)


def step(text):
    print(text, flush=True)


def submit(page, form, button, fields):
    form = page.get_by_role("form", name=form)
    for label, text in fields.items():
        form.get_by_label(label, exact=True).fill(text)
    form.get_by_role("button", name=button).click()
    return form


def sign_up(page):
    page.goto(SITE)
    fields = {"Team name": "Acme", "Your name": "Ada", "Email": "ada@example.org", "Password": PASSWORD}
    return submit(page, "Create a team", "Sign up", fields)


def check_fits(page):
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth"), f"{page.url} is wider than the screen"


def set_up_team(ada, bob):
    step("an email address can only sign up once")
    sign_up(ada)
    expect(ada.get_by_role("heading", name="Tickets")).to_be_visible()
    expect(sign_up(bob).get_by_role("alert")).to_have_text("This email address already has an account.")
    check_fits(bob)

    step("the owner adds a teammate")
    ada.get_by_role("link", name="Team").click()
    submit(ada, "Add a teammate", "Add", {"Name": "Bob", "Email": "bob@example.org", "Password": PASSWORD})
    expect(ada.get_by_role("listitem")).to_have_count(2)
    expect(ada.get_by_role("status")).to_have_text("Paid, in review")
    form = submit(bob, "Log in", "Log in", {"Email": "bob@example.org", "Password": "a guess"})
    expect(form.get_by_role("alert")).to_contain_text("Wrong password.")
    submit(bob, "Log in", "Log in", {"Password": PASSWORD})
    expect(bob.get_by_role("listitem")).to_have_text("No tickets here.")


def open_tickets(ada, bob):
    step("tickets are listed newest first, 20 to a page")
    for number in range(21):
        assert ada.request.post(SITE, form={"text": f"Question {number}"}).ok
    ada.goto(SITE)
    ada.get_by_label("New ticket").fill("The printer is on fire")
    ada.get_by_role("button", name="Open ticket").click()
    expect(ada.get_by_role("heading", name="The printer is on fire")).to_be_visible()
    expect(bob.get_by_role("listitem").first).to_contain_text("The printer is on fire")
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
    bob.goto(f"{SITE}/?filter=mine")
    expect(ada.locator("#viewers li")).to_have_text(["Ada"])
    expect(bob.get_by_role("listitem")).to_have_count(1)
    bob.get_by_role("link", name="The printer is on fire").click()
    check_fits(bob)


def chat(dev, cli, ada, bob, pictures):
    history = ["The printer is on fire"]

    def say(page, text):
        history.append(text)
        page.get_by_label("Message").fill(text)
        page.get_by_role("button", name="Send").click()
        for viewer in [ada, bob]:
            expect(viewer.locator("#messages p")).to_have_text(history)
        expect(page.get_by_label("Message")).to_have_value("")

    step("the chat continues during a move")
    say(bob, "Is it still burning?")
    say(ada, "Only a little. The customer has opened a window.")
    if pictures:
        ada.screenshot(path=pictures / "helpdesk.png")
    with subprocess.Popen([*cli, "move", "tickets", "--to", "node-3"]) as move:
        while move.poll() is None:
            say(bob, f"<b>message {len(history)}</b>")
    assert move.returncode == 0

    step("no message is lost or repeated when the node crashes")
    dev.sendline("k 3")
    dev.expect("node-3 is down")
    say(ada, "Are you still there?")
    say(bob, "Yes.")
    bob.reload()
    expect(bob.locator("#messages p")).to_have_text(history)


def close_and_delete(ada, bob):
    step("a ticket works without JavaScript")
    plain = ada.context.browser.new_page(java_script_enabled=False, storage_state=ada.context.storage_state())
    plain.goto(ada.url)
    plain.get_by_label("Message").fill("No scripts here.")
    plain.get_by_role("button", name="Send").click()
    for page in [plain, bob]:
        expect(page.locator("#messages p").last).to_have_text("No scripts here.")

    step("a closed ticket moves to another list")
    bob.get_by_label("Status").select_option("Closed")
    expect(ada.get_by_label("Status")).to_have_value("true")
    ada.goto(f"{SITE}/?filter=closed")
    expect(ada.get_by_role("listitem")).to_contain_text(["The printer is on fire"])

    step("deleting the team logs everyone out")
    ada.goto(f"{SITE}/team")
    ada.once("dialog", lambda dialog: dialog.accept())
    ada.get_by_role("button", name="Delete team").click()
    expect(ada).to_have_url(re.compile("/login$"))
    # Modules delete their entities concurrently, so Bob's page may reload before or after his account is gone.
    expect(bob.get_by_text(re.compile("Ticket not found|Create a team")).first).to_be_visible()
    assert bob.request.get(SITE).url.endswith("/login")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=Path)
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        os.environ["OUTPOST_CONTEXTS"] = f"{directory}/contexts.toml"
        os.chdir(directory)
        command = ["dev", f"--base-port={PORT}", "--", str(BUILT / "helpdesk")]
        dev = pexpect.spawn(str(BUILT / "outpost"), command, encoding="utf-8", timeout=LIMIT_S)
        stack.enter_context(contextlib.closing(dev))
        dev.expect("ready on 3 nodes")
        browser = stack.enter_context(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        ada = browser.new_page(viewport={"width": 1000, "height": 660})
        bob = browser.new_page(viewport={"width": 360, "height": 740})
        errors = []
        for page in [ada, bob]:
            page.on("pageerror", lambda error: errors.append(error))

        set_up_team(ada, bob)
        open_tickets(ada, bob)
        chat(dev, [BUILT / "outpost"], ada, bob, arguments.pictures and ROOT / arguments.pictures)
        close_and_delete(ada, bob)
        assert not errors, errors
        dev.sendline("q")
        dev.expect(pexpect.EOF)


if __name__ == "__main__":
    main()
