//! Scans a bucket's shards for the versions and uploads that are due.
//!
//! A page continues from one prefix of the rules into the next, so many rules take no more reads and
//! entries than one.
//!
//! A rule that deletes all versions of a key takes up to three passes over the key's shard: the first
//! hides the object behind a marker, the second removes the versions under that marker, and the
//! third removes the marker. A protected version therefore never becomes current again.
//!
//! Elsewhere: the rows of a page (`read::lifecycle_page`), proposing what is due (`expire`).

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::lifecycle::{Due, Rank, StoredVersion};
use minikv_proto::entry::{self as wire, expire::What};
use minikv_state::bucket_snapshots::cuts::{self, VersionAt};
use minikv_state::entry::crc64;
use minikv_state::group_time::UntrustedPeriods;
use minikv_state::keys::{self, KeyRange, UploadName};
use minikv_state::lifecycle::is_of_history;
use minikv_state::read::{self, LifecyclePosition, OwnedVshard};
use minikv_storage::engine::{EngineError, View, unreadable};

use super::{PAGE, PAGE_COST, Scope, Walk, WalkOutcome};

/// The maximum number of passes over a shard. See the file header.
const MAX_PASSES: u32 = 3;

/// One pass over the versions of a shard.
#[derive(Default)]
struct Pass<'a, 'p> {
    /// The prefixes that remain.
    prefixes: &'a [&'p Bytes],
    /// The position within the first of them.
    reached: Option<LifecyclePosition>,
    /// The sequence of the current key's marker, if everything under it is due. Otherwise 0.
    under_marker: u64,
    /// Whether a key was skipped because a transaction holds it.
    has_skipped: bool,
    /// The prefixes in which all versions of some key are being deleted.
    with_histories: Vec<&'p Bytes>,
}

impl Walk<'_> {
    pub(super) async fn run(
        mut self,
        owned: &[OwnedVshard],
        scope: Scope<'_>,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        for &owned in owned.iter().filter(|owned| !owned.frozen) {
            let prefixes = self.occupied(owned.vshard, scope.versions, keys::currents)?;
            ended = ended.and(self.versions(owned, prefixes).await?);
            if ended == WalkOutcome::Stale {
                break;
            }
            let prefixes = self.occupied(owned.vshard, scope.uploads, keys::open_uploads)?;
            ended = ended.and(self.uploads(owned, &prefixes).await?);
            if ended == WalkOutcome::Stale {
                break;
            }
            self.pace.pause().await;
        }
        Ok(ended)
    }

    async fn versions(
        &mut self,
        owned: OwnedVshard,
        mut prefixes: Vec<&Bytes>,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        for _ in 0..MAX_PASSES {
            let removed_before = self.removed();
            let mut pass = Pass {
                prefixes: &prefixes,
                ..Pass::default()
            };
            while !pass.prefixes.is_empty() && ended != WalkOutcome::Stale {
                let view = self.group.read().await?;
                let started = clock::now();
                let due = self
                    .due_versions(&*view, owned, &mut pass)
                    .map_err(unreadable)?;
                drop(view);
                self.pace.worked(started.elapsed() + PAGE_COST);
                ended = ended.and(self.carry_out(due).await?);
                self.pace.pause().await;
            }
            if pass.has_skipped {
                ended = ended.and(WalkOutcome::Waiting);
            }
            if self.removed() == removed_before {
                break;
            }
            prefixes = pass.with_histories;
        }
        Ok(ended)
    }

    /// Reads the next page of a pass.
    fn due_versions(
        &self,
        view: &dyn View,
        owned: OwnedVshard,
        pass: &mut Pass<'_, '_>,
    ) -> Result<Vec<wire::Expire>, EngineError> {
        let periods = UntrustedPeriods::read(view)?;
        let snapshots = cuts::ids(view, self.bucket.id)?;
        let (mut due, mut rows) = (Vec::new(), 0);
        while rows < PAGE
            && let Some((&prefix, rest)) = pass.prefixes.split_first()
        {
            let due_before = due.len();
            let page = read::lifecycle_page(
                view,
                owned.vshard,
                self.bucket.id,
                prefix,
                pass.reached.as_ref(),
                PAGE - rows,
                &mut |seq, version| {
                    let aged = with_trusted_ages(*version, &periods, self.now_ms);
                    if let Some(expire) = self.expiration(owned, seq, &aged, &mut pass.under_marker)
                        && !self.is_in_snapshot(view, &snapshots, seq, version)
                    {
                        due.push(expire);
                    }
                },
            )?;
            let has_history = due[due_before..].iter().any(is_of_history);
            if has_history && pass.with_histories.last() != Some(&prefix) {
                pass.with_histories.push(prefix);
            }
            let mut counts = self.counts.lock();
            counts.seen += page.seen as u64;
            counts.waiting += page.held as u64;
            pass.has_skipped |= page.held > 0;
            rows += page.rows.max(1);
            pass.reached = page.next;
            if pass.reached.is_none() {
                pass.prefixes = rest;
            }
        }
        Ok(due)
    }

    /// The expiration of a version, if it is due. Must see the versions of a key in order.
    fn expiration(
        &self,
        owned: OwnedVshard,
        seq: u64,
        version: &StoredVersion<'_>,
        under_marker: &mut u64,
    ) -> Option<wire::Expire> {
        let rules = &self.bucket.rules;
        let ends_history = || rules.ends_history(self.now_ms, version);
        *under_marker = match version.rank {
            Rank::Noncurrent { .. } => *under_marker,
            Rank::HidingMarker if ends_history() => seq,
            _ => 0,
        };
        let what = match version.rank {
            Rank::HidingMarker => return None,
            Rank::Newest => What::Newest(seq),
            Rank::LoneMarker => What::LoneMarker(seq),
            Rank::Noncurrent { .. } => What::Noncurrent(seq),
        };
        let verdict = if *under_marker == 0 {
            rules.due(self.now_ms, version)?
        } else {
            Due { newer: 0 }
        };
        Some(wire::Expire {
            target: Some(self.target(&owned, version.key)),
            what: Some(what),
            tags_crc64: crc64(version.tags),
            newer: verdict.newer,
            ends_history: version.rank == Rank::Newest && ends_history(),
            under_marker: *under_marker,
        })
    }

    /// Finds and counts a noncurrent version that a snapshot protects. This only saves a rejected entry
    /// per day. Apply decides, and reports errors.
    fn is_in_snapshot(
        &self,
        view: &dyn View,
        snapshots: &[u64],
        seq: u64,
        version: &StoredVersion<'_>,
    ) -> bool {
        let Rank::Noncurrent { marker, .. } = version.rank else {
            return false;
        };
        let at = VersionAt {
            bucket: self.bucket.id,
            key: version.key,
            seq,
            is_delete_marker: marker,
        };
        let is_protected = matches!(cuts::protecting_snapshot(view, snapshots, &at), Ok(Some(_)));
        if is_protected {
            self.counts.lock().protected += 1;
        }
        is_protected
    }

    fn removed(&self) -> u64 {
        let counts = self.counts.lock();
        counts.objects + counts.noncurrent
    }

    async fn uploads(
        &mut self,
        owned: OwnedVshard,
        mut prefixes: &[&Bytes],
    ) -> Result<WalkOutcome, KvError> {
        let (mut ended, mut after) = (WalkOutcome::Whole, None);
        while !prefixes.is_empty() && ended != WalkOutcome::Stale {
            let view = self.group.read().await?;
            let started = clock::now();
            let due = self
                .due_uploads(&*view, owned, &mut prefixes, &mut after)
                .map_err(unreadable)?;
            drop(view);
            self.pace.worked(started.elapsed() + PAGE_COST);
            ended = ended.and(self.carry_out(due).await?);
            self.pace.pause().await;
        }
        Ok(ended)
    }

    /// Reads the next page, and advances `prefixes` and the position within the first of them.
    fn due_uploads(
        &self,
        view: &dyn View,
        owned: OwnedVshard,
        prefixes: &mut &[&Bytes],
        after: &mut Option<(Bytes, UploadName)>,
    ) -> Result<Vec<wire::Expire>, EngineError> {
        let periods = UntrustedPeriods::read(view)?;
        let (bucket, mut due, mut rows) = (self.bucket, Vec::new(), 0);
        while rows < PAGE
            && let Some((prefix, rest)) = prefixes.split_first()
        {
            let max = PAGE - rows;
            let mut page = read::lifecycle_uploads(
                view,
                owned.vshard,
                bucket.id,
                prefix,
                after.as_ref(),
                max,
            )?;
            for (key, name, created_ms) in &page {
                let created_ms = periods.age_from(*created_ms, self.now_ms);
                if bucket.rules.upload_is_due(self.now_ms, key, created_ms) {
                    due.push(wire::Expire {
                        target: Some(self.target(&owned, key)),
                        what: Some(What::Upload(Bytes::copy_from_slice(name))),
                        ..wire::Expire::default()
                    });
                }
            }
            self.counts.lock().seen += page.len() as u64;
            rows += page.len().max(1);
            if page.len() < max {
                (*prefixes, *after) = (rest, None);
            } else {
                *after = page.pop().map(|(key, name, _)| (key, name));
            }
        }
        Ok(due)
    }

    /// The prefixes that have rows in a shard, as of the read that began the walk or later.
    fn occupied<'p>(
        &mut self,
        vshard: VShard,
        prefixes: &'p [Bytes],
        rows: fn(VShard, BucketId, &[u8]) -> KeyRange,
    ) -> Result<Vec<&'p Bytes>, KvError> {
        let (started, view) = (clock::now(), self.group.replica.view());
        let found = read::occupied_prefixes(&*view, prefixes, &|prefix| {
            rows(vshard, self.bucket.id, prefix)
        });
        self.pace.worked(started.elapsed());
        found.map_err(unreadable)
    }

    fn target(&self, owned: &OwnedVshard, key: &[u8]) -> wire::Target {
        debug_assert_eq!(VShard::of(self.bucket.id, key), owned.vshard);
        wire::Target {
            bucket: self.bucket.id.0,
            key: Bytes::copy_from_slice(key),
            epoch: self.bucket.epoch,
            vshard_epoch: owned.epoch,
            origin: Bytes::new(),
        }
    }
}

fn with_trusted_ages<'a>(
    mut version: StoredVersion<'a>,
    periods: &UntrustedPeriods,
    now_ms: u64,
) -> StoredVersion<'a> {
    version.modified_ms = periods.age_from(version.modified_ms, now_ms);
    if let Rank::Noncurrent { since_ms, .. } = &mut version.rank {
        *since_ms = periods.age_from(*since_ms, now_ms);
    }
    version
}
