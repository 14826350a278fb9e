//! The metrics of the whole store: its summary, and the usage of its first buckets.
//!
//! Always true:
//! * they are encoded for each scrape, outside the shared registry, so that no scraper receives the
//!   bucket names that were read for another;
//! * a value that is unknown has no sample.

use minikv_base::types::{AUDIT_BUCKET, AccountId, QuotaAmount};
use minikv_cluster::kv::{Kv, KvError, ListWindow};

use super::summary::{HealthState, StoreSummary};

const MAX_BUCKETS: usize = 500;

/// A metric's name, its description, and how to get its value.
type Gauge<T> = (&'static str, &'static str, fn(&T) -> Option<u64>);

const OF_STORE: [Gauge<StoreSummary>; 22] = [
    (
        "store_healthy",
        "1 if minikv status reports no problem",
        |store| Some((store.health.state == HealthState::Healthy).into()),
    ),
    (
        "store_available",
        "1 unless a group has no quorum or packed objects are unreadable",
        |store| Some((store.health.state != HealthState::Unavailable).into()),
    ),
    (
        "store_nodes",
        "Nodes that have not been removed, including initial nodes that never joined",
        |store| Some(store.health.nodes as u64),
    ),
    (
        "store_nodes_down",
        "Nodes that did not respond within 2 seconds, or never joined",
        |store| Some(store.health.nodes_down as u64),
    ),
    (
        "store_nodes_lagging",
        "Nodes that are online, but have a replica that is more than 2 seconds behind",
        |store| Some(store.health.nodes_lagging as u64),
    ),
    (
        "store_slow_disks",
        "Data directories and drives whose fsyncs are slow",
        |store| Some(store.health.slow_disks as u64),
    ),
    ("store_usable_bytes", "Used plus free bytes", |store| {
        store.space.usable_bytes
    }),
    (
        "store_used_bytes",
        "Size of all object versions and parts",
        |store| store.space.used_bytes,
    ),
    (
        "store_free_bytes",
        "About how many more bytes of objects fit",
        |store| store.space.free_bytes,
    ),
    ("store_objects", "Current objects of all tenants", |store| {
        store.space.objects
    }),
    (
        "store_drive_tolerance",
        "How many more drives may fail; absent without drives",
        |store| store.tolerance.drives.map(u64::from),
    ),
    (
        "store_node_tolerance",
        "How many more nodes may fail",
        |store| store.tolerance.nodes.map(u64::from),
    ),
    (
        "store_zone_tolerance",
        "How many more zones may fail",
        |store| store.tolerance.zones.map(u64::from),
    ),
    (
        "backup_last_success_timestamp_seconds",
        "Unix time of the last complete backup, or 0",
        |store| {
            let last = &store.backup.record.as_ref()?.last_backup;
            Some(last.as_ref().map_or(0, |last| last.finished_ms / 1000))
        },
    ),
    (
        "backup_last_verification_timestamp_seconds",
        "Unix time of the last verification of a backup, or 0",
        |store| {
            let last = &store.backup.record.as_ref()?.last_verification;
            Some(last.as_ref().map_or(0, |last| last.finished_ms / 1000))
        },
    ),
    ("backup_overdue", "1 if a backup is overdue", |store| {
        Some(store.backup.record.as_ref()?.overdue.into())
    }),
    (
        "backup_damaged",
        "1 if the last verification of a destination found damage",
        |store| Some(store.backup.record.as_ref()?.damaged.into()),
    ),
    (
        "standbys_lagging",
        "Standbys that are more than ten minutes behind",
        |store| {
            let all = store.standbys.as_ref()?;
            Some(all.iter().filter(|one| one.lagging).count() as u64)
        },
    ),
    (
        "standbys_incomplete",
        "Standbys that lack the data of some objects",
        |store| {
            let all = store.standbys.as_ref()?;
            Some(all.iter().filter(|one| one.missing_items > 0).count() as u64)
        },
    ),
    (
        "store_certificate_expiry_timestamp_seconds",
        "Unix time when the first certificate in any node's TLS chain expires; absent without TLS",
        |store| store.first_expiry.chain,
    ),
    (
        "store_ca_certificate_expiry_timestamp_seconds",
        "Unix time when the CA certificate of --tls auto expires, or the previous one that clients may still have",
        |store| store.first_expiry.ca,
    ),
    (
        "store_node_certificate_expiry_timestamp_seconds",
        "Unix time when the first certificate for connections between nodes expires; absent without a cluster",
        |store| store.first_expiry.node,
    ),
];

const OF_BUCKET: [Gauge<QuotaAmount>; 2] = [
    (
        "bucket_used_bytes",
        "Bytes counted toward the bucket's quota",
        |used| Some(used.bytes),
    ),
    (
        "bucket_used_objects",
        "Objects counted toward the bucket's quota",
        |used| Some(used.objects),
    ),
];

pub(super) struct FirstBuckets {
    usage: Vec<(String, QuotaAmount)>,
    is_truncated: bool,
}

/// In name order. Finding the largest ones would take a scan of all.
pub(super) async fn first_buckets(kv: &Kv) -> Result<FirstBuckets, KvError> {
    // One more for the audit trail.
    let window = ListWindow {
        rows: MAX_BUCKETS + 1,
        bytes: 4 << 20,
        ..ListWindow::FIRST
    };
    let page = kv
        .identities(|view| view.bucket_page(None, &window))
        .await?;
    let of_users = page
        .items
        .into_iter()
        .filter(|bucket| bucket.name != AUDIT_BUCKET);
    let (names, accounts): (Vec<_>, Vec<_>) = of_users
        .map(|bucket| (bucket.name, AccountId::Bucket(bucket.id)))
        .unzip();
    let used = kv
        .quotas(&accounts)
        .await?
        .into_iter()
        .map(|(usage, _)| usage.counted());
    Ok(FirstBuckets {
        is_truncated: page.next.is_some() || names.len() > MAX_BUCKETS,
        usage: names.into_iter().zip(used).take(MAX_BUCKETS).collect(),
    })
}

/// OpenMetrics text, without the final `# EOF`.
pub(super) fn text(summary: Option<&StoreSummary>, buckets: Option<&FirstBuckets>) -> String {
    let head = |name, help| format!("# HELP minikv_{name} {help}\n# TYPE minikv_{name} gauge\n");
    let sample = |name, labels: &str, value: Option<u64>| {
        value.map(|value| format!("minikv_{name}{labels} {value}\n"))
    };
    let mut text = String::new();
    for (name, help, value) in OF_STORE {
        text += &head(name, help);
        text.extend(sample(name, "", summary.and_then(value)));
    }
    let name = "standby_lag_seconds";
    text += &head(
        name,
        "Age of a standby's copy; without standbys, 0 with an empty label",
    );
    if let Some(standbys) = summary.and_then(|store| store.standbys.as_ref()) {
        text.extend(sample(
            name,
            "{standby=\"\"}",
            standbys.is_empty().then_some(0),
        ));
        for namesakes in standbys.chunk_by(|a, b| a.name == b.name) {
            let labels = format!("{{standby=\"{}\"}}", namesakes[0].name);
            text.extend(sample(
                name,
                &labels,
                namesakes.iter().map(|one| one.lag_seconds).max(),
            ));
        }
    }
    let Some(buckets) = buckets else { return text };
    for (name, help, value) in OF_BUCKET {
        text += &head(name, help);
        for (bucket, used) in &buckets.usage {
            // The names of buckets and tenants have no character that needs escaping.
            text.extend(sample(
                name,
                &format!("{{bucket=\"{bucket}\"}}"),
                value(used),
            ));
        }
    }
    let name = "bucket_metrics_truncated";
    text += &head(name, "1 if there are more buckets than these metrics list");
    text.extend(sample(name, "", Some(buckets.is_truncated.into())));
    text
}
