//! GetBucketNotificationConfiguration and PutBucketNotificationConfiguration: which targets are
//! notified of changes in a bucket.
//!
//! Always true: a new rule starts at the moment it is set, and an existing rule continues from its
//! current position.

use std::collections::BTreeSet;

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::notification::{NotificationRule, check, replacing};

use crate::advice::ErrorKind;
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError, authorize};
use crate::outbound::definition::Definition;
use crate::tenancy::bucket::BucketRef;

pub async fn get_bucket_notification(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Vec<NotificationRule>, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketNotification, asked, None).await?;
    Ok(settings_of(&bucket)?.notifications)
}

/// Replaces all rules of a bucket. The first rule enables the change feed.
pub async fn put_bucket_notification(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    rules: &[NotificationRule],
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketNotification, asked, None).await?;
    let with_meaning = |rule: &NotificationRule| NotificationRule {
        exact_put: true,
        ..rule.clone()
    };
    let mut rules: Vec<NotificationRule> = rules.iter().map(with_meaning).collect();
    // Limits the number of rules before their targets are read.
    check(&rules, &|_| true)?;
    let failed = |error| OpError::kv(error, &bucket.name, "");
    let mut minio_arns = BTreeSet::new();
    for (at, rule) in rules.iter().enumerate() {
        if rules[..at].iter().any(|earlier| earlier.arn == rule.arn) {
            continue;
        }
        let target = rule.target()?;
        let (definition, _) = ctx.outbound().definition(target).await.map_err(failed)?;
        if definition
            .as_ref()
            .is_some_and(Definition::has_minio_format)
        {
            minio_arns.insert(rule.arn.clone());
        }
        let allowed = definition.map(|known| known.tenants.allows(bucket.tenant));
        let error = match allowed {
            Some(true) => continue,
            Some(false) => ErrorKind::TargetRestricted.advised(
                format!("the target {target} is restricted to other tenants"),
                format!("the server's operator can allow yours: minikv target add {target} --url URL --tenant TENANT"),
            ),
            None => ErrorKind::TargetMissing.advised(
                format!("there is no target {target}"),
                format!("an administrator can add it: minikv target add {target} --url URL"),
            ),
        };
        let arn = &rule.arn;
        let context =
            format!("Unable to validate the following destination configurations: {arn}: ");
        return Err(error.after(&context).into());
    }
    check(&rules, &|rule| minio_arns.contains(&rule.arn))?;
    if !rules.is_empty() {
        let now = bucket.store().kv().feed_now().await.map_err(failed)?;
        for rule in &mut rules {
            rule.since = now.clone();
        }
    }
    change_settings(&bucket, |settings| {
        settings.notifications = replacing(&settings.notifications, &rules);
    })
    .await?;
    ctx.outbound().look();
    Ok(())
}
