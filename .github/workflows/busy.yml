name: Busy machine

# A red test must mean a real fault, also on a machine that is short of CPU.

on:
  workflow_dispatch:
  schedule:
    - cron: '29 4 * * 1'

permissions:
  contents: read

jobs:
  busy:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      - name: Build before the loops start
        run: node scripts/setup.js --debug && cargo test --features node --no-run
      - name: Run the tests beside three busy loops per core
        run: npm run test:stalls -- --busy $((3 * $(nproc))) rust main
