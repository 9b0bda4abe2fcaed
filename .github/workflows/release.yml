name: Release

# Pushing a tag creates a draft release with all artifacts. A maintainer reviews and publishes it.
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          # Use the older Ubuntu runners: a binary linked against their glibc runs on all later versions.
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-22.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-22.04-arm }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-22.04 }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-22.04-arm }
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      TARGET: ${{ matrix.target }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 20
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version: "3.12"
      - name: Check that the tag matches the version
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package ticketing-server | sed 's/.*[#@]//')"
      - name: Install tools
        run: |
          rustup toolchain install 1.95 --profile minimal --target "$TARGET"
          rustup default 1.95
          pip install 'maturin[zig]==1.16.0' wheel
          if [ "$RUNNER_OS" = macOS ]; then
              brew install help2man gnu-tar
          elif [ "$RUNNER_OS" = Linux ]; then
              sudo apt-get update
              sudo apt-get install --yes --no-install-recommends help2man musl-tools
              cargo install --locked cargo-deb@3.8.0
          fi
      - run: deploy/release/build.sh "$TARGET"
      - run: deploy/release/try.sh "target/$TARGET/release"
      - name: Test the documented installation
        if: endsWith(matrix.target, '-linux-gnu')
        run: |
          sudo apt-get install --yes --no-install-recommends debian-archive-keyring mmdebstrap systemd-container
          sudo deploy/debian/test.sh dist
      - run: deploy/release/packages.sh "$TARGET"
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: ${{ matrix.target }}
          path: dist/*
          if-no-files-found: error

  # Documentation tests that are too slow to run on every change.
  manual:
    strategy:
      fail-fast: false
      matrix:
        part: [rust, kotlin, swift, containers, kubernetes, install, from-source, packages]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Install tools
        run: |
          rustup toolchain install 1.95 --profile minimal
          rustup default 1.95
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends debian-archive-keyring
      - name: Install micromamba, which provides Kubernetes
        if: matrix.part == 'kubernetes'
        run: |
          "$CONDA/bin/conda" create --yes --prefix ~/mamba --override-channels --channel conda-forge micromamba
          sudo ln -s ~/mamba/bin/micromamba /usr/local/bin
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask manual "$PART"

  draft:
    needs: [build, manual]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      # Required to sign the attestations.
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          path: dist
          merge-multiple: true
      - name: Generate SBOMs
        run: |
          cargo install --locked cargo-cyclonedx@0.5.10
          cargo cyclonedx --quiet --format json --describe binaries --target all
          mv server/ticketing-server_bin.cdx.json dist/ticketing-server.cdx.json
          mv cli/ticketing_bin.cdx.json dist/ticketing.cdx.json
          mv bindings/python/_ticketing_cdylib.cdx.json dist/ticketing-python.cdx.json
          mv bindings/node/ticketing_node_cdylib.cdx.json dist/ticketing-node.cdx.json
      - name: Generate checksums
        working-directory: dist
        run: sha256sum -- * > SHA256SUMS
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-path: dist/*
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Ticketing ${GITHUB_REF_NAME#v}" \
              --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)"
