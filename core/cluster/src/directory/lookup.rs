//! Finds rows of group 0 without reading their whole table.
//!
//! Always true: a lookup in an index returns every row that has the term, but may return others too.
//! It scans the table if the view lacks the index, as the view of an older node does.
//!
//! Elsewhere: what an index is (`store::index_catalog`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::task;
use minikv_base::ids::TenantId;
use minikv_base::types::{Bucket, KvError};
use minikv_proto::row;
use minikv_state::identity::TABLE;
use minikv_state::keys::{self, KeyRange};
use minikv_storage::engine::{EngineError, RowIter, View};
use prost::Message;

use super::BUCKET_PAGE;
use super::pages::ListWindow;
use crate::shard::router::Router;
use crate::store::index_catalog::{
    BUCKETS_BY_TENANT, DirectoryIndex, IndexTerm, PREFIX_BYTES, decode_bucket,
};

/// A lookup of more terms scans the table, because each term is a scan for another node to serve.
const MAX_TERMS: usize = 1_000;

pub(super) fn malformed(what: &str) -> EngineError {
    EngineError::Damaged {
        file: format!("the record of {what}"),
        what: "a malformed row".to_owned(),
    }
}

/// Merges sorted scans. A key that several have is returned once.
pub(super) fn merged(mut scans: Vec<RowIter<'_>>) -> RowIter<'_> {
    let (mut heads, mut due) = (BTreeMap::new(), Vec::from_iter(0..scans.len()));
    Box::new(std::iter::from_fn(move || {
        while let Some(at) = due.pop() {
            match scans[at].next() {
                Some(Ok((key, row))) => {
                    due.extend(heads.insert(key, (at, row)).map(|(other, _)| other))
                }
                Some(Err(error)) => return Some(Err(error)),
                None => {}
            }
        }
        let (key, (at, row)) = heads.pop_first()?;
        due.push(at);
        Some(Ok((key, row)))
    }))
}

/// Removes the first `len` bytes of each key.
pub(super) fn without_prefix(rows: RowIter<'_>, len: usize) -> RowIter<'_> {
    Box::new(rows.map(move |found| found.map(|(key, row)| (key.slice(len..), row))))
}

/// The rows of `range` that may have one of the terms, sorted.
pub(super) fn candidates<'a>(
    view: &'a dyn View,
    index: DirectoryIndex,
    range: &KeyRange,
    terms: &[IndexTerm],
) -> Result<RowIter<'a>, EngineError> {
    if terms.len() <= MAX_TERMS {
        // Start the scans first, so that a remote view fetches them together with the marker.
        let scan = |term: &IndexTerm| {
            let rows = view.scan(&index.key(*term, &range.from), &index.key(*term, &range.to));
            without_prefix(rows, PREFIX_BYTES)
        };
        let scans: Vec<RowIter<'a>> = terms.iter().map(scan).collect();
        if terms.is_empty() || view.get(&index.marker())?.is_some() {
            return Ok(merged(scans));
        }
    }
    // A remote view also gets here before it has the marker, and fetches a few rows in vain.
    Ok(view.scan(&range.from, &range.to))
}

/// See `IdentityView::candidates`.
pub(super) fn identities(
    view: &dyn View,
    index: DirectoryIndex,
    prefix: &[u8],
    terms: &[IndexTerm],
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let (range, mut rows) = (keys::opaques_of(TABLE, prefix), BTreeMap::new());
    let wanted: BTreeSet<&IndexTerm> = terms.iter().collect();
    for found in candidates(view, index, &range, terms)? {
        let (key, row) = found?;
        // Keeps a scanned table out of memory. The caller reports an unreadable row.
        if index
            .terms_of(&key, row.clone())
            .is_some_and(|has| !has.iter().any(|term| wanted.contains(term)))
        {
            continue;
        }
        let row = row::Opaque::decode(row).map_err(|_| malformed("an identity"))?;
        rows.insert(key.slice(range.from.len()..), row.value);
    }
    Ok(rows.into_iter().collect())
}

/// Up to `max` buckets that may have the term, sorted by name.
fn buckets(
    view: &dyn View,
    index: DirectoryIndex,
    term: IndexTerm,
    range: &KeyRange,
    max: usize,
) -> Result<Vec<Bucket>, EngineError> {
    let rows = candidates(view, index, range, &[term])?.take(max);
    rows.map(|found| decode_bucket(found?.1).ok_or_else(|| malformed("a bucket")))
        .collect()
}

pub(super) fn of_tenant(tenant: TenantId) -> IndexTerm {
    IndexTerm::new("tenant", tenant.0.to_be_bytes())
}

pub(super) fn buckets_of(view: &dyn View, tenant: TenantId) -> Result<Vec<Bucket>, EngineError> {
    let all = keys::directory_buckets();
    let mut found = buckets(view, BUCKETS_BY_TENANT, of_tenant(tenant), &all, usize::MAX)?;
    found.retain(|bucket| bucket.tenant == tenant);
    Ok(found)
}

pub(super) fn tenant_id(view: &dyn View, name: &str) -> Result<Option<TenantId>, EngineError> {
    let Some(id) = view.get(&keys::tenant_name(name))? else {
        return Ok(None);
    };
    let id = id[..].try_into().map_err(|_| malformed("a tenant"))?;
    Ok(Some(TenantId(u64::from_be_bytes(id))))
}

/// The first `max` buckets, by name, that meet all of these conditions.
#[derive(Clone, Copy)]
pub struct BucketSelection<'a> {
    pub prefix: &'a str,
    pub after: &'a str,
    pub filter: &'a (dyn Fn(&Bucket) -> bool + Sync),
    pub max: usize,
}

impl BucketSelection<'static> {
    pub const ALL: Self = BucketSelection {
        prefix: "",
        after: "",
        filter: &|_| true,
        max: usize::MAX,
    };
}

impl Router {
    pub(crate) async fn select_buckets(
        &self,
        tenant: TenantId,
        selection: BucketSelection<'_>,
    ) -> Result<Vec<Bucket>, KvError> {
        let filter = &|bucket: &Bucket| bucket.tenant == tenant && (selection.filter)(bucket);
        self.bucket_candidates(
            BUCKETS_BY_TENANT,
            of_tenant(tenant),
            BucketSelection {
                filter,
                ..selection
            },
        )
        .await
    }

    /// Reads in pages, because a read through another node is limited in size.
    pub(crate) fn bucket_candidates<'a>(
        &'a self,
        index: DirectoryIndex,
        term: IndexTerm,
        selection: BucketSelection<'a>,
    ) -> BoxFuture<'a, Result<Vec<Bucket>, KvError>> {
        Box::pin(async move {
            let after = |name: &str| keys::just_after(&keys::directory_bucket(name));
            let start = keys::directory_bucket(selection.prefix);
            let mut range = KeyRange {
                to: keys::successor(&start),
                from: start.max(after(selection.after)),
            };
            let (mut selected, mut size) = (Vec::new(), selection.max.min(BUCKET_PAGE));
            let mut scanned = 0;
            while selected.len() < selection.max && range.from < range.to {
                if scanned >= ListWindow::MAX_SCANNED_ROWS && selection.max < usize::MAX {
                    return Err(ListWindow::scan_too_long());
                }
                scanned += size;
                let look = |view: &dyn View| buckets(view, index, term, &range, size);
                let page = self.directory()?.query_indexed(look).await?;
                range.from = page
                    .get(size - 1)
                    .map_or_else(|| range.to.clone(), |last| after(&last.name));
                selected.extend(page.into_iter().filter(selection.filter));
                size = BUCKET_PAGE;
                if range.from < range.to {
                    task::yield_now().await;
                }
            }
            selected.truncate(selection.max);
            Ok(selected)
        })
    }
}
