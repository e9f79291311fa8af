# The Python package for every platform: built and tried for each tag, then published.
name: wheels

on:
  push:
    tags: ["v*"]
  pull_request:
    paths: [".github/workflows/wheels.yml", ".github/scripts/**", "pyproject.toml", "python/Cargo.toml", "python/backend/**"]
  workflow_dispatch:

permissions:
  contents: read

env:
  # As in .github/actions/setup, which does not reach maturin's containers.
  RUST: 1.100.1
  CARGO_PROFILE_RELEASE_LTO: thin
  # maturin packs the files in this directory as scripts.
  SCRIPTS: redismutex._core.data/scripts

jobs:
  # What is published cannot be taken back, so a wrong tag must stop it.
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - if: startsWith(github.ref, 'refs/tags/v')
        run: python3 .github/scripts/check_tag.py "$GITHUB_REF_NAME"

  gate:
    if: startsWith(github.ref, 'refs/tags/v')
    uses: ./.github/workflows/gate.yml

  linux:
    name: ${{ matrix.libc }} ${{ matrix.arch }}
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        arch: [x86_64, aarch64]
        # manylinux_2_28 runs on all that has glibc 2.28: RHEL 8, Debian 10, Ubuntu 20.04 and newer.
        libc: [manylinux_2_28, musllinux_1_2]
        include:
          - libc: manylinux_2_28
            # The oldest Python on the oldest Debian that is still in use.
            image: python:3.9-slim-bullseye
            # The default stream has Redis 5, which is too old.
            install-server: dnf module install --assumeyes redis:6
          - libc: musllinux_1_2
            image: python:3.13-alpine
            install-server: apk add redis
    env:
      TARGET: ${{ matrix.arch }}-unknown-linux-${{ matrix.libc == 'manylinux_2_28' && 'gnu' || 'musl' }}
    steps:
      - uses: actions/checkout@v7
      # The action runs maturin without python/backend, so these two steps do the backend's work.
      - name: Build the command line
        uses: PyO3/maturin-action@v1
        with:
          rust-toolchain: ${{ env.RUST }}
          target: ${{ env.TARGET }}
          manylinux: ${{ matrix.libc }}
          args: --release --locked --bindings bin -m crates/redismutex-cli/Cargo.toml --out program
      - run: mkdir -p "$SCRIPTS" && unzip -j program/*.whl '*.data/scripts/redismutex' -d "$SCRIPTS"
      - uses: PyO3/maturin-action@v1
        with:
          rust-toolchain: ${{ env.RUST }}
          target: ${{ env.TARGET }}
          manylinux: ${{ matrix.libc }}
          # One wheel for all from 3.9 on, whichever interpreter makes it; free-threaded Python
          # needs one for each version, from 3.14 on.
          args: --release --locked --out dist -i python3.13 python3.14t python3.15t
      - name: Install and import it
        run: |
          docker run --rm -v "$PWD/dist:/dist:ro" ${{ matrix.image }} sh -ec '
            pip install /dist/redismutex-*-abi3-*.whl
            python -c "import redis, redismutex; print(redismutex.__version__)"
            python -m redismutex --version
          '
      - name: Take a lock with each wheel
        run: |
          docker run --rm -v "$PWD/dist:/dist:ro" -v "$PWD/.github/scripts:/scripts:ro" \
            quay.io/pypa/${{ matrix.libc }}_${{ matrix.arch }} sh -ec '
              ${{ matrix.install-server }}
              sh /scripts/try_wheels.sh python3.13 /dist/*.whl
            '
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-${{ matrix.libc }}-${{ matrix.arch }}
          path: dist

  # Threads that really run at once, with what its tests need and can be installed there.
  free-threaded:
    needs: linux
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: 3.14t
      - uses: actions/download-artifact@v8
        with:
          name: wheels-manylinux_2_28-x86_64
          path: dist
      - run: sudo apt-get update && sudo apt-get install --yes redis-server
      - run: pip install dist/redismutex-*-cp314t-*.whl redis pytest pytest-asyncio pytest-timeout pytest-xdist
      - run: >
          pytest -q -n 4 python/tests/clients/test_contention.py python/tests/compat/test_api_of_1_0_0.py
          python/tests/mutex/test_holding.py python/tests/mutex/test_log.py
          python/tests/runtimes/test_asyncio.py python/tests/runtimes/test_fork.py
          python/tests/runtimes/test_signals.py python/tests/runtimes/test_threads.py
          python/tests/servers/test_server_states.py

  macos:
    name: macOS ${{ matrix.arch }}
    runs-on: ${{ matrix.arch == 'x86_64' && 'macos-15-intel' || 'macos-15' }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        arch: [x86_64, aarch64]
    env:
      MACOSX_DEPLOYMENT_TARGET: ${{ matrix.arch == 'x86_64' && '10.12' || '11.0' }}
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          # The last one is `python`.
          python-version: |
            3.14t
            3.15t
            3.13
      - name: Build the command line
        uses: PyO3/maturin-action@v1
        with:
          rust-toolchain: ${{ env.RUST }}
          target: ${{ matrix.arch }}-apple-darwin
          args: --release --locked --bindings bin -m crates/redismutex-cli/Cargo.toml --out program
      - run: mkdir -p "$SCRIPTS" && unzip -j program/*.whl '*.data/scripts/redismutex' -d "$SCRIPTS"
      - uses: PyO3/maturin-action@v1
        with:
          rust-toolchain: ${{ env.RUST }}
          target: ${{ matrix.arch }}-apple-darwin
          args: --release --locked --out dist -i python3.13 python3.14t python3.15t
      - name: Take a lock with each wheel
        run: |
          brew install redis
          sh .github/scripts/try_wheels.sh python3.13 dist/*.whl
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-macos-${{ matrix.arch }}
          path: dist

  # This wheel has no command line, which is Unix-only.
  windows:
    runs-on: windows-2025
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v7
        with:
          python-version: "3.13"
      - run: pip wheel --no-deps . -w dist
      - name: Install and import it
        run: |
          pip install dist/redismutex-*-abi3-*.whl
          python -I -c "import redis, redismutex; print(redismutex.__version__)"
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-windows-x86_64
          path: dist

  source:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: PyO3/maturin-action@v1
        with:
          rust-toolchain: ${{ env.RUST }}
          command: sdist
          args: --out dist
      - uses: actions/upload-artifact@v7
        with:
          name: wheels-source
          path: dist

  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [tag, gate, linux, free-threaded, macos, windows, source]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    environment: pypi
    permissions:
      # PyPI trusts this workflow: there is no password to keep.
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: wheels-*
          path: dist
          merge-multiple: true
      - uses: pypa/gh-action-pypi-publish@release/v1
