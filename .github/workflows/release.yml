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
      - uses: actions/checkout@v7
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
          - scripts/test models mutants servers kubernetes packages applications frameworks advisories recipes chaos instructions
          - EVERLOCK_OPERATIONS=1000000 EVERLOCK_SINGLE_OPERATIONS=1000000 scripts/test seeds
          - testing/docs/installs
          - scripts/image
          - scripts/chaos 3600
          - scripts/chaos 1200 --balanced
          - scripts/chaos 1200 --balanced --nodes 1
          - scripts/chaos 1200 --balanced --one-at-a-time
          - scripts/chaos 1200 --balanced --one-at-a-time --nodes 1
          - scripts/chaos --handover 100000
          - scripts/chaos --rolling 100 --light
          - scripts/chaos --on cluster --faults 1000 --light
          - scripts/chaos --on sentinel --faults 1000 --light
          - scripts/chaos --on one-primary --faults 100 --light
          - scripts/chaos --on one-primary --pause 5 --faults 100 --light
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
      - run: ${{ matrix.command }}

  packages:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04, parts: --program --python --node --java }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04, parts: --program --python --node --java }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm, parts: --program --python --node --java }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm, parts: --program --python --node --java }
          - { target: aarch64-apple-darwin, runner: macos-15, parts: --program --python --node --java }
          - { target: x86_64-apple-darwin, runner: macos-15-intel, parts: --program --python --node --java }
          - { target: x86_64-pc-windows-gnu, runner: ubuntu-24.04, parts: --python --node --java }
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/languages
      - run: scripts/release --target ${{ matrix.target }} ${{ matrix.parts }}
      - if: endsWith(matrix.target, 'linux-gnu')
        run: testing/docs/packages dist && testing/docs/jars dist
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: dist/

  wheel:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        cpu: [x86_64, aarch64]
    runs-on: ubuntu-24.04${{ matrix.cpu == 'aarch64' && '-arm' || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.cpu }}-unknown-linux-gnu
          path: dist
      - run: |
          tar -xzf dist/*.tar.gz
          EVERLOCK=$(realpath everlock-*/everlock) sdk/python/scripts/check-wheel dist

  linux:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        cpu: [x86_64, aarch64]
        # CentOS 7 and Alpine.
        system: [{ libc: gnu, image: manylinux2014 }, { libc: musl, image: musllinux_1_2 }]
    runs-on: ubuntu-24.04${{ matrix.cpu == 'aarch64' && '-arm' || '' }}
    services:
      redis:
        image: redis:8.12
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.cpu }}-unknown-linux-${{ matrix.system.libc }}
          path: dist
      - run: |
          docker run --network "$NETWORK" --volume "$PWD:/src" --workdir /src "$IMAGE" sh -ec '
            python3.15 -m venv /venv
            /venv/bin/pip install dist/*.whl
            /venv/bin/python testing/platforms/probe/probe.py "redis://redis?init=test" /venv/bin/everlock
            /venv/bin/python testing/platforms/probe/exits.py "redis://redis?init=test" 50'
        env:
          NETWORK: ${{ job.services.redis.network }}
          IMAGE: quay.io/pypa/${{ matrix.system.image }}_${{ matrix.cpu }}

  node:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        cpu: [x86_64, aarch64]
        system: [{ libc: gnu, image: slim }, { libc: musl, image: alpine }]
    runs-on: ubuntu-24.04${{ matrix.cpu == 'aarch64' && '-arm' || '' }}
    services:
      redis:
        image: redis:8.12
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.cpu }}-unknown-linux-${{ matrix.system.libc }}
          path: dist
      - run: docker run --network "$NETWORK" --volume "$PWD:/src" "$IMAGE" sh /src/testing/platforms/probe/node.sh /src/dist "$URL"
        env:
          NETWORK: ${{ job.services.redis.network }}
          IMAGE: node:26-${{ matrix.system.image }}
          URL: redis://redis?init=test

  java:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        cpu: [x86_64, aarch64]
    runs-on: ubuntu-24.04${{ matrix.cpu == 'aarch64' && '-arm' || '' }}
    services:
      redis:
        image: redis:8.12
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.cpu }}-unknown-linux-musl
          path: dist
      - run: docker run --network "$NETWORK" --volume "$PWD:/src" "$IMAGE" sh /src/testing/platforms/probe/java.sh /src/dist "$URL"
        env:
          NETWORK: ${{ job.services.redis.network }}
          IMAGE: maven:3-eclipse-temurin-25-alpine
          URL: redis://redis?init=test

  macos:
    needs: packages
    strategy:
      fail-fast: false
      matrix:
        cpu: [x86_64, aarch64]
    runs-on: macos-15${{ matrix.cpu == 'x86_64' && '-intel' || '' }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.cpu }}-apple-darwin
          path: dist
      - run: |
          brew install redis
          redis-server --bind 127.0.0.1 --save '' --daemonize yes
          tar -xzf dist/*.tar.gz
          python3 -m venv venv
          venv/bin/pip install dist/*.whl
          venv/bin/python testing/platforms/probe/probe.py 'redis://localhost?init=test' ./everlock-*/everlock
          venv/bin/python testing/platforms/probe/exits.py 'redis://localhost?init=test' 50
          sh testing/platforms/probe/node.sh dist 'redis://localhost?init=test'
          sh testing/platforms/probe/java.sh dist 'redis://localhost?init=test'

  windows:
    needs: packages
    runs-on: windows-2025
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          name: x86_64-pc-windows-gnu
          path: dist
      # Redis does not run on Windows. Version 1 of WSL shares the machine's ports.
      - uses: Vampire/setup-wsl@v7
        with:
          distribution: Ubuntu-24.04
          wsl-version: 1
          additional-packages: redis-server
      - run: wsl redis-server --bind 127.0.0.1 --port 6380 --daemonize yes
      - run: |
          pip install dist/*.whl
          python testing/platforms/probe/probe.py "$NODE"
          sh testing/platforms/probe/node.sh dist "$NODE"
          sh testing/platforms/probe/java.sh dist "$NODE"
          cargo run --locked -p everlock-probe -- "$NODE"
        shell: bash
        env:
          NODE: redis://localhost:6380?init=test

  draft:
    needs: [ci, checks, wheel, linux, node, java, macos, windows]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/rust
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      # It packs the jar everlock-native again, with the libraries of all targets.
      - run: scripts/publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
