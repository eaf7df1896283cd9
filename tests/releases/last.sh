#!/usr/bin/env bash
# Prints the commit of the last release, or nothing before the first.
set -euo pipefail
cd "$(dirname "$0")"
last=$(find . -name commit | sort -V | tail -n 1)
[ -z "$last" ] || cat "$last"
