name: Nightly

# Runs CI's jobs, and every suite of `cargo xtask test --list` as a job of its own.
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
  workflow_call:
    inputs:
      gate:
        description: Run only the suites of CI and of the release gate
        type: boolean
        required: true

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    outputs:
      container: ${{ steps.list.outputs.container }}
      host: ${{ steps.list.outputs.host }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: ./.github/actions/toolchains
      - id: list
        shell: bash
        env:
          # The gate has no suite of CI. An empty name runs all of those in one job.
          EXTRA: ${{ inputs.gate && '[""]' || '[]' }}
        run: |
          cargo xtask test --list ${{ inputs.gate && '--gate' || '' }} | paste - - |
              jq --raw-input --null-input --raw-output --argjson extra "$EXTRA" 'def names: map(split(" ")[0]);
              [inputs] | (map(select(contains("a container host"))) | names) as $host |
              "host=\($host)", "container=\($extra + names - $host)"' >>"$GITHUB_OUTPUT"

  container:
    needs: list
    uses: ./.github/workflows/ci.yml
    with:
      suites: ${{ needs.list.outputs.container }}

  # The suites that need "a container host", because they start a container or a chroot of their own.
  host:
    needs: list
    if: needs.list.outputs.host != '[]'
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.host) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      SUITE: ${{ matrix.suite }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
        with:
          tools: python go node java gcc
          targets: x86_64-unknown-linux-musl
      - name: Install tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends debian-archive-keyring
      - run: git config --global --add safe.directory '*'
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "$SUITE"

  # The documented build of the image on a host that has only Docker. It is optimized, and too slow for every change.
  image:
    if: ${{ !inputs.gate }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    env:
      pages: .
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: |
          . tests/release/manual/blocks.sh
          follow docs/install.md rust:1.100-alpine
          follow docs/install.md "docker build" '/^docker build/!d'
          follow docs/install.md "docker run --detach"
