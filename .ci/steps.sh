# shellcheck shell=bash
# The steps that every change must pass. Read by .ci/run, which describes `step`.
#
# Always true: each profile is built with one set of features, because another `-p` would compile the dependencies again.
# Tests of the release binary often wait, so they come first, while the other builds can use the idle time.
# Background work for a single core, such as the build of `faults`, comes early, while foreground steps use the other.

cache=${XDG_CACHE_HOME:-$HOME/.cache}/minikv-ci
clients=${MINIKV_COMPAT_CACHE:-$HOME/.cache/minikv-compat}
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}")
export CARGO_TARGET_DIR CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0 PYTHONDONTWRITEBYTECODE=1
export PYTHONPATH=$PWD/compat-tests
release=$CARGO_TARGET_DIR/release
# A copy, because cargo replaces the binary in `release` while the tests use it.
minikv=$CARGO_TARGET_DIR/static/minikv
release_packages=(--release --locked -p minikv -p minikv-tests -p s3load)

apt_install() {
  dpkg -s "$@" >/dev/null 2>&1 && return
  [ "$EUID" = 0 ] || { echo "error: only root can install packages; use .ci/with-sudo, or install these: $*" >&2; return 1; }
  apt-get update -q
  DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "$@"
}
with_clients() { PATH=$clients/venv/bin:$clients/bin:$clients/minio/bin:$PATH "$@"; }
client_tests() { MINIKV_BIN=$minikv bash compat-tests/run.sh "$@"; }
unit_tests() { cargo test --workspace --locked --no-fail-fast --lib -- "$@"; }
process_tests() { MINIKV_BINARY=$minikv cargo test --workspace --locked --test integration -- "$@"; }
simulation_tests() { cargo test "${release_packages[@]}" --test simulation -- --test-threads "$(nproc)" "$@"; }
simulate() { "$release/simulate" --jobs "$(nproc)" "$@"; }
# With the dynamically linked binary of the step `simulator`, because faketime has no effect on a static one.
accident_tests() { with_clients python -m faults.accidents.run "$release/minikv" --patience 3 "$@"; }
operator_test() { with_clients python -m faults.accidents.operator "$release/minikv" "$@"; }

step test-build background 15
step_test_build() { cargo test --workspace --locked --quiet --no-run; }

step code-size background 1 release
step_code_size() { .ci/code-size; }

step simulator background 8 release
step_simulator() {
  cargo build "${release_packages[@]}" --quiet --bins
}

# The slow simulations of crashes, disk errors, corruption and membership changes, each with its seeded sample.
# Optimized, they run ten times as fast. Those that are skipped measure speed, or have a sample in `seeds` or `tests`.
step faults background 7 simulator
step_faults() {
  simulation_tests --ignored --skip simulate:: --skip standby::crashes:: --skip lost_files::cluster::every_lost_file \
    --skip drives::hard_disks:: --skip drives::ingest:: --skip drives::disk_sleep:: --skip drives::rebuild_speed::
}

step lint background 10 tools
step_lint() {
  cargo fmt --all --check
  git grep -lz 'harness\.sh' -- '*.sh' ':!.ci' | xargs -0 shellcheck --external-sources --severity warning compat-tests/harness.sh
  shellcheck --external-sources --check-sourced --severity warning .ci/{code-size,install-rust,run,test-runner,with-sudo} fuzz/run.sh tests/scripts/{fresh_clone,rocksdb}.sh
  shellcheck --external-sources --severity warning docker/{mc,shell-files.sh} packaging/{publish,release}.sh bench/*.sh \
    compat-tests/deployment/containers/minio-setups.sh compat-tests/deployment/release_files/{contents,workflow}.sh
  with_clients ruff check --no-cache --quiet compat-tests packaging bench
  PYTHONPATH='' with_clients mypy --cache-dir "$cache/mypy/tests" --strict bench/{,shared/}*.py compat-tests/deployment/helm compat-tests/faults/{accidents,distance} \
    compat-tests/{integrations,interfaces/manual,other_stores/events,other_stores/model,other_stores/moving,other_stores/permissions,s3_api/variations} \
    compat-tests/{,clients/,clients/tensorstore/,other_stores/replication/}*.py compat-tests/other_stores/migration/{garage_and_seaweedfs,object_history,source_changes}.py
  with_clients mypy --cache-dir "$cache/mypy/releases" --strict packaging/sbom.py compat-tests/deployment/release_files/host_system.py
  PATH=$PATH:$cache/deny/bin cargo deny --log-level error check licenses bans sources
  cargo clippy --workspace --all-targets --locked --quiet -- -D warnings
}

# The models behind exactly-once commands, quotas, TTLs and transactions.
step models background 2 test-build
step_models() { unit_tests --ignored duplicate_delivery:: model::; }

step seeds background 5 simulator
step_seeds() {
  simulate --seeds 16 --twice-every 15
  simulate --drives 2 --seeds 3 --twice-every 3
}

step tools foreground 5
step_tools() {
  cargo fmt --version >/dev/null 2>&1 || rustup component add rustfmt
  cargo clippy --version >/dev/null 2>&1 || rustup component add clippy
  apt_install btrfs-progs curl e2fsprogs faketime iproute2 jq ldap-utils nftables openssl shellcheck slapd strace valgrind xfsprogs zstd
  PATH=$PATH:$cache/deny/bin command -v cargo-deny >/dev/null ||
    micromamba create -y -q -p "$cache/deny" -c conda-forge cargo-deny=0.19.0 >/dev/null ||
    cargo install --locked --quiet cargo-deny --version 0.20.2
  bash compat-tests/install.sh
  with_clients pip install --quiet --disable-pip-version-check \
    ruff==0.17.9 mypy==2.5.0 kubernetes-validate==1.37.0 types-PyYAML==6.0.12.20261230
}

step release foreground 25
step_release() {
  # Statically linked, as in the image.
  cargo rustc --release --locked --quiet -p minikv --bin minikv -- -C target-feature=+crt-static
  install -D "$release/minikv" "$minikv"
}

step runner foreground 1
step_runner() { .ci/test-runner; }

step harness foreground 1
step_harness() { with_clients python -m pytest -q -p no:cacheprovider compat-tests/test_harness.py | sed 's/ passed in / passed, 0 failed in /'; }

step helm foreground 1
step_helm() { compat-tests/deployment/helm/render.sh "$clients/venv/bin/python"; }

step host-system foreground 1 release
step_host_system() {
  apt_install libnss-myhostname
  python3 compat-tests/deployment/release_files/host_system.py "${1:-$minikv}"
}

step book foreground 1
step_book() { docs/book.sh; }

step released-data foreground 7 release
step_released_data() {
  with_clients tests/released/check.sh "$minikv"
  with_clients tests/released/migration.py "$minikv"
  with_clients tests/released/backups.sh "$minikv"
  tests/released/encrypted-backup.sh "$minikv"
}

step containers foreground 3 release
step_containers() { compat-tests/deployment/containers/run.sh "$minikv"; }

step manual foreground 2 release
step_manual() {
  bash tests/scripts/first_five_minutes.sh "$minikv"
  with_clients python compat-tests/interfaces/manual/examples.py "$minikv"
}

step applications foreground 2 release
step_applications() {
  with_clients compat-tests/s3_api/run.sh "$minikv"
  with_clients python compat-tests/interfaces/command_line/client_commands.py "$minikv"
  with_clients python compat-tests/integrations/observability/metrics.py "$minikv"
  with_clients python compat-tests/other_stores/migration/minio_admin_api.py "$minikv"
}

# The Python and TypeScript clients, and their examples under kills, freezes and partitions.
step kv-clients foreground 2 release
step_kv_clients() {
  with_clients compat-tests/interfaces/kv_clients/lint.sh "$cache/mypy/kv-clients"
  with_clients python -m interfaces.kv_clients.run "$minikv"
}

# Imports and replication, compared with their sources.
step copies foreground 2 release
step_copies() { with_clients python -m other_stores.model.run "$minikv"; }

step move foreground 4 release
step_move() {
  with_clients python -m other_stores.moving.guards "$minikv"
  with_clients python -m other_stores.moving.model "$minikv"
}

step drives foreground 2 release
step_drives() { with_clients python compat-tests/faults/storage/lost_drives_and_nodes.py "$minikv"; }

step console foreground 2 release
step_console() { PROFILES=desktop compat-tests/interfaces/console/run.sh "$minikv" first_tour objects public_access; }

step clients foreground 3 release
step_clients() {
  SCHEME=https client_tests
  SCHEME=http client_tests --user boto3 signatures
  client_tests --cluster boto3
}

# Large stores, full disks, missing files and five nodes.
step storage foreground 2 release
step_storage() {
  local probe cases=()
  probe=$(mktemp -d)
  if ! { mount -t tmpfs -o size=1m tmpfs "$probe" 2>/dev/null && umount "$probe"; }; then
    cases=(memory verify cluster lifecycle)
    printf 'skipped: %s: cannot mount a tmpfs\n' "deletes on a full disk" "a start on a full disk"
  fi
  rmdir "$probe"
  with_clients python compat-tests/faults/storage/large_stores_and_full_disks.py "$minikv" "${cases[@]}"
  compat-tests/faults/storage/lost-segment.sh "$minikv"
  echo "1 passed, 0 failed"
}

step slow-process-tests foreground 6 release
step_slow_process_tests() { process_tests --ignored --test-threads 4; }

# With the optimized server, which saves much of the step's CPU time. `checked-processes` uses the unoptimized one.
step tests foreground 6 test-build release
step_tests() { MINIKV_BINARY=$minikv cargo test --workspace --locked; }

step unassigned-tests foreground 1 test-build
step_unassigned_tests() { source .ci/unassigned-tests.sh; }

# Wrong clocks, restored nodes, and drives that move, fail or fill up.
step accidents foreground 5 simulator
step_accidents() { accident_tests; }

step instructions foreground 2 simulator
step_instructions() { bench/regress.sh --recorded "$release/minikv"; }
