#!/usr/bin/env bash
# Installs the peers of the `jobs` and `counter` benchmarks into target/peers. Requires Node.js 22.18 or later, or else
# micromamba, which is used to install Node.js from conda-forge.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
dir=$here/../../target/peers
mkdir -p "$dir"
cd "$dir"

is_recent='const [major, minor] = process.versions.node.split("."); process.exit(major * 100 + +minor < 2218 ? 1 : 0)'
if [[ ! -x node/bin/node ]]; then
  if node -e "$is_recent" 2>/dev/null; then
    mkdir -p node/bin
    ln -sf "$(command -v node)" node/bin/node
  elif command -v micromamba >/dev/null; then
    micromamba create --yes --quiet --prefix "$PWD/node" --channel conda-forge nodejs=24
  else
    echo "error: the peers require Node.js 22.18 or later; install it or micromamba, and try again" >&2
    exit 1
  fi
fi

cp "$here/peers/package.json" .
# None of the packages need their install scripts, and one of those scripts sends telemetry.
PATH=$PWD/node/bin:$PATH npm install --ignore-scripts --no-audit --no-fund
ln -sf node_modules/@restatedev/restate-server-*/bin/restate-server restate-server
echo "installed the peers into $PWD"
