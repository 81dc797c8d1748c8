name: Audit

# Runs as a part of CI, and weekly because new advisories also affect unchanged code.

on:
  workflow_call:
  schedule:
    - cron: '17 5 * * 1'

permissions:
  contents: read

jobs:
  cargo:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo install --locked cargo-audit
      - run: cargo audit

  npm:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - run: npm audit --omit=dev
      # The compatibility tests need obsolete clients and version 2's test tools, whose advisories will never be fixed.
      - name: Report advisories for development dependencies
        run: npm audit
        continue-on-error: true
