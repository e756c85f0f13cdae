# SPDX-License-Identifier: Apache-2.0
# Packages from npm. To be sourced after cache.sh.
# shellcheck shell=bash # a sourced file has no shebang

# fetch_npm_packages FOLDER WHAT PROJECT: the packages that the folder PROJECT locks, complete or not at all. None of their
# installation scripts runs.
fetch_npm_packages() {
  local folder="$1" what="$2" project="$3"
  [ -d "$folder" ] && return
  rm -rf "$folder.new"
  mkdir -p "$folder.new"
  cp "$project"/package*.json "$folder.new/"
  (cd "$folder.new" && step npm "downloading $what" npm ci --ignore-scripts --no-audit --no-fund)
  mv "$folder.new" "$folder"
}
