name: Release

# Pushing a tag creates a draft release with all artifacts. A maintainer reviews and publishes it.
# A manual run is a dry run: it does everything but the draft, and leaves the files in the artifact `dist`.
#
# A check that has never run on its platform must not block the release, so its job has `continue-on-error`,
# and the draft's notes name the jobs that failed. That setting does not cover a job's timeout, so steps have their own.
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

env:
  # The client's name on PyPI, npm, crates.io and RubyGems.
  TICKETING_PACKAGE_NAME: ${{ vars.TICKETING_PACKAGE_NAME || 'ticketing-lock' }}

jobs:
  # For both triggers, this runs every suite of CI and of the release gate, regardless of recorded passes.
  tests:
    uses: ./.github/workflows/nightly.yml
    with:
      gate: true

  # Without a cache, so that a release contains no output of another run.
  build:
    name: build (${{ matrix.target }})
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm, untested: true }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-24.04-arm, untested: true }
          - { target: aarch64-apple-darwin, runner: macos-15, untested: true }
          - { target: x86_64-apple-darwin, runner: macos-15-intel, untested: true }
          - { target: x86_64-pc-windows-gnu, runner: ubuntu-24.04 }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025, untested: true }
    runs-on: ${{ matrix.runner }}
    # A failed build uploads nothing, and the packages then omit its target.
    continue-on-error: ${{ matrix.untested == true }}
    timeout-minutes: 180
    env:
      TARGET: ${{ matrix.target }}
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # The release files must not depend on the libraries of a newer GCC than the runner's.
      - uses: ./.github/actions/toolchains
        with:
          tools: python
          targets: ${{ matrix.target }}
      - name: Check that the tag matches the version
        if: github.ref_type == 'tag'
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package ticketing-server | sed 's/.*[#@]//')"
      - name: Install tools
        run: |
          if [ "$RUNNER_OS" = macOS ]; then
              brew install help2man gnu-tar
          elif [ "$RUNNER_OS" = Linux ]; then
              sudo apt-get update
              sudo apt-get install --yes --no-install-recommends debian-archive-keyring help2man mmdebstrap
              cargo install --locked cargo-deb@3.8.0
          fi
      - if: matrix.target == 'x86_64-pc-windows-gnu'
        run: sudo apt-get install --yes --no-install-recommends gcc-mingw-w64-x86-64-win32
      - if: runner.os != 'Windows'
        run: cargo xtask dist build --target "$TARGET"
        timeout-minutes: 120
      # The MSVC target has only the server and the CLI.
      - if: runner.os == 'Windows'
        run: deploy/release/build.sh "$TARGET"
        timeout-minutes: 120
      - if: matrix.target != 'x86_64-pc-windows-gnu'
        run: deploy/release/try.sh "target/$TARGET/release"
        timeout-minutes: 5
      - name: Test the documented installation
        timeout-minutes: 30
        if: endsWith(matrix.target, '-linux-gnu')
        run: |
          sudo apt-get install --yes --no-install-recommends systemd-container
          sudo deploy/debian/test.sh dist
      # stage.sh is reproducible, so the test and the release get the same file system.
      - name: Test and save the container image
        timeout-minutes: 30
        if: endsWith(matrix.target, '-linux-musl')
        run: |
          sudo apt-get install --yes --no-install-recommends tzdata tzdata-legacy
          sudo env "PATH=$PATH" tests/release/manual/containers.sh "dist/native/$TARGET"
          deploy/docker/stage.sh "dist/native/$TARGET"
          version=$(. deploy/release/common.sh && workspace_version)
          docker build --file deploy/docker/Dockerfile --tag ticketing --tag "ticketing:$version" .
          docker run --rm ticketing --version
          docker save ticketing:latest "ticketing:$version" |
              gzip -9n >"dist/ticketing-image-$version-$(dpkg --print-architecture).tar.gz"
      # An artifact would not preserve file modes.
      - run: COPYFILE_DISABLE=1 tar -cf "$TARGET.tar" dist
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: target-${{ matrix.target }}
          path: ${{ matrix.target }}.tar

  package:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
        with:
          tools: python go node java
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: target-*
          path: ${{ runner.temp }}/targets
          merge-multiple: true
      - run: for archive in "$RUNNER_TEMP"/targets/*.tar; do tar -xf "$archive"; done
      - name: Generate SBOMs
        run: |
          cargo install --locked cargo-cyclonedx@0.5.10
          cargo cyclonedx --quiet --format json --describe binaries --target all
          mv server/ticketing-server_bin.cdx.json dist/ticketing-server.cdx.json
          mv cli/ticketing_bin.cdx.json dist/ticketing.cdx.json
          mv bindings/python/_ticketing_cdylib.cdx.json dist/ticketing-python.cdx.json
          mv bindings/node/ticketing_node_cdylib.cdx.json dist/ticketing-node.cdx.json
      - run: cargo xtask dist package
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist
          path: |
            dist
            !dist/native

  install:
    needs: package
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
        # Swift has its own jobs, because the runners' compiler is newer than any that the package has been tested with.
        # The gate's suite `packages` checks the chart, and the build job checks the Debian package.
        packages: [server c wheel npm go maven gem crates, swift]
    runs-on: ${{ matrix.runner }}
    continue-on-error: ${{ matrix.runner != 'ubuntu-24.04' || matrix.packages == 'swift' }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
        with:
          tools: python go node java gcc
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends ruby ruby-ffi valgrind
      - if: runner.os == 'macOS'
        run: gem install --user-install ffi
      - run: cargo xtask dist check ${{ matrix.packages }}
        timeout-minutes: 45
      - if: runner.os == 'Linux' && matrix.packages != 'swift'
        timeout-minutes: 60
        run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask dist test

  install-elsewhere:
    needs: package
    uses: ./.github/workflows/packages.yml
    with:
      artifact: dist
      linux-runners: '["ubuntu-24.04", "ubuntu-24.04-arm"]'

  draft:
    if: github.event_name == 'push'
    needs: [tests, install, install-elsewhere]
    runs-on: ubuntu-latest
    permissions:
      contents: write
      # Required to list the failed jobs.
      actions: read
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
          name: dist
      # The release has archives of these two directories.
      - run: rm -r dist/go dist/maven
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-path: dist/*
      # `needs` reports success for a job with `continue-on-error`, so only the API shows its failure.
      - name: Write the release notes
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          failed=$(gh api --paginate "repos/$GITHUB_REPOSITORY/actions/runs/$GITHUB_RUN_ID/jobs" --jq '.jobs[] |
              select(.status == "completed" and .conclusion != "success" and .conclusion != "skipped") |
              "- [\(.name)](\(.html_url))"')
          {
              if [ -n "$failed" ]; then
                  echo "**Warning:** these jobs failed, so the packages for their platforms are missing or may not work:"
                  printf '\n%s\n\n' "$failed"
              fi
              echo "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          } >notes.md
          cat notes.md >>"$GITHUB_STEP_SUMMARY"
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Ticketing ${GITHUB_REF_NAME#v}" \
              --notes-file notes.md
