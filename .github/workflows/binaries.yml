# The command line for Linux (static) and macOS: built for each tag, then added to its release.
name: binaries

on:
  push:
    tags: ["v*"]
  pull_request:
    paths:
      - .github/workflows/binaries.yml
      - deploy/Containerfile
      - xtask/src/image.rs
      - xtask/src/package.rs
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_PROFILE_RELEASE_LTO: thin

jobs:
  # What is published cannot be taken back, so a wrong tag must stop it.
  tag:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - if: startsWith(github.ref, 'refs/tags/v')
        run: python3 .github/scripts/check_tag.py "$GITHUB_REF_NAME"

  gate:
    if: startsWith(github.ref, 'refs/tags/v')
    uses: ./.github/workflows/gate.yml

  build:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {target: x86_64-unknown-linux-musl, os: ubuntu-24.04}
          - {target: aarch64-unknown-linux-musl, os: ubuntu-24.04-arm}
          - {target: x86_64-apple-darwin, os: macos-15-intel}
          - {target: aarch64-apple-darwin, os: macos-15}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/setup
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes musl-tools
      - run: rustup target add ${{ matrix.target }}
      - run: cargo build --release --locked -p redismutex-cli --target ${{ matrix.target }}
      - name: Pack it and try it
        run: |
          tar -czf redismutex-${{ matrix.target }}.tar.gz \
            LICENSE-APACHE LICENSE-MIT THIRD-PARTY-NOTICES \
            -C target/${{ matrix.target }}/release redismutex
          target/${{ matrix.target }}/release/redismutex --version
      - if: runner.os == 'Linux'
        name: Make the Debian package and the image, and try them
        run: |
          cargo xtask package --target ${{ matrix.target }}
          mv target/package/*.deb .
          docker run --rm -v "$PWD:/package:ro" debian:bookworm-slim \
            sh -c 'dpkg -i /package/*.deb && redismutex --version'
          docker run --rm redismutex --version
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: |
            redismutex-*.tar.gz
            redismutex_*.deb

  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [tag, gate, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - run: cd dist && sha256sum redismutex* > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag dist/*
