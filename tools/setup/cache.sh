# SPDX-License-Identifier: Apache-2.0
# The one folder in which everything that set-up builds or downloads is kept.
# To be sourced; sets `cache`, `setup` and `root`, and defines the functions below.
# shellcheck shell=bash # a sourced file has no shebang

setup="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
root="$(cd "$setup/../.." && pwd)"
cache="${ODRADEK_CACHE:-${XDG_CACHE_HOME:-${HOME:-/root}/.cache}/odradek}"

# One line for a person about work that takes time. Nothing to do means nothing said.
say() { printf 'setup: %s\n' "$*" >&2; }

fail() {
  printf 'setup: %s\n' "$*" >&2
  exit 1
}

# Scripts and tests run in different folders, and the Makefile splits paths at white space.
[[ "$cache" == /* && "$cache" != *[[:space:]]* ]] ||
  fail "the cache folder is '$cache': set ODRADEK_CACHE to an absolute path without white space"

# workspace_version: the version of Odradek, whose only source is Cargo.toml.
workspace_version() {
  sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' "$root/Cargo.toml"
}

# key TEXT FILE...: a short name for what is built from TEXT (flags, versions) and the FILEs' contents.
key() {
  local text="$1"
  shift
  { printf '%s\n' "$text"; cat -- "$@"; } | sha256sum | cut -c1-16
}

# Twice the timeout of the longest step, an installation by apt.
lock_timeout_s=3600

# locked NAME COMMAND...: run COMMAND while no other process on this machine does the same for NAME.
locked() {
  local name="$1"
  shift
  mkdir -p "$cache/locks"
  (
    if ! flock --wait 1 9; then
      say "waiting for another process that has locked $cache/locks/$name"
      flock --wait "$lock_timeout_s" 9 || fail "$cache/locks/$name is still locked after $lock_timeout_s s"
    fi
    "$@"
  ) 9>"$cache/locks/$name"
}

# Seconds between two lines of progress.
progress_interval=10

# report_progress WHAT LOG PID: print the time and the last line of LOG at intervals, until the process PID ends.
report_progress() {
  local started=$SECONDS reported=$SECONDS
  while sleep 1 2>&- && kill -0 "$3" 2>/dev/null; do
    ((SECONDS - reported >= progress_interval)) || continue
    reported=$SECONDS
    say "  $1, $((SECONDS - started)) s: $(tail -n 1 "$2" | tr -d '[:cntrl:]' | cut -c1-80)"
  done
}

# step NAME WHAT COMMAND...: run COMMAND with its output in the log NAME, and show its progress. After a failure, show the end
# of the log and return COMMAND's status. `set -e` does not apply within COMMAND.
step() {
  local name="$1" what="$2" log="$cache/logs/$1.log" caller=$BASHPID started=$SECONDS reporter status=0
  shift 2
  mkdir -p "$cache/logs"
  say "$what"
  report_progress "$name" "$log" "$caller" >/dev/null 9>&- &
  reporter=$!
  "$@" >"$log" 2>&1 </dev/null || status=$?
  kill "$reporter" 2>/dev/null || true
  if [ "$status" -eq 0 ]; then
    say "  $name: done in $((SECONDS - started)) s"
  else
    tail -n 20 "$log" >&2
    say "$what failed; the whole log is $log"
  fi
  return "$status"
}
