name: setup
description: Prepares a disposable Ubuntu runner for .ci/with-sudo.
runs:
  using: composite
  steps:
    - name: Free disk space for the builds and disk images
      if: runner.environment == 'github-hosted'
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift /opt/hostedtoolcache/CodeQL
    - name: Prepare the system
      shell: bash
      run: |
        # The tests start their own servers, so packages must not start any.
        printf '#!/bin/sh\nexit 101\n' | sudo tee /usr/sbin/policy-rc.d >/dev/null
        sudo chmod +x /usr/sbin/policy-rc.d
        # Ubuntu's profile keeps slapd out of the tests' temporary directories.
        sudo mkdir -p /etc/apparmor.d/disable
        sudo ln -sf ../usr.sbin.slapd /etc/apparmor.d/disable/
        # In a user namespace, root has no special access to another user's files.
        chmod o+x "$HOME"
        # To create a Debian system for the package tests, and to cut links between nodes.
        sudo apt-get update -q
        sudo apt-get install -qy --no-install-recommends debian-archive-keyring nftables
    - shell: bash
      run: .ci/install-rust
    - uses: actions/setup-go@v5
      with:
        go-version: stable
        cache: false
    - uses: actions/setup-node@v4
      with:
        node-version: 26
    - uses: actions/setup-python@v5
      with:
        python-version: "3.15"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
        post-cleanup: none
