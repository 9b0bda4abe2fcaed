name: Toolchains
description: Installs the required version of Rust, and of each tool that the job names.

inputs:
  tools:
    description: Any of python, go, node, java (with Maven), gcc (with CMake and micromamba) and micromamba
    default: ""
  targets:
    description: Additional Rust targets, separated by commas
    default: ""

runs:
  using: composite
  steps:
    - shell: bash
      env:
        TARGETS: ${{ inputs.targets }}
      run: |
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt ${TARGETS:+--target "$TARGETS"}
        rustup default 1.100
    - if: contains(inputs.tools, 'python')
      uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
      with:
        python-version: "3.15"
    - if: contains(inputs.tools, 'go')
      uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with:
        go-version: "1.27"
        cache: false
    - if: contains(inputs.tools, 'node')
      uses: actions/setup-node@2028fbc5c25fe9cf00d9f06a71cc4710d4507903 # v6.0.0
      with:
        node-version: 26
        package-manager-cache: false
    - if: contains(inputs.tools, 'java')
      uses: actions/setup-java@dded0888837ed1f317902acf8a20df0ad188d165 # v5.0.0
      with:
        distribution: temurin
        java-version: 25
    # Only the Linux and macOS jobs run Maven.
    - if: contains(inputs.tools, 'java') && runner.os != 'Windows'
      shell: bash
      env:
        VERSION: 3.10.3
      run: |
        curl --fail --silent --show-error --location \
            "https://archive.apache.org/dist/maven/maven-3/$VERSION/binaries/apache-maven-$VERSION-bin.tar.gz" |
            tar -C "$RUNNER_TEMP" -xzf -
        echo "$RUNNER_TEMP/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
    - if: contains(inputs.tools, 'gcc') || contains(inputs.tools, 'micromamba')
      uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3
      with:
        micromamba-binary-path: /usr/local/bin/micromamba
        init-shell: none
    # macOS keeps Apple's compiler.
    - if: contains(inputs.tools, 'gcc')
      shell: bash
      run: |
        prefix=$RUNNER_TEMP/c bin=$RUNNER_TEMP/c-bin packages=(cmake=4.4)
        [ "$RUNNER_OS" != Linux ] || packages+=(gcc=16 gxx=16)
        micromamba create --quiet --yes --channel conda-forge --prefix "$prefix" "${packages[@]}"
        mkdir "$bin"
        ln -s "$prefix/bin/cmake" "$bin"
        if [ "$RUNNER_OS" = Linux ]; then
            # By default, this GCC uses its own copy of glibc, and does not find the system's libraries.
            arch=$(uname -m)-linux-gnu
            for program in cc gcc c++ g++; do
                printf '#!/bin/sh\nexec %s --sysroot=/ -B/usr/lib/%s -idirafter /usr/include/%s "$@"\n' \
                    "$prefix/bin/$program" "$arch" "$arch" >"$bin/$program"
                chmod +x "$bin/$program"
            done
        fi
        echo "$bin" >>"$GITHUB_PATH"
