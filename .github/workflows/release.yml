# Builds, checks and publishes a release when a tag such as v0.1.0 is pushed. packaging/README.md says what it needs.
# It restores no cache, so that nothing from another run gets into a release.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

concurrency: release

defaults:
  run:
    shell: bash

jobs:
  source:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: The tag names the version of the crates and of the chart
        run: |
          version="${GITHUB_REF_NAME#v}"
          cargo metadata --no-deps --format-version 1 | jq --exit-status --arg v "$version" 'all(.packages[]; .version == $v)'
          test "$(yq .version deploy/helm/hookgate/Chart.yaml)" = "$version"
          test "$(yq .appVersion deploy/helm/hookgate/Chart.yaml)" = "$version"
      - run: rustup update stable
      - name: Each crate builds from its archive
        run: cargo publish --workspace --locked --dry-run
      - run: helm package deploy/helm/hookgate --destination chart
      - uses: actions/upload-artifact@v7
        with:
          name: chart
          path: chart

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - run: rustup update stable
      - if: runner.os == 'Linux'
        run: sudo packaging/install-tools
      # Homebrew would compile Postgres on Intel Macs: https://github.com/Homebrew/homebrew-core/blob/main/Formula/p/postgresql@19.rb
      - if: runner.os == 'macOS'
        id: postgres
        uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: postgres
          create-args: postgresql
          init-shell: none
      - if: runner.os == 'Linux'
        name: Build and check, as root for the containers
        run: |
          binary="$(packaging/binary)"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" packaging/build --binary "$binary"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" packaging/check
      - if: runner.os == 'macOS'
        name: Build and check
        env:
          HOOKGATE_PG_BIN: ${{ steps.postgres.outputs.environment-path }}/bin
        run: packaging/build && packaging/check
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.runner }}
          # Each machine builds the npm launcher and the packages for handlers, but only one may hand them on.
          path: |
            dist/hookgate*
            dist/npm
            ${{ matrix.runner != 'ubuntu-24.04' && '!dist/npm/hookgate-[0-9]*' || '' }}
            ${{ matrix.runner != 'ubuntu-24.04' && '!dist/hookgate?handler-*' || '' }}

  # The registries come after this, each in a job of its own, so that one that failed can be run again alone.
  github:
    needs: [source, packages]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - working-directory: dist
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: |
          sha256sum hookgate* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$PRERELEASE" \
            --notes "See $GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md" SHA256SUMS hookgate*

  image-and-chart:
    needs: github
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      packages: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - env:
          TOKEN: ${{ github.token }}
        run: |
          version="${GITHUB_REF_NAME#v}"
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          image="docker://ghcr.io/${GITHUB_REPOSITORY,,}:$version"
          buildah manifest create hookgate
          for processor in amd64 arm64; do
            # A converted image would lose its health check.
            skopeo copy --preserve-digests "oci-archive:dist/hookgate-$version-$processor.oci.tar" "$image-$processor"
            buildah manifest add hookgate "$image-$processor"
          done
          buildah manifest push --all=false hookgate "$image"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          helm push "dist/hookgate-$version.tgz" "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"

  pypi:
    needs: github
    strategy:
      fail-fast: false
      matrix:
        project: [hookgate, hookgate-handler]
    runs-on: ubuntu-24.04
    # PyPI allows only one pending publisher for each workflow and environment.
    environment: pypi-${{ matrix.project }}
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - env:
          PROJECT: ${{ matrix.project }}
        run: mkdir wheels && mv "dist/${PROJECT//-/_}"-*.whl wheels
      - uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: wheels
          skip-existing: true

  npm:
    needs: github
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - name: The platforms first, because the launcher depends on them
        env:
          # npm tries trusted publishing first. The secret exists only for the release that creates the packages.
          NODE_AUTH_TOKEN: ${{ secrets.NPM_TOKEN }}
          TAG: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}
        run: |
          version="${GITHUB_REF_NAME#v}"
          for package in ./dist/npm/hookgate-{linux,darwin}-*.tgz "./dist/npm/hookgate-$version.tgz" ./dist/hookgate-handler-*.tgz; do
            name="$(tar -xzOf "$package" package/package.json | jq --raw-output .name)"
            [[ -z "$(npm view "$name@$version" version 2>/dev/null)" ]] || continue
            npm publish "$package" --access public --provenance --tag "$TAG"
          done

  crates:
    needs: github
    runs-on: ubuntu-24.04
    # The first release waits more than two hours for the rate limit on new crates.
    timeout-minutes: 300
    environment: release
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup update stable
      # The first job has built the crates, so no build sees the token.
      - env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: packaging/publish-crates --execute
