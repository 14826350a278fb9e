//! Finds out which versions the destination's lifecycle rules would delete at once, because an import
//! preserves their times.

use std::cell::RefCell;

use http::Method;
use minikv_base::env::clock;
use minikv_model::object::lifecycle::Lifecycle;
use minikv_model::object::lifecycle::due::{DAY_MS, LifecycleCandidate};
use minikv_model::object::tags::Tags;
use minikv_s3::parse_lifecycle;

use super::attributes::tag_set;
use super::documents::with_filters;
use super::listing::{Key, Version};
use super::report::versions;
use super::settings::{Buckets, get};
use super::transfer::{at_source, is_transient};
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};

/// The rules that the destination has after the import, and how to avoid them.
async fn future_rules(buckets: &Buckets<'_>) -> Result<Option<(Lifecycle, &'static str)>, Failure> {
    match get(buckets.here, buckets.into, "lifecycle").await {
        // The source's rules will replace these.
        Ok(xml) if buckets.with_settings && buckets.has_written("lifecycle", &xml) => {}
        Ok(xml) => {
            let advice = "change the destination bucket's lifecycle rules";
            return Ok(parse_lifecycle(xml).map(|rules| (rules, advice)));
        }
        Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
        Err(_) if !buckets.with_settings => return Ok(None),
        Err(_) => {}
    }
    let advice = "omit the source's rules with --no-settings";
    match get(buckets.source, buckets.from, "lifecycle").await {
        Ok(xml) => Ok(parse_lifecycle(with_filters(xml)).map(|rules| (rules, advice))),
        Err(failure) if is_transient(&failure) => Err(at_source(failure)),
        // Unreadable rules are not copied, which `settings` reports.
        Err(_) => Ok(None),
    }
}

pub struct Forecast<'a> {
    buckets: &'a Buckets<'a>,
    rules: Lifecycle,
    /// The rules without their tag filters. They show whose tags are worth reading.
    for_any_tags: Lifecycle,
    /// How to avoid the rules.
    advice: &'static str,
    now_ms: u64,
    /// The number of versions that are due, and the first key with any.
    due: RefCell<(u64, Option<String>)>,
}

impl<'a> Forecast<'a> {
    /// `None` if no rule will expire versions.
    pub async fn new(buckets: &'a Buckets<'a>) -> Result<Option<Forecast<'a>>, Failure> {
        let Some((mut rules, advice)) = future_rules(buckets).await? else {
            return Ok(None);
        };
        rules.rules.retain(|rule| rule.expires_versions());
        let mut for_any_tags = rules.clone();
        for rule in &mut for_any_tags.rules {
            rule.filter.tags.clear();
        }
        Ok((!rules.rules.is_empty()).then(|| Forecast {
            buckets,
            rules,
            for_any_tags,
            advice,
            now_ms: clock::wall_ms(),
            due: RefCell::default(),
        }))
    }

    /// Fails if any version of the keys that were added is due.
    pub fn check(self) -> Result<(), Failure> {
        let (count, Some(example)) = self.due.into_inner() else {
            return Ok(());
        };
        let text = format!(
            "with their original times, lifecycle rules would expire {} at once, such as {example}",
            versions(count)
        );
        let fix = format!(
            "to keep them, {}; otherwise add --allow-expiry",
            self.advice
        );
        Err(Failure::new(Exit::Precondition, text).fix(fix))
    }

    /// Counts the key's versions that are due. Delete markers hold no data, and are not counted.
    pub async fn add(&self, key: &Key) -> Result<(), Failure> {
        let (mut newer, none) = (0, Tags::default());
        let ends_history = self.ends_history(key).await?;
        for (index, version) in key
            .versions
            .iter()
            .enumerate()
            .filter(|(_, version)| !version.is_marker)
        {
            let is_due = |rules: &Lifecycle, tags: &Tags| {
                let object = LifecycleCandidate {
                    key: key.name.as_bytes(),
                    tags,
                    size: version.size,
                };
                match key.versions[..index].last() {
                    None => rules
                        .expiry(&object, version.modified_ms, DAY_MS)
                        .is_some_and(|(at_ms, _)| at_ms <= self.now_ms),
                    Some(next) => rules
                        .noncurrent_is_due(
                            self.now_ms,
                            object.key,
                            Some(&object),
                            next.modified_ms,
                            newer,
                            DAY_MS,
                        )
                        .is_some(),
                }
            };
            if ends_history
                || is_due(&self.rules, &none)
                || (is_due(&self.for_any_tags, &none)
                    && is_due(&self.rules, &self.tags(&key.name, version).await?))
            {
                let (count, example) = &mut *self.due.borrow_mut();
                *count += 1;
                // Keys are added in no fixed order.
                if example.as_ref().is_none_or(|first| key.name < *first) {
                    *example = Some(key.name.clone());
                }
            }
            newer += u32::from(index > 0);
        }
        Ok(())
    }

    /// Whether a rule deletes all versions of the key.
    async fn ends_history(&self, key: &Key) -> Result<bool, Failure> {
        let Some(newest) = key.versions.first() else {
            return Ok(false);
        };
        let (name, modified_ms) = (key.name.as_bytes(), newest.modified_ms);
        if newest.is_marker {
            return Ok(self.rules.marker_ends_history(
                self.now_ms,
                name,
                modified_ms,
                false,
                DAY_MS,
            ));
        }
        let is_due = |rules: &Lifecycle, tags: &Tags| {
            let object = LifecycleCandidate {
                key: name,
                tags,
                size: newest.size,
            };
            rules.object_ends_history(self.now_ms, &object, modified_ms, DAY_MS)
        };
        let none = Tags::default();
        Ok(is_due(&self.rules, &none)
            || (is_due(&self.for_any_tags, &none)
                && is_due(&self.rules, &self.tags(&key.name, newest).await?)))
    }

    /// Unreadable or invalid tags count as none. They are not copied, which the import reports.
    async fn tags(&self, key: &str, version: &Version) -> Result<Tags, Failure> {
        let mut call = ClientCall::new(Method::GET)
            .bucket(self.buckets.from)
            .key(key)
            .query("tagging", "");
        if !version.id.is_empty() {
            call = call.query("versionId", &version.id);
        }
        match self.buckets.source.send_xml(call).await {
            Ok(tagging) => Ok(Tags::of_header(tag_set(&tagging)).unwrap_or_default()),
            Err(failure) if is_transient(&failure) => Err(at_source(failure)),
            Err(_) => Ok(Tags::default()),
        }
    }
}
