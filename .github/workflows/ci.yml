name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Earlier releases are built from their commits.
          fetch-depth: 0
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/languages
      # The scripts install servers and linters with it.
      - uses: mamba-org/setup-micromamba@v3
      - run: .ci/run

  compose:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: testing/platforms/compose
