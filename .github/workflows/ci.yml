name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
  workflow_call:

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
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: cargo test --locked

  # `.ci/run` for every change. Nightly, on request and for a release, every suite.
  ci:
    strategy:
      fail-fast: false
      matrix:
        include:
          - arguments: ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '--all' || '' }}
          # The tests that Debian's JDK and Python skip.
          - arguments: --all --only system-packages,build-sdks,java-newest,python-newest
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      # Fault injection creates network namespaces and mounts, and uses ptrace. `--init` reaps orphans.
      options: --privileged --init
    # The longest that a hosted runner allows. Every suite, with a cold cache, takes several hours.
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests and the API comparison build earlier releases from the history.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory '*'
      - uses: Swatinem/rust-cache@v2
        with:
          # Only main's cache is visible to other branches, and the repository's caches share one quota.
          save-if: ${{ github.ref == 'refs/heads/main' }}
          key: ${{ strategy.job-index }}
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      # Debian's Python: the builds of actions/setup-python need the glibc of the runner's Ubuntu.
      - run: apt-get update && apt-get install --yes --no-install-recommends python3-dev python3-venv
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-nextest,cargo-semver-checks
      # Installs what Debian lacks, such as a newer JDK and Python.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: .ci/run ${{ matrix.arguments }}

  # The client's unit tests, the binaries, and linking the library into Go. The other suites need Linux.
  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - run: cargo test --locked --lib --package ticketing --package ticketing-protocol
      - run: cargo build --locked --package ticketing-server --package ticketing-cli --package ticketing-c
      - run: deploy/release/try.sh target/debug
      - run: make -C bindings/go LIBS="$PWD/target/debug"
      - run: go test -C bindings/go ./ticketingtest
        env:
          TICKETING_SERVER_BIN: ${{ github.workspace }}/target/debug/ticketing-server

  # A smoke test of the binaries. The test suites need Unix signals and network namespaces.
  windows:
    runs-on: windows-2025
    timeout-minutes: 45
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked --package ticketing-server --package ticketing-cli
      - run: deploy/release/try.sh target/debug

  # Unoptimized packages for the next job. The release workflow runs that job on the real ones.
  dist:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - name: Install tools
        run: |
          rustup target add x86_64-unknown-linux-musl x86_64-pc-windows-gnu
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32 help2man maven ruby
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

  # The documented build of the image on a host that has only Docker. It is optimized, and too slow for every change.
  image:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      pages: .
    steps:
      - uses: actions/checkout@v4
      - run: |
          . tests/release/manual/blocks.sh
          follow docs/install.md rust:1.95-alpine
          follow docs/install.md "docker build" '/^docker build/!d'
          follow docs/install.md "docker run --detach"

  # Licenses, advisories, sources and duplicate dependencies.
  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
