//! One group's page of a listing, in the form in which it travels between nodes.
//!
//! Elsewhere: the two ways to find its lines (`list_index`, `list_versions`).

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, VShard, VersionId};
use minikv_base::types::content::Malformed;
use minikv_base::types::{ListItem, ListPage, ListPoint, ListRequest};
use minikv_proto::listing::{Decision, Line, Page, PageRequest};
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::intent::{TxnRef, TxnState, txn_id, txn_name};
use super::list::Stopped;
use super::list_index::IndexListing;
use super::read::{self, Candidates, Decisions, Lookup, version_of_row};
use super::write_set::damaged;
use super::{key_index, list_versions, txn_order};

/// Everything that determines a group's page.
#[derive(Clone, Debug)]
pub struct GroupListing {
    /// The shards that the group is expected to own, ascending.
    pub vshards: Vec<VShard>,
    pub bucket: BucketId,
    pub request: ListRequest,
    pub decisions: Decisions,
    /// Whether the page has a stamp, and lists its undecided keys separately (`take_intents`). Only
    /// for requests without delimiter and versions.
    pub is_atomic: bool,
}

impl GroupListing {
    pub fn read(&self, view: &dyn View) -> Result<Page, EngineError> {
        let mut page = self.read_lines(view)?;
        if self.is_atomic {
            page.stamp = Some(txn_order::stamp(view, &[self.bucket])?);
        }
        Ok(page)
    }

    fn read_lines(&self, view: &dyn View) -> Result<Page, EngineError> {
        let indexed = IndexListing {
            view,
            bucket: self.bucket,
            request: &self.request,
            decisions: &self.decisions,
            is_atomic: self.is_atomic,
        };
        // The index covers all shards that the group was formed with, and shards never move.
        if key_index::is_complete(view)? && indexed.is_cheaper_than_merge(self.vshards.len())? {
            return unless_stopped(indexed.page());
        }
        let owned = read::vshards(view)?;
        if owned.iter().map(|owned| &owned.vshard).eq(&self.vshards) {
            return self.read_shards(view);
        }
        Ok(Page {
            other_shards: true,
            ..Page::default()
        })
    }

    /// Like `read`, without the index and without comparing the shards.
    pub fn read_shards(&self, view: &dyn View) -> Result<Page, EngineError> {
        let (request, decisions) = (&self.request, &self.decisions);
        let page =
            list_versions::merge_shards(view, &self.vshards, self.bucket, request, decisions);
        unless_stopped(page)
    }

    /// Takes the undecided keys out of the result of `read`, except those that the next page has too.
    pub fn take_intents(&self, page: &mut Page) -> Result<Vec<(Bytes, Candidates)>, EngineError> {
        let last = page
            .passed
            .as_ref()
            .or(page.lines.last().map(|line| &line.key));
        let mut intents = Vec::new();
        for row in std::mem::take(&mut page.intents) {
            if !page.truncated || Some(&row.key) <= last {
                let (vshard, current) = (
                    VShard::of(self.bucket, &row.key),
                    row.current.unwrap_or_default(),
                );
                let candidates = Candidates::from_row(vshard, self.bucket, &row.key, current)?;
                intents.push((row.key, candidates));
            }
        }
        Ok(intents)
    }

    /// Converts the result of `read`.
    pub fn parse(&self, page: Page) -> Result<Lookup<ListPage>, EngineError> {
        if let Some(txn) = page.undecided {
            let txn = TxnRef::of_row(&txn).map_err(|malformed| damaged(b"", malformed.0))?;
            return Ok(Lookup::Undecided(vec![txn]));
        }
        let mut items = Vec::with_capacity(page.lines.len());
        for line in page.lines {
            items.push(self.item(line)?);
        }
        let request = &self.request;
        let resume = page.truncated.then(|| match (page.passed, items.last()) {
            (Some(after), _) => ListPoint {
                after,
                after_version: None,
                after_hidden: true,
            },
            (None, Some(last)) => point_after(last, request.versions),
            (None, None) => ListPoint {
                after: request.after.clone(),
                after_version: request.after_version,
                after_hidden: request.after_hidden,
            },
        });
        Ok(Lookup::Known(ListPage {
            items,
            truncated: page.truncated,
            resume,
        }))
    }

    fn item(&self, line: Line) -> Result<ListItem, EngineError> {
        let Some(version) = line.version else {
            return Ok(ListItem::Prefix(line.key));
        };
        let (bucket, key) = (self.bucket, line.key.clone());
        let vshard = VShard::of(bucket, &key);
        let version = version_of_row(vshard, bucket, key, version, line.is_latest, line.ttl_ms);
        let version = version.map_err(|malformed| damaged(&line.key, malformed.0))?;
        Ok(ListItem::Version(Box::new(version)))
    }

    pub fn to_wire(&self, group: GroupId) -> PageRequest {
        let request = self.request.clone();
        let decisions = self.decisions.iter().map(|(id, state)| Decision {
            txn: Some(txn_name(*id)),
            state: state.to_row() as i32,
        });
        let after_version = request.after_version.map(|id| id.0.to_be_bytes().to_vec());
        PageRequest {
            group: u32::from(group.0),
            vshards: self.vshards.iter().map(|vshard| vshard.0).collect(),
            bucket: self.bucket.0,
            prefix: request.prefix,
            delimiter: request.delimiter,
            after: request.after,
            after_version: after_version.map(Bytes::from).unwrap_or_default(),
            after_hidden: request.after_hidden,
            max: request.max,
            versions: request.versions,
            decisions: decisions.collect(),
            confirmed: None,
            is_atomic: self.is_atomic,
        }
    }

    pub fn from_wire(wire: PageRequest) -> Result<GroupListing, Malformed> {
        let after_version = match wire.after_version[..].try_into() {
            Ok(id) => Some(VersionId(u128::from_be_bytes(id))),
            Err(_) if wire.after_version.is_empty() => None,
            Err(_) => return Err(Malformed("version ID")),
        };
        let mut decisions = Decisions::new();
        for Decision { txn, state } in wire.decisions {
            decisions.insert(txn_id(txn.as_ref())?, TxnState::of_row(state)?);
        }
        Ok(GroupListing {
            vshards: wire.vshards.iter().copied().map(VShard).collect(),
            bucket: BucketId(wire.bucket),
            request: ListRequest {
                prefix: wire.prefix,
                delimiter: wire.delimiter,
                after: wire.after,
                after_version,
                after_hidden: wire.after_hidden,
                max: wire.max,
                versions: wire.versions,
            },
            decisions,
            is_atomic: wire.is_atomic,
        })
    }
}

fn unless_stopped(page: Result<Page, Stopped>) -> Result<Page, EngineError> {
    match page {
        Ok(page) => Ok(page),
        Err(Stopped::Engine(error)) => Err(error),
        Err(Stopped::Undecided(txn)) => Ok(Page {
            undecided: Some(txn.to_row()),
            ..Page::default()
        }),
    }
}

/// Ends the page with the line at which it exceeds `max_bytes`.
pub fn shorten(page: &mut Page, max_bytes: usize) {
    let mut bytes = 0;
    let kept = page.lines.iter().take_while(|line| {
        let fits = bytes <= max_bytes;
        bytes += line.encoded_len();
        fits
    });
    let kept = kept.count();
    if kept < page.lines.len() {
        page.lines.truncate(kept);
        (page.truncated, page.passed) = (true, None);
    }
}

/// Where the next page begins after one that ended with `item`.
pub fn point_after(item: &ListItem, versions: bool) -> ListPoint {
    let (after, after_version) = match item {
        ListItem::Version(version) => (&version.key, versions.then_some(version.id)),
        ListItem::Prefix(prefix) => (prefix, None),
    };
    ListPoint {
        after: after.clone(),
        after_version,
        after_hidden: false,
    }
}
