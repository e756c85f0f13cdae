# SPDX-License-Identifier: Apache-2.0
# This workflow has not run yet: the repository is not hosted on GitHub. `make lint` checks it with actionlint.
#
# Runs all long checks of tools/checks/due/catalog.py, in one job for each make target (docs/design/long-checks.md).
name: Nightly
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read
jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      targets: ${{ steps.list.outputs.targets }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - id: list
        run: |
          targets="$(tools/checks/due/main.py --targets)"
          echo "targets=$targets" >>"$GITHUB_OUTPUT"
  check:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        target: ${{ fromJSON(needs.list.outputs.targets) }}
    steps:
      - uses: actions/checkout@v5
        with:
          # check-upgrade builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
        with:
          packages: >-
            conntrack containernetworking-plugins
            ${{ matrix.target == 'check-arm64' && 'gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user' || '' }}
            ${{ matrix.target == 'check-ecosystem' && 'mariadb-server' || '' }}
            ${{ matrix.target == 'check-release' && 'debootstrap docker-registry skopeo' || '' }}
      # The table is not committed here, so the number of the run provides the fresh seeds.
      - env:
          ODRADEK_CACHE: ${{ runner.temp }}/odradek
          TARGET: ${{ matrix.target }}
        run: sudo --preserve-env env "PATH=$PATH" make check-due MINUTES=330 ARGS="$TARGET --skip-runs $GITHUB_RUN_NUMBER"
      - if: always()
        uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.target }}
          path: |
            docs/design/long-checks.md
            ${{ runner.temp }}/odradek/due/logs
            ${{ runner.temp }}/odradek/due/checkout/target/kafka-suite
            ${{ runner.temp }}/odradek/due/checkout/tests/fuzz/corpus
