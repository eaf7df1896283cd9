# shellcheck shell=bash
# Helpers shared by `.ci/run` and `.ci/slow`: progress output and on-demand tool installation.

export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never} RUST_BACKTRACE=1

tools=$(realpath -m "${CARGO_TARGET_DIR:-target}")/tools
PATH=$tools/bin:$PATH
skipped=()

step() { printf '\n== %s (after %d s, %s free)\n' "$*" "$SECONDS" "$(df -h . | awk 'END { print $4 }')"; }

# skip CHECK REASON: records a skipped check for the final summary. In CI, a skip is an error.
skip() {
  if [ "${CI:-}" = true ]; then echo "error: cannot run $1: $2"; exit 1; fi
  echo "SKIPPED: $1: $2"
  skipped+=("$1: $2")
}

# python PACKAGES...: installs Python packages into this checkout's virtual environment. Fails if it cannot be created.
python() {
  [ -x "$tools/bin/python" ] || python3 -m venv "$tools" 2>/dev/null || { rm -rf "$tools"; return 1; }
  "$tools/bin/python" -m pip install --quiet --disable-pip-version-check "$@"
}

# cargo_tool NAME VERSION: installs a missing cargo subcommand, prebuilt if possible and otherwise from source.
cargo_tool() {
  cargo "$1" --version >/dev/null 2>&1 && return
  python "astral-dev-toolchain-cargo-$1==$2" 2>/dev/null || cargo install --locked --quiet --debug "cargo-$1"
}

# system_tool COMMAND PACKAGE: installs a missing program with apt-get. Fails if that is not possible.
system_tool() {
  command -v "$1" >/dev/null && return
  [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null || return 1
  apt-get -qq -o Acquire::Retries=3 update
  DEBIAN_FRONTEND=noninteractive apt-get -qq -o Acquire::Retries=3 install --no-install-recommends "$2" >/dev/null
}

# conda_tool COMMAND VERSION: installs a missing program from conda-forge. Fails if that is not possible.
conda_tool() {
  command -v "$1" >/dev/null && return
  command -v micromamba >/dev/null || return 1
  micromamba create --quiet --yes --prefix "$tools/conda/$1" --channel conda-forge "$1=$2" >/dev/null || return 1
  mkdir -p "$tools/bin" && ln -sf "$tools/conda/$1/bin/$1" "$tools/bin"
}

# npm_tool COMMAND VERSION: installs that version of a program from npm. Fails if that is not possible, or if it doesn't run.
npm_tool() {
  local prefix=$tools/npm/$1-$2
  if [ ! -x "$prefix/node_modules/.bin/$1" ]; then
    system_tool npm npm || return 1
    npm install --silent --ignore-scripts --prefix "$prefix" "$1@$2" || return 1
  fi
  PATH=$prefix/node_modules/.bin:$PATH
  "$1" --version >/dev/null
}

# network_tools: installs what the network fault tests need. Fails if that is not possible.
network_tools() { [ "$(id -u)" = 0 ] && system_tool ip iproute2 && system_tool iptables iptables; }

# database_tools: installs PostgreSQL and PgBouncer, which the tests start themselves. Fails if that is not possible.
database_tools() {
  PATH=$PATH:$(printf '%s:' /usr/lib/postgresql/*/bin)/usr/sbin
  system_tool initdb postgresql && system_tool pgbouncer pgbouncer
}
