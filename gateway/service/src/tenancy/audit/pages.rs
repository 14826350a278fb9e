//! Reads the trail in pages, by time, so that finding one hour does not read a whole year.
//!
//! Always true:
//! * a page is bounded in the bytes that it returns, and in the objects and text that it searches. It
//!   can end within an object, and can be empty without being the last;
//! * only one record at a time is held in parsed form, which is ten times as large as its text;
//! * a caller that expects the newest records in one response gets all of them, or an error.
//!
//! Elsewhere: which records match (`search`).

use std::collections::{BTreeSet, VecDeque};
use std::io::BufRead;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use minikv_base::env::{memory, task};
use minikv_base::ids::TenantId;
use minikv_model::auth::principal::account_number;
use minikv_model::object::dates;
use minikv_model::object::name::split_tenant;
use serde_json::Value;

use super::Audit;
use super::batch::{self, Name};
use super::objects::{Backwards, page, read_batches};
use super::search::{RecordFilter, Search};
use crate::store::{Bucket, GatewayStore, KvError};
use crate::tenancy::metering;
use crate::tenancy::tenant::find_tenant;

/// The value of `after` that requests the first page of the newest records.
pub const END: &str = "end";
/// The listed objects, those that are read ahead, and the decompressor.
pub const READER_BYTES: usize = 4 << 20;
/// How much is read for a client that does not page.
pub(super) const MAX_UNPAGED_OBJECTS: usize = 10_000_000;
pub(super) const MAX_UNPAGED_BYTES: usize = 64usize.saturating_mul(1 << 30);
/// An object is named for its start time, and holds records up to this much later.
const SPAN_MS: u64 = 10_000;
/// This many older objects of other nodes are searched for records that are newer than the found ones.
const OVERLAPPING_OBJECTS: usize = 16;
const LINES_PER_YIELD: usize = 512;
/// More than a record has, unless its texts consist of control characters.
const LARGE_RECORD_BYTES: usize = 4 << 10;

#[derive(Clone, Copy)]
pub(super) struct SearchLimits {
    pub returned_bytes: usize,
    pub searched_bytes: usize,
    pub objects: usize,
}

impl SearchLimits {
    fn new(search: &Search) -> SearchLimits {
        if expects_one_response(search) {
            SearchLimits {
                returned_bytes: (memory::budget() / 64).max(8 << 20) as usize,
                searched_bytes: MAX_UNPAGED_BYTES,
                objects: MAX_UNPAGED_OBJECTS,
            }
        } else {
            SearchLimits {
                // In 0.4, `minikv explain` expects all records of a request on one page.
                returned_bytes: if search.request.is_some() {
                    4 << 20
                } else {
                    1 << 20
                },
                searched_bytes: 32 << 20,
                objects: 2_000,
            }
        }
    }
}

/// Clients of 0.4 and older ignore `next` in a response to `last`.
fn expects_one_response(search: &Search) -> bool {
    search.last.is_some() && !search.after.as_ref().is_some_and(|at| at.starts_with(END))
}

/// The memory to reserve for a search.
pub fn memory_bytes(search: &Search) -> usize {
    let wanted = search
        .last
        .unwrap_or(usize::MAX)
        .saturating_mul(LARGE_RECORD_BYTES);
    READER_BYTES + 2 * wanted.min(SearchLimits::new(search).returned_bytes)
}

/// The position before a line of an object.
#[derive(Clone, Copy)]
struct Cursor {
    object: Name,
    line: usize,
}

impl Cursor {
    /// Sorts just before the object's key. An older node takes it for a key, and so skips no record.
    fn text(self) -> String {
        format!(
            "{:013}-.{:x}.{}",
            self.object.at_ms, self.object.node, self.line
        )
    }

    fn parse(text: &str) -> Option<Cursor> {
        let (name, line) = text.rsplit_once('.')?;
        Some(Cursor {
            object: Name::parse(name.replace('.', "").as_bytes())?,
            line: line.parse().ok()?,
        })
    }
}

struct FoundRecord {
    at_ms: u64,
    line: usize,
    json: Box<str>,
}

/// `AuditRecords` with each record as text.
#[derive(Default)]
pub struct AuditPage {
    records: VecDeque<FoundRecord>,
    bytes: usize,
    next: Option<String>,
}

impl AuditPage {
    fn push(&mut self, record: FoundRecord) {
        self.bytes += record.json.len();
        self.records.push_back(record);
    }

    /// Drops the first records until the rest fit, or one is left. Returns whether it dropped any.
    fn keep_last(&mut self, count: usize, bytes: usize) -> bool {
        let before = self.records.len();
        while (self.records.len() > count || (self.bytes > bytes && self.records.len() > 1))
            && let Some(dropped) = self.records.pop_front()
        {
            self.bytes -= dropped.json.len();
        }
        self.records.len() < before
    }

    /// Several nodes write at the same time.
    fn sort(&mut self) {
        self.records
            .make_contiguous()
            .sort_by_key(|record| record.at_ms);
    }

    pub fn into_json(self) -> Bytes {
        let mut text = String::with_capacity(self.bytes + self.records.len() + 128);
        text.push_str("{\"records\":[");
        for (at, record) in self.records.into_iter().enumerate() {
            text.push_str(if at > 0 { "," } else { "" });
            text.push_str(&record.json);
        }
        text.push_str(&format!("],\"next\":{}}}", Value::from(self.next)));
        text.into()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SearchError {
    #[error(
        "these records are too large or too far back for one response; request fewer, use minikv audit search, or upgrade the client"
    )]
    TooLarge,
    #[error(transparent)]
    Kv(#[from] KvError),
}

impl Audit {
    /// Like `search`, in a tenth of the memory.
    pub fn search_page<'a>(
        &'a self,
        search: &'a Search,
        only: Option<TenantId>,
    ) -> BoxFuture<'a, Result<AuditPage, SearchError>> {
        Box::pin(self.search_within(search, only, SearchLimits::new(search)))
    }

    pub(super) async fn search_within(
        &self,
        search: &Search,
        only: Option<TenantId>,
        left: SearchLimits,
    ) -> Result<AuditPage, SearchError> {
        let owner = match search.bucket.as_deref().and_then(split_tenant) {
            Some((tenant, _)) => Some((tenant, self.accounts_named(tenant, only).await?)),
            None => None,
        };
        let Some(bucket) = self.bucket().await? else {
            return Ok(AuditPage::default());
        };
        let account = only.map(account_number);
        let mut reader = TrailReader {
            store: &self.inner.store,
            bucket: &bucket,
            filter: RecordFilter {
                search,
                account: account.as_deref(),
                owner: owner.as_ref().map(|(name, ids)| (*name, ids.as_slice())),
            },
            from_ms: search.since.unwrap_or(0).saturating_sub(SPAN_MS),
            to_ms: search.until.unwrap_or(u64::MAX).saturating_add(SPAN_MS),
            left,
        };
        let mut page = match search.last {
            Some(0) => AuditPage::default(),
            Some(count) => reader.newest(count, self.now_ms()).await?,
            None => reader.oldest().await?,
        };
        if page.next.is_some() && expects_one_response(search) {
            return Err(SearchError::TooLarge);
        }
        page.sort();
        Ok(page)
    }

    /// The accounts of the existing and deleted tenants with this name. A tenant's administrators get
    /// only their own, so they cannot find out which other tenants exist.
    async fn accounts_named(
        &self,
        name: &str,
        only: Option<TenantId>,
    ) -> Result<Vec<String>, KvError> {
        let kv = self.inner.store.kv();
        let found = kv.identities(|view| find_tenant(view, name)).await?;
        let mut ids = Vec::from_iter(found.map(|tenant| tenant.id));
        match only {
            Some(own) => ids.retain(|id| *id == own),
            None => ids.extend(metering::former_ids(&self.inner.store, name).await?),
        }
        Ok(ids.into_iter().map(account_number).collect())
    }
}

/// Reads one page.
struct TrailReader<'a> {
    store: &'a GatewayStore,
    bucket: &'a Bucket,
    filter: RecordFilter<'a>,
    /// The times of the objects that can hold matching records.
    from_ms: u64,
    to_ms: u64,
    /// What may still be searched, and the size of the page.
    left: SearchLimits,
}

impl TrailReader<'_> {
    fn is_spent(&self) -> bool {
        self.left.objects == 0 || self.left.searched_bytes == 0
    }

    async fn oldest(&mut self) -> Result<AuditPage, KvError> {
        let start = self.filter.search.after.clone();
        let cursor = start.as_deref().and_then(Cursor::parse);
        let mut after = start.map_or_else(|| Name::first_key(self.from_ms), Bytes::from);
        let (mut found, most) = (AuditPage::default(), self.left.returned_bytes);
        loop {
            let mut versions = page(self.store, self.bucket, after, 64).await?;
            versions
                .retain(|one| Name::parse(&one.key).is_some_and(|name| name.at_ms <= self.to_ms));
            let Some(last) = versions.last() else {
                return Ok(found);
            };
            after = last.key.clone();
            versions.retain(|one| cursor.is_none_or(|at| one.key >= at.object.key()));

            let is_finished = read_batches(self.store, versions, async |mut batches| {
                while let Some((object, content)) = batches.next().await {
                    let first = cursor
                        .filter(|at| at.object == object)
                        .map_or(0, |at| at.line);
                    let mut add = |record: FoundRecord| {
                        if found.bytes >= most {
                            found.next = Some(
                                Cursor {
                                    object,
                                    line: record.line,
                                }
                                .text(),
                            );
                            return ControlFlow::Break(());
                        }
                        found.push(record);
                        ControlFlow::Continue(())
                    };
                    self.search_object(content, first..usize::MAX, &mut add)
                        .await?;
                    if found.next.is_none() && self.is_spent() {
                        found.next = Some(String::from_utf8_lossy(&object.key()).into_owned());
                    }
                    if found.next.is_some() {
                        return Ok(true);
                    }
                }
                Ok::<_, KvError>(false)
            });
            if is_finished.await? {
                return Ok(found);
            }
        }
    }

    /// Searches backward until there are `count` records.
    async fn newest(&mut self, count: usize, now_ms: u64) -> Result<AuditPage, KvError> {
        let start = self.filter.search.after.as_deref();
        let cursor = start.and_then(|start| Cursor::parse(start.strip_prefix(END)?));
        let mut backwards = Backwards::new(self.store, self.bucket, now_ms);
        backwards.skip_after(cursor.map_or(self.to_ms, |at| at.object.at_ms));
        let (mut found, most) = (AuditPage::default(), self.left.returned_bytes);
        // The nodes whose older objects cannot have any of the newest records.
        let (mut finished, mut overlapping) = (BTreeSet::new(), 0);
        while found.records.len() < count
            && !backwards.has_given(self.from_ms)
            && let Some(mut versions) = backwards.next().await?
        {
            versions.retain(|one| {
                cursor.is_none_or(|at| (one.key.clone(), 0) < (at.object.key(), at.line))
            });
            versions.reverse();

            let is_finished = read_batches(self.store, versions, async |mut batches| {
                while let Some((object, content)) = batches.next().await {
                    let is_complete = found.records.len() == count;
                    overlapping += usize::from(is_complete);
                    if object.at_ms < self.from_ms || overlapping > OVERLAPPING_OBJECTS {
                        return Ok(true);
                    }
                    if finished.contains(&object.node) {
                        continue;
                    }
                    let end = cursor
                        .filter(|at| at.object == object)
                        .map_or(usize::MAX, |at| at.line);
                    let room = if is_complete {
                        most
                    } else {
                        most - found.bytes
                    };
                    let (mut own, mut has_more) = (AuditPage::default(), false);
                    let mut add = |record| {
                        own.push(record);
                        has_more |= own.keep_last(count, room);
                        ControlFlow::Continue(())
                    };
                    self.search_object(content, 0..end, &mut add).await?;
                    let line = own
                        .records
                        .front()
                        .filter(|_| has_more)
                        .map_or(0, |first| first.line);
                    found.bytes += own.bytes;
                    for record in own.records.into_iter().rev() {
                        found.records.push_front(record);
                    }
                    if found.records.len() >= count {
                        found.sort();
                        found.keep_last(count, usize::MAX);
                        finished.insert(object.node);
                    } else if has_more || found.bytes >= most || self.is_spent() {
                        found.next = Some(format!("{END}{}", Cursor { object, line }.text()));
                        return Ok(true);
                    }
                }
                Ok::<_, KvError>(false)
            });
            if is_finished.await? {
                return Ok(found);
            }
        }
        Ok(found)
    }

    /// Passes the matching records among these lines to `add`. Skips what is damaged, which `verify`
    /// reports.
    async fn search_object(
        &mut self,
        content: Result<Bytes, KvError>,
        lines: Range<usize>,
        add: &mut (dyn FnMut(FoundRecord) -> ControlFlow<()> + Send),
    ) -> Result<(), KvError> {
        self.left.objects = self.left.objects.saturating_sub(1);
        let content = match content {
            // A refusal means that the object has expired.
            Err(KvError::Refused(_) | KvError::Damaged(_)) => return Ok(()),
            content => content?,
        };
        let Ok(mut reader) = batch::reader(&content) else {
            return Ok(());
        };
        let (required, mut text) = (self.filter.required_texts(), String::new());
        for line in 0..lines.end {
            if (line + 1).is_multiple_of(LINES_PER_YIELD) {
                task::yield_now().await;
            }
            text.clear();
            let Ok(len @ 1..) = reader.read_line(&mut text) else {
                break;
            };
            self.left.searched_bytes = self.left.searched_bytes.saturating_sub(len);
            if line >= lines.start
                && required.iter().all(|part| text.contains(part))
                && self.filter.may_take_action(&text)
                && let Ok(record) = serde_json::from_str(&text)
                && let Some(record) = self.filter.shown(record)
            {
                let time = record["eventTime"].as_str().and_then(dates::parse_rfc3339);
                let (at_ms, json) = (time.unwrap_or(0), record.to_string().as_str().into());
                if add(FoundRecord { at_ms, line, json }).is_break() {
                    break;
                }
            }
        }
        task::yield_now().await;
        Ok(())
    }
}
