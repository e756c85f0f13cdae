# SPDX-License-Identifier: Apache-2.0
# The checkers of `make lint` that come from PyPI or the system. To be sourced after cache.sh.
# `lint_tools` prints the folder of the former, once `install_lint` has run.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}" "${setup:?source cache.sh first}" "${root:?source cache.sh first}"

lint_tools() {
  echo "$cache/lint-$(key "" "$root/.python-version" "$setup/lint-requirements.txt")"
}

install_lint() {
  need shellcheck shellcheck
  packages_present
  python_present
  rust_present
  locked lint fetch_python_packages "$(lint_tools)" "typos and taplo" "$setup/lint-requirements.txt"
  "$setup/tool" cargo-deny >/dev/null
  "$setup/tool" actionlint >/dev/null
}
