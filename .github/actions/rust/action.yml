name: Rust
description: Installs the version of Rust that the checks and the packages are made with.

runs:
  using: composite
  steps:
    # Later versions of clippy have more lints. After a change, run `scripts/test lints`.
    - run: |
        rustup toolchain install "$VERSION" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$VERSION"
      shell: bash
      env:
        VERSION: 1.100.1
