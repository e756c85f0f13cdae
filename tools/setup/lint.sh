# SPDX-License-Identifier: Apache-2.0
# The checkers of licences, spelling, TOML and shell scripts. To be sourced after cache.sh, packages.sh and toolchains.sh.
# `lint_tools` prints their folder, once `install_lint` has run. shellcheck is a package of the system instead.
# shellcheck shell=bash # a sourced file has no shebang
: "${cache:?source cache.sh first}" "${setup:?source cache.sh first}"

cargo_deny_version=0.20.2
# The build from conda-forge is older. deny.toml must suit both versions.
cargo_deny_conda_version=0.19.0
# The download has about 10 MB and takes seconds; after this time, compiling is the better choice.
micromamba_timeout_s=300

lint_tools() {
  echo "$cache/lint-$(key "$cargo_deny_version $cargo_deny_conda_version" "$setup/lint-requirements.txt")"
}

# download_cargo_deny FOLDER: link conda-forge's build into FOLDER/bin, if that build runs on this machine.
download_cargo_deny() {
  local folder="$1"
  rm -rf "$folder/conda"
  timeout "$micromamba_timeout_s" micromamba create --yes --root-prefix "$cache/micromamba" --prefix "$folder/conda" \
    --override-channels -c conda-forge "cargo-deny==$cargo_deny_conda_version" </dev/null &&
    "$folder/conda/bin/cargo-deny" --version &&
    ln -sf ../conda/bin/cargo-deny "$folder/bin/cargo-deny"
}

# install_cargo_deny FOLDER LOG: download cargo-deny if there is micromamba; compile it otherwise, or if that fails.
install_cargo_deny() {
  local folder="$1" log="$2"
  if command -v micromamba >/dev/null; then
    download_cargo_deny "$folder" >>"$log" 2>&1 && return
    say "cargo-deny could not be installed from conda-forge; the reason is in $log"
  fi
  say "compiling cargo-deny (about 6 minutes on 2 cores)"
  CARGO_TARGET_DIR="$cache/lint-build" \
    cargo install --locked --root "$folder" --version "$cargo_deny_version" cargo-deny >>"$log" 2>&1
}

build_lint() {
  local folder="$1" log="$cache/logs/lint.log" started=$SECONDS
  [ -x "$folder/bin/cargo-deny" ] && return
  mkdir -p "$cache/logs"
  say "installing cargo-deny, typos and taplo, once"
  if ! {
    python3 -m venv "$folder" &&
      "$folder/bin/pip" install --disable-pip-version-check -r "$setup/lint-requirements.txt"
  } >"$log" 2>&1 || ! install_cargo_deny "$folder" "$log"; then
    tail -n 20 "$log" >&2
    fail "the checkers could not be installed; the whole log is $log"
  fi
  rm -rf "$cache/lint-build"
  say "installed the checkers in $((SECONDS - started)) s"
}

install_lint() {
  need shellcheck shellcheck
  need python3 python3
  if ! python3 -c 'import ensurepip' 2>/dev/null; then
    missing+=(python3-venv)
  fi
  packages_present
  rust_present
  locked lint build_lint "$(lint_tools)"
}
