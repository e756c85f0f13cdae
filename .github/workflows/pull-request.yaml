# SPDX-License-Identifier: Apache-2.0
# This workflow has not run yet: the repository is not hosted on GitHub. `make lint` checks it with actionlint.
name: Pull request
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  make:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [lint, test-all, check-kafka-suite ARGS=--quick, kind, e2e-kind]
    env:
      E2E_ARTIFACTS: ${{ github.workspace }}/target/e2e-failures
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/prepare
      # As root, like .ci/run: some tests mount file systems or enter network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" make ${{ matrix.target }}
      - if: failure() && matrix.target == 'e2e-kind'
        uses: actions/upload-artifact@v5
        with:
          name: e2e-failures
          path: target/e2e-failures
  # Only a real processor shows the effects of its weaker memory ordering.
  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: sudo --preserve-env env "PATH=$PATH" make test
