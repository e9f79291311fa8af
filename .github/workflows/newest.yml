# All tests of Python, with the newest Python, libraries and Redis.
name: newest

on:
  schedule:
    - cron: "43 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      # As root, it installs the tools of the tests.
      - run: sudo -E env "PATH=$PATH" cargo xtask newest
