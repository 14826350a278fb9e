//! Checks the rules of a document against S3's limits. Codes and messages are S3's.
//!
//! If the first rule of a document has a `Filter`, all of its rules must have one; otherwise all of them have the old
//! `Prefix`.
//!
//! Always true: minikv supports everything in a validated rule. Storage class transitions are
//! rejected with an error that names them, after all other checks, so that a document that S3
//! rejects gets S3's error.

mod draft;

use std::collections::BTreeSet;

pub use draft::{Conditions, Draft, DraftAbort, DraftExpiration, DraftFilter, DraftNoncurrent};

use super::due::DAY_MS;
use super::{BucketLifecycleRule, Expiration, Filter, FilterForm, Lifecycle, Noncurrent};

/// Maximum rules per bucket.
const MAX_RULES: usize = 1000;
/// Maximum ID length in UTF-16 code units, as S3 counts it.
const MAX_ID: usize = 255;
/// Maximum prefix length, which is the maximum key length.
const MAX_PREFIX: usize = 1024;
/// Maximum tags per filter, which is the maximum per object.
const MAX_TAGS: usize = 10;
/// Maximum number of noncurrent versions that a rule can keep.
const MAX_KEEP: u32 = 500;
/// Largest size that a filter may name.
const MAX_SIZE: u64 = 1_099_511_627_776_000;

/// Why rules are rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LifecycleError {
    #[error(
        "The XML you provided was not well-formed or did not validate against our published schema"
    )]
    Malformed,
    #[error("{0}")]
    Argument(String),
    #[error("{0}")]
    Request(String),
    #[error("{0}")]
    NotDone(&'static str),
}

type Checked<T> = Result<T, LifecycleError>;

fn argument<T>(what: impl Into<String>) -> Checked<T> {
    Err(LifecycleError::Argument(what.into()))
}

fn request<T>(what: impl Into<String>) -> Checked<T> {
    Err(LifecycleError::Request(what.into()))
}

/// `make_id` generates an ID for a rule that has none.
pub fn check(
    drafts: Vec<Draft>,
    minimum_varies: bool,
    mut make_id: impl FnMut() -> String,
) -> Checked<Lifecycle> {
    if drafts.is_empty() {
        return request("At least one lifecycle rule must be specified.");
    }
    if drafts.len() > MAX_RULES {
        return request(
            "The number of lifecycle rules must not exceed the allowed limit of 1000 rules.",
        );
    }
    let mut ids = BTreeSet::new();
    for id in drafts.iter().filter_map(given_id) {
        if id.encode_utf16().count() > MAX_ID {
            return argument("ID length should not exceed allowed limit of 255");
        }
        if !ids.insert(id.to_owned()) {
            return argument("Rule ID must be unique. Found same ID for more than one rule");
        }
    }
    let with_filters = drafts.first().is_some_and(|rule| rule.filter.is_some());
    let mut rules = Vec::with_capacity(drafts.len());
    for draft in &drafts {
        rules.push(rule(draft, with_filters)?);
    }
    if !with_filters {
        overlaps(&rules)?;
    }
    if drafts.iter().any(|draft| draft.transitions) {
        return Err(LifecycleError::NotDone("Transition in a lifecycle rule"));
    }
    if drafts.iter().any(|draft| draft.noncurrent_transitions) {
        return Err(LifecycleError::NotDone(
            "NoncurrentVersionTransition in a lifecycle rule",
        ));
    }
    for (rule, draft) in rules.iter_mut().zip(&drafts) {
        rule.id = match given_id(draft) {
            Some(id) => id.to_owned(),
            None => make_id(),
        };
    }
    Ok(Lifecycle {
        rules,
        minimum_varies,
    })
}

fn given_id(draft: &Draft) -> Option<&str> {
    draft.id.as_deref().filter(|id| !id.is_empty())
}

/// A rule, still without its id.
fn rule(draft: &Draft, with_filters: bool) -> Checked<BucketLifecycleRule> {
    let enabled = match draft.status.as_str() {
        "Enabled" => true,
        "Disabled" => false,
        _ => return Err(LifecycleError::Malformed),
    };
    let filter = match (&draft.prefix, &draft.filter) {
        (None, None) => return Err(LifecycleError::Malformed),
        (Some(_), _) if with_filters => {
            return request(
                "Base level prefix cannot be used in Lifecycle V2, prefixes are only supported in the Filter.",
            );
        }
        (_, Some(_)) if !with_filters => {
            return request("Filter element can only be used in Lifecycle V2.");
        }
        (Some(prefix), _) => conditions(
            &Conditions {
                prefix: Some(prefix.clone()),
                ..Conditions::default()
            },
            FilterForm::Prefix,
        )?,
        (None, Some(filter)) => of_filter(filter)?,
    };
    let acts = draft.expiration.is_some()
        || draft.noncurrent.is_some()
        || draft.marker_days.is_some()
        || draft.abort.is_some()
        || draft.transitions
        || draft.noncurrent_transitions;
    if !acts {
        return request("At least one action needs to be specified in a rule");
    }
    let expiration = draft.expiration.as_ref().map(expiration).transpose()?;
    if draft.all_versions == Some(true) && !matches!(expiration, Some(Expiration::Days(_))) {
        return request("ExpiredObjectAllVersions can only be specified with Days.");
    }
    let marker_days = draft
        .marker_days
        .map(|days| positive(days, "'Days' for DelMarkerExpiration"))
        .transpose()?;
    let noncurrent = match &draft.noncurrent {
        Some(given) => Some(noncurrent(given, with_filters)?),
        None => None,
    };
    let abort_days = match &draft.abort {
        Some(given) => {
            let action = "'DaysAfterInitiation' for AbortIncompleteMultipartUpload";
            Some(positive(
                given.days.ok_or(LifecycleError::Malformed)?,
                action,
            )?)
        }
        None => None,
    };
    let sized = filter.larger_than.is_some() || filter.smaller_than.is_some();
    for (action, is_there) in [
        (
            "ExpiredObjectDeleteMarker",
            matches!(expiration, Some(Expiration::Marker(_))),
        ),
        ("AbortIncompleteMultipartUpload", abort_days.is_some()),
        ("DelMarkerExpiration", marker_days.is_some()),
    ] {
        if is_there && !filter.tags.is_empty() {
            return request(format!("{action} cannot be specified with Tags."));
        }
        if is_there && sized {
            return request(format!("{action} cannot be specified with Object Size."));
        }
    }
    Ok(BucketLifecycleRule {
        id: String::new(),
        enabled,
        filter,
        expiration,
        all_versions: draft.all_versions.filter(|_| expiration.is_some()),
        marker_days,
        noncurrent,
        abort_days,
    })
}

fn of_filter(filter: &DraftFilter) -> Checked<Filter> {
    let one = &filter.one;
    let alone = usize::from(filter.and.is_some())
        + usize::from(one.prefix.is_some())
        + one.tags.len()
        + usize::from(one.larger_than.is_some())
        + usize::from(one.smaller_than.is_some());
    match &filter.and {
        _ if alone > 1 => Err(LifecycleError::Malformed),
        Some(and) if *and == Conditions::default() => Err(LifecycleError::Malformed),
        Some(and) => conditions(and, FilterForm::And),
        None => conditions(one, FilterForm::One),
    }
}

fn conditions(given: &Conditions, form: FilterForm) -> Checked<Filter> {
    if given
        .prefix
        .as_ref()
        .is_some_and(|prefix| prefix.len() > MAX_PREFIX)
    {
        return argument("The maximum size of a prefix is 1024.");
    }
    if given.tags.len() > MAX_TAGS {
        return argument("A filter can have at most 10 tags, the maximum for an object.");
    }
    let mut tags: Vec<(String, String)> = Vec::new();
    for (key, value) in &given.tags {
        let key = key.as_ref().filter(|key| !key.is_empty());
        let key = key.ok_or(LifecycleError::Malformed)?;
        if tags.iter().any(|(other, _)| other == key) {
            return request("Duplicate Tag Keys are not allowed.");
        }
        tags.push((key.clone(), value.clone().unwrap_or_default()));
    }
    let larger_than = size(given.larger_than, "ObjectSizeGreaterThan", 0)?;
    let smaller_than = size(given.smaller_than, "ObjectSizeLessThan", 1)?;
    if let (Some(larger), Some(smaller)) = (larger_than, smaller_than)
        && smaller <= larger
    {
        return request(
            "'ObjectSizeLessThan' has to be a value greater than 'ObjectSizeGreaterThan'.",
        );
    }
    Ok(Filter {
        form,
        prefix: given.prefix.clone(),
        tags,
        larger_than,
        smaller_than,
    })
}

fn size(given: Option<i64>, element: &str, least: u64) -> Checked<Option<u64>> {
    let Some(given) = given else {
        return Ok(None);
    };
    match u64::try_from(given) {
        Ok(size) if (least..=MAX_SIZE).contains(&size) => Ok(Some(size)),
        _ => request(format!(
            "'{element}' should be between {least} and {MAX_SIZE}."
        )),
    }
}

fn expiration(given: &DraftExpiration) -> Checked<Expiration> {
    match (given.days, given.date_ms, given.marker) {
        (Some(days), None, None) => positive(days, "'Days' for Expiration").map(Expiration::Days),
        (None, Some(at), None) => match u64::try_from(at) {
            Ok(at) if at.is_multiple_of(DAY_MS) => Ok(Expiration::Date(at)),
            _ => argument("'Date' must be at midnight GMT"),
        },
        (None, None, Some(goes)) => Ok(Expiration::Marker(goes)),
        _ => Err(LifecycleError::Malformed),
    }
}

fn noncurrent(given: &DraftNoncurrent, with_filters: bool) -> Checked<Noncurrent> {
    let days = match given.days {
        Some(days) => positive(days, "'NoncurrentDays' for NoncurrentVersionExpiration")?,
        None if given.keep.is_some() => 0,
        None => return Err(LifecycleError::Malformed),
    };
    let keep = match given.keep {
        None => 0,
        Some(_) if !with_filters => {
            return request("NewerNoncurrentVersions element can only be used in Lifecycle V2.");
        }
        Some(keep) => match u32::try_from(keep) {
            Ok(keep @ 1..=MAX_KEEP) => keep,
            Ok(0) | Err(_) => {
                return argument("'NewerNoncurrentVersions' must be a positive integer");
            }
            Ok(_) => return argument("'NewerNoncurrentVersions' must be at most 500"),
        },
    };
    Ok(Noncurrent { days, keep })
}

fn positive(days: i32, action: &str) -> Checked<u32> {
    match u32::try_from(days) {
        Ok(days) if days > 0 => Ok(days),
        _ => argument(format!("{action} action must be a positive integer")),
    }
}

/// Two legacy (`Prefix`) rules must not apply the same action to the same key.
fn overlaps(rules: &[BucketLifecycleRule]) -> Checked<()> {
    type Acts = fn(&BucketLifecycleRule) -> bool;
    let actions: [(&str, Acts); 3] = [
        ("Expiration", |rule| rule.expiration.is_some()),
        ("NoncurrentVersionExpiration", |rule| {
            rule.noncurrent.is_some()
        }),
        ("AbortIncompleteMultipartUpload", |rule| {
            rule.abort_days.is_some()
        }),
    ];
    for (action, acts) in actions {
        let prefix = |rule: &BucketLifecycleRule| rule.filter.prefix.clone().unwrap_or_default();
        let mut prefixes: Vec<String> =
            rules.iter().filter(|rule| acts(rule)).map(prefix).collect();
        prefixes.sort_unstable();
        // In sorted order a prefix comes right before the names that start with it.
        for pair in prefixes.windows(2) {
            if let [first, second] = pair
                && second.starts_with(first.as_str())
            {
                return request(format!(
                    "Found overlapping prefixes '{first}' and '{second}' for same action type '{action}'"
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
