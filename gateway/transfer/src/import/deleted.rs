//! Finds imported versions that the source no longer has, and removes them if `--delete` is given.
//!
//! Always true:
//! * a version that a client wrote, or that came from another bucket, is neither reported nor removed;
//! * a version is removed only if it is recorded as from this source, unchanged and unlocked, and
//!   the source has confirmed that it is gone. A listing can be short, so it confirms nothing;
//! * a removal never uncovers a version that the source lacks.

use std::collections::BTreeSet;

use http::Method;
use minikv_base::env::clock;
use minikv_model::object::import::{self, ImportRequest};
use minikv_model::object::import_source::SourceBucket;

use super::attributes::Attributes;
use super::changes::pairs;
use super::keys::OneBucket;
use super::listing::{Key, Version};
use super::report::add;
use super::transfer::{at_source, is_transient};
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};

/// An imported version that the source's listing lacks.
#[derive(PartialEq, Debug)]
pub struct Leftover<'a> {
    copy: &'a Version,
    /// Its ID at the source: empty for a null version, and `None` if it is unknown.
    id: Option<&'a str>,
    /// Whether it is recorded as from this bucket at this address.
    is_recorded: bool,
}

/// The leftovers of a key, oldest first. Both lists begin with the newest version.
pub fn leftovers<'a>(
    source: &[Version],
    here: &'a [Version],
    bucket: SourceBucket,
    preserves: bool,
) -> Vec<Leftover<'a>> {
    let ids: BTreeSet<&str> = source.iter().map(|version| version.id.as_str()).collect();
    let null = source.iter().find(|version| version.is_null());
    let mut by_content = None;
    // A preserved delete marker has no record, so it counts as from the source of the object that it hides.
    let mut objects = here.iter().rev().filter(|copy| !copy.is_marker);
    let origin = |copy: &Version| copy.source.as_ref().map(|source| source.bucket);
    let mut below = objects.next().map_or(Some(bucket), origin);
    let mut found = Vec::new();
    for copy in here.iter().rev() {
        let record = (copy.source.as_ref()).filter(|_| !(preserves && copy.is_marker));
        if !copy.is_marker {
            below = origin(copy);
        }
        let from = record.map(|record| record.bucket).or(below);
        let (id, is_listed) = match record {
            // The source's null version replaces it, or is a conflict.
            _ if copy.is_null() && null.is_some() => continue,
            Some(record) if record.id.is_empty() => {
                let is_same = null.is_some_and(|null| copy.is_recorded_copy_of(null));
                (Some(""), is_same)
            }
            Some(record) => (Some(&*record.id), ids.contains(&*record.id)),
            None if copy.preserved_ms.is_some() && copy.is_null() => (Some(""), false),
            None if copy.preserved_ms.is_some() => (Some(&*copy.id), ids.contains(&*copy.id)),
            None if copy.has_imported_tags => {
                let paired: &BTreeSet<String> = by_content.get_or_insert_with(|| {
                    let pairs = pairs(source, here).into_iter();
                    pairs.map(|(_, copy)| copy.id.clone()).collect()
                });
                (None, paired.contains(&copy.id))
            }
            None => continue,
        };
        if !is_listed && from.is_none_or(|from| from.name == bucket.name) {
            let is_recorded = from == Some(bucket);
            found.push(Leftover {
                copy,
                id,
                is_recorded,
            });
        }
    }
    found
}

/// Whether nothing shows that a version at the destination is a copy of one that the source has.
fn is_unknown(copy: &Version, key: &Key) -> bool {
    let is_identified = copy.source.is_some() || copy.preserved_ms.is_some();
    !is_identified && key.versions.iter().all(|version| version.etag != copy.etag)
}

/// What the source says about a version that its listing lacks.
enum Absence {
    Confirmed,
    Unconfirmed(String),
    Refuted,
}

impl OneBucket<'_> {
    pub fn leftovers<'a>(&self, key: &Key, here: &'a [Version]) -> Vec<Leftover<'a>> {
        // If only the destination has versioning, its older versions are its own history.
        let here = match (self.source.has_versions, key.versions.is_empty()) {
            (true, _) => here,
            (false, true) => &here[..here.iter().take(1).filter(|it| !it.is_marker).count()],
            (false, false) => &[],
        };
        leftovers(
            &key.versions,
            here,
            self.transfer.origin,
            self.args.preserve,
        )
    }

    /// Reports or removes the leftovers of a key. `here` holds its versions before this run copied any.
    pub async fn handle_leftovers(&self, key: &Key, here: &[Version]) -> Result<(), Failure> {
        let leftovers = self.leftovers(key, here);
        // A listing that is out of order may reach the key later.
        if leftovers.is_empty() || (key.versions.is_empty() && self.is_listed(&key.name).await?) {
            return Ok(());
        }
        let (mut removed, mut kept) = (BTreeSet::new(), BTreeSet::new());
        for leftover in leftovers {
            let copy = leftover.copy;
            let uncovers = || {
                let below = here[1..].iter().find(|it| !removed.contains(&it.id));
                below.is_some_and(|it| {
                    !it.is_marker && (kept.contains(&it.id) || is_unknown(it, key))
                })
            };
            let obstacle = match self.absence(key, &leftover).await? {
                Absence::Refuted => continue,
                Absence::Unconfirmed(why) => Some(format!("the source does not confirm it: {why}")),
                Absence::Confirmed if !leftover.is_recorded => {
                    Some("it is not recorded as imported from this address".to_owned())
                }
                Absence::Confirmed if !self.args.delete => {
                    self.report.leftover(&key.name, copy, None);
                    continue;
                }
                Absence::Confirmed
                    if *copy == here[0] && self.source.has_versions && uncovers() =>
                {
                    Some("that would uncover an older version that the source lacks".to_owned())
                }
                Absence::Confirmed => self.remove(&key.name, copy).await?,
            };
            if let Some(why) = obstacle {
                kept.insert(&copy.id);
                self.report.leftover(&key.name, copy, Some(&why));
            } else {
                removed.insert(&copy.id);
                add(&self.report.deleted, 1);
            }
        }
        Ok(())
    }

    async fn is_listed(&self, key: &str) -> Result<bool, Failure> {
        let versions = self.source.versions_of(key).await.map_err(at_source)?;
        Ok(!versions.is_empty())
    }

    async fn absence(&self, key: &Key, leftover: &Leftover<'_>) -> Result<Absence, Failure> {
        let id = match leftover.id {
            // A key has only one null version.
            Some("") if key.versions.iter().any(Version::is_null) => return Ok(Absence::Confirmed),
            None if !key.versions.is_empty() => return Ok(Absence::Confirmed),
            Some("") if self.source.has_versions => Some("null"),
            Some("") | None => None,
            id => id,
        };
        // The response to HEAD has no code, and a proxy's 404 would look the same.
        let call = ClientCall::new(Method::GET).bucket(self.transfer.from);
        let call = call.key(&key.name).version(id).header("range", "bytes=0-0");
        let Err(failure) = self.transfer.source.stream(call).await else {
            return Ok(Absence::Refuted);
        };
        Ok(match failure.code.as_deref() {
            Some("NoSuchKey" | "NoSuchVersion") => Absence::Confirmed,
            Some("InvalidRange") => Absence::Refuted,
            _ if is_transient(&failure) => return Err(at_source(failure)),
            _ => Absence::Unconfirmed(failure.what),
        })
    }

    /// Returns why the version was not removed, if it was not.
    async fn remove(&self, key: &str, copy: &Version) -> Result<Option<String>, Failure> {
        let (here, into) = (self.transfer.here, self.transfer.into);
        let call = |method| ClientCall::new(method).bucket(into).key(key);
        let mut delete = call(Method::DELETE).query("versionId", &copy.id);
        if !copy.is_marker {
            let head = call(Method::HEAD).query("versionId", &copy.id);
            let head = head.header(import::HEADER, ImportRequest::Copy.to_string());
            let head = match here.send(head).await {
                Err(failure) if failure.exit == Exit::NotFound => return Ok(None),
                response => response?.0,
            };
            let lock = Attributes::of_headers(&head, clock::wall_ms())?;
            if !head.contains_key(import::TAGS_HEADER) {
                return Ok(Some("it was changed at the destination".to_owned()));
            } else if lock.retention.flatten().is_some() || lock.hold == Some(Some(true)) {
                return Ok(Some("it is locked".to_owned()));
            }
            if !self.source.has_versions {
                // A destination with versioning gets a delete marker.
                let null = Version {
                    id: String::new(),
                    ..copy.clone()
                };
                delete = self.transfer.naming_source(call(Method::DELETE), &null);
            }
            delete = delete.header("if-match", format!("\"{}\"", copy.etag));
        }
        if self.args.dry_run {
            return Ok(None);
        }
        match here.send(delete).await {
            Err(failure) if is_transient(&failure) => Err(failure),
            Err(failure) if failure.exit != Exit::NotFound => Ok(Some(failure.what)),
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUCKET: SourceBucket = SourceBucket { store: 1, name: 1 };

    /// Oldest first. A capital letter is a delete marker. After the ID, `!` means written by a client,
    /// `?` imported without a record, `@` imported from another address, and `/` from another bucket.
    fn versions(text: &str) -> Vec<Version> {
        let version = |word: &str| {
            let (id, kind) = word.split_at(1);
            let mut version = Version {
                id: id.to_owned(),
                is_marker: id != id.to_lowercase(),
                preserved_ms: (kind != "!").then_some(1),
                ..Version::default()
            };
            let bucket = match kind {
                "" => Some(BUCKET),
                "@" => Some(SourceBucket { store: 2, name: 1 }),
                "/" => Some(SourceBucket { store: 1, name: 2 }),
                _ => None,
            };
            let bucket = bucket.filter(|_| !version.is_marker);
            version.source = bucket.map(|bucket| version.as_source(bucket));
            version
        };
        text.split_whitespace().rev().map(version).collect()
    }

    #[test]
    fn only_versions_from_this_bucket_are_leftovers_and_only_recorded_ones_are_removable() {
        for (source, here, expected) in [
            ("a B c", "a B c", ""),
            ("c", "a B c", "a B"),
            ("a", "a b! C!", ""),
            ("", "a/ B c", "c"),
            ("", "a? B c@ D", "a? B? c? D?"),
            ("", "A", "A"),
        ] {
            let lists = (versions(source), versions(here));
            let found = leftovers(&lists.0, &lists.1, BUCKET, true).into_iter();
            let found = found.map(|it| it.copy.id.clone() + if it.is_recorded { "" } else { "?" });
            assert_eq!(Vec::from_iter(found).join(" "), expected, "{here}");
        }
    }
}
