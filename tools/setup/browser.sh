#!/usr/bin/env bash
# SPDX-License-Identifier: Apache-2.0
# Chromium and the npm packages of tests/browser. `tools/setup/install browser` sources this file.
#
# usage: tools/setup/browser.sh --packages   print the folder that has node_modules, whether it is there or not
if [ "${BASH_SOURCE[0]}" = "$0" ]; then
  set -euo pipefail
  . "$(dirname "${BASH_SOURCE[0]}")/cache.sh"
fi

browser_packages() {
  echo "$cache/browser-packages-$(key "" "$root/tests/browser/package-lock.json")"
}

install_browser() {
  local packages
  packages="$(browser_packages)"
  need chromium "${ODRADEK_CHROMIUM:-chromium}"
  # The checks of the layout need a font.
  if installs_packages; then need fonts-dejavu-core /usr/share/fonts/truetype/dejavu/DejaVuSans.ttf; fi
  packages_present
  node_present
  [ -d "$packages" ] ||
    locked browser-packages fetch_npm_packages "$packages" "the packages of the browser checks" "$root/tests/browser"
}

if [ "${BASH_SOURCE[0]}" = "$0" ]; then
  [ "${1:-}" = --packages ] || fail "usage: tools/setup/browser.sh --packages"
  browser_packages
fi
