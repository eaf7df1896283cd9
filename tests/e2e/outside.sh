#!/usr/bin/env bash
# Does what a new user does, with the crates as they would be published, and with fresh lock files: installs the tool as the
# README says, and follows the tutorial. Needs the ports from 7000 on.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")/outside
home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
cd "$root"
# shellcheck source=deploy/lib.sh
source deploy/lib.sh
need_helm

folders=(identity json proto proto/codegen placement node cluster-cli testkit)
name() { sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$root/$1/Cargo.toml"; }
packages=()
for folder in "${folders[@]}"; do packages+=(--package "$(name "$folder")"); done
rm -rf "$target/package"
# The builds below verify the packages.
cargo package --quiet --allow-dirty --no-verify --target-dir "$target" "${packages[@]}"

# The packages get the folders of a checkout. They name each other by version, so a patch stands in for the registry.
export OUTPOST=$home/outpost
mkdir -p "$home/.cargo" "$home/bin" "$OUTPOST/deploy"
echo '[patch.crates-io]' >"$home/.cargo/config.toml"
for folder in "${folders[@]}"; do
  mkdir -p "$OUTPOST/$folder"
  tar -xmf "$target/package/$(name "$folder")"-[0-9]*.crate --strip-components 1 -C "$OUTPOST/$folder"
  test -s "$OUTPOST/$folder/README.md"
  cmp LICENSE "$OUTPOST/$folder/LICENSE"
  echo "$(name "$folder") = { path = \"$OUTPOST/$folder\" }" >>"$home/.cargo/config.toml"
done
cp -r deploy/helm "$OUTPOST/deploy"
ln -s "$HELM" "$home/bin/helm"

export CARGO_TARGET_DIR=$target CARGO_INSTALL_ROOT=$home PATH=$home/bin:$PATH OUTPOST_CONTEXTS=$home/contexts.toml
# A user has cargo's own default.
unset CARGO_INCREMENTAL
cd "$OUTPOST"
cargo generate-lockfile --quiet --manifest-path cluster-cli/Cargo.toml
# A package lacks the profile of its workspace.
CARGO_PROFILE_DEV_DEBUG=false bash -c "$(sed -n 's/^\$ \(cargo install .*\)/\1 --quiet/p' "$root/README.md")"
cd "$home"
python3 -B "$root/tests/e2e/tutorial.py" "$root/docs/tutorial.md"

cd visits
cargo fmt --check
python3 -B "$root/tests/e2e/mishaps.py"
sed -i 's/counter: CounterHandle) ->/counter: CounterHandle, _: String) ->/' src/greeter.rs
(cargo build 2>&1 || true) | grep -F "\`String\` can't be a parameter"
# A program has one libsqlite3-sys, so cargo must find a version that suits both users, with the newest releases of all crates.
cargo add --quiet sqlx@0.9 --no-default-features --features sqlite
cargo generate-lockfile --quiet
echo "the project may use SQLite by sqlx too"
