# Everything that must pass before a merge: the same steps as on a developer's machine.
name: gate

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  # Both publishing workflows call this one for a tag, and must not cancel each other's call.
  group: gate-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # xtask divides its own steps, so that a new one runs without a change here.
  parts:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - id: list
        run: |
          names=$(cargo xtask job)
          echo "names=$names" >> "$GITHUB_OUTPUT"

  gate:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.part }}
      # As root, the gate installs its tools and may create network namespaces.
      - if: runner.os == 'Linux'
        run: sudo -E env "PATH=$PATH" .ci/run ${{ matrix.part }}
      # With `CI` set, the tests that need Linux tools would fail instead of being left out.
      - if: runner.os == 'macOS'
        run: |
          # The tests need `timeout`, which macOS lacks.
          brew install coreutils valkey
          timeout --version
          env -u CI .ci/run ${{ matrix.part }}

  # Other Pythons, ARM under qemu, and the lint for a Mac. Ubuntu keeps user namespaces for root.
  platforms:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - run: sudo apt-get update
      - run: sudo -E env "PATH=$PATH" cargo xtask slow platforms

  # The lowest versions that we declare, in an application with a TLS connection of its own.
  lowest-versions:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - run: sudo apt-get update && sudo apt-get install -y redis-server
      - run: cargo xtask slow lowest

  # The Windows build with Microsoft's toolchain. No Redis server runs there, so `wine` tests it.
  windows:
    runs-on: windows-2025
    timeout-minutes: 120
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - uses: Swatinem/rust-cache@v2
      - run: cargo check --locked -p redismutex --no-default-features
      - run: >
          cargo clippy --locked -p redismutex -p redismutex-tower -p redismutex-python
          --all-features -- -D warnings
      - run: pip wheel --no-deps . -w dist
      - name: Install and import the wheel
        run: |
          pip install dist/redismutex-*.whl
          python -I -c "import redis, redismutex, redismutex.aio; print(redismutex.__version__)"

  # The Windows build with MinGW-w64, tested under Wine against Linux servers.
  wine:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - run: sudo apt-get update
      - run: sudo apt-get install --yes gcc-mingw-w64-x86-64-posix redis-server wine wine64
      - run: rustup target add x86_64-pc-windows-gnu
      - run: cargo xtask slow windows

  # What a release would publish.
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask release

  # Licenses, sources and advisories of the dependencies.
  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: EmbarkStudios/cargo-deny-action@v2

  # Checks the API against the last release.
  api:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - uses: taiki-e/install-action@v2
        with:
          # Each version reads the rustdoc of only a few versions of Rust, so raise both together.
          tool: cargo-semver-checks@0.51.0
      - name: Compare with the last release in compat/README.md
        run: |
          commit=$(sed -En 's/^\| [0-9][^ ]* \| .([0-9a-f]+). \|.*/\1/p' compat/README.md | head -n 1)
          cargo semver-checks -p redismutex --all-features --baseline-rev "${commit:?no release found}"
