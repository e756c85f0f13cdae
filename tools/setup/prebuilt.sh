# SPDX-License-Identifier: Apache-2.0
# Prebuilt programs from conda-forge, on machines with micromamba. To be sourced after cache.sh.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}"

# The largest download has 130 MB. After this time, compiling is the better choice.
micromamba_timeout_s=420

download_prebuilt() {
  local folder="$1"
  shift
  [ -e "$folder/complete" ] && return
  rm -rf "$folder"
  # Without --foreground, micromamba would be in a process group that Ctrl-C does not reach.
  step conda-forge "downloading from conda-forge: $*" timeout --foreground "$micromamba_timeout_s" micromamba create --yes \
    --root-prefix "$cache/micromamba" --prefix "$folder" --override-channels -c conda-forge "$@" && touch "$folder/complete"
}

# prebuilt NAME==VERSION...: print the folder with the programs of these packages; download them first if the cache lacks them.
# Fails without micromamba, or if the download fails: the caller then does without.
prebuilt() {
  local folder="$cache/prebuilt/${1/==/-}"
  if [ ! -e "$folder/complete" ]; then
    command -v micromamba >/dev/null && locked conda-forge download_prebuilt "$folder" "$@" || return 1
  fi
  echo "$folder/bin"
}
