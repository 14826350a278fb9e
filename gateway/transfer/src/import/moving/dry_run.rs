//! Remembers which buckets have passed `--dry-run`.
//!
//! The check of a bucket's objects takes time that grows with their number. A dry run does it while
//! MinIO still serves its clients, so that they need not wait for it at the switch.
//!
//! Always true: a record counts only for the same MinIO and the same options, and for one day.

use futures::future::try_join_all;
use minikv_base::env::clock;
use minikv_client::exit::Failure;
use minikv_model::object::etag::hex;
use minikv_model::object::moving::DRY_RUN_RECORDS as RECORDS;
use sha2::{Digest, Sha256};

use super::{Mover, MovingBucket};

const LIFETIME_MS: u64 = 24 * 3_600_000;

impl<'a> Mover<'a> {
    /// A digest of everything besides the objects that the check depends on.
    fn scope(&self, bucket: &MovingBucket<'a>) -> String {
        let mut excluded = Vec::from_iter(self.args.excluded_prefixes(bucket.name));
        excluded.sort_unstable();
        let options = [self.args.delete_source, self.import.args.no_space_check];
        let scope = serde_json::json!([*bucket.deployment.borrow(), options, excluded]);
        hex(&Sha256::digest(scope.to_string()))
    }

    pub(super) async fn record_dry_run(
        &self,
        buckets: &[&MovingBucket<'a>],
    ) -> Result<(), Failure> {
        let records = buckets.iter().map(|bucket| {
            let value = format!("{} {}", self.scope(bucket), clock::wall_ms());
            self.ledger.put(format!("{RECORDS}{}", bucket.name), value)
        });
        try_join_all(records).await.map(drop)
    }

    pub(super) async fn forget_dry_run(&self) -> Result<(), Failure> {
        self.ledger.delete_all(RECORDS).await
    }

    pub(super) async fn without_dry_run<'b>(
        &self,
        buckets: &[&'b MovingBucket<'a>],
    ) -> Result<Vec<&'b MovingBucket<'a>>, Failure> {
        let records = self.ledger.all(RECORDS).await?;
        let checked_ms = |bucket: &MovingBucket<'a>| {
            let record = records.get(&format!("{RECORDS}{}", bucket.name))?;
            let time = record.strip_prefix(&self.scope(bucket))?;
            time.trim().parse::<u64>().ok()
        };
        let is_outdated = |at_ms: u64| at_ms.abs_diff(clock::wall_ms()) > LIFETIME_MS;
        let buckets = buckets.iter().copied();
        Ok(Vec::from_iter(buckets.filter(|bucket| {
            checked_ms(bucket).is_none_or(is_outdated)
        })))
    }
}
