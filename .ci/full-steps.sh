# shellcheck shell=bash
# The long steps of `.ci/run --full`. They use the variables and functions of steps.sh.

earlier=$cache/releases

# Release 0.6, the only one that can share a cluster with this one. Unoptimized, because optimizing it takes longer than the tests that run it.
step earlier-releases background 12
step_earlier_releases() {
  local checkout
  [ ! -x "$earlier/ce8b6e9/minikv" ] || return 0
  checkout=$(mktemp -d)
  git archive ce8b6e9 | tar -x --touch -C "$checkout"
  CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false CARGO_PROFILE_DEV_OVERFLOW_CHECKS=false \
    cargo build --locked --quiet --manifest-path "$checkout/Cargo.toml" --target-dir "$earlier/target" --bin minikv
  install -D "$earlier/target/debug/minikv" "$earlier/ce8b6e9/minikv"
  rm -r "$checkout" "$earlier/target"
}

step slow-simulations background 12 simulator
step_slow_simulations() { MINIKV_FLIPS=40 MINIKV_MEMBER_SEEDS=20 MINIKV_SCALE_NODES=100 simulation_tests --include-ignored --skip drives::; }

# Needs 11 GB of memory, because two tests at a time keep their simulated disks there.
step drive-faults background 35 simulator
step_drive_faults() {
  MINIKV_PACK_CRASHES=all MINIKV_SNAPSHOT_SEEDS=200 MINIKV_DRIVE_SEEDS=1..3001 MINIKV_UNEQUAL_SEEDS=0..300 simulation_tests --include-ignored drives::
}

# Unoptimized, because optimizing these test programs takes longer than running them.
step slow-unit-tests background 14 test-build
step_slow_unit_tests() {
  unit_tests --ignored --test-threads "$(nproc)" --skip txn::model
  MINIKV_MODEL_THOROUGH=1 unit_tests --include-ignored txn::model
}

step crashes background 100 simulator
step_crashes() {
  "$release/crash-states" --full --threads "$(nproc)"
  "$release/crash-cycles" --seeds 200
}

step three-step-crashes background 3 simulator
step_three_step_crashes() { "$release/crash-states" --steps 3; }

step slow-links background 3 simulator
step_slow_links() { MINIKV_LINK_SEEDS=3..13 simulation_tests --include-ignored slow_links::; }

# Each commit has 2,000 seeds of its own.
new_seeds() { # FIRST LAST [FLAG...]
  local commits
  commits=$(git rev-list --count HEAD)
  simulate --from $((commits * 10000 + $1)) --seeds $(($2 - $1 + 1)) "${@:3}"
}
step seeds-1 background 33 simulator
step_seeds_1() { new_seeds 1 500; }
step seeds-2 background 35 simulator
step_seeds_2() { new_seeds 501 1000; }
step seeds-3 background 35 simulator
step_seeds_3() { new_seeds 1001 1500; }
step seeds-five-nodes background 18 simulator
step_seeds_five_nodes() { new_seeds 1501 1700 --nodes 5; }
step seeds-drives-cluster background 20 simulator
step_seeds_drives_cluster() { new_seeds 1701 1800 --drives 2; }
step seeds-drives-one-node background 30 simulator
step_seeds_drives_one_node() { new_seeds 1801 2000 --nodes 1 --drives 6; }

step fuzz-build background 20
step_fuzz_build() { fuzz/run.sh --build; }
fuzz_third() { fuzz/run.sh --list | split --number "r/$1/3" | xargs fuzz/run.sh; }
step fuzz-1 background 77 fuzz-build
step_fuzz_1() { fuzz_third 1; }
step fuzz-2 background 77 fuzz-build
step_fuzz_2() { fuzz_third 2; }
step fuzz-3 background 72 fuzz-build
step_fuzz_3() { fuzz_third 3; }

# The slow simulations again, with debug assertions and overflow checks.
step checked-simulations background 28
step_checked_simulations() {
  CARGO_PROFILE_DEV_OPT_LEVEL=1 cargo test --target-dir "$CARGO_TARGET_DIR/checked" -p minikv-tests --locked --test simulation -- --ignored
}

# In its own directory, so that the other steps never run a simulator with planted bugs.
step planted-bugs background 45 simulator
step_planted_bugs() {
  CARGO_TARGET_DIR+=/planted
  cargo clippy -p minikv-tests --bins --features planted --locked --quiet -- -D warnings
  "$release/planted-bugs" --jobs "$(nproc)"
}

# The profile of packages and images. Its link-time optimization can fail, or change behavior, where no other build does.
step dist background 45
step_dist() {
  cargo rustc --profile dist --locked --quiet -p minikv --bin minikv -- -C target-feature=+crt-static
  tests/scripts/smoke.sh "$CARGO_TARGET_DIR/dist/minikv"
}

step macos background 11
step_macos() { .ci/platforms macos; }
step arm background 14
step_arm() { .ci/platforms arm; }

step fresh-clone foreground 60
step_fresh_clone() { tests/scripts/fresh_clone.sh; }

# These builds lock the target directory, so they would block the foreground steps from the background.
step interleavings foreground 4
step_interleavings() { cargo test -p minikv-storage -p minikv-cluster --locked --features interleave --lib interleaved; }
step portable-io foreground 7
step_portable_io() { .ci/platforms fallback; }

# Links a packaged build of the version that Cargo.lock names.
step rocksdb foreground 8
step_rocksdb() {
  local version library
  version=$(sed -n '/^name = "librocksdb-sys"/ { n; s/.*+\(.*\)"/\1/p }' Cargo.lock)
  library=$cache/rocksdb-$version/lib
  apt_install libclang-dev g++
  [ -e "$library/librocksdb.so" ] || micromamba create -y -q -p "${library%/lib}" -c conda-forge "rocksdb=$version=*_default" >/dev/null
  ROCKSDB_LIB_DIR=$library LD_LIBRARY_PATH=$library tests/scripts/rocksdb.sh
}

# The tests of processes again, with debug assertions and overflow checks.
step checked-processes foreground 22
step_checked_processes() {
  cargo test --workspace --locked --test integration
  cargo test --workspace --locked --test integration -- --ignored --test-threads 2
}

step backup-faults foreground 18 release
step_backup_faults() { MINIKV_BACKUP_FAULTS=all process_tests --ignored --test-threads 2 backup_destinations::after_any_fault; }

step kills foreground 18 release
step_kills() {
  MINIKV_KILL_ROUNDS=100 MINIKV_KILL_POINTS=20 MINIKV_COMPACTION=full process_tests --include-ignored --test-threads 2 kill:: compaction::
}

step full-disks foreground 7 release
step_full_disks() {
  MINIKV_BINARY=$minikv tests/scripts/disk_full.sh 2G large
  MINIKV_BINARY=$minikv tests/scripts/disk_full.sh 256M small
  tests/scripts/full_file_systems.sh "$minikv"
}

step accidents-nodes foreground 10 simulator
step_accidents_nodes() { accident_tests --full clocks: certificates: node_restores: cut_links: foreign_files:; }

step accidents-disks foreground 20 simulator
step_accidents_disks() { accident_tests --full space: drives: mirror: file_systems: direct_writes: data_dir_snapshots: healing: reclaiming_garbage:; }

step accidents-backups foreground 10 simulator
step_accidents_backups() { accident_tests --full backups_scheduled: backups_progress:; }

step accidents-sites foreground 11 simulator
step_accidents_sites() { accident_tests --full --jobs 3 cluster_growth: standby:; }

step accidents-summary foreground 20 simulator
step_accidents_summary() { accident_tests --full --jobs 2 usable_capacity: summary:; }

step accidents-overload foreground 7 simulator
step_accidents_overload() { accident_tests --full tenant_rates: overload:; }

step accidents-limits foreground 14 simulator
step_accidents_limits() {
  accident_tests --full --jobs 2 memory_and_file_limits:
  bench/run.sh overload "$release/minikv" --only node --memory 128
  bench/run.sh overload "$release/minikv" --only node --memory 256 --drives 6
  bench/run.sh overload "$release/minikv" --only gateway --memory 256 --drives 2
}

step accidents-costs foreground 20 simulator
step_accidents_costs() { accident_tests --full --jobs 1 cost_of_scans: cost_of_large_tables: bounded_pages: disk_sleep: delivery_queues: backups:; }

step distance foreground 5 release
step_distance() { with_clients python -m faults.distance.run "$minikv"; }

step kv-clients-seeds foreground 10 release
step_kv_clients_seeds() { with_clients python -m interfaces.kv_clients.run "$minikv" examples: --first 100 --seeds 6 --rounds 4 --jobs 2; }

step operation-costs foreground 2 simulator
step_operation_costs() { with_clients bench/run.sh operations "$release/minikv"; }

step survey foreground 9 simulator
step_survey() { with_clients bench/run.sh survey "$release/minikv"; }

step operator-properties foreground 9 simulator
step_operator_properties() { for nodes in 1 2 3; do operator_test --nodes "$nodes" --properties 1 2 3; done; }

# Runs the one-node and five-node tests at once, because they last a fixed time and mostly wait.
step operator foreground 21 simulator
step_operator() {
  local log failed=0
  log=$(mktemp)
  operator_test --minutes 20 --nodes 5 >"$log" 2>&1 &
  operator_test --minutes 20 --nodes 1 || failed=1
  wait $! || failed=1
  cat "$log"
  rm "$log"
  return $failed
}

# One at a time, because each measures the time of a restart.
step soak-one-node foreground 27 release
step_soak_one_node() { bench/run.sh soak --binary "$minikv" --seconds 1440 --nodes 1; }
step soak-five-nodes foreground 27 release
step_soak_five_nodes() { bench/run.sh soak --binary "$minikv" --seconds 1440 --nodes 5; }

step five-nodes foreground 45 release
step_five_nodes() { tests/scripts/five_nodes.sh "$minikv"; }
step five-nodes-clients foreground 4 release
step_five_nodes_clients() { client_tests --five-nodes; }

step cluster-clients foreground 2 release
step_cluster_clients() { client_tests --cluster; }

step cluster-faults foreground 11 release
step_cluster_faults() { MINIKV_CLUSTER_KILLS=50 MINIKV_CLUSTER_FAULTS=full process_tests --include-ignored --test-threads 2 cluster::; }

step signatures foreground 2 release
step_signatures() {
  MINIKV_CHANGES=1000000 process_tests --include-ignored changed_requests::
  SIGNED_REQUESTS=10000 client_tests signatures
}

step console-pages foreground 6 release
step_console_pages() { compat-tests/interfaces/console/run.sh "$minikv"; }

step console-everyday foreground 4 release
step_console_everyday() {
  compat-tests/interfaces/console/run.sh "$minikv" bucket_access bucket_creation bulk_restore folders forms hosting keyboard_focus ca_download narrow_screens snapshots
}

step console-files foreground 4 release
step_console_files() { compat-tests/interfaces/console/run.sh "$minikv" uploads cleanup entries; }

step console-firefox foreground 3 release
step_console_firefox() { CONSOLE_BROWSER=firefox compat-tests/interfaces/console/run.sh "$minikv" first_tour; }

step alerts foreground 1
step_alerts() { compat-tests/integrations/observability/alerts.sh; }

step compose-standby foreground 2 release
step_compose_standby() { compat-tests/deployment/containers/run.sh --standby "$minikv"; }

step traces foreground 3 release
step_traces() { compat-tests/integrations/observability/traces.sh "$minikv"; }

step keycloak foreground 9 release
step_keycloak() {
  local version=26.5.0 download
  if [ ! -d "$cache/keycloak-$version" ]; then
    command -v mvn >/dev/null || apt_install maven
    download=$(mktemp -d -p "$cache")
    mvn -q -B dependency:copy "-Dartifact=org.keycloak:keycloak-quarkus-dist:$version:tar.gz" "-DoutputDirectory=$download"
    tar -xf "$download"/*.tar.gz -C "$download"
    mv "$download/keycloak-$version" "$cache"
    rm -r "$download"
  fi
  PATH=$cache/keycloak-$version/bin:$PATH python3 compat-tests/integrations/sso/keycloak_and_samba.py "$minikv" keycloak
}

step vault foreground 12 release
step_vault() {
  [ -x "$cache/vault/bin/vault" ] || micromamba create -y -q -p "$cache/vault" -c conda-forge vault=2.0.1 >/dev/null
  PATH=$cache/vault/bin:$PATH with_clients python -m integrations.kms.run "$minikv"
}

step samba foreground 2 release
step_samba() {
  apt_install samba samba-ad-provision samba-dsdb-modules samba-vfs-modules winbind
  python3 compat-tests/integrations/sso/keycloak_and_samba.py "$minikv" samba
}

step packages foreground 2 release
step_packages() {
  local packages
  packages=$(mktemp -d)
  packaging/build.sh "$minikv" "$packages" >/dev/null
  dpkg-deb -x "$packages"/minikv_*.deb "$packages/unpacked"
  step_host_system "$packages/unpacked/usr/bin/minikv"
  compat-tests/deployment/release_files/debian-package.sh "$packages"/minikv_*.deb
  rm -r "$packages"
}

step release-files foreground 4 release
step_release_files() { compat-tests/deployment/release_files/workflow.sh "$minikv"; }

# Unlike `containers`, this fails on a machine that cannot run them.
step kubernetes foreground 4 release
step_kubernetes() {
  compat-tests/deployment/containers/run.sh --must "$minikv"
  compat-tests/deployment/helm/kubernetes.sh --must "$minikv"
}

step chart-scaling foreground 12 release earlier-releases
step_chart_scaling() {
  local tools=$cache/control-plane work
  apt_install iptables
  [ -x "$tools/bin/helm" ] ||
    micromamba create -y -q -p "$tools" -c conda-forge kubernetes-{server,client}=1.34.3 kubernetes-helm=3.19.0 etcd >/dev/null
  work=$(mktemp -d)
  git archive ce8b6e9 packaging/helm/minikv | tar -x -C "$work"
  scaling() { # HELM_DIRECTORY [TEST...]
    PATH=$1/bin:$tools/bin:$PATH with_clients python compat-tests/deployment/helm/sandbox.py "$work/${1##*/}" "$minikv" "$earlier/ce8b6e9/minikv" \
      python compat-tests/deployment/helm/scaling.py "$work/packaging/helm/minikv" "${@:2}"
  }
  scaling "$tools"
  # Helm 4 uses server-side apply, which has other rules for removed fields and for those that others have changed.
  [ -x "$cache/helm/bin/helm" ] || micromamba create -y -q -p "$cache/helm" -c conda-forge 'kubernetes-helm>=4' >/dev/null
  scaling "$cache/helm" released_cluster_upgrades_with_a_pod_down upgrade_removes_what_was_unset
  rm -r "$work"
}

step minio-setups foreground 2 release
step_minio_setups() { compat-tests/deployment/containers/run.sh --minio-setups --must "$minikv"; }

step more-tools foreground 10 release
step_more_tools() { bash compat-tests/install.sh --full; }

step console-access foreground 4 more-tools earlier-releases
step_console_access() {
  compat-tests/interfaces/console/run.sh "$minikv" access
  PROFILES=desktop EARLIER_MINIKV=$earlier/ce8b6e9/minikv with_clients compat-tests/interfaces/console/run.sh "$minikv" outages dot_names connect
}

step openapi foreground 4 more-tools
step_openapi() { bash compat-tests/interfaces/openapi/run.sh "$minikv"; }

step all-clients foreground 11 more-tools
step_all_clients() { client_tests --full; }
step clients-as-user foreground 2 more-tools
step_clients_as_user() { client_tests --user aws-cli boto3 rclone mc restic s3cmd; }

step proxies foreground 36 more-tools
step_proxies() {
  apt_install nginx caddy haproxy
  [ -x "$cache/traefik/bin/traefik" ] || micromamba create -y -q -p "$cache/traefik" -c conda-forge traefik=3.7.1 >/dev/null
  client_tests signed-headers
  for proxy in nginx traefik caddy haproxy; do
    PATH=$cache/traefik/bin:$PATH client_tests --proxy "$proxy" signed-headers aws-sdk-java aws-sdk-js aws-sdk-js-v2 minio-js minio-py aws-cli boto3 rclone mc
  done
}

step listen-addresses foreground 1 release
step_listen_addresses() {
  apt_install iproute2
  python3 -m integrations.network.listen_addresses "$minikv"
}

step minio-migration foreground 3 more-tools
step_minio_migration() {
  MINIKV_IMAGE=minikv with_clients compat-tests/deployment/containers/engine.sh --must "$minikv" "$clients/venv/bin/python" "$PWD/compat-tests/other_stores/migration/identities.py" "$minikv"
}

step minio-history foreground 7 more-tools
step_minio_history() {
  with_clients python compat-tests/other_stores/migration/object_history.py "$minikv"
  with_clients python compat-tests/other_stores/migration/object_history.py "$minikv" --cluster
  with_clients python compat-tests/other_stores/migration/source_changes.py "$minikv"
}

step copies-seeds foreground 20 more-tools
step_copies_seeds() {
  with_clients python -m other_stores.model.run "$minikv" --first 100 --seeds 200
  with_clients python -m other_stores.model.run "$minikv" --first 300 --seeds 50 --minio
}

step move-seeds foreground 15 release
step_move_seeds() {
  with_clients python -m other_stores.moving.guards "$minikv" sweep_pauses_before_the_disks_fill
  with_clients python -m other_stores.moving.model "$minikv" --first 100 --seeds 5 --disk-mib 512
  with_clients python -m other_stores.moving.model "$minikv" --first 200 --seeds 2 --cluster
}

step other-stores foreground 2 release
step_other_stores() {
  [ -x "$cache/stores/bin/weed" ] || micromamba create -y -q -p "$cache/stores" -c conda-forge garage=2.2.0 seaweedfs=4.18 >/dev/null
  PATH=$PATH:$cache/stores/bin with_clients python compat-tests/other_stores/migration/garage_and_seaweedfs.py "$minikv"
}

step site-failures foreground 2 more-tools
step_site_failures() { with_clients python compat-tests/other_stores/replication/site_failures.py "$minikv"; }

step minio-permissions foreground 3 more-tools
step_minio_permissions() { with_clients python -m other_stores.permissions.run "$minikv"; }

step minio-events foreground 3 more-tools
step_minio_events() {
  with_clients python -m other_stores.events.run "$minikv" --operations 1000
  with_clients python -m other_stores.events.mc "$minikv"
}

step minio-variations foreground 3 more-tools
step_minio_variations() { with_clients python -m s3_api.variations.run "$minikv"; }

step brokers foreground 14 more-tools
step_brokers() {
  apt_install mosquitto nats-server rabbitmq-server redis-server
  command -v mvn >/dev/null || apt_install maven
  compat-tests/integrations/brokers/run.sh "$minikv"
}

step authorization-cost foreground 1 simulator
step_authorization_cost() { bench/regress.sh --users "$release/minikv"; }

step drive-pairs foreground 4 release
step_drive_pairs() { with_clients python compat-tests/faults/storage/lost_drives_and_nodes.py "$minikv" --every-pair; }

step rolling-upgrades foreground 9 release earlier-releases
step_rolling_upgrades() {
  with_clients python -m faults.accidents.upgrade "$earlier/ce8b6e9/minikv" "$minikv"
  with_clients python -m faults.accidents.skipped_step "$earlier/ce8b6e9/minikv" "$minikv"
  with_clients tests/released/migration.py "$minikv" "$earlier/ce8b6e9/minikv"
}
