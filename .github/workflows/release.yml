# Builds, tests and publishes a release when its tag is pushed. See docs/internals/releases.md.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]
permissions:
  contents: read
concurrency: release-${{ github.ref }}
defaults:
  run:
    shell: bash
env:
  REGISTRY: ${{ vars.IMAGE_REGISTRY }}
jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - uses: azure/setup-helm@v4
      - run: .ci/install-rust
      - run: pip install -r compat-tests/deployment/release_files/requirements.txt
      - run: packaging/release.sh --tag "$GITHUB_REF_NAME" --repository "${REGISTRY:?set the repository variable IMAGE_REGISTRY}/${GITHUB_REPOSITORY,,}" "$RUNNER_TEMP/release"
      - run: compat-tests/deployment/release_files/contents.sh "$RUNNER_TEMP/release"
      - run: sudo dpkg -i "$RUNNER_TEMP"/release/minikv_*.deb && sudo minikv health --data-dir /var/lib/minikv
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: ${{ runner.temp }}/release
          if-no-files-found: error
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          path: built
      - name: Refuse to replace the images of an existing release
        run: |
          released=$(gh api --paginate "repos/$GITHUB_REPOSITORY/releases" --jq '.[].tag_name')
          if grep -xF "$GITHUB_REF_NAME" <<<"$released"; then exit 1; fi
      - run: docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
      - run: packaging/publish.sh assets built/*
      - run: |
          image=$REGISTRY/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          changelog=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md
          gh release create "$GITHUB_REF_NAME" assets/* --verify-tag --title "minikv ${GITHUB_REF_NAME#v}" \
            --notes "Read the [changelog]($changelog) before you upgrade. The images are \`$image\` and \`$image-shell\`."
