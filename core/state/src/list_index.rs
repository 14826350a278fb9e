//! Lists a group's keys from its key index. A rolled-up prefix costs one seek, and a listed key one
//! lookup.
//!
//! Always true: the lines are those that a merge of the group's shards yields (`list_versions`).

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::ListRequest;
use minikv_proto::listing::{IntentRow, Line, Page};
use minikv_proto::row;
use minikv_storage::engine::skip_scan::SkipScan;
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::key_index::KeyState;
use super::keys::{self, KeyRange};
use super::list::{
    MAX_BYTES_PER_PAGE, MAX_ROWS_PER_PAGE, RollUp, Stopped, line_bytes, page_size, prefix_line,
    visible_row,
};
use super::read::{self, Decisions};
use super::write_set::{damaged, decode};

/// A page with more lines is probably full, so it is allocated at once.
const LINES_OF_SMALL_PAGE: usize = 16;

pub(super) struct IndexListing<'a> {
    pub view: &'a dyn View,
    pub bucket: BucketId,
    pub request: &'a ListRequest,
    pub decisions: &'a Decisions,
    /// See `GroupListing::is_atomic`.
    pub is_atomic: bool,
}

impl IndexListing<'_> {
    /// Whether this takes fewer seeks than a merge of `shards` shards. Older versions take a seek
    /// per key here, and a seek per shard there.
    pub(crate) fn is_cheaper_than_merge(&self, shards: usize) -> Result<bool, EngineError> {
        let request = self.request;
        if !request.versions || !request.delimiter.is_empty() || page_size(request.max) <= shards {
            return Ok(true);
        }
        let (KeyRange { from, to }, _) = self.range(&RollUp::new(request));
        if from >= to {
            return Ok(true);
        }
        let mut rows = self.view.scan(&from, &to).take(shards + 1);
        Ok(rows.try_fold(0, |keys, row| row.map(|_| keys + 1))? <= shards)
    }

    pub fn page(&self) -> Result<Page, Stopped> {
        let (roll_up, max) = (RollUp::new(self.request), page_size(self.request.max));
        let (KeyRange { from, to }, mut below_seq) = self.range(&roll_up);
        let mut page = Page::default();
        if from >= to {
            return Ok(page);
        }
        let mut rows = SkipScan::new(self.view, &from, &to);
        let (mut rows_read, mut bytes, mut skip_to) = (0, 0, Vec::new());
        while let Some(found) = rows.next() {
            let (row_key, row) = found?;
            let state = KeyState::from_row(&row_key, &row)?;
            let key = keys::parse_indexed_key(&row_key).ok_or_else(|| damaged(&row_key, "key"))?;
            let below_seq = below_seq.take().filter(|_| key == self.request.after);
            rows_read += 1;
            let lines_before = page.lines.len();
            if lines_before == LINES_OF_SMALL_PAGE {
                page.lines.reserve((max + 1).saturating_sub(lines_before));
            }
            match roll_up.of(&key) {
                _ if state == KeyState::DeleteMarker && !self.request.versions => {}
                Some(prefix) => {
                    if state != KeyState::Intent || self.has_version(&key)? {
                        let hidden = key.len() - prefix.len();
                        keys::write_successor(&row_key[..row_key.len() - hidden], &mut skip_to);
                        rows.skip_to(&skip_to);
                        page.lines.push(prefix_line(key.slice_ref(prefix)));
                    }
                }
                // The index alone shows that a line follows the page.
                None if lines_before == max && state == KeyState::Object => {
                    page.truncated = true;
                    break;
                }
                None if self.is_atomic && state == KeyState::Intent => {
                    let row_key = keys::current(VShard::of(self.bucket, &key), self.bucket, &key);
                    let current: row::Current = read::row(self.view, &row_key)?.unwrap_or_default();
                    if current
                        .intent
                        .as_ref()
                        .is_some_and(|intent| intent.write.is_some())
                    {
                        bytes += key.len() + current.encoded_len();
                        page.intents.push(IntentRow {
                            key: key.clone(),
                            current: Some(current),
                        });
                        if bytes > MAX_BYTES_PER_PAGE {
                            (page.truncated, page.passed) = (true, Some(key));
                            break;
                        }
                    } else {
                        self.add_versions(&key, below_seq, max + 1, &mut page.lines)?;
                    }
                }
                None => self.add_versions(&key, below_seq, max + 1, &mut page.lines)?,
            }
            bytes += page.lines[lines_before..]
                .iter()
                .map(line_bytes)
                .sum::<usize>();
            if page.lines.len() > max || bytes > MAX_BYTES_PER_PAGE {
                page.lines.truncate(max);
                page.truncated = true;
                break;
            }
            if rows_read > MAX_ROWS_PER_PAGE && page.lines.len() == lines_before {
                (page.truncated, page.passed) = (true, Some(key));
                break;
            }
        }
        Ok(page)
    }

    /// The index rows to read. If the page begins within a key, only those of its versions that are
    /// below the returned sequence number are listed.
    fn range(&self, roll_up: &RollUp) -> (KeyRange, Option<u64>) {
        let (bucket, request, after) = (self.bucket, self.request, &self.request.after);
        let mut range = keys::indexed_keys(bucket, &request.prefix);
        if after.is_empty() {
            return (range, None);
        }
        let listed = roll_up.of(after).filter(|_| !request.after_hidden);
        let id = request.after_version.filter(|_| request.versions);
        let seq = id.and_then(|id| id.open(VShard::of(bucket, after)));
        range.from = range.from.max(match (listed, seq) {
            (Some(prefix), _) => keys::indexed_keys(bucket, prefix).to,
            (None, Some(_)) => keys::indexed_key(bucket, after),
            (None, None) => keys::just_after(&keys::indexed_key(bucket, after)),
        });
        (range, seq)
    }

    fn has_version(&self, key: &Bytes) -> Result<bool, Stopped> {
        let mut lines = Vec::new();
        self.add_versions(key, None, 1, &mut lines)?;
        Ok(!lines.is_empty())
    }

    /// Adds the key's listed versions, newest first, until there are `max` lines or they fill a page.
    fn add_versions(
        &self,
        key: &Bytes,
        below_seq: Option<u64>,
        max: usize,
        lines: &mut Vec<Line>,
    ) -> Result<(), Stopped> {
        let (bucket, vshard) = (self.bucket, VShard::of(self.bucket, key));
        let row_key = keys::current(vshard, bucket, key);
        let row = self.view.get(&row_key)?;
        let row = row.ok_or_else(|| damaged(&row_key, "the row of an indexed key is missing"))?;
        let seen = visible_row(&row_key, row, self.decisions)?;
        let first = lines.len();
        let line = |version: row::Version, at: usize| Line {
            key: key.clone(),
            version: Some(version),
            is_latest: at == first && below_seq.is_none(),
            ttl_ms: seen.ttl_ms,
        };
        let mut newest = seen.newest.into_iter();
        if !self.request.versions {
            let object = newest.next().filter(|newest| !newest.delete_marker);
            lines.extend(object.map(|object| line(object, first)));
            return Ok(());
        }
        for version in newest.filter(|version| below_seq.is_none_or(|seq| version.seq < seq)) {
            lines.push(line(version, lines.len()));
        }
        let mut range = keys::olders_of_key(vshard, bucket, key);
        if let Some(seq) = below_seq {
            range.from = keys::just_after(&keys::older(vshard, bucket, key, seq));
        }
        let mut bytes = 0;
        for found in self.view.scan(&range.from, &range.to) {
            if lines.len() >= max || bytes > MAX_BYTES_PER_PAGE {
                break;
            }
            let (row_key, row) = found?;
            let version: row::Version = decode(&row_key, row)?;
            if Some(version.seq) != seen.replaced_seq {
                let line = line(version, lines.len());
                bytes += line_bytes(&line);
                lines.push(line);
            }
        }
        Ok(())
    }
}
