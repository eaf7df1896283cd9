#!/usr/bin/env bash
# Prints the commit of the latest release, or nothing if there has been no release yet.
set -euo pipefail
cd "$(dirname "$0")"
last=$(find . -name commit | sort -V | tail -n 1)
[ -z "$last" ] || cat "$last"
