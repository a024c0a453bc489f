name: Checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: 0

jobs:
  # Not in the matrix below: it compiles nothing, and would save an empty cache.
  docs:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - run: bash .ci/docs

  # The other parts of .ci/run, each on a machine of its own. So there is time for the tests in `extended`, too.
  check:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    strategy:
      fail-fast: false
      matrix:
        include:
          - part: lint
            cache: lint
            run: bash .ci/lint
          - part: default
            run: cargo test --workspace --locked --no-fail-fast
          - part: cluster
            run: bash .ci/test --test cluster
          - part: servers
            run: bash .ci/test --test servers
          - part: chaos
            run: bash .ci/test --test chaos
          - part: upgrade
            needs-release: true
            run: bash .ci/test --test upgrade
          - part: monitoring
            needs-program: true
            run: bash .ci/monitoring
          - part: deploy
            needs-program: true
            run: bash .ci/deploy
          - part: clients
            needs-program: true
            needs-release: true
            run: bash .ci/clients
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          fetch-depth: 0 # The upgrade tests build the last release.
      - uses: ./.github/actions/prepare

      # All parts but the linter compile the same dependencies, so they share one entry.
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry/index
            ~/.cargo/registry/cache
            target/debug/build
          key: cargo-${{ matrix.cache || 'test' }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}
      - if: matrix.needs-release
        uses: actions/cache@v4
        with:
          path: target/released
          key: released-${{ hashFiles('.ci/released') }}

      - if: matrix.needs-program
        run: cargo build --workspace --locked --bins --examples
      - run: ${{ matrix.run }}

      # Our own crates are compiled again after every checkout, and would only fill the cache.
      - run: cargo clean --workspace
