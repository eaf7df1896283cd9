#!/usr/bin/env bash
# Simulates a new user by installing the CLI as described in the README and following the tutorial and the
# guides, using the packaged crates and fresh lock files. Ports starting at 7000 must be free.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")/outside
home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
cd "$root"

dirs=(proto proto/codegen node node/crates/* cluster-cli testkit)
name() { sed -n '0,/^name = /s/^name = "\(.*\)"/\1/p' "$root/$1/Cargo.toml"; }
packages=()
for dir in "${dirs[@]}"; do packages+=(--package "$(name "$dir")"); done
rm -rf "$target/package"
# The builds below verify the packages.
cargo package --quiet --allow-dirty --no-verify --target-dir "$target" "${packages[@]}"

# Unpack the crates in the layout of a checkout. They depend on each other by version, so patch crates.io to find them.
export OUTPOST=$home/outpost
mkdir -p "$home/.cargo" "$home/bin"
echo '[patch.crates-io]' >"$home/.cargo/config.toml"
for dir in "${dirs[@]}"; do
  mkdir -p "$OUTPOST/$dir"
  tar -xmf "$target/package/$(name "$dir")"-[0-9]*.crate --strip-components 1 -C "$OUTPOST/$dir"
  test -s "$OUTPOST/$dir/README.md"
  cmp LICENSE "$OUTPOST/$dir/LICENSE"
  echo "$(name "$dir") = { path = \"$OUTPOST/$dir\" }" >>"$home/.cargo/config.toml"
done

export CARGO_TARGET_DIR=$target CARGO_INSTALL_ROOT=$home PATH=$home/bin:$PATH OUTPOST_CONTEXTS=$home/contexts.toml
# Use cargo's default, as a user would.
unset CARGO_INCREMENTAL
cd "$OUTPOST"
cargo generate-lockfile --quiet --manifest-path cluster-cli/Cargo.toml
# With the same profile, all projects share their dependencies. Packaged crates and `cargo new` don't have one.
sed '/^# Keep this project out/,$d' "$root/cluster-cli/template/profiles.toml.in" >>"$home/.cargo/config.toml"
bash -c "$(sed -n 's/^\$ \(cargo install .*\)/\1 --quiet/p' "$root/README.md")"

# The tutorial starts with an empty database. PostgreSQL refuses to run as root.
as_user=(env)
if [ "$(id -u)" = 0 ]; then as_user=(setpriv --reuid=nobody --regid=nogroup --clear-groups); fi
chmod 755 "$home"
cd "$home"
mkdir -m 777 database
"${as_user[@]}" initdb --username=postgres --auth=trust --no-sync database/data >/dev/null
"${as_user[@]}" postgres -D database/data -h 127.0.0.1 -p 7099 -k '' 2>database/log &
trap 'kill -INT $!; wait; rm -rf "$home"' EXIT
until pg_isready --quiet --host=127.0.0.1 --port=7099; do kill -0 $!; sleep 0.1; done
DATABASE_URL=postgres://postgres@localhost:7099/postgres python3 -B "$root/tests/e2e/tutorial.py" "$root/docs/tutorial.md"
(cd cafe && cargo fmt --check)

for flags in --entities --proto ""; do
  cd "$home"
  rm -rf generated
  outpost new generated $flags
  cd generated
  cargo fmt --check
  cargo test --quiet
done
if cargo tree --prefix none | grep '^outpost-entity '; then exit 1; fi
cargo build --quiet
timeout 60 "$target/debug/generated" 2>errors || true
grep -F 'set `DATABASE_URL`' errors || { cat errors; exit 1; }
python3 -B "$root/tests/e2e/new_project.py"
sed -i 's/fn site(site: Site)/fn site(site: Site, _: String)/' src/main.rs
cargo build 2>errors || true
grep -F "String\` cannot be used as a parameter" errors || { cat errors; exit 1; }
# A binary can only link one version of libsqlite3-sys. Check that cargo finds one that suits both Outpost and sqlx.
cargo add --quiet sqlx --features sqlite
cargo generate-lockfile --quiet
echo "the project can also use SQLite through sqlx"

cd "$home"
for guide in jobs tasks live-pages entities sagas; do
  python3 -B "$root/tests/e2e/tutorial.py" "$root/docs/$guide.md"
done
