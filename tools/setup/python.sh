# SPDX-License-Identifier: Apache-2.0
# Packages from PyPI, in virtual environments. To be sourced after cache.sh.
# shellcheck shell=bash # a sourced file has no shebang

# fetch_python_packages FOLDER WHAT REQUIREMENTS: a virtual environment with the packages of this file, unless it is complete.
fetch_python_packages() {
  local folder="$1" what="$2" requirements="$3"
  [ -e "$folder/complete" ] && return
  python3 -m venv "$folder"
  step "$(basename "$requirements" .txt)" "downloading $what" \
    "$folder/bin/pip" install --disable-pip-version-check -r "$requirements"
  touch "$folder/complete"
}
