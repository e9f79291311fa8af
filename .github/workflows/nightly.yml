# The runs that take too long for the gate, with seeds that no earlier night has tried.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long-run:
    strategy:
      fail-fast: false
      matrix:
        # The fuzzer and the tests with real servers draw their own seeds.
        command:
          - simulate --from "$FIRST_SEED"
          - simulate --weather failovers --seeds 1500
          - simulate --unequal --weather failovers --seeds 300
          - simulate --unequal --weather restarts --seeds 300
          - simulate --from "$FIRST_SEED" --failovers 100000
          - simulate --arrivals
          - mutants --from "$FIRST_SEED"
          - fuzz
          - features
          - failovers
          - failovers --planned
          - failovers --rules
          - failovers --shares
          - chaos
          - chaos --threads
          - chaos --busy-host
          - chaos --topology sentinel
          - chaos --topology cluster
          - chaos --topology quorum
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    env:
      # Each run has a million seeds of its own, and a repeated run has the same ones.
      FIRST_SEED: ${{ github.run_number }}000000
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - if: matrix.command == 'fuzz'
        run: cargo install --locked cargo-fuzz
      - if: startsWith(matrix.command, 'failovers') || startsWith(matrix.command, 'chaos')
        run: sudo apt-get update && sudo apt-get install -y faketime gdb redis-server && cargo xtask servers
      - run: set -x; cargo xtask slow ${{ matrix.command }}
      - if: failure() && matrix.command == 'fuzz'
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-inputs
          path: fuzz/artifacts

  # Some of these make namespaces, which Ubuntu keeps for root.
  real-parts:
    strategy:
      fail-fast: false
      matrix:
        command:
          - alerts
          - frameworks
          - growth
          - habits
          - installs
          - matrix
          - newest
          - partitions
          - recovery
          - settings
          - stress
          - tests
          - tokens
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: Swatinem/rust-cache@v2
      - run: sudo apt-get update && sudo apt-get install -y faketime nftables nutcracker redis-server
      - run: sudo -E env "PATH=$PATH" cargo xtask servers
      - run: sudo -E env "PATH=$PATH" cargo xtask slow ${{ matrix.command }}
