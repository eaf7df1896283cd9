"""Uses Chromium to place an order in the `cargo demo` storefront while modules are moved and nodes are stopped.

    .ci/slow browser/storefront
    python tests/e2e/storefront.py --pictures docs/pictures    # Also update the screenshot in the shop's README
"""

import argparse
import contextlib
import os
import re
import shutil
import urllib.error
from pathlib import Path

import pexpect
from playwright.sync_api import expect, sync_playwright
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 60
expect.set_options(timeout=LIMIT_S * 1000)


def step(text):
    print(text, flush=True)


def carrier():
    """Returns the `report` function from the shop's README."""
    names = {}
    exec(re.search(r"```python\n(.*?)```", (ROOT / "examples/shop/README.md").read_text(), re.DOTALL)[1], names)
    return names["report"]


def buy(page, site, pictures):
    step("a session keeps its cart")
    page.goto(site)
    for product in ["Enamel Mug", "Enamel Mug", "World Atlas"]:
        page.get_by_role("button", name=f"Add {product}").click()
    expect(page.get_by_role("listitem")).to_have_text(["1 × World Atlas", "2 × Enamel Mug"])
    expect(page.locator(".total")).to_contain_text("$70.00")
    expect(page.locator(".nodes span")).to_have_text([re.compile(rf"{it} on node-\d") for it in ["storefront", "catalog", "cart"]])
    if pictures:
        page.screenshot(path=pictures / "storefront.png")
    page.get_by_role("button", name="Buy").click()
    expect(page.get_by_role("status")).to_have_text("live")
    return page.url.rsplit("/", 1)[1]


def check_unauthenticated_access(browser, url, forge):
    step("unauthenticated clients cannot view an order or send webhooks")
    assert browser.new_page().goto(url).status == 404
    try:
        forge()
    except urllib.error.HTTPError as error:
        assert error.code == 401, error
    else:
        raise AssertionError("the shop accepted a forged webhook")


def close_code(socket):
    try:
        while True:
            socket.recv(LIMIT_S)
    except ConnectionClosed as closed:
        return closed.rcvd and closed.rcvd.code


def visit(stack, demo, browser, pictures):
    demo.expect(r"in a browser: (http://127\.0\.0\.1:\d+)\D")
    site = demo.match[1]
    # Any key skips the tour.
    demo.send(" ")
    page = browser.new_page(viewport={"width": 1120, "height": 600})
    errors, sockets = [], []
    page.on("pageerror", lambda error: errors.append(error))
    page.on("websocket", lambda socket: sockets.append(socket))
    order = buy(page, site, pictures)
    report = carrier()
    check_unauthenticated_access(browser, page.url, lambda: report(site, order, "forged", secret="whsec_b3RoZXI="))
    (cookie,) = page.context.cookies()
    headers = {"cookie": f"session={cookie['value']}"}
    stock = stack.enter_context(connect(f"ws{page.url[4:]}/live", additional_headers=headers, max_queue=None, proxy=None))

    def press(key, result):
        # The previous result stays on screen until this key is handled, so wait for the progress message first.
        demo.send(key)
        demo.expect({"m": "moving a module", "s": "draining and stopping a node"}[key])
        demo.expect(result)
        return demo.match[1]

    def is_live(note):
        report(site, order, note)
        expect(page.locator("#progress")).to_contain_text(note)

    step("WebSockets stay open during moves")
    moved = []
    while "orders" not in moved:
        moved.append(press("m", r"(\w+) moved from"))
        is_live(f"<b>{len(moved)}</b> moves")
    while "moves" not in stock.recv(LIMIT_S):
        pass
    assert len(sockets) == 1 and not sockets[0].is_closed()

    step("a WebSocket only closes when its own node stops, and the page reconnects")
    while (stopped := press("s", r"(node-\d) drained and stopped")) != "node-1":
        is_live(f"{stopped} has stopped")
        assert len(sockets) == 1
    assert close_code(stock) == 1012
    is_live("node-1 is back")

    step("the order is delivered")
    expect(page.locator(".reached")).to_have_text(["Placed", "Paid", "Packed", "Shipped", "Delivered"])
    assert not errors, errors
    demo.send("q")
    demo.expect(pexpect.EOF)
    assert demo.wait() == 0, demo.before[-2000:]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pictures", type=Path)
    arguments = parser.parse_args()
    program = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/demo"
    demo = pexpect.spawn(str(program), ["--rate=5"], encoding="utf-8", timeout=LIMIT_S, dimensions=(50, 160))
    with contextlib.closing(demo), sync_playwright() as playwright, contextlib.ExitStack() as stack:
        visit(stack, demo, playwright.chromium.launch(executable_path=shutil.which("chromium")), arguments.pictures)


if __name__ == "__main__":
    main()
