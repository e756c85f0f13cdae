#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Keeps the copy of the sources and of the build on which `make check-due` runs.
#
# usage: snapshot.sh checkout REPOSITORY COMMIT COPY   makes COPY a clean checkout of this commit
#        snapshot.sh builds TARGET COPY [--renew]      copies the profiles of the target directory that COPY lacks; with
#                                                      --renew, also those in which TARGET has the newer build
set -euo pipefail

checkout() {
  local repository="$1" commit="$2" copy="$3"
  # A repository of its own, since some checks read the history, and a worktree would change the user's repository.
  git init --quiet "$copy"
  cd "$copy"
  # The caller is the only user of the copy, so a lock can only be left over from a crash.
  rm -f .git/*.lock
  # The user may have rebased the commit away since the first check of this run.
  [ "$(git rev-parse --quiet --verify HEAD)" = "$commit" ] ||
    git -c protocol.version=2 fetch --quiet --update-shallow --no-auto-gc "$repository" "$commit"
  git -c core.hooksPath=/dev/null checkout --quiet --force --detach "$commit"
  # The findings of the fuzzer stay, so that its next run tries them first.
  git clean --quiet -ffdx --exclude=/target --exclude=/tests/fuzz/corpus
}

# last_build DIRECTORY: the time at which Cargo last began a compilation in the directory of this profile, in seconds; 0 if never.
last_build() {
  { echo 0 && find "$1" -maxdepth 5 -name invoked.timestamp -printf '%Ts\n'; } | sort -n | tail -n 1
}

# The build need not match the commit: tools/checks/cargo compares the content of the sources before it reuses a crate. It
# also compares the times and sizes of libraries, so the copy must keep them. Its file checkout.lock lies outside of the
# profiles, so the copy gets a lock of its own, and the two checkouts can build at the same time.
builds() {
  local target="$1" copy="$2" renew="${3:-}" profile
  mkdir -p "$copy"
  for profile in debug release dist; do
    [ -d "$target/$profile/build" ] || continue
    [[ ! -d "$copy/$profile" || (-n "$renew" && "$(last_build "$target/$profile")" -gt "$(last_build "$copy/$profile")") ]] || continue
    echo "copying $target/$profile as soon as Cargo does not use it"
    # Only a complete copy gets its final name.
    rm -rf "$copy.new"
    mkdir "$copy.new"
    # This format keeps the fractions of file times, which Cargo compares. The exit code 1 means that a file changed meanwhile,
    # which is harmless: without the lock, tools/checks/cargo only sets times that it sets again before each build.
    {
      flock "$target/$profile/.cargo-lock" \
        tar -c --format=posix --anchored --exclude="$profile/incremental" -C "$target" "$profile" || [ $? = 1 ]
    } | tar -x -C "$copy.new"
    [ ! -d "$copy/$profile" ] || mv "$copy/$profile" "$copy.new/replaced"
    mv "$copy.new/$profile" "$copy/$profile"
    rm -rf "$copy.new"
  done
}

case "${1:-}" in
checkout) checkout "${@:2}" ;;
builds) builds "${@:2}" ;;
*)
  sed -n '3,/^set/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2
  exit 2
  ;;
esac
