version: 2

updates:
  # These pull requests pass CI once `npm run licenses` has updated the licence notices.
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: monthly }
    groups:
      crates: { update-types: [minor, patch] }
    ignore:
      - dependency-name: idna_adapter # Cargo.toml explains the pin.

  # Dependabot skips aliases such as `redis-4`, so the clients under test keep their versions.
  - package-ecosystem: npm
    directories: [/, /examples, /__test__/installed/frameworks]
    schedule: { interval: monthly }
    groups:
      packages: { update-types: [minor, patch] }
    # The declarations are tested against these older major versions.
    ignore:
      - { dependency-name: '@types/node', update-types: ['version-update:semver-major'] }
      - { dependency-name: typescript, update-types: ['version-update:semver-major'] }

  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ['*'] }
