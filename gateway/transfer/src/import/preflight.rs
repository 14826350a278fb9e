//! Checks before an import that preserves history: whether the destination allows it, and what its
//! lifecycle rules would then delete at once.
//!
//! Always true: no bucket or object is changed here.

use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use minikv_base::env::clock;
use minikv_base::env::task::read_ahead;
use minikv_model::object::import::{self, ImportRequest};
use minikv_model::object::lifecycle::Lifecycle;
use minikv_model::object::lifecycle::due::{DAY_MS, LifecycleCandidate};
use minikv_model::object::tags::Tags;
use minikv_s3::parse_lifecycle;

use super::attributes::tag_set;
use super::listing::{BucketListing, Key, Version};
use super::report::versions;
use super::settings::{Buckets, get, is_denied};
use super::transfer::{at_source, is_transient};
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

/// Keys whose tags are read at the same time.
const PARALLEL_KEYS: usize = 16;

pub(crate) async fn check_destination(here: &CliClient) -> Result<(), Failure> {
    let request = ImportRequest::Check;
    let call = ClientCall::new(Method::GET)
        .query("max-buckets", "1")
        .header(import::HEADER, request.to_string());
    match here.send(call).await {
        Ok((headers, _)) if headers.contains_key(import::HEADER) => Ok(()),
        Ok(_) => Err(
            Failure::new(Exit::Failure, "the destination does not support --preserve")
                .fix("upgrade the minikv server, or omit --preserve"),
        ),
        Err(failure) if is_denied(&failure) => {
            Err(failure.fix("use minikv's root key, or omit --preserve"))
        }
        Err(failure) => Err(failure),
    }
}

/// Fails if versions in the source's `listing` are already due under the destination's rules.
pub async fn check_expiry(
    buckets: &Buckets<'_>,
    listing: BucketListing<'_>,
) -> Result<(), Failure> {
    let Some((mut rules, advice)) = future_rules(buckets).await? else {
        return Ok(());
    };
    rules
        .rules
        .retain(|rule| rule.enabled && (rule.expiration.is_some() || rule.noncurrent.is_some()));
    if rules.rules.is_empty() {
        return Ok(());
    }
    let forecast = Forecast::new(buckets, rules);
    let keys = stream::try_unfold(listing.keys(), |mut keys| async {
        Ok::<_, Failure>(keys.next().await?.map(|key| (key, keys)))
    });
    let counts = keys.map(async |key| forecast.count(key?).await);
    let counted = read_ahead(counts, PARALLEL_KEYS, |counts| {
        counts.try_fold((0, None), |(sum, example), (key, due)| async move {
            Ok((sum + due, example.or((due > 0).then_some(key))))
        })
    });
    if let (count, Some(example)) = counted.await.map_err(at_source)? {
        let text = format!(
            "with their original times, lifecycle rules would expire {} at once, such as {example}",
            versions(count)
        );
        let fix = format!("to keep them, {advice}; otherwise add --allow-expiry");
        return Err(Failure::new(Exit::Precondition, text).fix(fix));
    }
    Ok(())
}

/// The rules that the destination has after the import, and how to avoid them.
async fn future_rules(buckets: &Buckets<'_>) -> Result<Option<(Lifecycle, &'static str)>, Failure> {
    match get(buckets.here, buckets.into, "lifecycle").await {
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
        Ok(xml) => Ok(parse_lifecycle(xml).map(|rules| (rules, advice))),
        Err(failure) if is_transient(&failure) => Err(at_source(failure)),
        // Unreadable rules are not copied, which `settings` reports.
        Err(_) => Ok(None),
    }
}

struct Forecast<'a> {
    buckets: &'a Buckets<'a>,
    rules: Lifecycle,
    /// The rules without their tag filters. They show whose tags are worth reading.
    for_any_tags: Lifecycle,
    now_ms: u64,
}

impl<'a> Forecast<'a> {
    fn new(buckets: &'a Buckets<'a>, rules: Lifecycle) -> Forecast<'a> {
        let mut for_any_tags = rules.clone();
        for rule in &mut for_any_tags.rules {
            rule.filter.tags.clear();
        }
        Forecast {
            buckets,
            rules,
            for_any_tags,
            now_ms: clock::wall_ms(),
        }
    }

    /// Returns the key's name and the number of its versions that are due. Delete markers hold no
    /// data, and are not counted.
    async fn count(&self, key: Key) -> Result<(String, u64), Failure> {
        let (mut due, mut newer, none) = (0, 0, Tags::default());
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
            if is_due(&self.rules, &none)
                || (is_due(&self.for_any_tags, &none)
                    && is_due(&self.rules, &self.tags(&key.name, version).await?))
            {
                due += 1;
            }
            newer += u32::from(index > 0);
        }
        Ok((key.name, due))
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
            Err(failure) if is_transient(&failure) => Err(failure),
            Err(_) => Ok(Tags::default()),
        }
    }
}
