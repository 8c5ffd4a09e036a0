# Runs a command as root on Debian 12, with every language that the tests need. ci.yml and long.yml call this.
name: debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      timeout-minutes:
        type: number
        required: true
      save-cache:
        description: Whether to save the compiled dependencies. Every job restores them.
        type: boolean
        default: false

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.timeout-minutes }}
    container:
      # Python comes with the image, because the builds of actions/setup-python need a newer glibc than Debian 12 has:
      # https://github.com/actions/setup-python/issues/1053
      image: python:3.15-bookworm
      # The tests need an init process to reap killed servers, and keep databases in /dev/shm. They also mount file
      # systems, create network namespaces and start containers.
      options: --init --shm-size 4g --privileged
    env:
      CARGO_HOME: /usr/local/cargo
      RUSTUP_HOME: /usr/local/rustup
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests take earlier releases from the history.
          fetch-depth: 0
      - name: Prepare the container
        run: |
          # The checkout belongs to the runner's user.
          git config --system --add safe.directory '*'
          # The tests also keep scripts in their temporary folders.
          mount -o remount,exec /dev/shm
          # Without zstd, the cache is compressed with gzip, which is much slower.
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends zstd

      - name: Install the Rust version of Cargo.toml, so that a new lint can't fail an unrelated change
        run: |
          version="$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
          curl --fail --silent --show-error --retry 3 https://sh.rustup.rs |
            sh -s -- -y --no-modify-path --profile minimal --component clippy,rustfmt --default-toolchain "$version"
          echo "$CARGO_HOME/bin" >>"$GITHUB_PATH"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache-dependency-path: bench/peers/river/go.sum
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - name: Install Maven, which is too old in Debian
        working-directory: /opt
        env:
          VERSION: 3.10.3
          SHA512: 7d3df2acfb4fd2a6e0e2bd19509e336484cc7c205e6c26bdba4cf5656a6513ee64d97e8de0350eb484b8e905c9b4b0058b9a14086293fed788599b593a3c16ff
        run: |
          curl --fail --silent --show-error --retry 3 --output maven.tar.gz \
            "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$VERSION/apache-maven-$VERSION-bin.tar.gz"
          sha512sum --check <<<"$SHA512  maven.tar.gz"
          tar -xzf maven.tar.gz
          echo "$PWD/apache-maven-$VERSION/bin" >>"$GITHUB_PATH"
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /opt/micromamba/micromamba
          init-shell: none

      # https://github.com/Swatinem/rust-cache#cache-details
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: debian
          save-if: ${{ inputs.save-cache }}
          cache-on-failure: true

      - name: ${{ inputs.command }}
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -euo pipefail -c "$COMMAND"

      - name: Keep the inputs that made a fuzzer fail
        if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: fuzz-failures
          path: |
            providers/fuzz/*.log
            providers/fuzz/artifacts
            tests/long/fuzz/artifacts
          if-no-files-found: ignore
      # The cache would keep the tools' folders without their files, and the next run would take them for installed:
      # https://github.com/Swatinem/rust-cache/blob/master/src/cleanup.ts
      - name: Leave only compiled crates for the cache
        if: ${{ !cancelled() && inputs.save-cache }}
        run: |
          [[ ! -d target ]] || find target -mindepth 1 -maxdepth 1 -type d ! -name debug -exec rm -rf {} +
