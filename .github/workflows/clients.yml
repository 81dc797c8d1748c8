name: Newest clients

# Release ordering reads private members of the Redis clients, and a renamed member silently turns it off. CI tests
# pinned versions, so this job tests the newest ones.

on:
  workflow_dispatch:
  schedule:
    - cron: '43 5 * * 1'

permissions:
  contents: read

jobs:
  clients:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 24 }
      - uses: dtolnay/rust-toolchain@stable
      - run: node scripts/setup.js --debug
      # The last alias of each client gets its latest release, even if that is a new major version.
      - name: Install the newest clients
        run: >
          npm install --no-save --ignore-scripts
          ioredis-4@npm:ioredis@4 ioredis-5@npm:ioredis@5 ioredis-6@npm:ioredis@latest
          iovalkey-0.4@npm:iovalkey@latest
          redis-4@npm:redis@4 redis-5@npm:redis@5 redis-6@npm:redis@latest
          redis-client-5@npm:@redis/client@5 redis-client-6@npm:@redis/client@latest
      - run: npm ls --depth=0 || true
      - run: npm run test:node -- clients
