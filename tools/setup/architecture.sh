# SPDX-License-Identifier: Apache-2.0
# Building for arm64 on an amd64 machine, after `tools/setup/install arm64`. To be sourced after cache.sh.
# shellcheck shell=bash disable=SC2034 # a sourced file has no shebang, and sets variables for its caller
: "${setup:?source cache.sh first}"

native_architecture="$(uname -m | sed 's/^x86_64$/amd64/; s/^aarch64$/arm64/')"
arm64_target=aarch64-unknown-linux-gnu

# use_architecture [NAME]: make Cargo compile for amd64 or arm64, by default for the architecture of this machine.
# Sets `architecture`, and `cross_target`, which is Cargo's subdirectory for a cross build and otherwise empty.
use_architecture() {
  architecture="${1:-$native_architecture}"
  if [ "$architecture" = "$native_architecture" ]; then
    cross_target=''
    unset CARGO_BUILD_TARGET
  elif [ "$architecture" = arm64 ]; then
    cross_target="$arm64_target"
    export CARGO_BUILD_TARGET="$cross_target" CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
  else
    fail "this machine cannot build for the architecture '$architecture'"
  fi
}

# use_system [NAME]: as use_architecture, and set what packaging needs:
#   system    the prefix of the paths of Debian's packages for that architecture
#   emulator  the words that precede a program of that architecture in a command
use_system() {
  use_architecture "$@"
  system='' emulator=()
  if [ -n "$cross_target" ]; then
    system="$("$setup/tool" debian-arm64)"
    emulator=(qemu-aarch64 -L "$system" -U LD_LIBRARY_PATH)
  fi
}
