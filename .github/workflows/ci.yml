name: CI

# The packages of each platform are built once, tested, and published unchanged if the commit has a tag such as v3.0.0.
# npm's trusted publisher settings refer to this file by name. See "Releasing" in CONTRIBUTING.md.
# A timeout should only stop a hang, so keep each one at twice its job's time on two cores or more.

on:
  push:
    branches: [main, master]
    tags: ['v*']
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ !startsWith(github.ref, 'refs/tags/') }}

defaults:
  run:
    shell: bash

jobs:
  check:
    name: Linters, types and all tests
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      # With all commits, because released ones are tested beside this one.
      - uses: actions/checkout@v7
        with: { fetch-depth: 0 }
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      # Pinned, because Clippy's warnings are errors, and a new lint must not block a release.
      - uses: dtolnay/rust-toolchain@master
        with: { toolchain: 1.95.0, components: 'clippy, rustfmt' }
      - run: .ci/run

  servers:
    name: Redis 8, Valkey 9 and PostgreSQL
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      - uses: mamba-org/setup-micromamba@v3
      - run: npm run test:servers

  msrv:
    name: Minimum supported Rust version
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - name: Build with the rust-version of Cargo.toml
        run: |
          version=$(cargo metadata --no-deps --format-version 1 | jq --raw-output '.packages[0].rust_version')
          rustup toolchain install "$version" --profile minimal
          cargo "+$version" build --locked --features node

  audit:
    name: Audit
    uses: ./.github/workflows/audit.yml

  released:
    name: All releases
    if: startsWith(github.ref, 'refs/tags/v')
    uses: ./.github/workflows/released.yml

  build:
    name: Build ${{ matrix.platform }}
    runs-on: ${{ matrix.host }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x64-gnu, host: ubuntu-latest }
          - { platform: linux-arm64-gnu, host: ubuntu-latest }
          - { platform: linux-x64-musl, host: ubuntu-latest }
          - { platform: linux-arm64-musl, host: ubuntu-latest }
          - { platform: darwin-x64, host: macos-15-intel }
          - { platform: darwin-arm64, host: macos-latest }
          - { platform: win32-x64-msvc, host: windows-latest }
          - { platform: win32-arm64-msvc, host: windows-11-arm }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      # The registry checks the provenance against this field. @napi-rs/cli copies it into npm/<platform>/package.json.
      - name: Fill in the repository
        run: |
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm run manifests
      - run: npm run package -- --for-registry ${{ matrix.platform }}
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.platform }}
          path: |
            dist-lock.*.node
            dist/*.tgz
          if-no-files-found: error

  test:
    name: Test ${{ matrix.platform }} on Node ${{ matrix.node }}
    needs: build
    runs-on: ${{ matrix.host }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        platform:
          - linux-x64-gnu
          - linux-arm64-gnu
          - darwin-x64
          - darwin-arm64
          - win32-x64-msvc
          - win32-arm64-msvc
        node: [18, 20, 22, 24, 26]
        exclude:
          - { platform: win32-arm64-msvc, node: 18 } # There is no such Node.
        include:
          - { platform: linux-x64-gnu, host: ubuntu-latest }
          - { platform: linux-arm64-gnu, host: ubuntu-24.04-arm }
          - { platform: darwin-x64, host: macos-15-intel }
          - { platform: darwin-arm64, host: macos-latest }
          - { platform: win32-x64-msvc, host: windows-latest }
          - { platform: win32-arm64-msvc, host: windows-11-arm }
    env: { TARBALLS: dist }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: '${{ matrix.node }}' }
      - uses: actions/download-artifact@v8
        with: { name: '${{ matrix.platform }}' }
      - run: npm ci --ignore-scripts
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y redis-server
      # Homebrew has no bottles for Intel. The environment also provides OpenSSL.
      - if: runner.os == 'macOS'
        id: conda
        uses: mamba-org/setup-micromamba@v3
        with:
          environment-name: redis
          create-args: --override-channels --channel conda-forge redis-server
          init-shell: none
      - if: runner.os == 'macOS'
        run: echo "${{ steps.conda.outputs.environment-path }}/bin" >> "$GITHUB_PATH"
      - if: runner.os != 'Windows'
        run: npm run test:node -- main installed
      # Memurai is a port of Redis to Windows. Its installer starts it as a service.
      - if: runner.os == 'Windows'
        run: |
          choco install memurai-developer --yes --no-progress
          node scripts/test-node.js windows
        env: { TEST_REDIS_PORT: 6379 }

  test-musl:
    name: Test ${{ matrix.platform }} on Node ${{ matrix.node }}
    needs: build
    runs-on: ${{ matrix.host }}
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        platform: [linux-x64-musl, linux-arm64-musl]
        node: [20, 22, 24, 26]
        include:
          - { platform: linux-x64-musl, host: ubuntu-latest }
          - { platform: linux-arm64-musl, host: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { name: '${{ matrix.platform }}' }
      # The command line's tests need `ps -p`, which BusyBox lacks. --init reaps the orphans that they create.
      - run: >
          docker run --rm --init --volume "$PWD:/work" --workdir /work --env TARBALLS=dist node:${{ matrix.node }}-alpine
          sh -c 'apk add git openssl procps redis util-linux && npm ci --ignore-scripts
          && npm run test:node -- main installed'

  test-runtimes:
    name: Test linux-x64-gnu on Bun and Deno
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: oven-sh/setup-bun@v2
        with: { bun-version: 1.5.0 }
      - uses: denoland/setup-deno@v2
        with: { deno-version: 2.9.6 }
      - uses: actions/download-artifact@v8
        with: { name: linux-x64-gnu }
      - run: npm ci --ignore-scripts
      - run: sudo apt-get update && sudo apt-get install -y redis-server
      # The tests skip a runtime that is not on the PATH.
      - run: bun --version && deno --version && npm run test:node -- runtime/bun-and-deno

  publish:
    name: Publish
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [check, servers, msrv, audit, released, test, test-musl, test-runtimes]
    runs-on: ubuntu-latest
    timeout-minutes: 135 # scripts/publish.js waits up to 120 for npm's scan of the addons
    permissions:
      contents: write # for the release on GitHub
      id-token: write # for trusted publishing and provenance
    steps:
      - uses: actions/checkout@v7
      - name: Check that the tag is the package's version
        run: test "$GITHUB_REF_NAME" = "v$(jq --raw-output .version package.json)"
      # Trusted publishing needs npm 11.5.1 or newer, which Node 24 includes.
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: actions/download-artifact@v8 # each into a folder with the name of its platform
        with: { path: artifacts, pattern: '{linux,darwin,win32}-*' }
      # Every platform packs the main package. The one from Linux is published.
      - name: Collect the tarballs
        run: |
          mkdir dist
          for folder in artifacts/* artifacts/linux-x64-gnu; do cp "$folder"/dist/*.tgz dist; done
      # Trusted publishing cannot create a package, so a maintainer publishes its first version from this artifact.
      - uses: actions/upload-artifact@v7
        with: { name: tarballs, path: dist, overwrite: true }
      - name: Publish the addons, then the main package
        run: npm run publish:tarballs
      # An immutable release accepts no upload once it is published. Given files, `gh release create` attaches them to a draft first.
      - name: Create the release on GitHub
        run: |
          case "$GITHUB_REF_NAME" in *-*) prerelease=true ;; *) prerelease=false ;; esac
          if gh release view "$GITHUB_REF_NAME"; then
            gh release upload "$GITHUB_REF_NAME" --clobber dist/*.tgz
            gh release edit "$GITHUB_REF_NAME" --draft=false --prerelease="$prerelease"
          else
            gh release create "$GITHUB_REF_NAME" --generate-notes --prerelease="$prerelease" dist/*.tgz
          fi
        env:
          GH_TOKEN: ${{ github.token }}
