"""Checks that each link of the documentation site leads to a file, and to a heading in it."""

import html
import re
import sys
from pathlib import Path

book = Path(sys.argv[1])
# mdBook's own pages, and the dashboard's page among the sources.
NO_CHAPTERS = {"404.html", "index.html", "print.html", "toc.html"}

broken = []
for page in book.rglob("*.html"):
    if page.name in NO_CHAPTERS:
        continue
    text = page.read_text().partition("<main>")[2].partition("</main>")[0]
    for link in re.findall(r'(?:href|src)="([^":]+)"', text):
        path, _, heading = html.unescape(link).partition("#")
        target = page.parent / path if path else page
        if not target.is_file() or heading and f'id="{heading}"' not in target.read_text():
            broken.append(f"{page.relative_to(book)} links to {link}")
sys.exit("\n".join(broken) or None)
