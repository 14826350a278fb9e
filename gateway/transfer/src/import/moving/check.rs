//! Counts the source's objects, and names those that cannot be moved.

use futures::stream::TryStreamExt;
use indicatif::HumanBytes;
use minikv_base::env::clock;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;

use super::key::History;
use super::ledger::Stage;
use super::locks::path;
use super::progress::Amount;
use super::unlisted::Search;
use super::{Mover, MovingBucket};
use crate::import::attributes::Attributes;
use crate::import::listing::{BucketListing, Key, Version};
use crate::import::report::versions;
use crate::import::space::USABLE_PERCENT;
use crate::import::transfer::at_source;

const CUSTOMER_KEY: &str = "x-amz-server-side-encryption-customer-algorithm";

/// The lock that a listing with metadata shows.
pub fn lock_of(version: &Version) -> Attributes {
    let details = version.details.as_ref();
    let lock = details.and_then(|it| Attributes::of_headers(&it.headers, clock::wall_ms()).ok());
    lock.unwrap_or_default()
}

pub fn has_compliance_lock(key: &Key) -> bool {
    let retention = |version| lock_of(version).retention.flatten();
    let mut retentions = key.versions.iter().filter_map(retention);
    retentions.any(|it| it.mode.eq_ignore_ascii_case("COMPLIANCE"))
}

/// Some keys, and the first of them.
#[derive(Default)]
struct Tally {
    amount: Amount,
    first: Option<String>,
}

impl Tally {
    fn add(&mut self, bucket: &str, key: &Key) {
        self.amount += Amount::of(key);
        self.first
            .get_or_insert_with(|| visible(&path(bucket, &key.name)));
    }

    fn text(&self) -> Option<String> {
        let (count, bytes) = (
            versions(self.amount.versions),
            HumanBytes(self.amount.bytes),
        );
        Some(format!(
            "{count} ({bytes}), such as {}",
            self.first.as_ref()?
        ))
    }
}

#[derive(Default)]
struct Census {
    all: Amount,
    locked: Tally,
    encrypted: Tally,
    /// A key whose versions MinIO will never list.
    unlisted: Option<String>,
    /// The size and the path of the key with the largest history.
    largest: (u64, String),
}

impl Census {
    fn add(&mut self, bucket: &str, key: &Key) {
        let amount = Amount::of(key);
        self.all += amount;
        let mut details = key.versions.iter().filter_map(|it| it.details.as_ref());
        if details.any(|it| it.headers.contains_key(CUSTOMER_KEY)) {
            self.encrypted.add(bucket, key);
        } else if has_compliance_lock(key) {
            self.locked.add(bucket, key);
        } else if amount.bytes > self.largest.0 {
            self.largest = (amount.bytes, visible(&path(bucket, &key.name)));
        }
    }

    /// Why the objects do not fit, if they do not.
    fn shortage(&self, free: u64, deletes: bool) -> Option<String> {
        let (largest, key) = &self.largest;
        let (needed, why) = match self.locked.text() {
            _ if !deletes => (
                self.all.bytes,
                "all objects, without --delete-source".to_owned(),
            ),
            Some(locked) if *largest <= free / 100 * USABLE_PERCENT => {
                let why = format!("the largest key, and those with compliance locks: {locked}");
                (self.locked.amount.bytes + largest, why)
            }
            _ => (*largest, format!("the versions of {key}")),
        };
        let (wanted, available) = (HumanBytes(needed), HumanBytes(free));
        (needed > free / 100 * USABLE_PERCENT).then(|| {
            format!("minikv has {available} free and may use {USABLE_PERCENT}% of that, but needs {wanted} for {why}")
        })
    }
}

impl<'a> Mover<'a> {
    pub(super) fn unfinished(&self) -> Vec<&MovingBucket<'a>> {
        let buckets = self.buckets.values();
        Vec::from_iter(buckets.filter(|it| it.stage.get() < Some(Stage::Moved)))
    }

    /// Counts the objects for the progress display. Fails if some cannot be moved, unless the check has passed before.
    pub(super) async fn check(&self, buckets: &[&MovingBucket<'a>]) -> Result<(), Failure> {
        let (mut census, output) = (Census::default(), self.import.output);
        for bucket in buckets {
            let listing = BucketListing {
                with_details: true,
                ..self.source_listing(bucket.name)
            };
            let mut keys = listing.keys();
            while let Some(key) = keys.next().await.map_err(at_source)? {
                if !self.args.excludes(bucket.name, &key.name) {
                    census.add(bucket.name, &key);
                    self.import
                        .bar
                        .set_message(format!("{} checked", versions(census.all.versions)));
                }
            }
        }
        let mut unchecked = buckets.to_vec();
        unchecked.retain(|it| it.stage.get() < Some(Stage::Checked));
        for bucket in &unchecked {
            let mut unlisted = self.unlisted(bucket, Search::BelowObjects);
            while let Some(History { key, is_partial }) = unlisted.try_next().await? {
                census.add(bucket.name, &key);
                if is_partial && self.deletable_parent(bucket, &key.name).await?.is_none() {
                    census.unlisted = Some(visible(&path(bucket.name, &key.name)));
                    break;
                }
            }
        }
        self.progress.set_total(census.all);
        if unchecked.is_empty() {
            return Ok(());
        }
        let mut obstacles = Vec::from_iter(census.unlisted.iter().map(|key| {
            format!("MinIO does not list the versions of {key} while its folder is also an object; let --delete-source delete that object, or copy this one to another name and exclude it")
        }));
        if let Some(keys) = census.encrypted.text() {
            obstacles.push(format!("only clients can read keys that use SSE-C: {keys}"));
        }
        if !self.import.args.no_space_check {
            obstacles.extend(census.shortage(self.free_bytes().await?, self.args.delete_source));
        }
        if !obstacles.is_empty() {
            let what = format!("not everything can be moved:\n  {}", obstacles.join("\n  "));
            let fix = "add space, or leave those keys in MinIO with --exclude BUCKET/PREFIX";
            return Err(Failure::new(Exit::Precondition, what).fix(fix));
        }
        if let Some(keys) = census.locked.text().filter(|_| self.args.delete_source) {
            let what =
                format!("keys with compliance locks are copied, but stay in MinIO too: {keys}");
            output.hint(
                &what,
                "keep MinIO's directories until the locks have expired",
            );
        }
        let Amount {
            versions: count,
            bytes,
        } = census.all;
        let text = || format!("{} ({}) can be moved", versions(count), HumanBytes(bytes));
        let json = || serde_json::json!({ "type": "check", "versions": count, "bytes": bytes });
        self.import.bar.suspend(|| output.answer(text, json))
    }

    pub(super) async fn record_check(&self) -> Result<(), Failure> {
        for bucket in self.buckets.values() {
            if bucket.stage.get() == Some(Stage::Started) {
                self.set_stage(bucket, Stage::Checked, None).await?;
            }
        }
        self.forget_dry_run().await
    }
}
