"""Compares the facade's public API with that of the last release. Run by `.ci/slow compatibility/api`.

Fails if something has been removed or changed, unless `tests/releases/api-changes.toml` accepts that.
"""

import json
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

from rustdoc_api import list_api

ACCEPTED = Path("tests/releases/api-changes.toml")
# The features that add public items.
FEATURES = "axum,sqlx"


def output(*command: str, cwd: Path) -> str:
    result = subprocess.run(command, cwd=cwd, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        sys.exit(result.returncode)
    return result.stdout


def public_api(sources: Path) -> set[str]:
    """Documents the facade in a source tree, and lists its items and Cargo features."""
    # Each tree needs its own directory, or Cargo would mistake the crates of one version for those of the other.
    target = sources / "target/api"
    # Rustdoc would leave the pages of removed items in place.
    shutil.rmtree(target / "doc", ignore_errors=True)
    arguments = ["--package=outpost-rs", f"--features={FEATURES}", f"--target-dir={target}"]
    output("cargo", "doc", "--quiet", "--locked", "--no-deps", *arguments, cwd=sources)
    lines = list_api(target / "doc/outpost")
    # If rustdoc changes its markup, two empty lists must not pass for equal ones.
    if not any(line.startswith("outpost::JobQueue: impl") and "fn enqueue<" in line for line in lines):
        sys.exit(f"error: found no `JobQueue::enqueue` in {target}/doc; adapt .ci/rustdoc_api.py to this rustdoc")

    features = tomllib.loads((sources / "node/Cargo.toml").read_text())["features"]
    lines.update(f"feature: {name}" for name in features if name != "measure")
    lines.update(f"default feature: {name}" for name in features["default"])
    return lines


def changelog(sources: Path) -> str:
    return " ".join((sources / "CHANGELOG.md").read_text().split())


def check_accepted(broken: set[str], release: Path) -> tuple[set[str], list[str]]:
    """Returns the lines whose change is accepted, and the mistakes in the file that accepts them."""
    accepted = set()
    mistakes = []
    for change in tomllib.loads(ACCEPTED.read_text()).get("change", []):
        quote = " ".join(change.get("changelog", "").split())
        if not quote and not change.get("compatible"):
            mistakes.append(f"a change needs either `changelog` or `compatible`: {change}")
        if quote and (quote not in changelog(Path()) or quote in changelog(release)):
            mistakes.append(f"CHANGELOG.md has no new entry that says {quote!r}; add one with the upgrade step")
        for line in change.get("lines", []):
            accepted.add(line)
            if line not in broken:
                mistakes.append(f"{line!r} has not changed since the last release; remove it")
    return accepted, mistakes


def main() -> None:
    release = Path(output("tests/releases/checkout.sh", cwd=Path()).strip())
    old = public_api(release)
    new = public_api(Path.cwd())
    accepted, mistakes = check_accepted(old - new, release)
    for mistake in mistakes:
        print(f"error: {ACCEPTED}: {mistake}")

    broken = old - new - accepted
    if broken:
        print("error: these parts of the last release's API have been removed or changed:")
        for line in sorted(broken):
            print(f"    {json.dumps(line)},")
        items = {line.split(": ")[0] for line in broken}
        for line in sorted(new - old):
            if line.split(": ")[0] in items:
                print(f"note: new in this version: {line}")
        print(f"help: restore them, or accept the change in {ACCEPTED}")
    if broken or mistakes:
        sys.exit(1)
    print(f"{len(old)} lines in the last release's API: {len(accepted)} changed deliberately, {len(new - old)} added")


if __name__ == "__main__":
    main()
