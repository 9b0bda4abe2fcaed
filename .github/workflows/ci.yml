name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:
    inputs:
      suites:
        description: A JSON array of suites, each of which gets a job. An empty name selects the suites of CI
        type: string
        required: true

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  # The README's test command, as an unprivileged user.
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/toolchains
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --locked

  # `.ci/run` for every change, or one job for each suite of the caller.
  ci:
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(inputs.suites || '[""]') }}
    runs-on: ubuntu-latest
    container:
      # The builds of actions/setup-python need the glibc of the runner's Ubuntu. Debian 12 has no Wine 10.
      image: python:3.15-${{ matrix.suite == 'wine' && 'trixie' || 'bookworm' }}
      # Fault injection creates network namespaces and mounts, and uses ptrace. `--init` reaps orphans.
      options: --privileged --init
    # 30 minutes, plus a build with a cold cache.
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory '*'
      - name: Install rustup
        shell: bash
        run: |
          curl --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: ./.github/actions/toolchains
        with:
          tools: go node java gcc
      - uses: Swatinem/rust-cache@v2
        with:
          # Only main's cache is visible to other branches, and the repository's caches share one quota.
          save-if: ${{ github.ref == 'refs/heads/main' && !matrix.suite }}
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest
      - if: matrix.suite == 'musl' || matrix.suite == 'wine' || matrix.suite == 'macos'
        run: rustup target add x86_64-unknown-linux-musl x86_64-pc-windows-gnu aarch64-apple-darwin
      - run: .ci/run ${{ matrix.suite }}

  # The binaries, linking the library into Go, and the README's test command. The other suites need Linux.
  macos:
    runs-on: macos-latest
    # An untested platform: see release.yml.
    continue-on-error: true
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/toolchains
        with:
          tools: go
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --package ticketing-server --package ticketing-cli --package ticketing-c
        timeout-minutes: 25
      - run: deploy/release/try.sh target/debug
        timeout-minutes: 5
      - run: make -C bindings/go LIBS="$PWD/target/debug"
        timeout-minutes: 5
      - run: go test -C bindings/go ./ticketingtest
        timeout-minutes: 5
        env:
          TICKETING_SERVER_BIN: ${{ github.workspace }}/target/debug/ticketing-server
      # macOS allows only 256 open files by default.
      - if: ${{ !cancelled() }}
        run: ulimit -n 10240 && cargo test --locked --no-fail-fast
        timeout-minutes: 45

  # A smoke test of the binaries. The test suites need Unix signals and network namespaces.
  windows:
    runs-on: windows-2025
    # An untested platform: see release.yml.
    continue-on-error: true
    timeout-minutes: 45
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/toolchains
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --package ticketing-server --package ticketing-cli
        timeout-minutes: 35
      - run: deploy/release/try.sh target/debug
        timeout-minutes: 5

  # Unoptimized packages for the next job. The release workflow runs that job on the real ones.
  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME || 'ticketing-lock' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/toolchains
        with:
          tools: python go node java
          targets: x86_64-unknown-linux-musl,x86_64-pc-windows-gnu
      - name: Install tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32 help2man ruby
      - uses: Swatinem/rust-cache@v2
      - run: cargo xtask dist build --profile unoptimized --target x86_64-unknown-linux-musl
      - run: cargo xtask dist build --profile unoptimized --target x86_64-pc-windows-gnu
      - run: cargo xtask dist package c wheel npm go maven gem
      - uses: actions/upload-artifact@v7
        with:
          name: dist-unoptimized
          path: |
            dist
            !dist/native
          retention-days: 1

  packages:
    needs: dist
    uses: ./.github/workflows/packages.yml
    with:
      artifact: dist-unoptimized

  # Licenses, advisories, sources and duplicate dependencies.
  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          rust-version: "1.100.0"
