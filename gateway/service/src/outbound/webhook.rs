//! Delivers S3 events to a webhook, as selected by bucket rules.
//!
//! Always true: an event is sent only for a rule that exists at that moment. Nothing more is sent
//! after the rule or its bucket is deleted.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use minikv_cluster::kv::{ChangeFilter, KeyChange, KvError};
use minikv_model::object::s3_event::S3Event;
use parking_lot::RwLock;
use secrecy::{ExposeSecret, SecretString};

use super::client::{OutboundClient, SendError};
use super::delivery_queue::Receiver;
use super::rules::{NotificationRulesCache, SubscribedBuckets, allowed, rule_of};
use super::tenants::AllowedTenants;

/// Posts JSON to a target, with its token.
pub struct Post {
    pub client: OutboundClient,
    pub token: Option<SecretString>,
}

impl Post {
    pub async fn send(&self, body: &Bytes) -> Result<(), SendError> {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(token) = &self.token {
            let value = format!("Bearer {}", token.expose_secret());
            let value = HeaderValue::from_str(&value);
            let mut value = value.map_err(|cause| SendError::Request(cause.into()))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        self.client.post(&headers, body).await.map(drop)
    }
}

pub struct Webhook {
    target: String,
    post: Post,
    tenants: AllowedTenants,
    region: Arc<str>,
    rules: Arc<NotificationRulesCache>,
    /// The buckets whose rules refer to this target.
    sources: RwLock<Arc<SubscribedBuckets>>,
}

impl Webhook {
    pub fn new(
        target: &str,
        post: Post,
        tenants: AllowedTenants,
        region: Arc<str>,
        rules: Arc<NotificationRulesCache>,
    ) -> Webhook {
        Webhook {
            target: target.to_owned(),
            post,
            tenants,
            region,
            rules,
            sources: RwLock::default(),
        }
    }
}

#[async_trait]
impl Receiver for Webhook {
    async fn refresh(&self) -> Result<bool, KvError> {
        let rules = self.rules.now().await?;
        let none = SubscribedBuckets::new();
        let tenants = self.rules.tenants_of(&self.target).await?;
        if tenants.is_some_and(|tenants| tenants != self.tenants) {
            // The runner will replace this webhook. Until then, events are neither sent nor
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
        rule_of(&self.sources.read(), change).is_some()
    }

    async fn take(&self, change: &KeyChange) -> Result<(), SendError> {
        let sources = self.sources.read().clone();
        let Some((source, rule, name)) = rule_of(&sources, change) else {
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
        self.post.send(&event.delivery().to_string().into()).await
    }
}
