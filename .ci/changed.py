"""Selects the tests for `.ci/run --changed REV`.

Prints one line for each run of nextest: a filter and the arguments, separated by tabs.

The integration tests run whole nodes, so a change to any crate of a node selects all of them, on both engines. The
tables below only hold exceptions, so a new crate or test binary is covered without being listed.
"""

import json
import subprocess
import sys
from pathlib import Path

FACADE = "outpost-rs"
HARNESS = "outpost-tests"
# Selecting this package makes Cargo enable the same features as for the whole workspace. It has no library to test.
CLI = "outpost-cli"
# The binaries in tests/ that never run a package's code.
UNAFFECTED = {
    "outpost-live": {"allocations", "cluster", "jobs", "sql", "store"},
    "outpost-migrate": {"allocations", "entities", "jobs", "web"},
    "outpost-sqlx": {"allocations", "entities", "jobs", "web"},
}
# The binary that is most likely to fail after a change to a package. It is built and run before the others.
CLOSEST = {
    "outpost-call": "services",
    "outpost-cluster": "cluster",
    "outpost-credentials": "cluster",
    "outpost-entity": "entities",
    "outpost-jobs": "jobs",
    "outpost-live": "web",
    "outpost-migrate": "sql",
    "outpost-placement": "cluster",
    "outpost-postgres": "store",
    "outpost-sqlite": "store",
    "outpost-sqlx": "sql",
    "outpost-store": "store",
}
# The packages that implement the admin API, parts of which only the CLI's tests call.
ADMIN_API = {"outpost-entity", "outpost-jobs", "outpost-module", "outpost-server"}
AFFECTS_EVERYTHING = ("Cargo.toml", "Cargo.lock", "clippy.toml", ".cargo/", ".config/")
# Directories of the harness that its tests don't read.
SCRIPTS = ("tests/e2e/", "tests/fuzz/")

# The package, kind and name of a Cargo target.
Target = tuple[str, str, str]


def output(*command: str) -> str:
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    if result.returncode != 0:
        sys.exit(result.returncode)
    return result.stdout


def changed_files(revision: str) -> list[str]:
    modified = output("git", "diff", "--name-only", "--no-renames", "--merge-base", revision, "--")
    untracked = output("git", "ls-files", "--others", "--exclude-standard")
    return (modified + untracked).splitlines()


class Workspace:
    def __init__(self) -> None:
        metadata = json.loads(output("cargo", "metadata", "--no-deps", "--format-version", "1"))
        self.root = Path(metadata["workspace_root"])
        self.packages = {package["name"]: package for package in metadata["packages"]}
        self.defaults = {it["name"] for it in metadata["packages"] if it["id"] in metadata["workspace_default_members"]}
        self.binaries = {name for _, _, name in self.test_targets(HARNESS)}

    def owner(self, file: str) -> str | None:
        """Returns the name of the innermost package that contains a file."""
        directories: dict[Path, str] = {Path(it["manifest_path"]).parent: name for name, it in self.packages.items()}
        for directory in (self.root / file).parents:
            if directory in directories:
                return directories[directory]
        return None

    def dependencies(self, name: str, behind_facade: bool = True) -> set[str]:
        """Returns a package and the workspace packages that it depends on, apart from dev-dependencies."""
        found = {name}
        for dependency in self.packages[name]["dependencies"]:
            other = dependency["name"]
            if other in self.packages and dependency["kind"] != "dev" and (behind_facade or other != FACADE):
                found |= self.dependencies(other, behind_facade)
        return found

    def dev_dependencies(self, name: str) -> set[str]:
        return {it["name"] for it in self.packages[name]["dependencies"] if it["kind"] == "dev"}

    def test_targets(self, name: str) -> set[Target]:
        return {(name, it["kind"][0], it["name"]) for it in self.packages[name]["targets"] if it["test"]}

    def binaries_that_mention(self, text: str) -> set[str]:
        sources = (self.root / "tests").glob("*/*.rs")
        return {it.parent.name for it in sources if it.parent.name in self.binaries and text in it.read_text()}


def select(workspace: Workspace, files: list[str]) -> tuple[set[Target], set[Target]]:
    """Returns the targets to test, and those of them that should run first."""
    changed = set()
    binaries = set()
    targets = set()
    for file in files:
        package = workspace.owner(file)
        if file.endswith(".md") or package is None:
            targets.add(("outpost-tidy", "test", "tidy"))
            # Some tests run the examples of a page.
            binaries |= workspace.binaries_that_mention(f'../{file}"')
        elif package not in workspace.defaults or file.startswith(SCRIPTS):
            print(f"note: {file} is not covered by these tests; see .ci/slow --list", file=sys.stderr)
        elif package == HARNESS and (binary := Path(file).parts[1].removesuffix(".rs")) in workspace.binaries:
            binaries.add(binary)
        else:
            changed.add(package)

    for package in changed:
        if package in workspace.dependencies(HARNESS):
            binaries |= workspace.binaries - UNAFFECTED.get(package, set())
        elif package in workspace.dev_dependencies(HARNESS):
            binaries |= workspace.binaries_that_mention(package.replace("-", "_") + "::")
    targets |= {(HARNESS, "test", name) for name in binaries}

    # Everything depends on the facade, so stop there. The integration tests cover what lies beyond it.
    for package in workspace.defaults - {HARNESS}:
        sources = {FACADE} if package == FACADE else workspace.dependencies(package, behind_facade=False)
        sources |= workspace.dev_dependencies(package)
        if package == CLI:
            sources |= ADMIN_API
        if sources & changed:
            targets |= workspace.test_targets(package)
    return targets, {(HARNESS, "test", CLOSEST[package]) for package in changed & CLOSEST.keys()}


def main() -> None:
    files = changed_files(sys.argv[1])
    if any(file.startswith(AFFECTS_EVERYTHING) for file in files):
        print("all()", "--tests", sep="\t")
        return

    targets, first = select(Workspace(), files)
    libraries = {target for target in targets if target[1] == "lib"}
    print_run(first)
    if libraries:
        packages = [*sorted(package for package, _, _ in libraries), CLI]
        print("all()", "--lib", *(f"--package={name}" for name in packages), sep="\t")
    print_run(targets - first - libraries)


def print_run(targets: set[Target]) -> None:
    if targets:
        filters = (f"package(={package}) & binary(={name})" for package, _, name in sorted(targets))
        print(" | ".join(filters), *sorted({f"--{kind}={name}" for _, kind, name in targets}), sep="\t")


if __name__ == "__main__":
    main()
