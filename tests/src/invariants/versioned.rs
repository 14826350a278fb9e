//! A versioned key is linearizable too: all readers see writes in the same order, and an older
//! version is unchanged until it is deleted by its ID.
//!
//! ```text
//!   versioning     PUT                          DELETE
//!   off            replaces what is there       nothing is left
//!   enabled        on top of what is there      a marker on top
//!   suspended      on top, as the null version  a null marker on top       (replacing the previous null version)
//! ```
//! Always true: for each key, a versioning change takes effect at one moment during its call, and
//! before every read and write by a client that had seen the change.
//!
//! Elsewhere: the search for such an order (`order`), the clients (`cluster::versions`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_cluster::kv::{VersionId, Versioning};

use super::order::{self, OrderSearchResult, SequentialSpec};
use crate::cluster::history::NEVER;
use crate::cluster::versions::{
    Mark, ObservedVersion, ObservedVersionKind, VersionCall, VersionRequest, VersionResponse,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct SpecVersion {
    mark: Mark,
    is_marker: bool,
    null: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Key {
    /// 0 off, 1 enabled, 2 suspended, because `Versioning` cannot be hashed.
    versioning: u8,
    /// The epoch of the bucket's last change, if a response showed it.
    epoch: u64,
    /// Changes of the bucket that have happened.
    changes: BTreeSet<Mark>,
    /// Newest first.
    versions: Vec<SpecVersion>,
}

const ENABLED: u8 = 1;

fn number(versioning: Versioning) -> u8 {
    match versioning {
        Versioning::Off => 0,
        Versioning::Enabled => ENABLED,
        Versioning::Suspended => 2,
    }
}

impl Key {
    fn install(&mut self, mark: Mark, is_marker: bool) -> SpecVersion {
        let null = self.versioning != ENABLED;
        if null {
            self.versions.retain(|one| !one.null);
        }
        let new = SpecVersion {
            mark,
            is_marker,
            null,
        };
        self.versions.insert(0, new);
        new
    }

    fn has(&self, mark: Mark) -> bool {
        self.versions.iter().any(|one| one.mark == mark)
    }
}

/// Facts learned from responses, beyond the calls of one key.
pub struct VersionedSpec {
    /// The mark written under each ID.
    pub ids: BTreeMap<VersionId, Mark>,
    /// The epoch that resulted from each change of the bucket.
    pub epochs: BTreeMap<Mark, u64>,
}

impl VersionedSpec {
    fn is(&self, line: &ObservedVersion, one: &SpecVersion) -> bool {
        let is_it = match line.shown {
            ObservedVersionKind::Object(mark) => !one.is_marker && one.mark == mark,
            ObservedVersionKind::Marker(id) => {
                one.is_marker
                    && match self.ids.get(&id) {
                        Some(mark) => *mark == one.mark,
                        // It was created by a call that got no response.
                        None => !self.ids.values().any(|mark| *mark == one.mark),
                    }
            }
        };
        is_it && line.null == one.null
    }
}

impl SequentialSpec for VersionedSpec {
    type State = VersionedKeyState;
    type Call = VersionCall;

    fn called(call: &VersionCall) -> u64 {
        call.called
    }

    fn returned(call: &VersionCall) -> u64 {
        call.returned
    }

    fn only_looks(call: &VersionCall) -> bool {
        matches!(
            call.told,
            VersionResponse::Newest(_)
                | VersionResponse::There(_)
                | VersionResponse::All(_)
                | VersionResponse::Removed { existed: false }
        )
    }

    fn step(&self, state: &VersionedKeyState, call: &VersionCall) -> Option<VersionedKeyState> {
        let mut key = state.0.clone();
        let has_seen = call.planned == 0 || key.changes.contains(&call.planned);
        if call.told != VersionResponse::Nothing && !has_seen {
            return None;
        }
        let fits = match (call.asked, &call.told) {
            (VersionRequest::Put { from }, told) => {
                let there = from.is_none_or(|from| key.has(from));
                let new = key.install(call.mark, false);
                match told {
                    VersionResponse::Put { null } => there && *null == new.null,
                    // The source was gone, so the copy was rejected.
                    _ if !there => return Some(state.clone()),
                    _ => *told == VersionResponse::Nothing,
                }
            }
            (VersionRequest::Delete, told) => {
                let marker = match key.versioning {
                    0 => {
                        key.versions.clear();
                        None
                    }
                    _ => Some(key.install(call.mark, true).null),
                };
                match told {
                    VersionResponse::Deleted { marker: made } => marker == *made,
                    told => *told == VersionResponse::Nothing,
                }
            }
            (VersionRequest::Remove(mark), told) => {
                let existed = key.has(mark);
                key.versions.retain(|one| one.mark != mark);
                match told {
                    VersionResponse::Removed { existed: was } => *was == existed,
                    told => *told == VersionResponse::Nothing,
                }
            }
            (VersionRequest::Look, VersionResponse::Newest(newest)) => {
                match (newest, key.versions.first()) {
                    (Some(line), Some(one)) => self.is(line, one),
                    (newest, one) => newest.is_none() && one.is_none(),
                }
            }
            (VersionRequest::LookAt(mark), VersionResponse::There(there)) => {
                *there == key.has(mark)
            }
            (VersionRequest::List, VersionResponse::All(lines)) => {
                let same = |(line, one)| self.is(line, one);
                lines.len() == key.versions.len() && lines.iter().zip(&key.versions).all(same)
            }
            (
                VersionRequest::Switch(versioning),
                VersionResponse::Changed | VersionResponse::Nothing,
            ) => {
                let epoch = self.epochs.get(&call.mark).copied();
                let in_order = epoch.is_none_or(|epoch| epoch > key.epoch);
                key.versioning = number(versioning);
                key.epoch = epoch.unwrap_or(key.epoch);
                key.changes.insert(call.mark);
                in_order
            }
            _ => false,
        };
        fits.then_some(VersionedKeyState(key))
    }
}

/// The state of a key during the search.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct VersionedKeyState(Key);

/// `calls` are those for one key of an initially unversioned bucket, sorted by start time.
pub fn check(known: &VersionedSpec, calls: &[VersionCall]) -> OrderSearchResult {
    // Reads without a response carry no information.
    let says_something = |call: &&VersionCall| {
        let looks = matches!(
            call.asked,
            VersionRequest::Look | VersionRequest::LookAt(_) | VersionRequest::List
        );
        !(looks && call.returned == NEVER)
    };
    let calls: Vec<VersionCall> = calls.iter().filter(says_something).cloned().collect();
    order::search(known, VersionedKeyState::default(), &calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(asked: VersionRequest, mark: Mark, told: VersionResponse, called: u64) -> VersionCall {
        let returned = match told {
            VersionResponse::Nothing => NEVER,
            _ => called + 5,
        };
        VersionCall {
            client: 1,
            key: 1,
            asked,
            mark,
            planned: 0,
            called,
            returned,
            told,
        }
    }

    fn put(mark: Mark, null: bool, called: u64) -> VersionCall {
        call(
            VersionRequest::Put { from: None },
            mark,
            VersionResponse::Put { null },
            called,
        )
    }

    fn all(marks: &[(Mark, bool)], called: u64) -> VersionCall {
        let line = |(mark, null): &(Mark, bool)| ObservedVersion {
            shown: ObservedVersionKind::Object(*mark),
            null: *null,
        };
        call(
            VersionRequest::List,
            0,
            VersionResponse::All(marks.iter().map(line).collect()),
            called,
        )
    }

    fn found(calls: &[VersionCall]) -> OrderSearchResult {
        let known = VersionedSpec {
            ids: BTreeMap::new(),
            epochs: BTreeMap::from([(90, 2), (91, 3)]),
        };
        check(&known, calls)
    }

    fn enabled(mark: Mark, called: u64) -> VersionCall {
        let asked = VersionRequest::Switch(Versioning::Enabled);
        call(asked, mark, VersionResponse::Changed, called)
    }

    /// Versions written after versioning was enabled are kept, and the earlier object is the null
    /// version.
    #[test]
    fn version_lost_without_a_delete_is_detected() {
        let calls = [put(1, true, 10), enabled(90, 20), put(2, false, 30)];
        let with = |last: VersionCall| [&calls[..], &[last]].concat();
        let both = all(&[(2, false), (1, true)], 40);
        assert_eq!(found(&with(both)), OrderSearchResult::Order);
        assert_eq!(
            found(&with(all(&[(2, false)], 40))),
            OrderSearchResult::NoOrder
        );
        let swapped = all(&[(1, true), (2, false)], 40);
        assert_eq!(found(&with(swapped)), OrderSearchResult::NoOrder);
    }

    /// A write by a client that has seen versioning enabled is kept as a version.
    #[test]
    fn write_applied_with_stale_bucket_state_is_detected() {
        let asked = VersionRequest::Switch(Versioning::Enabled);
        let unknown = call(asked, 90, VersionResponse::Nothing, 10);
        let seen = |null| VersionCall {
            planned: 90,
            ..put(1, null, 20)
        };
        assert_eq!(
            found(&[unknown.clone(), seen(false)]),
            OrderSearchResult::Order
        );
        assert_eq!(found(&[unknown, seen(true)]), OrderSearchResult::NoOrder);
    }

    /// Suspended: the null version is replaced, the others stay.
    #[test]
    fn writes_while_versioning_is_suspended_replace_the_null_version_only() {
        let asked = VersionRequest::Switch(Versioning::Suspended);
        let calls = [
            enabled(90, 10),
            put(1, false, 20),
            call(asked, 91, VersionResponse::Changed, 30),
            put(2, true, 40),
            put(3, true, 50),
        ];
        let with = |last: VersionCall| [&calls[..], &[last]].concat();
        let right = all(&[(3, true), (1, false)], 60);
        assert_eq!(found(&with(right)), OrderSearchResult::Order);
        let kept = all(&[(3, true), (2, true), (1, false)], 60);
        assert_eq!(found(&with(kept)), OrderSearchResult::NoOrder);
        assert_eq!(
            found(&with(all(&[(3, true)], 60))),
            OrderSearchResult::NoOrder
        );
    }
}
