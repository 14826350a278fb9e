//! Merges the listings of both stores into the page that one store would return.
//!
//! Keys move in one direction only. The source is therefore read first: a key that it no longer has,
//! or that is recorded as moved by then, is in the later listing of minikv.
//!
//! Elsewhere: writing the page (`page`).

use std::collections::BTreeMap;

use futures::future::try_join_all;
use http::Method;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};
use minikv_model::object::moving::{ListingKind, MergedListing};
use minikv_service::outbound::xml::{Element, url_decoded};

use super::key::may_be_in_minio;
use super::locks::{Paths, path};
use super::page::MergedPage;
use super::{Mover, MovingBucket};
use crate::import::key_iterator::CACHE_SUFFIX;
use crate::import::listing::just_before;
use crate::import::transfer::{at_source, expect};

const PAGE_LINES: usize = 1_000;
const PREFIXES_AT_ONCE: usize = 16;

/// The lines of each key, newest first. A common prefix has none.
type Names = BTreeMap<String, Vec<Element>>;

/// Whole keys, and the last name that they cover if more follow.
type NamePage = (Names, Option<String>);

#[derive(Clone, Copy)]
struct Query<'q> {
    client: &'q CliClient,
    bucket: &'q str,
    is_minio: bool,
    has_versions: bool,
    with_details: bool,
    prefix: &'q str,
    delimiter: &'q str,
}

impl Query<'_> {
    /// The common prefix that a name is in.
    fn common_prefix<'n>(&self, name: &'n str) -> Option<&'n str> {
        let rest = name.strip_prefix(self.prefix)?;
        let at = rest
            .find(self.delimiter)
            .filter(|_| !self.delimiter.is_empty())?;
        Some(&name[..self.prefix.len() + at + self.delimiter.len()])
    }

    /// A marker that also skips the keys of the common prefix that `after` is in.
    fn marker(&self, after: &str) -> String {
        match self.common_prefix(after) {
            Some(prefix) => format!("{prefix}{}", char::MAX),
            None => after.to_owned(),
        }
    }

    async fn page(&self, after: &str, lines: usize) -> Result<NamePage, Failure> {
        let mut names = Names::new();
        if after > self.prefix && !after.starts_with(self.prefix) {
            return Ok((names, None));
        }
        let (root, marker) = match self.has_versions {
            true => ("ListVersionsResult", "key-marker"),
            false => ("ListBucketResult", "start-after"),
        };
        // With any other delimiter, MinIO can omit entries and claim that its page is the last.
        let delimiter = if self.delimiter == "/" { "/" } else { "" };
        let mut from = Vec::from_iter((after >= self.prefix).then(|| (marker, self.marker(after))));
        loop {
            // With one line, MinIO returns only the key that equals the prefix.
            let lines = lines.clamp(2, PAGE_LINES).to_string();
            let mut call = ClientCall::new(Method::GET).bucket(self.bucket).once();
            let fixed = [
                ("encoding-type", "url"),
                ("max-keys", &lines),
                ("prefix", self.prefix),
                ("delimiter", delimiter),
                ("list-type", if self.has_versions { "" } else { "2" }),
                ("metadata", if self.with_details { "true" } else { "" }),
            ];
            for (name, value) in fixed
                .into_iter()
                .chain(from.iter().map(|(name, value)| (*name, value.as_str())))
            {
                if !value.is_empty() {
                    call = call.query(name, value);
                }
            }
            if self.has_versions {
                call = call.query("versions", "");
            }
            let page = self.client.send_xml(call).await?;
            expect(&page, root)?;
            let before = names.clone();
            for line in &page.children {
                let name = match line.name.as_str() {
                    "CommonPrefixes" => url_decoded(line.text_of("Prefix")),
                    "Contents" | "Version" | "DeleteMarker" => url_decoded(line.text_of("Key")),
                    _ => continue,
                };
                match self.common_prefix(&name) {
                    Some(prefix) => drop(names.entry(prefix.to_owned()).or_default()),
                    None => names.entry(name).or_default().push(line.clone()),
                }
            }
            names.retain(|name, _| name.as_str() > after);
            if page.text_of("IsTruncated") != "true" {
                // After the marker `a/b`, MinIO counts the keys in `a-1/` toward the page, and then
                // claims that it is the last. It does not if it is asked to cache the listing.
                if let Some((name, start)) = from.first_mut()
                    && *name == marker
                    && self.is_minio
                    && start.contains('/')
                    && !start.contains(CACHE_SUFFIX)
                {
                    *start = format!("{start}{CACHE_SUFFIX}v2,return:]");
                    names = before;
                    continue;
                }
                return Ok((names, None));
            }
            // The last key may have more versions.
            let is_open =
                self.has_versions && names.last_key_value().is_some_and(|it| !it.1.is_empty());
            if names.len() > usize::from(is_open) {
                if is_open {
                    names.pop_last();
                }
                let end = names.last_key_value().map(|(name, _)| name.clone());
                return Ok((names, end));
            }
            let next = match self.has_versions {
                true => vec![
                    (marker, url_decoded(page.text_of("NextKeyMarker"))),
                    (
                        "version-id-marker",
                        page.text_of("NextVersionIdMarker").to_owned(),
                    ),
                ],
                false => vec![(
                    "continuation-token",
                    page.text_of("NextContinuationToken").to_owned(),
                )],
            };
            if next == from || next[0].1.is_empty() {
                return Err(Failure::new(Exit::Failure, "its listing does not advance"));
            }
            from = next;
        }
    }

    /// Whether `select` keeps any key with this prefix.
    async fn has_key(
        &self,
        prefix: &str,
        select: impl AsyncFn(Names) -> Result<Names, Failure>,
    ) -> Result<bool, Failure> {
        let delimiter = "";
        let flat = Query {
            with_details: false,
            prefix,
            delimiter,
            ..*self
        };
        let (mut next, mut lines) = (Some(String::new()), 0);
        while let Some(after) = next {
            let names;
            (names, next) = flat.page(&after, lines).await?;
            if !select(names).await?.is_empty() {
                return Ok(true);
            }
            lines = PAGE_LINES;
        }
        Ok(false)
    }
}

fn prefixes(names: &Names) -> impl Iterator<Item = &String> {
    names.iter().filter(|it| it.1.is_empty()).map(|it| it.0)
}

/// minikv's page, without the keys that it shows only because they are half copied.
async fn our_page(
    ours: Query<'_>,
    after: &str,
    lines: usize,
    hidden: &Paths,
) -> Result<NamePage, Failure> {
    let (mut names, end) = ours.page(after, lines).await?;
    if ours.has_versions {
        return Ok((names, end));
    }
    let visible = async |mut names: Names| {
        let hidden = hidden.borrow();
        names.retain(|name, lines| lines.is_empty() || !hidden.contains(&path(ours.bucket, name)));
        Ok(names)
    };
    for prefix in Vec::from_iter(prefixes(&names).cloned()) {
        let start = path(ours.bucket, &prefix);
        let first = hidden.borrow().range(start.clone()..).next().cloned();
        if first.is_some_and(|first| first.starts_with(&start))
            && !ours.has_key(&prefix, visible).await?
        {
            names.remove(&prefix);
        }
    }
    Ok((visible(names).await?, end))
}

impl<'a> Mover<'a> {
    /// Drops the keys that the source no longer answers for.
    async fn unmoved(&self, bucket: &str, mut names: Names) -> Result<Names, Failure> {
        names.retain(|name, _| !self.args.excludes(bucket, name));
        let keys = Vec::from_iter(
            names
                .iter()
                .filter(|it| !it.1.is_empty())
                .map(|it| it.0.clone()),
        );
        let are_moved = try_join_all(
            keys.iter()
                .map(|key| self.is_moved(&self.buckets[bucket], key)),
        );
        for (key, _) in keys.iter().zip(are_moved.await?).filter(|it| it.1) {
            names.remove(key);
        }
        Ok(names)
    }

    /// The merged names that follow `after`.
    async fn merge_next(
        &self,
        theirs: Query<'_>,
        after: &str,
        lines: usize,
        hidden: &Paths,
    ) -> Result<NamePage, Failure> {
        let ours = Query {
            client: self.import.here,
            is_minio: false,
            ..theirs
        };
        let folder = theirs
            .prefix
            .rsplit_once('/')
            .map(|(folder, _)| format!("{folder}/"));
        if folder.is_some_and(|folder| !may_be_in_minio(&folder)) {
            return our_page(ours, after, lines, hidden).await;
        }
        let unmoved = async |names| self.unmoved(theirs.bucket, names).await;
        let (names, their_end) = theirs.page(after, lines).await.map_err(at_source)?;
        let mut names = unmoved(names).await?;
        let (mut merged, mut our_end) = our_page(ours, after, lines, hidden).await?;

        // The source also shows a prefix whose keys were all moved and then deleted.
        let is_covered = |name: &&String| our_end.as_ref().is_none_or(|end| *name <= end);
        let doubtful = prefixes(&names)
            .filter(is_covered)
            .filter(|name| !merged.contains_key(*name));
        let mut is_outdated = false;
        for some in Vec::from_iter(doubtful.cloned()).chunks(PREFIXES_AT_ONCE) {
            let found =
                try_join_all(some.iter().map(|prefix| theirs.has_key(prefix, unmoved))).await?;
            for (prefix, _) in some.iter().zip(found).filter(|(_, found)| !found) {
                names.remove(prefix);
                is_outdated = true;
            }
        }
        let mut ends = vec![their_end, our_end];
        if is_outdated {
            (merged, our_end) = our_page(ours, after, lines, hidden).await?;
            ends.push(our_end);
        }
        merged.append(&mut names);
        let end = ends.into_iter().flatten().min();
        merged.retain(|name, _| end.as_ref().is_none_or(|end| name <= end));
        Ok((merged, end))
    }

    pub(super) async fn merge(
        &self,
        bucket: &MovingBucket<'a>,
        listing: &MergedListing,
    ) -> Result<MergedPage, Failure> {
        self.prepare_source(bucket).await?;
        let theirs = Query {
            client: self.import.source,
            is_minio: true,
            bucket: bucket.name,
            has_versions: listing.kind == ListingKind::Versions,
            with_details: listing.with_details,
            prefix: &listing.prefix,
            delimiter: &listing.delimiter,
        };
        let (hidden, mut entries) = (self.hidden.watch(), Vec::new());
        let mut next = Some(match listing.after_version {
            Some(_) => just_before(&listing.after),
            None => listing.after.clone(),
        });
        let mut rounds = 0;
        while let Some(after) = next.take_if(|_| entries.len() <= listing.max) {
            // Many rounds mean that clients have deleted much of what the source still lists.
            let lines = if rounds < 2 {
                listing.max + 2 - entries.len()
            } else {
                PAGE_LINES
            };
            let names;
            (names, next) = self.merge_next(theirs, &after, lines, &hidden).await?;
            rounds += 1;
            for (name, mut lines) in names {
                if name < listing.after || (name == listing.after && lines.is_empty()) {
                    continue;
                }
                if lines.is_empty() {
                    entries.push((name, None));
                    continue;
                }
                // If the marker's version is gone, the client has usually deleted the newer ones too.
                let is_marker = |line: &Element| {
                    Some(line.text_of("VersionId")) == listing.after_version.as_deref()
                };
                if let Some(at) = lines
                    .iter()
                    .position(is_marker)
                    .filter(|_| name == listing.after)
                {
                    lines.drain(..=at);
                }
                entries.extend(lines.into_iter().map(|line| (name.clone(), Some(line))));
            }
        }
        self.confirm_source(bucket).await?;
        let is_truncated = entries.len() > listing.max;
        entries.truncate(listing.max);
        Ok(MergedPage {
            listing: listing.clone(),
            entries,
            is_truncated,
            rights: Vec::new(),
        })
    }
}
