//! Reads the change feed of one group.
//!
//! Always true: a page has every change between its start and its end; otherwise no page is
//! returned. The age of the view does not matter, because feed rows are never inserted before an
//! existing one.

use std::ops::Range;
use std::sync::Arc;

use minikv_base::ids::{BucketId, GroupId, VShard, VersionId};
use minikv_base::types::content::{Content, Malformed};
use minikv_base::types::{
    ChangeCause, ChangeFilter, ChangeKind, FeedPosition, FeedToken, KeyChange, Revision,
};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};
use row::{ChangeCause as CauseRow, ChangeKind as KindRow, Uncovered};

use super::{incarnation, row, sound};
use crate::keys;
use crate::write_set::{damaged, decode};

/// Rows that one page scans, whether or not they match the filter.
const MAX_SCANNED: usize = 2_000;

/// Changes of one group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FeedPage {
    pub changes: Vec<KeyChange>,
    /// The position after the last scanned row.
    pub next: FeedPosition,
    /// The position after the newest change.
    pub end: FeedPosition,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FeedRead {
    Page(FeedPage),
    /// The changes at that position are no longer retained.
    TooOld,
    /// This view ends before that position.
    Behind,
}

/// The feed, and the position after its newest change. `None` if the group has no feed.
fn feed(view: &dyn View) -> Result<Option<(row::Feed, FeedPosition)>, EngineError> {
    let Some(feed) = row::<row::Feed>(view, &keys::feed())? else {
        return Ok(None);
    };
    let too_large = || crate::write_set::damaged(&keys::feed(), "index of the newest change");
    let end = FeedPosition {
        incarnation: incarnation(view)?.unwrap_or_default(),
        index: feed.newest.checked_add(1).ok_or_else(too_large)?,
        ordinal: 0,
    };
    Ok(Some((feed, end)))
}

/// The position after the newest change. `None` if the group has no feed.
pub fn end_of_feed(view: &dyn View) -> Result<Option<FeedPosition>, EngineError> {
    Ok(feed(view)?.map(|(_, end)| end))
}

/// Where a reader continues whose position `from` is no longer readable: at the oldest retained
/// change if `from` was trimmed. Otherwise `from` is part of another history, in which the retained
/// changes may have been read already, so the reader continues at the end.
pub fn after_gap(view: &dyn View, from: FeedPosition) -> Result<Option<FeedPosition>, EngineError> {
    Ok(feed(view)?.map(|(feed, end)| {
        if from.index < feed.whole_from {
            FeedPosition {
                index: feed.whole_from,
                ..end
            }
        } else {
            end
        }
    }))
}

/// Whether the group has a feed that does not record what removals uncover yet.
pub fn feed_needs_upgrade(view: &dyn View) -> Result<bool, EngineError> {
    let feed = row::<row::Feed>(view, &keys::feed())?;
    Ok(feed.is_some_and(|feed| !feed.records_uncovered))
}

/// Whether the group has a feed that records the contents of puts.
pub fn feed_records_contents(view: &dyn View) -> Result<bool, EngineError> {
    let feed = row::<row::Feed>(view, &keys::feed())?;
    Ok(feed.is_some_and(|feed| feed.records_contents))
}

/// The changes of one entry from `from` on. `None` if they are not retained, or not in this view yet.
pub fn rest_of_entry(
    view: &dyn View,
    group: GroupId,
    from: FeedPosition,
    filter: &ChangeFilter,
) -> Result<Option<Vec<KeyChange>>, EngineError> {
    if !retained_changes(view)?.contains(&from) {
        return Ok(None);
    }
    let (first, end) = (
        keys::change(from.index, from.ordinal),
        keys::change(from.index, u32::MAX),
    );
    let mut changes = Vec::new();
    for (ordinal, found) in (from.ordinal..=u32::MAX).zip(view.scan(&first, &end)) {
        let (key, change) = found?;
        let change: row::Change = decode(&key, change)?;
        if is_asked_for(&change, filter) {
            let position = FeedPosition { ordinal, ..from };
            changes.push(sound(&key, change_of_row(change, group, position))?);
        }
    }
    Ok(Some(changes))
}

/// The positions whose changes the view has.
pub fn retained_changes(view: &dyn View) -> Result<Range<FeedPosition>, EngineError> {
    let (feed, end) = feed(view)?.unwrap_or_default();
    Ok(FeedPosition {
        index: feed.whole_from,
        ..end
    }..end)
}

/// The first two fields of a `row::Change`.
#[derive(prost::Message)]
pub struct ChangedKey {
    #[prost(uint64, tag = "1")]
    pub bucket: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: bytes::Bytes,
}

/// The keys that changed from `from` on, in order. `from` must be retained.
pub fn changed_keys(
    view: &dyn View,
    from: FeedPosition,
) -> impl Iterator<Item = Result<(FeedPosition, ChangedKey), EngineError>> {
    let range = keys::changes_from(from.index, from.ordinal);
    super::rows(view, range, move |key, changed: ChangedKey| {
        let (index, ordinal) = keys::parse_change(key)?;
        Some((
            FeedPosition {
                index,
                ordinal,
                ..from
            },
            changed,
        ))
    })
}

/// At most `max` changes from `from` on.
pub fn changes(
    view: &dyn View,
    group: GroupId,
    from: FeedPosition,
    filter: &ChangeFilter,
    max: usize,
) -> Result<FeedRead, EngineError> {
    let Some((feed, end)) = feed(view)? else {
        return Ok(FeedRead::Behind);
    };
    // A reader that started before the group existed has seen no changes, so its incarnation cannot
    // be outdated.
    let is_new = from == FeedPosition::default();
    if from.index < feed.whole_from || (from.incarnation < end.incarnation && !is_new) {
        return Ok(FeedRead::TooOld);
    }
    if from > end {
        return Ok(FeedRead::Behind);
    }
    let mut page = FeedPage {
        changes: Vec::new(),
        next: end,
        end,
    };
    if from == end {
        return Ok(FeedRead::Page(page));
    }
    let range = keys::changes_from(from.index, from.ordinal);
    for (number, found) in view.scan(&range.from, &range.to).enumerate() {
        let (key, change) = found?;
        let (index, ordinal) =
            keys::parse_change(&key).ok_or_else(|| damaged(&key, "key of a change"))?;
        let position = FeedPosition {
            incarnation: end.incarnation,
            index,
            ordinal,
        };
        if page.changes.len() >= max || number >= MAX_SCANNED {
            page.next = position;
            break;
        }
        let change: row::Change = decode(&key, change)?;
        if is_asked_for(&change, filter) {
            let change = change_of_row(change, group, position);
            page.changes.push(sound(&key, change)?);
        }
    }
    Ok(FeedRead::Page(page))
}

/// Like `changes`, but also from a position before a restore, if the restored rows include it. Each
/// change has the incarnation in which it was made, so that it compares correctly with old tokens.
pub fn changes_across_restores(
    view: &dyn View,
    group: GroupId,
    from: FeedPosition,
    filter: &ChangeFilter,
    max: usize,
) -> Result<FeedRead, EngineError> {
    let current = incarnation(view)?.unwrap_or_default();
    // Where each incarnation since `from` ends. One that ended with a loss of data has no row.
    let mut ends = Vec::new();
    for ended in from.incarnation..current {
        match row::<u64>(view, &keys::restored_feed(ended))? {
            Some(end) if from.index <= end => ends.push((ended, end)),
            _ => return changes(view, group, from, filter, max),
        }
    }
    let continued = FeedPosition {
        incarnation: from.incarnation.max(current),
        ..from
    };
    let mut found = changes(view, group, continued, filter, max)?;
    if let FeedRead::Page(page) = &mut found {
        let positions = page.changes.iter_mut().map(|change| &mut change.position);
        for position in positions.chain([&mut page.next]) {
            if let Some((ended, _)) = ends.iter().find(|(_, end)| position.index < *end) {
                position.incarnation = *ended;
            }
        }
    }
    Ok(found)
}

fn is_asked_for(change: &row::Change, filter: &ChangeFilter) -> bool {
    let of_bucket = |bucket: BucketId| bucket.0 == change.bucket;
    filter.bucket.is_none_or(of_bucket) && change.key.starts_with(&filter.prefix)
}

fn change_of_row(
    change: row::Change,
    group: GroupId,
    position: FeedPosition,
) -> Result<KeyChange, Malformed> {
    let kind = match KindRow::try_from(change.kind) {
        Ok(KindRow::Put) => ChangeKind::Put,
        Ok(KindRow::Marker) => ChangeKind::DeleteMarker,
        Ok(KindRow::Delete) => ChangeKind::Delete,
        Ok(KindRow::Remove) => ChangeKind::RemoveVersion,
        Ok(KindRow::Tags) => ChangeKind::Tags,
        Ok(KindRow::Lock) => ChangeKind::Lock,
        Err(_) => return Err(Malformed("kind of a change")),
    };
    let cause = match CauseRow::try_from(change.cause) {
        Ok(CauseRow::Request) => ChangeCause::Request,
        Ok(CauseRow::Upload) => ChangeCause::Upload,
        Ok(CauseRow::Expiry) => ChangeCause::Expiry,
        Err(_) => return Err(Malformed("cause of a change")),
    };
    let uncovered_is_marker = match Uncovered::try_from(change.uncovered) {
        Ok(Uncovered::Unspecified) => None,
        Ok(Uncovered::Object) => Some(false),
        Ok(Uncovered::Marker) => Some(true),
        Err(_) => return Err(Malformed("uncovered version of a change")),
    };
    let after = match kind {
        ChangeKind::Put | ChangeKind::DeleteMarker => change.revision,
        _ => change.after,
    };
    let seq = match kind {
        ChangeKind::Delete | ChangeKind::RemoveVersion => change.gone,
        _ => change.revision,
    };
    let bucket = BucketId(change.bucket);
    let revision_of = |seq: u64| (seq != 0).then_some(Revision(seq));
    Ok(KeyChange {
        bucket,
        version: VersionId::seal(VShard::of(bucket, &change.key), seq),
        key: change.key,
        kind,
        cause,
        revision: Revision(change.revision),
        before: revision_of(change.before),
        after: revision_of(after),
        uncovered_is_marker,
        is_null: change.null,
        size: change.size,
        etag: change.etag,
        time_ms: change.time_ms,
        origin: change.origin,
        meta: change.meta,
        content: change
            .content
            .map(|content| Content::of_row(Some(&content)))
            .transpose()?,
        txn: change
            .txn
            .map(|txn| FeedToken::from_row(Some(&txn)).map(Arc::new))
            .transpose()?,
        group,
        position,
    })
}
