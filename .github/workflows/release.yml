name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: scripts/version --check "$GITHUB_REF_NAME"

  ci:
    needs: version
    uses: ./.github/workflows/ci.yml

  checks:
    needs: version
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        command:
          - scripts/test models mutants servers kubernetes packages advisories chaos instructions
          - EVERLOCK_OPERATIONS=1000000 EVERLOCK_SINGLE_OPERATIONS=1000000 scripts/test seeds
          - testing/docs/installs
          - testing/platforms/windows
          - scripts/image
          - scripts/chaos 3600
          - scripts/chaos 1200 --balanced
          - scripts/chaos 1200 --balanced --nodes 1
          - scripts/chaos --handover 100000
          - scripts/chaos --rolling 100 --light
          - scripts/chaos --on cluster --faults 1000 --light
          - scripts/chaos --on sentinel --faults 1000 --light
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # Earlier releases are built from their commits.
          fetch-depth: 0
      - uses: ./.github/actions/rust
      # The scripts install servers and linters with it.
      - uses: mamba-org/setup-micromamba@v2
      - run: ${{ matrix.command }}

  packages:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - run: scripts/release --musl
      - run: testing/docs/packages dist
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist/

  draft:
    needs: [ci, checks, packages]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: scripts/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
