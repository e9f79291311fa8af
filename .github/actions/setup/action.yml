name: setup
description: Installs the Rust with which the gate is known to pass, and prepares the runner.

runs:
  using: composite
  steps:
    # A newer Rust brings new lints, which would fail a commit that has not changed.
    - shell: bash
      run: |
        rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt
        rustup default 1.100.1
    # The tests start PostgreSQL as another user, who must reach the checkout in this directory.
    - if: runner.os == 'Linux'
      shell: bash
      run: chmod o+x "$HOME"
