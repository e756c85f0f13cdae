# SPDX-License-Identifier: Apache-2.0
# This workflow has not run yet: the repository is not hosted on GitHub. `make lint` checks it with actionlint.
#
# Builds and checks the files of a tag. A maintainer publishes them, as docs/design/releasing.md describes.
name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The programs need the glibc that they are built with, so this is the oldest supported system. The checks start containers.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    env:
      # A variable of the repository: host and path below which images and charts will be published.
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v5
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
      # actions/setup-python has no builds for Debian.
      - uses: astral-sh/setup-uv@v7
      - run: |
          uv python install
          dirname "$(uv python find)" >>"$GITHUB_PATH"
      - run: git config --global --add safe.directory "$PWD"
      - run: make release check-release RELEASE="$PWD/target/release-files" ARCHITECTURES="amd64 arm64"
      - uses: actions/upload-artifact@v5
        with:
          name: odradek-${{ github.ref_name }}
          path: target/release-files
  # Runs the cross-compiled programs and images on a real processor.
  arm64:
    needs: release
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 30
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with:
          name: odradek-${{ github.ref_name }}
          path: target/release-files
      - run: make check-release RELEASE="$PWD/target/release-files" ARGS="debian container dev-image"
