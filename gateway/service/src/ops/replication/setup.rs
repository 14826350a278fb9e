//! Adds or removes one destination of a bucket, with everything that its rule needs.
//!
//! Always true:
//! * the other rules keep their effect and their backlog, even if they are added concurrently;
//! * repeating a call completes it, or changes nothing;
//! * only root, who defines sites, creates a bucket or enables versioning at one.
//!
//! Elsewhere: replacing all rules, as S3 does (`rules`).

use http::Method;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::replication::{
    BucketReplicationRule, Destination, ReplicationRuleError, check,
};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::{ask_destination, claim, site_error};
use crate::advice::ErrorKind;
use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError, put_bucket_versioning};
use crate::outbound::site::DEFAULT_REGION;
use crate::outbound::store::{StoreError, StoreRequest};
use crate::outbound::xml::escaped;
use crate::store::Versioning;
use crate::tenancy::bucket::BucketRef;

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

pub struct RuleSelection {
    pub bucket: BucketRef,
    pub to: Destination,
    /// Without it, a new rule covers all keys, and a removal applies to all rules for `to`.
    pub prefix: Option<String>,
}

/// What a call changed.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplicationChange {
    pub created_destination: bool,
    pub enabled_destination_versioning: bool,
    pub enabled_versioning: bool,
    /// The number of rules that were added or removed.
    pub rules: usize,
}

fn invalid(error: ReplicationRuleError) -> OpError {
    OpError::Request(match error {
        ReplicationRuleError::Arn(_) => {
            "the name of the site or of its bucket is invalid".to_owned()
        }
        error => error.to_string(),
    })
}

/// Adds `new` below the other rules for its destination, unless one of them has the same filter.
fn insert(rules: &mut Vec<BucketReplicationRule>, mut new: BucketReplicationRule) {
    let rivals = || {
        rules
            .iter()
            .filter(|rule| rule.is_enabled && rule.destination() == new.destination())
    };
    if rivals().any(|rule| rule.tags.is_empty() && rule.key_prefix() == new.key_prefix()) {
        return;
    }
    let lowest = rivals().map(|rule| rule.priority).min().unwrap_or(i32::MAX);
    let mut below = (1..lowest).chain(0..lowest.min(1));
    let unused = below.find(|priority| rules.iter().all(|rule| rule.priority != *priority));
    new.priority = unused.unwrap_or(lowest);
    if unused.is_none() {
        for rule in rules.iter_mut().filter(|rule| rule.priority >= lowest) {
            rule.priority = rule.priority.saturating_add(1);
        }
    }
    let mut ids = (1..=rules.len() + 1).map(|number| format!("{}-{number}", new.id));
    new.id = ids
        .find(|id| rules.iter().all(|rule| rule.id != *id))
        .unwrap_or_default();
    rules.push(new);
}

/// Replicates existing objects, new versions and delete markers.
pub async fn add_replication(
    ctx: &OpContext,
    caller: &Caller,
    request: &RuleSelection,
) -> Result<ReplicationChange, OpError> {
    let action = Action::PutReplicationConfiguration;
    let bucket = authorize::open(ctx, caller, action, &request.bucket, None).await?;
    let to = &request.to;
    let mut rule = BucketReplicationRule {
        id: to.site.clone(),
        is_enabled: true,
        prefix: request.prefix.clone(),
        has_markers: true,
        has_existing: Some(true),
        arn: format!("arn:minikv:replication::{}:{}", to.site, to.bucket),
        ..BucketReplicationRule::default()
    };
    // Reject invalid rules before anything changes.
    let mut planned = settings_of(&bucket)?.replication.unwrap_or_default().rules;
    insert(&mut planned, rule.clone());
    check(&planned).map_err(invalid)?;

    let mut done = ReplicationChange::default();
    if caller.role == PrincipalRole::Root {
        done = prepare_destination(ctx, &bucket, to).await?;
    }
    let kv = bucket.store().kv();
    let failed = |error| OpError::kv(error, &bucket.name, "");
    let own = format!("{}/{}", kv.store_id().await.map_err(failed)?, bucket.name);
    rule.store = ask_destination(ctx, to, &bucket, &own).await?;
    claim(ctx, &bucket, to).await?;
    if bucket.versioning != Versioning::Enabled {
        put_bucket_versioning(ctx, caller, &request.bucket, Versioning::Enabled).await?;
        done.enabled_versioning = true;
    }
    rule.since_ms = ctx.now_ms();
    rule.since = kv.feed_now().await.map_err(failed)?;
    done.rules = edit_rules(ctx, &bucket, &|rules| insert(rules, rule.clone())).await?;
    Ok(done)
}

/// The destination keeps its objects.
pub async fn remove_replication(
    ctx: &OpContext,
    caller: &Caller,
    request: &RuleSelection,
) -> Result<ReplicationChange, OpError> {
    let action = Action::PutReplicationConfiguration;
    let bucket = authorize::open(ctx, caller, action, &request.bucket, None).await?;
    let is_selected = |rule: &BucketReplicationRule| {
        rule.destination().is_ok_and(|to| to == request.to)
            && request
                .prefix
                .as_deref()
                .is_none_or(|prefix| prefix == rule.key_prefix())
    };
    let rules = edit_rules(ctx, &bucket, &|rules| {
        rules.retain(|rule| !is_selected(rule))
    })
    .await?;
    Ok(ReplicationChange {
        rules,
        ..ReplicationChange::default()
    })
}

/// Edits the current rules atomically. Returns by how much their number changed.
async fn edit_rules(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    edit: &(dyn Fn(&mut Vec<BucketReplicationRule>) + Sync),
) -> Result<usize, OpError> {
    let outcome = Mutex::new(Ok(0));
    change_settings(bucket, |settings| {
        let mut new = settings.replication.clone().unwrap_or_default();
        let before = new.rules.len();
        edit(&mut new.rules);
        let after = new.rules.len();
        let checked = if after > before {
            check(&new.rules)
        } else {
            Ok(())
        };
        if checked.is_ok() {
            settings.replication = (after > 0).then_some(new);
        }
        *outcome.lock() = checked.map(|()| after.abs_diff(before));
    })
    .await?;
    ctx.replications().look();
    outcome.into_inner().map_err(invalid)
}

/// Creates the destination and enables its versioning, as far as needed.
async fn prepare_destination(
    ctx: &OpContext,
    source: &AuthorizedBucket<'_>,
    to: &Destination,
) -> Result<ReplicationChange, OpError> {
    let Destination { site, bucket } = to;
    let unusable = |error| site_error(error, to);
    let failed = |what: &str, error: StoreError| {
        OpError::Advised(ErrorKind::SiteFailed.advised(
            format!("cannot {what} bucket {bucket} at site {site}: {error}"),
            format!("run minikv site test {site}, or create a versioned bucket there"),
        ))
    };
    let found = ctx.outbound().site_for(site, source.tenant).await;
    let store = found.map_err(unusable)?.0.brief();
    let versioning = |method| StoreRequest::bucket(method, bucket).query("versioning", "");
    let mut done = ReplicationChange::default();
    match store.call(versioning(Method::GET)).await {
        Ok(found) if found.xml().text_of("Status") == "Enabled" => return Ok(done),
        Ok(_) => {}
        Err(error) if error.code() == "NoSuchBucket" => {
            let create = create_request(bucket, &store.region(bucket), source.lock.is_some());
            match store.call(create).await {
                Err(error) if error.code() != "BucketAlreadyOwnedByYou" => {
                    return Err(failed("create", error));
                }
                _ => done.created_destination = true,
            }
        }
        Err(error) => return Err(failed("check", error)),
    }
    let enabled = store
        .call(versioning(Method::PUT).xml(VERSIONING.to_owned()))
        .await;
    enabled.map_err(|error| failed("enable the versioning of", error))?;
    done.enabled_destination_versioning = true;
    Ok(done)
}

fn create_request(bucket: &str, region: &str, has_lock: bool) -> StoreRequest {
    let mut request = StoreRequest::bucket(Method::PUT, bucket);
    if has_lock {
        request = request.header("x-amz-bucket-object-lock-enabled", "true");
    }
    // AWS requires the location in all other regions, and rejects it in this one.
    if region == DEFAULT_REGION {
        return request;
    }
    request.xml(format!("<CreateBucketConfiguration><LocationConstraint>{}</LocationConstraint></CreateBucketConfiguration>", escaped(region)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_rule_never_overrides_an_existing_one() {
        let mut rules = Vec::new();
        for (site, prefix) in [
            ("a", "x/y/"),
            ("b", ""),
            ("a", "x/"),
            ("a", ""),
            ("a", "x/"),
        ] {
            let rule = BucketReplicationRule {
                id: site.to_owned(),
                is_enabled: true,
                prefix: Some(prefix.to_owned()),
                arn: format!("arn:aws:s3:::{site}/photos"),
                ..BucketReplicationRule::default()
            };
            insert(&mut rules, rule);
        }
        let found: Vec<_> = rules
            .iter()
            .map(|rule| (&*rule.id, rule.priority))
            .collect();
        assert_eq!(found, [("a-1", 2), ("b-1", 3), ("a-2", 1), ("a-3", 0)]);
    }
}
