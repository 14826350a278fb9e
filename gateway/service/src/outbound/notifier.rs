//! Delivers S3 events to a webhook or a broker, as selected by bucket rules.
//!
//! Always true: an event is sent only for a rule that exists at that moment. Nothing more is sent
//! after the rule or its bucket is deleted.

use std::sync::Arc;

use async_trait::async_trait;
use minikv_cluster::kv::{ChangeFilter, KeyChange, KvError};
use minikv_model::object::minio_event;
use minikv_model::object::notification::NotificationRule;
use minikv_model::object::s3_event::{EventName, KeyForm, S3Event};
use parking_lot::RwLock;

use super::broker::EventMessage;
use super::client::SendError;
use super::definition::Definition;
use super::delivery_queue::Receiver;
use super::rules::{
    NotificationRulesCache, SubscribedBucket, SubscribedBuckets, allowed, minio_rule_of, rule_of,
};
use super::sender::Sender;
use super::tenants::AllowedTenants;

pub(super) struct Notifier {
    target: String,
    sender: Sender,
    has_minio_format: bool,
    tenants: AllowedTenants,
    region: Arc<str>,
    rules: Arc<NotificationRulesCache>,
    /// The buckets whose rules refer to this target.
    sources: RwLock<Arc<SubscribedBuckets>>,
}

impl Notifier {
    pub fn new(
        target: &str,
        sender: Sender,
        definition: Definition,
        region: Arc<str>,
        rules: Arc<NotificationRulesCache>,
    ) -> Notifier {
        Notifier {
            target: target.to_owned(),
            sender,
            has_minio_format: definition.has_minio_format(),
            tenants: definition.tenants,
            region,
            rules,
            sources: RwLock::default(),
        }
    }

    fn rule_of<'a>(
        &self,
        sources: &'a SubscribedBuckets,
        change: &KeyChange,
    ) -> Option<(&'a SubscribedBucket, &'a NotificationRule, EventName)> {
        if self.has_minio_format {
            minio_rule_of(sources, change)
        } else {
            rule_of(sources, change)
        }
    }
}

#[async_trait]
impl Receiver for Notifier {
    async fn refresh(&self) -> Result<bool, KvError> {
        let rules = self.rules.now().await?;
        let none = SubscribedBuckets::new();
        let tenants = self.rules.tenants_of(&self.target).await?;
        if tenants.is_some_and(|tenants| tenants != self.tenants) {
            // The runner will replace this notifier. Until then, events are neither sent nor
            // skipped.
            return Err(KvError::Unavailable(
                "the target's allowed tenants have changed".to_owned(),
            ));
        }
        let now = allowed(rules.get(&self.target).unwrap_or(&none), &self.tenants);
        let mut sources = self.sources.write();
        let is_other = **sources != now;
        if is_other {
            *sources = Arc::new(now);
        }
        Ok(is_other)
    }

    fn filter(&self) -> ChangeFilter {
        let sources = self.sources.read();
        let mut buckets = sources.keys();
        ChangeFilter {
            bucket: match (buckets.next(), buckets.next()) {
                (Some(bucket), None) => Some(*bucket),
                _ => None,
            },
            ..ChangeFilter::default()
        }
    }

    fn wants(&self, change: &KeyChange) -> bool {
        self.rule_of(&self.sources.read(), change).is_some()
    }

    async fn take(&self, change: &KeyChange) -> Result<(), SendError> {
        let sources = self.sources.read().clone();
        let Some((source, rule, name)) = self.rule_of(&sources, change) else {
            return Ok(());
        };
        let version = match change.is_null {
            true => "null".to_owned(),
            false => change.version.to_string(),
        };
        let event = S3Event {
            name,
            change,
            bucket: &source.name,
            owner: &source.owner,
            region: &self.region,
            // A version with its own ID proves that versioning has been enabled since the bucket
            // was read.
            version: (source.has_versions || !change.is_null).then_some(&*version),
            rule: &rule.id,
        };
        let (event, record) = if self.has_minio_format {
            (minio_event::minio_name(name), minio_event::record(&event))
        } else {
            (name.as_str(), event.record(KeyForm::Escaped))
        };
        let message = EventMessage {
            event,
            bucket: source.name.clone(),
            key: format!("{}/{}", source.name, String::from_utf8_lossy(&change.key)),
            records: vec![record],
        };
        self.sender.send(&message).await
    }
}
