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
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      # Fault injection creates network namespaces and mounts, and uses ptrace. `--init` reaps orphans.
      options: --privileged --init
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests and the API comparison build earlier releases from the history.
          fetch-depth: 0
      # The checkout belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory '*'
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
      - run: .ci/run ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag') && '--all' || '' }}

  # The tests that Debian's JDK and Python skip.
  new-runtimes:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 21
      - uses: actions/setup-python@v5
        with:
          python-version: "3.14"
      - run: cargo xtask test --all --strict --only new-jdk,new-python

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

  # Licenses, advisories, sources and duplicate dependencies.
  dependencies:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
