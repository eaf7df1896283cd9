"""Uses Chromium to check that the auction page reconnects after 502 and 503 responses and shows its connection status.

    .ci/slow storefront
"""

import json
import shutil
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

TEMPLATE = Path(__file__).resolve().parents[2] / "examples/auctions/templates/lot.html"
URL = "http://localhost/lots/mug"
expect.set_options(timeout=30_000)


def main():
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        statuses = [502, 503]

        def live(route):
            if statuses:
                route.fulfill(status=statuses.pop(0), body="")
            else:
                lot = json.dumps({"bidder": "ada", "cents": 700, "open": True})
                route.fulfill(content_type="text/event-stream", body=f"data: {lot}\n\n")

        page.route(URL, lambda route: route.fulfill(content_type="text/html", body=TEMPLATE.read_text()))
        page.route(f"{URL}/live", live)
        page.goto(URL)
        expect(page.get_by_role("status")).to_have_text("reconnecting")
        expect(page.locator("#price")).to_have_text("700 cents")
        print("the auction page reconnects after 502 and 503")


if __name__ == "__main__":
    main()
