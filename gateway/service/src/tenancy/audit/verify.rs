//! Reads the whole trail, and reports missing or modified objects.
//!
//! It cannot detect the removal of a node's newest objects if the node has written nothing since,
//! or the removal of a gateway's whole chain.
//!
//! A page's position names the last object that was read, and the last readable object of each chain.
//! The next page reads those again, so the links between pages are checked too.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use minikv_base::env::task;
use minikv_cluster::kv::ListWindow;
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Audit;
use super::batch::{self, AuditBatchHeader, ChainLink, Name};
use super::objects::{page, read, read_batches};
use super::pages::{MAX_UNPAGED_BYTES, MAX_UNPAGED_OBJECTS};
use super::retention::begin;
use crate::store::{Bucket, GatewayStore, KvError, VersionSelector};

/// Maximum problems that are listed individually.
const MAX_TOLD: usize = 100;
/// A position with more chains would not pass a proxy's limit on headers, so its page continues.
const MAX_CHAINS: usize = 128;
/// Objects are not kept, so a page reads this many times the bytes of its window.
const READ_PER_WINDOW_BYTE: usize = 64;
/// The page of a client that cannot continue.
pub const UNPAGED: ListWindow = ListWindow {
    from: Bytes::new(),
    rows: MAX_UNPAGED_OBJECTS,
    bytes: MAX_UNPAGED_BYTES / READ_PER_WINDOW_BYTE,
};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AuditVerified")]
pub struct Verified {
    pub records: u64,
    pub objects: u64,
    /// The time of the oldest object.
    pub since: Option<String>,
    /// Descriptions of the missing or modified objects.
    pub problems: Vec<String>,
    /// The number of additional problems that are not listed.
    pub more_problems: u64,
}

impl Verified {
    /// Adds the findings of the following page.
    pub fn add_page(&mut self, page: Verified) {
        self.records += page.records;
        self.objects += page.objects;
        self.more_problems += page.more_problems;
        self.since = self.since.take().or(page.since);
        for problem in page.problems {
            self.note_problem(problem);
        }
    }

    fn note_problem(&mut self, problem: String) {
        match self.problems.len() < MAX_TOLD {
            true => self.problems.push(problem),
            false => self.more_problems += 1,
        }
    }
}

fn encode_position(after: Name, newest: &BTreeMap<u64, Name>) -> Bytes {
    let names = [&after].into_iter().chain(newest.values());
    names
        .flat_map(|name| [name.at_ms, name.node])
        .flat_map(u64::to_be_bytes)
        .collect()
}

fn decode_position(position: &[u8]) -> (Bytes, BTreeMap<u64, Name>) {
    let (pairs, _) = position.as_chunks::<8>().0.as_chunks::<2>();
    let mut names = pairs.iter().map(|pair| {
        let [at_ms, node] = pair.map(u64::from_be_bytes);
        Name { at_ms, node }
    });
    let after = names.next().map(Name::key).unwrap_or_default();
    (after, names.map(|name| (name.node, name)).collect())
}

/// A node's chain as of `previous`, an object of an earlier page. Retention may have removed it since.
async fn resume(
    store: &GatewayStore,
    bucket: &Bucket,
    node: u64,
    previous: Option<Name>,
) -> Result<Chain, KvError> {
    let mut opened = None;
    if let Some(name) = previous
        && let Some(version) = store
            .kv()
            .head(bucket, &name.key(), &VersionSelector::Current)
            .await?
    {
        // If it has become unreadable, the next object reports the gap.
        opened = match read(store, &version).await {
            Err(KvError::Damaged(_)) => None,
            object => batch::open(&object?).ok(),
        };
    }
    let mut chain = Chain::after(begin(store, bucket, node).await?);
    if let Some((_, link)) = opened.filter(|(head, _)| head.sequence > chain.begin) {
        chain.last = link;
    }
    Ok(chain)
}

impl Audit {
    /// Also returns where the next page starts.
    pub fn verify_page(
        &self,
        window: ListWindow,
    ) -> BoxFuture<'_, Result<(Verified, Option<Bytes>), KvError>> {
        Box::pin(async move {
            let mut all = Verified::default();
            let Some(bucket) = self.bucket().await? else {
                return Ok((all, None));
            };
            let store = &self.inner.store;
            let mut chains: BTreeMap<u64, Chain> = BTreeMap::new();
            let (mut after, mut newest) = decode_position(&window.from);
            let mut bytes = 0;
            loop {
                let versions = page(store, &bucket, after, 1_000).await?;
                after = match versions.last() {
                    Some(last) => last.key.clone(),
                    None => return Ok((all, None)),
                };

                let filled = read_batches(store, versions, async |mut objects| {
                    while let Some((name, object)) = objects.next().await {
                        let mut chain = match chains.remove(&name.node) {
                            Some(chain) => chain,
                            None => {
                                resume(store, &bucket, name.node, newest.get(&name.node).copied())
                                    .await?
                            }
                        };
                        bytes += object.as_ref().map_or(0, Bytes::len) as u64;
                        let object = match object {
                            Ok(object) => batch::open(&object).map_err(|error| error.to_string()),
                            Err(error @ KvError::Damaged(_)) => Err(error.to_string()),
                            Err(error) => return Err(error),
                        };
                        let when = dates::rfc3339(name.at_ms);
                        let found = match object {
                            Ok((head, link)) => {
                                all.records += head.records;
                                if head.sequence > chain.begin {
                                    newest.insert(name.node, name);
                                }
                                chain.check(&head, link)
                            }
                            Err(problem) => Some(problem),
                        };
                        chains.insert(name.node, chain);
                        if let Some(problem) = found {
                            all.note_problem(format!("node {:x}, {when}: {problem}", name.node));
                        }
                        all.objects += 1;
                        all.since.get_or_insert(when);
                        let fills = |page: &ListWindow| {
                            all.objects >= page.rows as u64
                                || bytes / READ_PER_WINDOW_BYTE as u64 >= page.bytes as u64
                        };
                        if fills(&window) && (newest.len() <= MAX_CHAINS || fills(&UNPAGED)) {
                            return Ok(Some(name));
                        }
                        task::yield_now().await;
                    }
                    Ok(None)
                });
                if let Some(last) = filled.await? {
                    return Ok((all, Some(encode_position(last, &newest))));
                }
            }
        })
    }
}

/// One node's objects, as far as they have been read.
struct Chain {
    /// Objects up to this sequence number may have been removed by retention.
    begin: u64,
    last: ChainLink,
}

impl Chain {
    fn after(begin: ChainLink) -> Chain {
        Chain {
            begin: begin.sequence,
            last: begin,
        }
    }

    /// Returns the problem between the previous object and this one, if any.
    fn check(&mut self, head: &AuditBatchHeader, link: ChainLink) -> Option<String> {
        if head.sequence <= self.begin {
            return None;
        }
        let next = self.last.sequence + 1;
        let problem = if head.sequence > next {
            let missing = head.sequence - next;
            Some(format!("objects before it are missing: {missing}"))
        } else if head.sequence < next {
            Some("it is a duplicate".to_owned())
        } else if head.previous != self.last.hash {
            Some("the object before it was changed".to_owned())
        } else {
            None
        };
        self.last = link;
        problem
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::tenancy::audit::batch::Packed;

    fn objects(count: usize) -> Vec<(AuditBatchHeader, ChainLink)> {
        let mut link = ChainLink::default();
        let sealed = (0..count).map(|number| {
            let packed = Packed::new(format!("{{\"n\":{number}}}\n").as_bytes()).unwrap();
            let (object, next) = packed.seal(&link);
            link = next;
            batch::open(&object).unwrap()
        });
        sealed.collect()
    }

    fn problems(objects: &[(AuditBatchHeader, ChainLink)], begin: ChainLink) -> Vec<String> {
        let mut chain = Chain::after(begin);
        let check = |(head, link): &(AuditBatchHeader, ChainLink)| chain.check(head, link.clone());
        objects.iter().filter_map(check).collect()
    }

    #[test]
    fn missing_and_modified_objects_are_detected() {
        let whole = objects(5);
        assert!(problems(&whole, ChainLink::default()).is_empty());
        let mut cut = whole.clone();
        cut.drain(1..3);
        let said = ["objects before it are missing: 2"];
        assert_eq!(problems(&cut, ChainLink::default()), said);
        assert_eq!(
            problems(&whole[2..], ChainLink::default()),
            said,
            "a beginning"
        );
        let mut changed = whole.clone();
        changed[2].1.hash = "another".to_owned();
        let said = ["the object before it was changed"];
        assert_eq!(problems(&changed, ChainLink::default()), said);
    }

    /// Retention removes old objects, and the chain then starts later.
    #[test]
    fn objects_removed_by_retention_are_not_reported_missing() {
        let whole = objects(5);
        let begin = whole[2].1.clone();
        for left in 0..=3 {
            assert!(problems(&whole[left..], begin.clone()).is_empty());
        }
        assert_eq!(problems(&whole[4..], begin).len(), 1);
    }
}
