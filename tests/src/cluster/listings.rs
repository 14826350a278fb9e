//! Clients that list a bucket, page by page.
//!
//! A page shows every key in its range as it was at some moment between request and response. Each
//! entry, and each missing entry, therefore counts as a read of its key in that interval. A common
//! prefix shows that one of its keys exists but not which, so it counts as a read of none. A
//! missing prefix means that none of its keys existed.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_cluster::kv::{ListItem, ListPage, ListRequest};

use super::clients::{Clients, RequestResult};
use super::downloads;
use super::history::{ObjectCallRequest, ObjectCallResponse, Value};
use super::objects::content;
use super::trace::now;
use crate::rng::Rng;

/// Prefixes of keys that `abandoned_uploads`, `invariants::progress` and `downloads` write.
const OTHER_KEYS: [&str; 3] = ["left-", "probe-", downloads::PREFIX];

struct Listing {
    request: ListRequest,
    /// Common prefixes so far.
    prefixes: BTreeSet<Bytes>,
    /// The last key or prefix.
    last: Bytes,
}

impl Clients {
    /// Lists everything, or the keys with a prefix, or common prefixes.
    pub(super) async fn list(&self, client: u64, node: u64, rng: &mut Rng) -> bool {
        let (prefix, delimiter) = match rng.below(10) {
            0..5 => ("", ""),
            5..7 => ("key-", ""),
            7..8 => ("pair-1", ""),
            _ => ("", "-"),
        };
        let mut listing = Listing {
            request: ListRequest {
                prefix: Bytes::from_static(prefix.as_bytes()),
                delimiter: Bytes::from_static(delimiter.as_bytes()),
                max: 5,
                ..ListRequest::default()
            },
            prefixes: BTreeSet::new(),
            last: Bytes::new(),
        };
        let mut lines = 0;
        let said = loop {
            let (called, request) = (now(), listing.request.clone());
            let ended = self.ask(
                node,
                |kv, bucket| async move { kv.list(&bucket, request).await },
            );
            let page = match ended.await {
                RequestResult::Answered(Ok(page)) => page,
                RequestResult::Answered(Err(error)) => break error.to_string(),
                RequestResult::NoAnswer(why) => break why.to_owned(),
            };
            lines += page.items.len();
            self.page(client, node, called, &mut listing, &page);
            match page.resume {
                Some(point) if page.truncated => listing.request.after = point.after,
                _ => {
                    self.trace.say(format!(
                        "client {client} at node {node}: List({prefix:?}, {delimiter:?}): {lines} lines"
                    ));
                    return true;
                }
            }
        };
        self.trace.say(format!(
            "client {client} at node {node}: List({prefix:?}, {delimiter:?}): {said}"
        ));
        false
    }

    /// Records what a page says about each key.
    fn page(&self, client: u64, node: u64, called: u64, listing: &mut Listing, page: &ListPage) {
        let wrong = |what: String| {
            let what = format!("client {client} at node {node}: a listing {what}");
            self.wrong.lock().push(what);
        };
        let mut found: Vec<(&Bytes, Value)> = Vec::new();
        for item in &page.items {
            let name = match item {
                ListItem::Prefix(prefix) => {
                    listing.prefixes.insert(prefix.clone());
                    prefix
                }
                ListItem::Version(version) => {
                    let value = version.new.etag.parse().unwrap_or(0);
                    let is_mine = self
                        .all_keys()
                        .into_iter()
                        .any(|key| Self::name(key) == version.key);
                    let is_known = OTHER_KEYS
                        .iter()
                        .any(|of| version.key.starts_with(of.as_bytes()));
                    if !is_mine && !is_known {
                        wrong(format!("has {:?}, which was never written", version.key));
                    }
                    if is_mine && version.new.size != content(value).len() as u64 {
                        wrong(format!("says {} bytes of value {value}", version.new.size));
                    }
                    found.push((&version.key, value));
                    &version.key
                }
            };
            if *name <= listing.last {
                wrong(format!("is unsorted or has a duplicate: {name:?}"));
            }
            if !name.starts_with(&listing.request.prefix) {
                wrong(format!("by {:?} has {name:?}", listing.request.prefix));
            }
            listing.last = name.clone();
        }
        let until = page.resume.as_ref().filter(|_| page.truncated);
        for key in self.all_keys() {
            let name = Self::name(key);
            let is_told = name.starts_with(&listing.request.prefix)
                && name > listing.request.after
                && until.is_none_or(|point| name <= point.after)
                && !listing
                    .prefixes
                    .iter()
                    .any(|prefix| name.starts_with(prefix));
            if is_told {
                let value = found.iter().find(|(of, _)| **of == name);
                let told = ObjectCallResponse::Found(value.map(|(_, value)| *value));
                self.history
                    .told(client, key, ObjectCallRequest::Read, called, told);
            }
        }
    }
}
