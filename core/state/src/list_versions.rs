//! Lists objects, or all versions and delete markers, by merging the shards of one group.

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::{ListPage, ListRequest};
use minikv_proto::listing::{Line, Page};
use minikv_proto::row;
use minikv_storage::engine::skip_scan::SkipScan;
use minikv_storage::engine::{EngineError, View};

use super::keys::{self, KeyRange};
use super::list::{
    ListLine, ListSource, ListStep, MAX_KEYS_PASSED, RollUp, Stopped, line_bytes, merge, page_size,
    prefix_line, visible_row,
};
use super::list_page::GroupListing;
use super::read::{Decisions, Lookup, Visible};
use super::write_set::{damaged, decode};

/// A page of these shards, which may be only some of the group's.
pub fn page(
    view: &dyn View,
    vshards: &[VShard],
    bucket: BucketId,
    request: &ListRequest,
    decisions: &Decisions,
) -> Result<Lookup<ListPage>, EngineError> {
    let listing = GroupListing {
        is_atomic: false,
        vshards: vshards.to_vec(),
        bucket,
        request: request.clone(),
        decisions: decisions.clone(),
    };
    listing.parse(listing.read_shards(view)?)
}

pub(super) fn merge_shards(
    view: &dyn View,
    vshards: &[VShard],
    bucket: BucketId,
    request: &ListRequest,
    decisions: &Decisions,
) -> Result<Page, Stopped> {
    let roll_up = RollUp::new(request);
    let mut sources: Vec<Versions> = vshards
        .iter()
        .filter_map(|&vshard| Versions::begin(view, vshard, bucket, request, &roll_up, decisions))
        .collect();
    let merged = merge(&mut sources, &roll_up, page_size(request.max))?;
    let lines = merged.lines.into_iter().map(|line| match line {
        ListLine::Item(line) => line,
        ListLine::Prefix(prefix) => prefix_line(prefix),
    });
    Ok(Page {
        lines: lines.collect(),
        truncated: merged.truncated,
        passed: merged.passed,
        ..Page::default()
    })
}

/// The versions of one shard, by key, newest first.
struct Versions<'a> {
    vshard: VShard,
    bucket: BucketId,
    all_versions: bool,
    decisions: &'a Decisions,
    currents: SkipScan<'a>,
    olders: Olders<'a>,
    /// The current key, and those of its newest versions that are not listed yet.
    key: Bytes,
    newest: std::vec::IntoIter<row::Version>,
    /// The TTL of the key's latest version.
    ttl_ms: u64,
    replaced_seq: Option<u64>,
    /// Versions of this key that were listed, here or on an earlier page.
    listed: u32,
    /// Set if the page begins within a key. Only that key's versions below this sequence number are
    /// listed.
    resume_within: Option<(Bytes, u64)>,
}

/// The rows of older versions, read one ahead.
struct Olders<'a> {
    rows: Option<SkipScan<'a>>,
    next: Option<(Bytes, u64, row::Version)>,
}

impl<'a> Versions<'a> {
    fn begin(
        view: &'a dyn View,
        vshard: VShard,
        bucket: BucketId,
        request: &ListRequest,
        roll_up: &RollUp,
        decisions: &'a Decisions,
    ) -> Option<Versions<'a>> {
        let KeyRange { mut from, to } = keys::currents(vshard, bucket, &request.prefix);
        let mut olders = keys::olders(vshard, bucket, &request.prefix);
        let mut resume_within = None;
        let after = &request.after;
        if !after.is_empty() {
            let listed = roll_up.of(after).filter(|_| !request.after_hidden);
            let (past, past_olders) = if let Some(prefix) = listed {
                (
                    keys::currents(vshard, bucket, prefix).to,
                    keys::olders(vshard, bucket, prefix).to,
                )
            } else if let Some(id) = request.after_version.filter(|_| request.versions) {
                // Only the key's own shard has versions of it. If the version ID was never
                // assigned, the whole key is skipped.
                match (VShard::of(bucket, after) == vshard)
                    .then(|| id.open(vshard))
                    .flatten()
                {
                    Some(seq) => {
                        resume_within = Some((after.clone(), seq));
                        let older = keys::just_after(&keys::older(vshard, bucket, after, seq));
                        (keys::current(vshard, bucket, after), older)
                    }
                    None => past_key(vshard, bucket, after),
                }
            } else {
                past_key(vshard, bucket, after)
            };
            from = from.max(past);
            olders.from = olders.from.max(past_olders);
        }
        if from >= to {
            return None;
        }
        let rows = (request.versions && olders.from < olders.to)
            .then(|| SkipScan::new(view, &olders.from, &olders.to));
        Some(Versions {
            vshard,
            bucket,
            all_versions: request.versions,
            decisions,
            currents: SkipScan::new(view, &from, &to),
            olders: Olders { rows, next: None },
            key: Bytes::new(),
            newest: Vec::new().into_iter(),
            ttl_ms: 0,
            replaced_seq: None,
            listed: 0,
            resume_within,
        })
    }

    /// Advances to the next key. Returns false at the end.
    fn next_key(&mut self, rows_read: &mut u32) -> Result<bool, Stopped> {
        let Some(found) = self.currents.next() else {
            return Ok(false);
        };
        let (row_key, row) = found?;
        *rows_read += 1;
        let Some((_, key)) = keys::parse_current(&row_key) else {
            return Err(damaged(&row_key, "key of a version").into());
        };
        let Visible {
            mut newest,
            ttl_ms,
            replaced_seq,
            ..
        } = visible_row(&row_key, row, self.decisions)?;
        self.listed = 0;
        if let Some((_, seq)) = self.resume_within.take_if(|(within, _)| *within == key) {
            let before = newest.len();
            newest.retain(|version| version.seq < seq);
            self.listed += (before - newest.len()) as u32;
            // An earlier page listed a newer version, so none of these is the latest.
            self.listed = self.listed.max(1);
        }
        self.key = key;
        self.newest = newest.into_iter();
        self.ttl_ms = ttl_ms;
        self.replaced_seq = replaced_seq;
        Ok(true)
    }

    fn item(&mut self, version: row::Version) -> ListStep<Line> {
        let line = Line {
            key: self.key.clone(),
            version: Some(version),
            is_latest: self.listed == 0,
            ttl_ms: self.ttl_ms,
        };
        self.listed += 1;
        ListStep::Item(self.key.clone(), line)
    }

    fn next_older(&mut self, rows_read: &mut u32) -> Result<Option<row::Version>, Stopped> {
        loop {
            if self.olders.next.is_none()
                && let Some(found) = self.olders.rows.as_mut().and_then(Iterator::next)
            {
                let (row_key, row) = found?;
                *rows_read += 1;
                let parsed = keys::parse_older(&row_key);
                let (_, key, seq) = parsed.ok_or_else(|| damaged(&row_key, "key of a version"))?;
                self.olders.next = Some((key, seq, decode(&row_key, row)?));
            }
            let of_this_key = |(key, ..): &mut (Bytes, u64, row::Version)| *key == self.key;
            match self.olders.next.take_if(of_this_key) {
                Some((_, seq, _)) if Some(seq) == self.replaced_seq => {}
                Some((_, _, version)) => return Ok(Some(version)),
                None => return Ok(None),
            }
        }
    }
}

fn past_key(vshard: VShard, bucket: BucketId, key: &[u8]) -> (Bytes, Bytes) {
    (
        keys::just_after(&keys::current(vshard, bucket, key)),
        keys::olders_of_key(vshard, bucket, key).to,
    )
}

impl ListSource for Versions<'_> {
    type Item = Line;

    fn bytes(line: &Line) -> usize {
        line_bytes(line)
    }

    fn next(&mut self, rows_read: &mut u32) -> Result<ListStep<Line>, Stopped> {
        let mut passed = 0;
        loop {
            if self.all_versions {
                if let Some(version) = self.newest.next() {
                    return Ok(self.item(version));
                }
                if let Some(version) = self.next_older(rows_read)? {
                    return Ok(self.item(version));
                }
            } else if let Some(newest) = self.newest.next().filter(|newest| !newest.delete_marker) {
                // Only the newest version is listed, so drop the older versions of this key.
                self.newest = Vec::new().into_iter();
                return Ok(self.item(newest));
            }
            if passed >= MAX_KEYS_PASSED {
                return Ok(ListStep::Passed(self.key.clone()));
            }
            if !self.next_key(rows_read)? {
                return Ok(ListStep::End);
            }
            passed += 1;
        }
    }

    fn skip_past(&mut self, prefix: &[u8]) {
        let past = keys::currents(self.vshard, self.bucket, prefix).to;
        self.currents.skip_to(&past);
        self.newest = Vec::new().into_iter();
        if let Some(rows) = &mut self.olders.rows {
            rows.skip_to(&keys::olders(self.vshard, self.bucket, prefix).to);
            self.olders.next = None;
        }
        // Clear the key, so that no older row is mistaken for one of its versions.
        self.key = Bytes::new();
    }
}
