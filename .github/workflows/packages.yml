name: Packages

# Installs the packages of `cargo xtask dist` on Alpine and on Windows, and runs them.
on:
  workflow_call:
    inputs:
      artifact:
        description: The artifact that contains dist/
        type: string
        required: true
      linux-runners:
        description: A JSON array with one runner for each architecture in the artifact
        type: string
        default: '["ubuntu-24.04"]'

permissions:
  contents: read

jobs:
  alpine:
    strategy:
      fail-fast: false
      matrix:
        runner: ${{ fromJSON(inputs.linux-runners) }}
    runs-on: ${{ matrix.runner }}
    # An untested platform: see release.yml.
    continue-on-error: true
    timeout-minutes: 55
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: ${{ inputs.artifact }}
          path: dist
      # Not a container job, because JavaScript actions do not run in Alpine on arm64.
      - name: Install each package and acquire a lock
        timeout-minutes: 45
        env:
          TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME || 'ticketing-lock' }}
        run: |
          docker build --tag toolchains - <.github/alpine.Dockerfile
          docker run --rm --volume "$PWD:/clone" --workdir /clone --env CARGO_TARGET_DIR=/target \
              --env TICKETING_PACKAGE_NAME toolchains sh -ec '
              git config --global --add safe.directory /clone
              cargo xtask dist check server c wheel npm go maven gem'

  # xtask does not run on Windows, so the test programs are cross-compiled.
  windows-programs:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME || 'ticketing-lock' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
        with:
          tools: python go java gcc
          targets: x86_64-pc-windows-gnu
      - name: Install tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32
      - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: ${{ inputs.artifact }}
          path: dist
      - run: tests/release/windows/build.sh dist windows-tests
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ inputs.artifact }}-windows-tests
          path: windows-tests

  windows:
    needs: windows-programs
    runs-on: windows-2025
    # An untested platform: see release.yml.
    continue-on-error: true
    timeout-minutes: 55
    env:
      TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME || 'ticketing-lock' }}
    steps:
      # The scenarios and test vectors must keep their line endings.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
        with:
          tools: python node java
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: ${{ inputs.artifact }}
          path: dist
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: ${{ inputs.artifact }}-windows-tests
          path: windows-tests
      - run: python tests/release/windows/check.py dist windows-tests
        timeout-minutes: 45
