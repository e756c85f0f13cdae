# SPDX-License-Identifier: Apache-2.0
# The selections of packages that the make targets compile. To be sourced in the root of the checkout.
#
# Cargo compiles a package again for each set of features, and the set depends on the selected packages. So each profile has
# one selection, and callers choose only targets within it (docs/decisions/0019-one-build-for-development.md).
# shellcheck shell=bash # a sourced file has no shebang

export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-${ODRADEK_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/odradek}/target}"

# build_dev [ARGUMENT...]: debug/odradek alone, by default without the capture. Its libraries get the features of the workspace
# from tools/features.
build_dev() {
  tools/checks/cargo build --locked -p odradek -p odradek-features --bin odradek "$@"
}

# build_programs NAME...: these programs in debug/, as the tests have them. Naming a test activates the features of
# dev-dependencies; that of tidy is the smallest.
build_programs() {
  tools/checks/cargo build --locked --workspace --features odradek/capture --test tree "${@/#/--bin=}"
}

# build_broker: debug/odradek-broker with the features of a release, for a cross build, which shares nothing with the tests.
build_broker() {
  tools/checks/cargo build --locked -p odradek-broker
}

# run_tests ARGUMENT...: `cargo test`, which by itself would succeed if a misspelt or outdated filter selects no test.
run_tests() {
  local tests list=(-- --list)
  if [[ ! " $* " =~ \ --(no-run|list|help)\  ]]; then
    if [[ " $* " == *" -- "* ]]; then list=(--list); fi
    tests="$(tools/checks/cargo test --locked "$@" "${list[@]}")" || return
    if ! grep -q ': test$' <<<"$tests"; then
      echo "no test matches: $*" >&2
      return 1
    fi
  fi
  tools/checks/cargo test --locked "$@"
}

cargo_test() {
  run_tests --workspace --features odradek/capture "$@"
}

cargo_nextest() {
  tools/checks/cargo nextest run --locked --workspace --features odradek/capture "$@"
}

# ignored_tests ARGUMENT...: a line `NAME REASON` for each ignored test that these arguments of `cargo test` select. `--list`
# omits the reasons. With `--bench`, a test program prints them and runs no test.
ignored_tests() {
  tools/checks/cargo test --locked --workspace --features odradek/capture --quiet "$@" -- --ignored --bench --format pretty --color never |
    sed -n 's/^test \([^ ]*\) .*\.\.\. ignored,\{0,1\}/\1/p'
}

# tests_with_tools ARGUMENT...: the names of the tests that `make test-all` adds to those of `make test`.
tests_with_tools() {
  ignored_tests "$@" | awk '/: make test-all$/ { print $1 }'
}

# long_tests ARGUMENT...: the names of the other ignored tests, which belong to targets such as `make check-groups`.
long_tests() {
  ignored_tests "$@" | awk '!/: make test-all$/ { print $1 }'
}

# build_dist NAME...: these programs in dist/, optimised as in a release.
build_dist() {
  tools/checks/cargo build --locked --profile dist --features odradek/capture,odradek/cloud,odradek/jemalloc -p odradek -p odradek-broker -p odradek-operator \
    -p odradek-bench -p odradek-broker-loss -p odradek-failover -p odradek-isolation "${@/#/--bin=}"
}

# cargo_test_optimised ARGUMENT...: for the long simulations, and for measurements within the broker.
cargo_test_optimised() {
  run_tests --release -p odradek-sim -p odradek-log -p odradek-server -p odradek-assembly "$@"
}

# cargo_test_planner ARGUMENT...: the tests of operator/plan, with only that package optimised. The profile `release` would have to
# compile the types of Kubernetes and librdkafka again, and would not check for overflows.
cargo_test_planner() {
  cargo_test --config profile.dev.package.odradek-plan.opt-level=3 --test plan "$@"
}

# use_programs debug|dist: tell tests where the programs are, unless the caller has chosen others.
use_programs() {
  export ODRADEK_BIN="${ODRADEK_BIN:-$CARGO_TARGET_DIR/$1/odradek}"
  export ODRADEK_BROKER_BIN="${ODRADEK_BROKER_BIN:-$CARGO_TARGET_DIR/$1/odradek-broker}"
  export ODRADEK_OPERATOR_BIN="${ODRADEK_OPERATOR_BIN:-$CARGO_TARGET_DIR/$1/odradek-operator}"
  # It exists only in debug/, since dist/ has no planted bugs.
  export ODRADEK_PLANTED_PROXY_BIN="${ODRADEK_PLANTED_PROXY_BIN:-$CARGO_TARGET_DIR/debug/odradek-planted-proxy}"
}
