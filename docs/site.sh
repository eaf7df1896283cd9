#!/usr/bin/env bash
# Builds the documentation site with mdBook, and checks its links. Open target/site/book/index.html.
#
# The site has the layout of the repository, so each link to a page or a source file works in both.
set -euo pipefail
cd "$(dirname "$0")/.."
site=${CARGO_TARGET_DIR:-target}/site

rm -rf "$site"
mkdir -p "$site/src"
git ls-files -co --exclude-standard | xargs cp --parents --no-dereference -t "$site/src"
cp docs/book.toml "$site"
sed -E 's#\]\(#](docs/#; s#docs/\.\./##' docs/SUMMARY.md >"$site/src/SUMMARY.md"
# The README links to the list of all pages, which mdBook shows only at the side.
echo "- [All pages](docs/SUMMARY.md)" >>"$site/src/SUMMARY.md"
mdbook build "$site"
python3 -B tests/e2e/site.py "$site/book"
