# Runs the same steps that a developer runs locally: .ci/run.
name: ci
on:
  push:
  pull_request:
permissions:
  contents: read
jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # bench/regress.sh may build an earlier commit
          persist-credentials: false
      - uses: ./.github/actions/setup
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/minikv-ci
            ~/.cache/minikv-compat
          # A virtual environment works only with the Python that created it.
          key: minikv-${{ env.pythonLocation }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.ci/steps.sh', 'compat-tests/install.sh') }}
      - run: .ci/with-sudo
  platforms:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: .ci/install-rust
      - run: cargo test --locked --lib -p minikv-base -p minikv-storage -p minikv-state -p minikv-node -p minikv-model -p minikv-config -- --include-ignored --skip log::tests::figures
      - run: cargo build --locked && tests/scripts/smoke.sh target/debug/minikv
