# SPDX-License-Identifier: Apache-2.0
name: Prepare
description: Installs the toolchains and packages that the make targets need. On Ubuntu, tools/setup only names missing packages.
inputs:
  packages:
    description: More packages of Ubuntu, separated by spaces.
    default: ""
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: tools/setup/helm/go.mod
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/setup-node@v6
      with:
        node-version-file: tests/browser/package.json
        package-manager-cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      env:
        PACKAGES: ${{ inputs.packages }}
      run: |
        rustup toolchain install
        rustup component add clippy rustfmt
        read -ra packages <<<"$PACKAGES"
        sudo apt-get update
        sudo apt-get install --yes --no-install-recommends kcat etcd-server prometheus "${packages[@]}"
        sudo systemctl stop etcd prometheus
        echo ODRADEK_CHROMIUM=google-chrome >>"$GITHUB_ENV"
