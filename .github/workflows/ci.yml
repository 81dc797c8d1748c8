name: CI

# The packages of each platform are built once, tested, and published as they are if the commit has a tag such as v3.0.0. That
# takes the secret NPM_TOKEN. If publishing fails halfway, run that job again: it skips what is already published.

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
    timeout-minutes: 40
    steps:
      # With all commits, because released ones are tested beside this one.
      - uses: actions/checkout@v5
        with: { fetch-depth: 0 }
      - uses: actions/setup-node@v6
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
        with: { components: 'clippy, rustfmt' }
      - run: .ci/run

  servers:
    name: Redis 8 and Valkey 9
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      - uses: mamba-org/setup-micromamba@v2
      - run: npm run test:servers

  build:
    name: Build ${{ matrix.platform }}
    runs-on: ${{ matrix.host }}
    timeout-minutes: 30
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
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      # The registry checks the provenance against this field. @napi-rs/cli copies it into npm/<platform>/package.json.
      - name: Fill in the repository
        run: |
          npm pkg set repository.type=git "repository.url=git+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git"
          npm run manifests
      - run: npm run package -- --for-registry ${{ matrix.platform }}
      - uses: actions/upload-artifact@v5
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
    timeout-minutes: 30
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
          # There is no redis-server, so only the package itself is tested.
          - { platform: win32-x64-msvc, host: windows-latest, files: 'installed/{package,types}' }
          - { platform: win32-arm64-msvc, host: windows-11-arm, files: 'installed/{package,types}' }
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v6
        with: { node-version: '${{ matrix.node }}' }
      - uses: actions/download-artifact@v6
        with: { name: '${{ matrix.platform }}' }
      - run: npm ci --ignore-scripts
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install -y redis-server
      - if: runner.os == 'macOS'
        run: brew install redis
      - run: node --test __test__/${{ matrix.files || '{cli,clients,compat,docs,errors,locking,runtime,tls,topologies,web-locks,installed}/*' }}.test.js
        env: { TARBALLS: dist }

  test-musl:
    name: Test ${{ matrix.platform }} on Node ${{ matrix.node }}
    needs: build
    runs-on: ${{ matrix.host }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        platform: [linux-x64-musl, linux-arm64-musl]
        node: [20, 22, 24, 26]
        include:
          - { platform: linux-x64-musl, host: ubuntu-latest }
          - { platform: linux-arm64-musl, host: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v6
        with: { name: '${{ matrix.platform }}' }
      - run: >
          docker run --rm --volume "$PWD:/work" --workdir /work --env TARBALLS=dist node:${{ matrix.node }}-alpine
          sh -c 'apk add git openssl redis util-linux && npm ci --ignore-scripts && node --test $(ls __test__/*/*.test.js | grep -v -e /leaks/ -e /released/)'

  publish:
    name: Publish
    if: startsWith(github.ref, 'refs/tags/v')
    needs: [check, servers, test, test-musl]
    runs-on: ubuntu-latest
    timeout-minutes: 15
    permissions:
      contents: write # for the release on GitHub
      id-token: write # for the provenance
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag is the package's version
        run: test "$GITHUB_REF_NAME" = "v$(jq --raw-output .version package.json)"
      - uses: actions/setup-node@v6
        with: { node-version: 24 }
      - uses: actions/download-artifact@v6 # each into a folder with the name of its platform
        with: { path: artifacts }
      # Every platform packs the main package. The one from Linux is published.
      - name: Collect the tarballs
        run: |
          mkdir dist
          for folder in artifacts/* artifacts/linux-x64-gnu; do cp "$folder"/dist/*.tgz dist; done
      - name: Publish the addons, then the main package
        run: |
          registry=$(npm config get registry)
          npm config set "${registry#*:}:_authToken" "$NPM_TOKEN"
          npm run publish:tarballs -- --provenance
        env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
      - name: Create the release on GitHub
        run: |
          gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --generate-notes
          gh release upload "$GITHUB_REF_NAME" --clobber dist/*.tgz
        env:
          GH_TOKEN: ${{ github.token }}
