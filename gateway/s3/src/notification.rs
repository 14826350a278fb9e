//! GetBucketNotificationConfiguration and PutBucketNotificationConfiguration.

use minikv_model::object::etag::hex;
use minikv_model::object::notification::{NotificationRule, NotificationRuleError};
use minikv_service::ops::{self, OpContext};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::xml::Document;

/// Returns an empty document for a bucket without rules.
pub(crate) async fn get_bucket_notification_configuration(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketNotificationConfigurationInput,
) -> Reply<GetBucketNotificationConfigurationOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let rules = ops::get_bucket_notification(ctx, &call.caller, &bucket).await?;
    let mut document = Document::new("NotificationConfiguration");
    let is_minio_client = call
        .header("user-agent")
        .is_some_and(|agent| agent.starts_with("MinIO"));
    for rule in &rules {
        // AWS capitalizes the names, but MinIO's clients recognize only lowercase ones.
        let names = if is_minio_client || rule.arn.starts_with("arn:minio:") {
            ["prefix", "suffix"]
        } else {
            ["Prefix", "Suffix"]
        };
        document.inside("QueueConfiguration", |inner| show(inner, rule, names));
    }
    call.answer_with(document);
    Ok(S3Response::new(
        GetBucketNotificationConfigurationOutput::default(),
    ))
}

pub(crate) async fn put_bucket_notification_configuration(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketNotificationConfigurationInput,
) -> Reply<PutBucketNotificationConfigurationOutput> {
    let asked = input.notification_configuration;
    let others = [
        (
            asked.event_bridge_configuration.is_some(),
            "EventBridgeConfiguration",
        ),
        (
            asked.lambda_function_configurations.is_some(),
            "CloudFunctionConfiguration",
        ),
        (asked.topic_configurations.is_some(), "TopicConfiguration"),
    ];
    if let Some((_, name)) = others.iter().find(|(is_there, _)| *is_there) {
        let message = format!(
            "minikv does not support {name} in PutBucketNotificationConfiguration: use a QueueConfiguration with the ARN of a target, arn:minikv:sqs::NAME:webhook"
        );
        return Err(WireError::bad("NotImplemented", message));
    }
    let rules = asked.queue_configurations.unwrap_or_default().into_iter();
    let rules: Vec<NotificationRule> = rules.map(read).collect::<Result<_, _>>()?;
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_notification(ctx, &call.caller, &bucket, &rules).await?;
    Ok(S3Response::new(
        PutBucketNotificationConfigurationOutput::default(),
    ))
}

fn read(asked: QueueConfiguration) -> Result<NotificationRule, WireError> {
    if asked.events.is_empty() {
        return Err(WireError::malformed_xml());
    }
    let mut rule = NotificationRule {
        id: match asked.id {
            Some(id) if !id.is_empty() => id,
            _ => hex(&ops::random_key()[..16]),
        },
        arn: asked.queue_arn,
        events: asked.events.into_iter().map(String::from).collect(),
        ..NotificationRule::default()
    };
    let filters = asked.filter.and_then(|filter| filter.key);
    let filters = filters.and_then(|key| key.filter_rules);
    for filter in filters.unwrap_or_default() {
        let name = filter.name.as_ref().map(FilterRuleName::as_str);
        let affix = match name.unwrap_or_default().to_ascii_lowercase().as_str() {
            "prefix" => &mut rule.prefix,
            "suffix" => &mut rule.suffix,
            _ => {
                let message = "filter rule name must be either prefix or suffix";
                return Err(WireError::bad("InvalidArgument", message)
                    .detail("ArgumentName", "FilterRule.Name"));
            }
        };
        if affix.replace(filter.value.unwrap_or_default()).is_some() {
            let message = "Cannot specify more than one prefix rule or suffix rule in a filter.";
            return Err(WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "FilterRule.Name"));
        }
    }
    Ok(rule)
}

fn show(document: &mut Document, rule: &NotificationRule, [prefix, suffix]: [&str; 2]) {
    document.element("Id", &rule.id);
    document.element("Queue", &rule.arn);
    for event in &rule.events {
        document.element("Event", event);
    }
    let filters = [(prefix, &rule.prefix), (suffix, &rule.suffix)];
    if filters.iter().all(|(_, value)| value.is_none()) {
        return;
    }
    document.inside("Filter", |filter| {
        filter.inside("S3Key", |key| {
            for (name, value) in filters {
                let Some(value) = value else { continue };
                key.inside("FilterRule", |rule| {
                    rule.element("Name", name);
                    rule.element("Value", value);
                });
            }
        });
    });
}

impl From<NotificationRuleError> for WireError {
    fn from(error: NotificationRuleError) -> WireError {
        let name = match error {
            NotificationRuleError::Arn(_) => "Queue",
            NotificationRuleError::Event(..) => "Event",
            _ => "QueueConfiguration",
        };
        WireError::bad("InvalidArgument", error.to_string()).detail("ArgumentName", name)
    }
}
