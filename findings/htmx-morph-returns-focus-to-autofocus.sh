#!/usr/bin/env bash
# htmx 4.0.2: every morph moves the focus to the page's `autofocus` element, even though that element is unchanged.
#
# A morph is meant to leave what the user is doing alone. On a page that is updated by polling or by a stream, the rest of
# what they type goes into the wrong field. Leave `autofocus` out of such updates, or call the `morph` function that an
# extension receives instead of `htmx.swap`.
# Observed: with `autofocus` on the first field and the cursor in the second, `innerMorph` and `outerMorph` of identical
# HTML both focused the first. Without the attribute, the focus stayed in the second.
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --prefix . htmx.org@4.0.2 playwright-core@1.64.1
cat >check.cjs <<'J'
(async () => {
  const browser = await require("playwright-core").chromium.launch({ executablePath: process.argv[2] });
  for (const [swap, attribute] of [["innerMorph", "autofocus"], ["outerMorph", "autofocus"], ["innerMorph", ""]]) {
    const fields = `<input id="first" ${attribute}><input id="second">`;
    const form = `<form id="form">${fields}</form>`;
    const page = await browser.newPage();
    await page.route("**/*", (route) => route.fulfill({ contentType: "text/html", body: form }));
    await page.goto("http://localhost/");
    await page.addScriptTag({ path: require.resolve("htmx.org/dist/htmx.js") });
    await page.click("#second");
    const text = swap === "innerMorph" ? fields : form;
    await page.evaluate((update) => htmx.swap({ ...update, target: form, sourceElement: form }), { text, swap });
    console.log(swap, attribute || "plain", await page.evaluate("document.activeElement.id"));
  }
  await browser.close();
})();
J
node check.cjs "$(command -v chromium)" | tee output
[ "$(xargs <output)" = "innerMorph autofocus first outerMorph autofocus first innerMorph plain second" ]
