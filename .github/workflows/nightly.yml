# Runs the long steps of `.ci/run --full`, and checks the dependencies for security advisories.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
concurrency: nightly-${{ github.ref }}
defaults:
  run:
    shell: bash
jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      shards: ${{ steps.list.outputs.shards }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # A job has six hours for its steps and the builds that they need.
      - id: list
        run: |
          shards=$(.ci/run --list | awk '$2 == "full" { print $1 }' | xargs -n 6 | jq -Rnc '[inputs]')
          echo "shards=$shards" >>"$GITHUB_OUTPUT"
  full:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        shard: ${{ fromJSON(needs.plan.outputs.shards) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: xargs .ci/with-sudo <<<"$SHARD"
        env:
          SHARD: ${{ matrix.shard }}
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: .ci/with-sudo tools
      - run: PATH=$PATH:$HOME/.cache/minikv-ci/deny/bin cargo deny --locked check advisories
