#!/usr/bin/env bash
# Runs the demo or the tests from a fresh clone, after installing the system packages that they need.
# It also has to work with bash 3.2, which macOS ships.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")"

usage='Usage: ./x COMMAND [ARGS]

  demo     run the demo                         cargo run -- dev --demo ARGS
  test     run the unit and integration tests   cargo test --workspace ARGS
  system   run the system tests                 tests/system/run ARGS
  setup    only install what demo and test need

To run only some tests: ./x test --test it delivery::order::

Missing Debian or Ubuntu packages are installed first. Unless you are root, you are asked before that.'

say() { printf '%s\n' "$@" >&2; }
fail() { say "$@" && exit 1; }
has() { command -v "$1" >/dev/null; }

check_rust() {
  local required installed
  required="$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"

  # Right after rustup is installed, the current shell doesn't have it on the PATH.
  has cargo || PATH="$PATH:${CARGO_HOME:-${HOME:-}/.cargo}/bin"
  if ! has cargo || ! installed="$(rustc --version | cut -d ' ' -f 2)"; then
    fail "hookgate needs Rust $required or later. Install it from https://rustup.rs and run this again."
  fi
  if ! printf '%s\n' "$required" "$installed" | sort -V -C; then
    fail "hookgate needs Rust $required or later, but this is Rust $installed." \
      "Run 'rustup update stable', or install Rust from https://rustup.rs."
  fi
}

has_postgres() {
  [[ -n "${HOOKGATE_PG_BIN:-}" ]] || has postgres || compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null
}

# Fills the array `missing` with the Debian packages that the command $1 needs and this machine lacks.
find_missing_packages() {
  missing=()
  cc -E - <<<'#include <stdio.h>' &>/dev/null || missing+=(gcc libc6-dev)
  has_postgres || missing+=(postgresql)
  if has apt-get && [[ ! -s /etc/ssl/certs/ca-certificates.crt ]]; then
    missing+=(ca-certificates)
  fi

  if [[ "$1" != demo ]]; then
    has git || missing+=(git)
    has openssl || missing+=(openssl)
    has python3 || missing+=(python3)
    # The tests run the program `kill`, not the shell's builtin.
    type -P kill >/dev/null || missing+=(procps)
  fi
}

# Runs as root, in a subshell with its own exit trap.
apt_install() (
  set -e
  umask 022
  export DEBIAN_FRONTEND=noninteractive PATH="$PATH:/usr/sbin:/sbin"

  # hookgate starts its own servers, so keep Debian from creating and starting one during this installation.
  if [[ " $* " == *' postgresql '* ]]; then
    settings=/etc/postgresql-common/createcluster.d
    trap 'rm -f "$settings/hookgate.conf"; rmdir --parents --ignore-fail-on-non-empty "$settings"' EXIT
    mkdir -p "$settings"
    echo 'create_main_cluster = false' >"$settings/hookgate.conf"
  fi

  # One unreachable repository fails the update, although the others may have every package.
  apt-get update -qq || true
  apt-get install -y -q --no-install-recommends --no-remove "$@"
)

# Says why nothing can be installed. Exits unless only Postgres is missing.
cannot_install() {
  say "$1"
  [[ "${missing[*]}" == postgresql ]] || exit 1
  say 'Continuing: hookgate looks for Postgres in more places, and downloads it if there is none.'
}

install_missing_packages() {
  local reply manually="Run this as root to install them: apt-get update && apt-get install ${missing[*]}"
  say "Missing packages: ${missing[*]}"

  if ! has apt-get; then
    cannot_install "These are Debian's names, and this system has no apt-get. Install them with its package manager."
  elif ((EUID == 0)); then
    apt_install "${missing[@]}" </dev/null >&2
  elif ! has sudo; then
    cannot_install "sudo is not installed. $manually"
  elif [[ ! -t 0 ]]; then
    cannot_install "There is no terminal to ask for your consent. $manually"
  else
    read -r -p 'Install them with sudo apt-get? [y/N] ' reply || reply=no
    [[ "$reply" == [Yy]* ]] || fail "Nothing was installed. $manually"
    sudo bash -c "$(declare -f apt_install); apt_install ${missing[*]} </dev/null" >&2 ||
      fail "The installation failed. $manually"
  fi
}

case "${1:-}" in
  demo) command=(cargo run -- dev --demo) ;;
  test) command=(cargo test --workspace) ;;
  system) command=(tests/system/run) ;;
  setup) command=(true) ;;
  help | -h | --help) echo "$usage" && exit ;;
  '') say "$usage" && exit 2 ;;
  *) say "Unknown command: $1" '' "$usage" && exit 2 ;;
esac

check_rust
find_missing_packages "$1"
if ((${#missing[@]} > 0)); then
  install_missing_packages
fi

shift
exec "${command[@]}" "$@"
