name: All releases

# `.ci/run` tests only the oldest and the newest release. This job tests all of them, weekly and before publishing.
# It takes about 45 minutes on two cores, and each release adds to that. scripts/test-node.js also limits each file.

on:
  workflow_call:
  workflow_dispatch:
  schedule:
    - cron: '53 4 * * 1'

permissions:
  contents: read

jobs:
  released:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with: { fetch-depth: 0 }
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      - run: npm run test:released -- --all
