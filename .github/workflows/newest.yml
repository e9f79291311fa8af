# The names that the Python package borrows, against the newest releases of their libraries.
name: newest

on:
  schedule:
    - cron: "43 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  borrowed-names:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      # A library's newest release may need a recent Python, which has borrowed names itself.
      - uses: actions/setup-python@v6
        with:
          python-version: "3.x"
          check-latest: true
      - run: cargo xtask newest
