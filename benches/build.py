#!/usr/bin/env python3
"""Compares the build time of a new Outpost project with that of the same project on axum, sqlx and tonic.

Builds each project from an empty target folder, and then rebuilds it after one-line edits. The results are CPU times,
which depend little on the number of cores. Downloads are not included.

examples:
  benches/build.py
  benches/build.py --checkout . --checkout ../outpost-main
  benches/build.py --cli target/debug/outpost
"""

import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
# Both projects have this expression in src/counter.rs.
INCREMENT = "saturating_add({})"


@dataclass
class Result:
    packages: int
    first_build: float
    rebuild: float


def children_cpu_time():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def build(project, flags):
    """Returns the CPU seconds that a debug build takes, and the number of packages in it."""
    # Use cargo's defaults, without a shared target folder or a compiler cache.
    environment = dict(os.environ, CARGO_TARGET_DIR=str(project / "target"), RUSTC_WRAPPER="")
    environment.pop("CARGO_INCREMENTAL", None)
    command = ["cargo", "build", "--quiet", "--frozen", "--message-format=json-render-diagnostics", *flags]
    before = children_cpu_time()
    output = subprocess.run(command, cwd=project, env=environment, stdout=subprocess.PIPE, check=True).stdout
    seconds = children_cpu_time() - before
    messages = [json.loads(line) for line in output.splitlines()]
    return seconds, len({message["package_id"] for message in messages if "package_id" in message})


def measure(name, project, edits, flags):
    source = project / "src/counter.rs"
    original = source.read_text()
    if INCREMENT.format(1) not in original:
        sys.exit(f"error: src/counter.rs of {name} does not contain `{INCREMENT.format(1)}`; update INCREMENT")

    print(f"building {name}", file=sys.stderr)
    subprocess.run(["cargo", "fetch", "--quiet"], cwd=project, check=True)
    first_build, packages = build(project, flags)
    rebuilds = []
    for amount in range(2, 2 + edits):
        source.write_text(original.replace(INCREMENT.format(1), INCREMENT.format(amount)))
        seconds, _ = build(project, flags)
        rebuilds.append(seconds)
    shutil.rmtree(project / "target")
    return Result(packages, first_build, statistics.median(rebuilds))


def create_project(project, checkout, cli):
    program = [cli.resolve()] if cli else ["cargo", "run", "--quiet", "--package", "outpost-cli", "--"]
    command = [*program, "new", project, "--checkout", checkout]
    subprocess.run(command, cwd=checkout, stdout=subprocess.DEVNULL, check=True)


def print_row(name, result, plain):
    first_build = f"{result.first_build:.0f} s ({result.first_build / plain.first_build:.2f}x)"
    rebuild = f"{result.rebuild:.1f} s ({result.rebuild / plain.rebuild:.2f}x)"
    print(f"{name}: {result.packages} packages, first build {first_build}, rebuild {rebuild}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--checkout", type=Path, action="append", help="Outpost checkout to measure (default: this one)")
    parser.add_argument("--cli", type=Path, help="`outpost` binary that creates the project (default: the checkout's)")
    parser.add_argument("--features", help="features to enable in the new project, such as outpost-rs/otlp")
    parser.add_argument("--edits", type=int, default=5, help="number of rebuilds to take the median of (default: 5)")
    args = parser.parse_args()
    flags = ["--features", args.features] if args.features else []

    # Build outside the checkout, so that its cargo configuration does not apply.
    with tempfile.TemporaryDirectory() as directory:
        projects = []
        for number, checkout in enumerate(args.checkout or [HERE.parent]):
            project = Path(directory, str(number), "visits")
            create_project(project, checkout.resolve(), args.cli)
            projects.append((checkout.resolve(), project))
        plain_project = Path(directory, "plain")
        shutil.copytree(HERE / "plain", plain_project, ignore=shutil.ignore_patterns("target"))

        plain = measure("plain", plain_project, args.edits, [])
        print_row("plain", plain, plain)
        for checkout, project in projects:
            print_row(checkout, measure(checkout, project, args.edits, flags), plain)


if __name__ == "__main__":
    main()
