# SPDX-License-Identifier: Apache-2.0
# Checks that the compilers, the runtimes and Maven are installed and new enough. To be sourced after cache.sh.
#
# Rust's minimum is in Cargo.toml, Go's in the go.mod files beside this file, Python's in .python-version, and the others are here.
# Debian 12's packages of these tools are too old, so the checks install nothing and only say what to do.
# shellcheck shell=bash # a sourced file has no shebang
: "${root:?source cache.sh first}" "${setup:?source cache.sh first}"

java_minimum=25
maven_minimum=3.10
node_minimum=26

# at_least VERSION MINIMUM: whether a version is not below another, number by number.
at_least() {
  [ "$(printf '%s\n%s\n' "$2" "$1" | sort -V | head -n 1)" = "$2" ]
}

# new_enough NAME VERSION MINIMUM HOW: say what is too old, and what to do, and fail.
new_enough() {
  [ -n "$2" ] || fail "$1 does not tell its version: $4"
  at_least "$2" "$3" || fail "$1 is $2, and this needs $3 or newer: $4"
}

rust_present() {
  local minimum how version
  minimum="$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' "$root/Cargo.toml")"
  how="install Rust $minimum or newer with rustup (https://rustup.rs), or run: rustup update stable"
  if ! command -v cargo >/dev/null || ! command -v rustc >/dev/null; then fail "cargo is missing: $how"; fi
  # Here rustup may download the version of rust-toolchain.toml, so its progress and errors stay visible.
  version="$(cd "$root" && rustc --version | sed -n 's/^rustc \([0-9.]*\).*/\1/p')" || true
  new_enough Rust "$version" "$minimum" "$how"
}

# go_present FOLDER...: for the modules in these folders of tools/setup/.
go_present() {
  local minimum how version folder newest
  minimum="$(for folder in "$@"; do sed -n 's/^go \([0-9.]*\)$/\1/p' "$setup/$folder/go.mod"; done | sort -V | tail -n 1)"
  newest="$(for folder in "$@"; do grep -lx "go $minimum" "$setup/$folder/go.mod" && break; done)"
  how="install Go $minimum or newer (https://go.dev/dl), before the old one in PATH"
  command -v go >/dev/null || fail "go is missing: $how"
  # Asked in the module that wants the most: a Go that may fetch a newer one by itself (GOTOOLCHAIN=auto) does so.
  version="$(cd "$(dirname "$newest")" && GOFLAGS='' GOWORK=off go env GOVERSION | sed -n 's/^go\([0-9.]*\).*/\1/p')" || true
  new_enough Go "$version" "$minimum" "$how"
}

java_present() {
  local tool version how
  how="install a JDK $java_minimum or newer (https://adoptium.net) and put it first in PATH"
  for tool in java javac; do
    command -v "$tool" >/dev/null || fail "$tool is missing: $how"
    # `openjdk version "25.0.3" 2026-04-21`, `javac 25.0.3`; before 9 it was 1.8.
    version="$("$tool" -version 2>&1 |
      sed -n -e 's/^.* version "\([0-9.]*\).*/\1/p' -e 's/^javac \([0-9.]*\).*/\1/p' | head -n 1)" || true
    new_enough "$tool" "$version" "$java_minimum" "$how"
  done
}

maven_present() {
  local version how="install Maven $maven_minimum or newer (https://maven.apache.org) and put it first in PATH"
  command -v mvn >/dev/null || fail "mvn is missing: $how"
  version="$(mvn -B --version | sed -n 's/.*Apache Maven \([0-9.]*\).*/\1/p')" || true
  new_enough Maven "$version" "$maven_minimum" "$how"
}

node_present() {
  local tool how="install Node.js $node_minimum or newer with npm (https://nodejs.org) and put it first in PATH"
  for tool in node npm; do
    command -v "$tool" >/dev/null || fail "$tool is missing: $how"
  done
  new_enough Node.js "$(node --version | sed 's/^v//')" "$node_minimum" "$how"
}

python_present() {
  local minimum how
  minimum="$(cat "$root/.python-version")"
  how="install Python $minimum or newer with its module venv (https://www.python.org) and put it first in PATH"
  command -v python3 >/dev/null || fail "python3 is missing: $how"
  new_enough Python "$(python3 --version | sed -n 's/^Python \([0-9.]*\).*/\1/p')" "$minimum" "$how"
  # Some distributions package virtual environments separately.
  python3 -c 'import ensurepip' 2>/dev/null || fail "python3 cannot create virtual environments: $how"
}
