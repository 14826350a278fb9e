# shellcheck shell=bash
# The long steps of `.ci/run --full`. They use the variables and functions of steps.sh.

step slow-simulations full 30 simulator
step_slow_simulations() { simulation_tests --ignored; }

# Unoptimized, because optimizing these test programs takes longer than running them. The skipped ones are tools, not tests.
step slow-unit-tests full 30 test-build
step_slow_unit_tests() {
  cargo test --workspace --locked --lib -- --ignored --test-threads "$(nproc)" --skip log::tests::figures --skip write_golden_files
}

step seeds-1 full 30 simulator
step_seeds_1() { simulate --from 1001 --minutes 20; }
step seeds-2 full 30 simulator
step_seeds_2() { simulate --from 11001 --minutes 20; }
step seeds-3 full 30 simulator
step_seeds_3() { simulate --from 21001 --minutes 20; }

step seeds-five-nodes full 30 simulator
step_seeds_five_nodes() { simulate --from 5001 --minutes 15 --nodes 5; }

step seeds-drives-1 full 30 simulator
step_seeds_drives_1() { simulate --from 1001 --minutes 15 --drives 2; }
step seeds-drives-2 full 30 simulator
step_seeds_drives_2() { simulate --from 11001 --minutes 15 --drives 2; }

step interleavings full 30
step_interleavings() { cargo test -p minikv-storage -p minikv-cluster --locked --features interleave --lib interleaved; }

# The slow tests again, with debug assertions and overflow checks.
step checked-processes full 30
step_checked_processes() { cargo test --workspace --locked --test integration -- --ignored --test-threads 2; }
step checked-simulations full 30
step_checked_simulations() {
  CARGO_PROFILE_DEV_OPT_LEVEL=1 cargo test --target-dir "$CARGO_TARGET_DIR/checked" -p minikv-tests --locked --test simulation -- --ignored
}

# In its own directory, so that the other steps never run a simulator with planted bugs.
step planted-bugs full 30 simulator
step_planted_bugs() {
  CARGO_TARGET_DIR+=/planted
  cargo clippy -p minikv-tests --bins --features planted --locked --quiet -- -D warnings
  "$release/planted-bugs" --jobs "$(nproc)"
}

step crashes full 30 simulator
step_crashes() {
  "$release/crash-states" --full --threads "$(nproc)"
  "$release/crash-cycles" --seeds 200
}

step bit-flips full 30 simulator
step_bit_flips() { MINIKV_FLIPS=40 simulation_tests --include-ignored bit_flips:: damage::; }

step membership full 30 simulator
step_membership() { MINIKV_MEMBER_SEEDS=20 simulation_tests --include-ignored members::; }

step drive-faults full 30 simulator
step_drive_faults() { MINIKV_PACK_CRASHES=all MINIKV_SNAPSHOT_SEEDS=200 MINIKV_DRIVE_SEEDS=1..3001 simulation_tests --include-ignored drives::; }

step transaction-model full 30
step_transaction_model() { MINIKV_MODEL_THOROUGH=1 cargo test --workspace --locked --lib -- --include-ignored txn::model; }

step hundred-nodes full 30 simulator
step_hundred_nodes() { MINIKV_SCALE_NODES=100 simulation_tests --include-ignored members::scale; }

step backup-faults full 30 release
step_backup_faults() { MINIKV_BACKUP_FAULTS=all process_tests --ignored --test-threads 2 backup_destinations::after_any_fault; }

step kills full 30 release
step_kills() {
  MINIKV_KILL_ROUNDS=100 MINIKV_KILL_POINTS=20 MINIKV_COMPACTION=full process_tests --include-ignored --test-threads 2 kill:: compaction::
}

step full-disks full 30 release
step_full_disks() {
  MINIKV_BINARY=$minikv tests/disk_full.sh 2G
  apt_install btrfs-progs
  tests/full_file_systems.sh "$minikv"
}

build_commit() {
  local sources
  sources=$(mktemp -d)
  git archive "$1" | tar -x -C "$sources"
  cargo build --release --locked --quiet --manifest-path "$sources/Cargo.toml" --target-dir "$CARGO_TARGET_DIR/$1" --bin minikv
  rm -r "$sources"
}
step build-447e5fb full 30 release
step_build_447e5fb() { build_commit 447e5fb; }
step build-fe3897d full 30 release
step_build_fe3897d() { build_commit fe3897d; }
step build-c91887e full 30 release
step_build_c91887e() { build_commit c91887e; }
step build-7d2d317 full 30 release
step_build_7d2d317() { build_commit 7d2d317; }

step upgrade-with-drives full 30 build-fe3897d
step_upgrade_with_drives() {
  with_clients python compat-tests/storage/lost_drives_and_nodes.py "$minikv" --only direct_writes --packing "$CARGO_TARGET_DIR/fe3897d/release/minikv"
}

rolling_upgrade() { with_clients python -m accidents.upgrade "$CARGO_TARGET_DIR/$1/release/minikv" "$minikv" "${@:2}"; }
step rolling-upgrade-c91887e full 30 build-c91887e
step_rolling_upgrade_c91887e() { rolling_upgrade c91887e --predates-standbys; }
step rolling-upgrade-7d2d317 full 30 build-7d2d317
step_rolling_upgrade_7d2d317() { rolling_upgrade 7d2d317; }

step encrypted-backup-7d2d317 full 1 build-7d2d317
step_encrypted_backup_7d2d317() { tests/released/encrypted-backup.sh "$minikv" "$CARGO_TARGET_DIR/7d2d317/release/minikv"; }

step snapshots-in-backups full 5 build-c91887e
step_snapshots_in_backups() { with_clients python compat-tests/storage/snapshots_in_backups.py "$minikv" "$CARGO_TARGET_DIR/c91887e/release/minikv"; }

# Every pair of drives, and an upgrade from version 0.2 to drives.
step drive-pairs full 30 build-447e5fb
step_drive_pairs() {
  with_clients python compat-tests/storage/lost_drives_and_nodes.py "$minikv" --every-pair --earlier "$CARGO_TARGET_DIR/447e5fb/release/minikv"
}

step accidents-nodes full 30 simulator
step_accidents_nodes() { accident_tests --full clocks: certificates: node_restores:; }
step accidents-links full 30 simulator
step_accidents_links() { accident_tests --full cut_links: foreign_files:; }
step accidents-disks full 30 simulator
step_accidents_disks() { accident_tests --full space: drives: mirror: file_systems:; }

step accidents-direct full 30 simulator
step_accidents_direct() { accident_tests --full direct_writes: data_dir_snapshots:; }

step accidents-healing full 30 simulator
step_accidents_healing() { accident_tests --full healing: reclaiming_garbage:; }

step unequal-drives full 30 simulator
step_unequal_drives() { MINIKV_UNEQUAL_SEEDS=0..300 simulation_tests --ignored drives::unequal; }

step accidents-overload full 30 simulator
step_accidents_overload() { accident_tests --full overload:; }

step alerts full 5
step_alerts() { compat-tests/observability/alerts.sh; }

step accidents-summary full 20 simulator
step_accidents_summary() { accident_tests --full --jobs 2 usable_capacity: summary:; }

step accidents-rates full 15 simulator
step_accidents_rates() { accident_tests --full tenant_rates:; }

step accidents-limits full 30 simulator
step_accidents_limits() {
  accident_tests --full --jobs 2 memory_and_file_limits:
  bench/run.sh overload "$release/minikv" --only node --memory 128
  bench/run.sh overload "$release/minikv" --only node --memory 256 --drives 6
  bench/run.sh overload "$release/minikv" --only gateway --memory 256 --drives 2
}

step accidents-growth full 30 simulator
step_accidents_growth() { accident_tests --full --jobs 3 cluster_growth:; }

step accidents-scans full 30 simulator
step_accidents_scans() { accident_tests --full --jobs 1 cost_of_scans:; }

step accidents-pages full 30 simulator
step_accidents_pages() { accident_tests --full --jobs 1 bounded_pages: disk_sleep:; }

step accidents-queues full 30 simulator
step_accidents_queues() { accident_tests --full --jobs 1 delivery_queues: backups:; }

step accidents-schedules full 20 simulator
step_accidents_schedules() { accident_tests --full backups_scheduled: backups_progress:; }

step compose-standby full 3 release
step_compose_standby() { compat-tests/containers/run.sh --standby "$minikv"; }

step accidents-standby full 15 simulator
step_accidents_standby() { accident_tests --full --jobs 3 standby:; }

step accidents-tables full 30 simulator
step_accidents_tables() { accident_tests --full --jobs 1 cost_of_large_tables:; }

step distance full 30 release
step_distance() { with_clients python -m distance.run "$minikv"; }

step operation-costs full 30 simulator
step_operation_costs() { with_clients bench/run.sh operations "$release/minikv"; }

step operator-properties full 30 simulator
step_operator_properties() { for nodes in 1 2 3; do operator_test --nodes "$nodes" --properties 1 2 3; done; }
step operator-one-node full 30 simulator
step_operator_one_node() { operator_test --nodes 1 --minutes 20; }
step operator-five-nodes full 30 simulator
step_operator_five_nodes() { operator_test --nodes 5 --minutes 20; }

step soak-one-node full 30 release
step_soak_one_node() { bench/run.sh soak --binary "$minikv" --seconds 1440 --nodes 1; }
step soak-five-nodes full 30 release
step_soak_five_nodes() { bench/run.sh soak --binary "$minikv" --seconds 1440 --nodes 5; }

step five-nodes full 30 release
step_five_nodes() { tests/five_nodes.sh "$minikv"; }
step five-nodes-clients full 30 release
step_five_nodes_clients() { client_tests --five-nodes; }

step cluster-faults full 30 release
step_cluster_faults() { MINIKV_CLUSTER_KILLS=50 MINIKV_CLUSTER_FAULTS=full process_tests --include-ignored --test-threads 2 cluster::; }

step signatures full 30 release
step_signatures() {
  MINIKV_CHANGES=1000000 process_tests --include-ignored changed_requests::
  SIGNED_REQUESTS=10000 client_tests signatures
}

step console-desktop full 5 release
step_console_desktop() { PROFILES=desktop compat-tests/console/run.sh "$minikv"; }

step console-everyday full 30 release
step_console_everyday() { compat-tests/console/run.sh "$minikv" bucket_access bucket_creation bulk_restore folders forms hosting keyboard_focus ca_download narrow_screens; }

step console-snapshots full 5 release
step_console_snapshots() { compat-tests/console/run.sh "$minikv" snapshots; }

step console-phone full 30 release
step_console_phone() { PROFILES=phone compat-tests/console/run.sh "$minikv"; }

step traces full 30 release
step_traces() { compat-tests/observability/traces.sh "$minikv"; }

step keycloak full 30 release
step_keycloak() {
  local version=26.0.7 download
  if [ ! -d "$cache/keycloak-$version" ]; then
    command -v mvn >/dev/null || apt_install maven
    download=$(mktemp -d -p "$cache")
    mvn -q -B dependency:copy "-Dartifact=org.keycloak:keycloak-quarkus-dist:$version:tar.gz" "-DoutputDirectory=$download"
    tar -xf "$download"/*.tar.gz -C "$download"
    mv "$download/keycloak-$version" "$cache"
    rm -r "$download"
  fi
  PATH=$cache/keycloak-$version/bin:$PATH python3 compat-tests/sso/keycloak_and_samba.py "$minikv" keycloak
}

step vault full 30 release
step_vault() {
  [ -x "$cache/vault/bin/vault" ] || micromamba create -y -q -p "$cache/vault" -c conda-forge vault=2.0.1 >/dev/null
  PATH=$cache/vault/bin:$PATH with_clients python -m kms.run "$minikv"
}

step samba full 30 release
step_samba() {
  apt_install samba samba-ad-provision samba-dsdb-modules samba-vfs-modules winbind
  python3 compat-tests/sso/keycloak_and_samba.py "$minikv" samba
}

step packages full 30 release
step_packages() {
  local packages
  packages=$(mktemp -d)
  packaging/build.sh "$minikv" "$packages" >/dev/null
  dpkg-deb -x "$packages"/minikv_*.deb "$packages/unpacked"
  step_host_system "$packages/unpacked/usr/bin/minikv"
  compat-tests/release_files/debian-package.sh "$packages"/minikv_*.deb
  rm -r "$packages"
}

step release-files full 30 release
step_release_files() { compat-tests/release_files/workflow.sh "$minikv"; }

# Unlike `containers`, this fails on a machine that cannot run them.
step kubernetes full 30 release
step_kubernetes() {
  compat-tests/containers/run.sh --must "$minikv"
  compat-tests/helm/kubernetes.sh --must "$minikv"
}

step chart-scaling full 30 build-c91887e
step_chart_scaling() {
  local tools=$cache/control-plane work
  apt_install iptables
  [ -x "$tools/bin/helm" ] ||
    micromamba create -y -q -p "$tools" -c conda-forge kubernetes-{server,client}=1.34.3 kubernetes-helm=3.19.0 etcd >/dev/null
  work=$(mktemp -d)
  git archive c91887e packaging/helm/minikv | tar -x -C "$work"
  PATH=$tools/bin:$PATH with_clients python compat-tests/helm/sandbox.py "$work/sandbox" "$minikv" "$CARGO_TARGET_DIR/c91887e/release/minikv" \
    python compat-tests/helm/scaling.py "$work/packaging/helm/minikv"
  rm -r "$work"
}

step minio-setups full 30 release
step_minio_setups() { compat-tests/containers/run.sh --minio-setups --must "$minikv"; }

step macos full 30
step_macos() { .ci/platforms macos; }
step arm full 30
step_arm() { .ci/platforms arm; }
step portable-io full 30
step_portable_io() { .ci/platforms fallback; }

step more-tools full 30 release
step_more_tools() { bash compat-tests/install.sh --full; }

step openapi full 30 more-tools
step_openapi() { bash compat-tests/openapi/run.sh "$minikv"; }

step all-clients full 30 more-tools
step_all_clients() { client_tests --full; }
step clients-as-user full 30 more-tools
step_clients_as_user() { client_tests --user aws-cli boto3 rclone mc restic s3cmd; }

step proxies full 30 more-tools
step_proxies() {
  apt_install nginx caddy haproxy
  [ -x "$cache/traefik/bin/traefik" ] || micromamba create -y -q -p "$cache/traefik" -c conda-forge traefik=3.7.1 >/dev/null
  client_tests signed-headers
  for proxy in nginx traefik caddy haproxy; do
    PATH=$cache/traefik/bin:$PATH client_tests --proxy "$proxy" signed-headers aws-sdk-java aws-sdk-js aws-sdk-js-v2 minio-js minio-py aws-cli boto3 rclone mc
  done
}

step listen-addresses full 5 release
step_listen_addresses() {
  apt_install iproute2
  python3 -m network.listen_addresses "$minikv"
}

step minio-migration full 30 more-tools
step_minio_migration() {
  MINIKV_IMAGE=minikv with_clients compat-tests/containers/engine.sh --must "$minikv" "$clients/venv/bin/python" "$PWD/compat-tests/migration/identities.py" "$minikv"
}

step minio-history full 30 more-tools
step_minio_history() {
  with_clients python compat-tests/migration/object_history.py "$minikv"
  with_clients python compat-tests/migration/object_history.py "$minikv" --cluster
  with_clients python compat-tests/migration/source_changes.py "$minikv"
}

step other-stores full 10 release
step_other_stores() {
  [ -x "$cache/stores/bin/weed" ] || micromamba create -y -q -p "$cache/stores" -c conda-forge garage=2.2.0 seaweedfs=4.18 >/dev/null
  PATH=$PATH:$cache/stores/bin with_clients python compat-tests/migration/other_stores.py "$minikv"
}

step site-failures full 30 more-tools
step_site_failures() { with_clients python compat-tests/replication/site_failures.py "$minikv"; }

step minio-permissions full 30 more-tools
step_minio_permissions() { with_clients python -m permissions.run "$minikv"; }

step minio-variations full 30 more-tools
step_minio_variations() { with_clients python -m s3_api.variations.run "$minikv"; }

step brokers full 30 more-tools
step_brokers() {
  apt_install mosquitto nats-server rabbitmq-server redis-server
  command -v mvn >/dev/null || apt_install maven
  compat-tests/brokers/run.sh "$minikv"
}

step authorization-cost full 30 simulator
step_authorization_cost() { bench/regress.sh --users "$release/minikv"; }
