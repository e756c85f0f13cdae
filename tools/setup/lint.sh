# SPDX-License-Identifier: Apache-2.0
# The checkers of `make lint` that come from PyPI or the system. To be sourced after cache.sh.
# `lint_tools` prints the folder of the former, once `install_lint` has run.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}" "${setup:?source cache.sh first}"

lint_tools() {
  echo "$cache/lint-$(key "" "$setup/lint-requirements.txt")"
}

fetch_lint_tools() {
  local folder="$1"
  [ -e "$folder/complete" ] && return
  python3 -m venv "$folder"
  step lint "downloading typos and taplo" \
    "$folder/bin/pip" install --disable-pip-version-check -r "$setup/lint-requirements.txt"
  touch "$folder/complete"
}

install_lint() {
  need shellcheck shellcheck
  need python3 python3
  if ! python3 -c 'import ensurepip' 2>/dev/null; then
    missing+=(python3-venv)
  fi
  packages_present
  rust_present
  locked lint fetch_lint_tools "$(lint_tools)"
  "$setup/tool" cargo-deny >/dev/null
  "$setup/tool" actionlint >/dev/null
}
