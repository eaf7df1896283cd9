"""Uses Chromium to check that the auction pages render their event streams and resume them after 502 and 503 responses.

    .ci/slow storefront
"""

import json
import re
import shutil
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import expect, sync_playwright

TEMPLATES = Path(__file__).resolve().parents[2] / "examples/auctions/templates"
SITE = "http://localhost"
expect.set_options(timeout=30_000)


def serve(page, path, template, stream_path, responses):
    """Serves a page, and answers its event stream with each of `responses` in turn. Returns the queries it receives."""
    html = re.sub(r'{% include "(.*?)" %}', lambda it: (TEMPLATES / it[1]).read_text(), (TEMPLATES / template).read_text())
    queries = []

    def stream(route):
        queries.append(urlsplit(route.request.url).query)
        response = responses.pop(0) if responses else ""
        if isinstance(response, int):
            route.fulfill(status=response, body="")
        else:
            route.fulfill(content_type="text/event-stream", body=response)

    page.route(lambda url: urlsplit(url).path == path, lambda route: route.fulfill(content_type="text/html", body=html))
    page.route(lambda url: urlsplit(url).path == stream_path, stream)
    page.goto(SITE + path)
    return queries


def message(**data):
    return f"data: {json.dumps(data)}\n\n"


def bid(number, bidder, cents):
    return f"event: bid\nid: {number}\n" + message(bidder=bidder, cents=cents)


def check_lot(page):
    first = bid(1, "ada", 500) + message(bidder="ada", cents=500, open=True)
    second = bid(2, "bob", 700) + message(bidder="bob", cents=700, open=True)
    queries = serve(page, "/lots/mug", "lot.html", "/lots/mug/live", [502, first, 503, second])
    expect(page.get_by_role("status")).to_have_text("reconnecting")
    expect(page.locator("#price")).to_have_text("700 cents")
    expect(page.get_by_role("listitem")).to_have_text(["bob: 700 cents", "ada: 500 cents"])
    assert queries[:4] == ["", "", "", "after=1"], queries
    print("the auction page resumes its bid history after 502 and 503")


def check_front(page):
    mug = {"id": "a/b", "title": "<b>A mug</b>", "cents": 500}
    queries = serve(page, "/", "front.html", "/live", [message(lots=[mug], next="token")])
    expect(page.get_by_role("listitem")).to_have_text(["<b>A mug</b>: 500 cents"])
    expect(page.get_by_role("link", name="A mug")).to_have_attribute("href", "/lots/a%2Fb")
    with page.expect_response(f"{SITE}/live?page=token"):
        page.get_by_role("link", name="Next page").click()
    expect(page.get_by_role("link", name="First page")).to_be_visible()
    assert queries[0] == "", queries
    print("the front page lists the open auctions and links to the next page")


def main():
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        check_lot(browser.new_page())
        check_front(browser.new_page())


if __name__ == "__main__":
    main()
