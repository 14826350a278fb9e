//! Converts the settings into node options.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::memory;
use minikv_cluster::kv::Credentials;
use minikv_config::{Engine, Fsync, ServerSettings, SettingOrigin};
use minikv_node::{EngineKind, FsyncPolicy, NodeOptions};
use minikv_service::store::lifecycle::LifecycleEvaluator;

use crate::resources::fitted;
use crate::{key_check, keyring, location};

/// With fewer bytes in flight to the log, too few writes would share an fsync.
const MIN_WINDOW_BYTES: usize = 8 << 20;

pub fn node_options(loaded: &ServerSettings) -> NodeOptions {
    let config = &loaded.config;
    let mut options = NodeOptions::new(&config.data_dir);
    options.engine = match config.engine {
        Engine::Native => EngineKind::Native,
        Engine::Memory => EngineKind::Memory,
        Engine::Sled => EngineKind::Sled,
        Engine::Rocksdb => EngineKind::Rocksdb,
    };
    options.fsync = match config.fsync {
        Fsync::Always => FsyncPolicy::Always,
        Fsync::Interval => FsyncPolicy::Interval(Duration::from_millis(config.fsync_interval_ms)),
        Fsync::Never => FsyncPolicy::Never,
    };
    options.root = match (&config.root_access_key, &config.root_secret_key) {
        (Some(access_key), Some(secret_key)) => Some(Credentials {
            access_key: access_key.clone(),
            secret_key: secret_key.expose().to_owned(),
        }),
        _ => None,
    };
    // If unset, use the cluster's replica count.
    let is_given = loaded.origin("replicas") != SettingOrigin::Default;
    options.replicas = is_given.then_some(config.replicas as usize);
    options.data_groups = if loaded.origin("groups") == SettingOrigin::Default {
        groups_for(&config.initial_nodes).unwrap_or(config.groups as u16)
    } else {
        config.groups as u16
    };
    options.drives.paths.clone_from(&loaded.drives.paths);
    options.drives.check_location = Some(location::require_safe_for_new);
    if !keyring::is_named(config.keyring.as_deref()) {
        options.drives.key_ids = Some(key_check::ids_in_file);
    }
    let has_parity = config.parity > 0 && !loaded.drives.paths.is_empty();
    options.drives.parity = has_parity.then_some(config.parity as usize);
    let store = &config.store;
    options.limits.packs.pack_after = Duration::from_secs(store.pack_after_seconds);
    options.limits.packs.rebuild_after = Duration::from_secs(store.rebuild_after_seconds);
    options.limits.rebuild_nodes_after = options.limits.packs.rebuild_after;
    if store.segment_mib > 0 {
        options.limits.segment_bytes = Some(store.segment_mib << 20);
    }
    if (1..=2).contains(&store.segment_mib) {
        // A record can take at most half a segment, so 1 MiB frames would be rejected.
        options.limits.chunk_bytes = store.segment_mib << 17;
    }
    let bytes = |key, mib: u32| fitted(loaded, key, (mib as usize) << 20, 1 << 20);
    options.limits.overlay_bytes = bytes("store.overlay-mib", store.overlay_mib);
    options.limits.block_cache_bytes = bytes("store.block-cache-mib", store.block_cache_mib);
    for window in [
        &mut options.limits.propose_window_bytes,
        &mut options.limits.frame_window_bytes,
    ] {
        *window = memory::scaled(*window as usize).max(MIN_WINDOW_BYTES) as u32;
    }
    options.limits.release_after = Duration::from_secs(store.release_after_seconds);
    options.limits.upload_expiry = Duration::from_secs(store.upload_expiry_days * 24 * 3600);
    options.limits.scrub_every = Duration::from_secs(store.scrub_days * 24 * 3600);
    // A comparison must be able to wait for one of the scrub's 32 slices, or it would wake the disk.
    let packs = &mut options.limits.packs;
    packs.check_every = packs.check_every.max(options.limits.scrub_every / 24);
    let day = Duration::from_secs(store.lifecycle_day_seconds);
    if store.lifecycle_day_seconds < 86_400 {
        let seconds = store.lifecycle_day_seconds;
        tracing::warn!(
            seconds,
            "days of lifecycle rules are shortened; for tests only"
        );
    }
    options.lifecycle = Some(Arc::new(LifecycleEvaluator::new(day)));
    #[cfg(debug_assertions)]
    if std::env::var_os(NEXT_VERSION).is_some() {
        options.newest_version.0 += 1;
    }
    options
}

/// The number of groups for these founders, if they need more than the default.
fn groups_for(founders: &[String]) -> Option<u16> {
    match BTreeSet::from_iter(founders).len() {
        0..=8 => None,
        9..=32 => Some(32),
        _ => Some(64),
    }
}

/// For upgrade tests: makes a debug build act as the next release, which supports one more cluster
/// version.
#[cfg(debug_assertions)]
const NEXT_VERSION: &str = "TEST_NEXT_CLUSTER_VERSION";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_of_founders_gets_more_groups() {
        let groups =
            |count| groups_for(&Vec::from_iter((0..count).map(|n| format!("host{n}:9001"))));
        assert_eq!(
            [0, 8, 9, 32, 33].map(groups),
            [None, None, Some(32), Some(32), Some(64)]
        );
    }
}
