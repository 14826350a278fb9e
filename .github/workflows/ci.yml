# Runs the same steps that a developer runs locally: .ci/run.
name: ci
on:
  push:
  pull_request:
jobs:
  ci:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # bench/regress.sh may build an earlier commit
      - uses: actions/setup-go@v5
        with:
          go-version: stable
      - uses: actions/setup-python@v5
        with:
          python-version: "3.11"
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/minikv-ci
            ~/.cache/minikv-compat
          key: minikv-${{ hashFiles('Cargo.lock', 'compat-tests/install.sh') }}
      - run: bash .ci/run
  platforms:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      - run: cargo test --locked --lib -p minikv-base -p minikv-storage -p minikv-state -p minikv-node -p minikv-model -- --include-ignored --skip log::tests::figures --skip write_golden_files
      - run: cargo build --locked && tests/smoke.sh target/debug/minikv
