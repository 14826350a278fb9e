//! A declared bucket, and the conversions between its rules and the stored ones.

use std::collections::BTreeMap;

use minikv_model::object::cors::CorsRule;
use minikv_model::object::dates;
use minikv_model::object::lifecycle::check::{
    Conditions, Draft, DraftAbort, DraftExpiration, DraftFilter, DraftNoncurrent,
};
use minikv_model::object::lifecycle::{BucketLifecycleRule, Expiration};
use minikv_model::object::lock::{default_retention, mode_name, parse_mode};
use minikv_model::object::public_access::PublicAccessBlock;
use minikv_model::object::website::Website;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{DeclaredQuota, DeclaredSchedule, TenantName, values};
use minikv_service::store::{DefaultRetention, Period};

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredBucket {
    pub name: String,
    #[serde(default, skip_serializing_if = "TenantName::is_default")]
    pub tenant: TenantName,
    pub versioning: Option<DeclaredVersioning>,
    /// Also enables versioning. Cannot be turned off again.
    pub object_lock: Option<bool>,
    pub retention: Option<DeclaredRetention>,
    /// `lz4`, `zstd` or `off`.
    pub compression: Option<String>,
    /// `sse-s3`, `sse-kms`, `sse-kms:KEY` or `off`.
    pub encryption: Option<String>,
    /// The JSON text of the bucket policy. An empty text removes it.
    pub policy: Option<String>,
    /// A predefined bucket policy, instead of `policy`. It keeps the stored `Deny` statements, and
    /// overrides public ACLs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<AnonymousAccess>,
    /// An empty value removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_access_block: Option<DeclaredPublicAccessBlock>,
    pub quota: Option<DeclaredQuota>,
    pub tags: Option<BTreeMap<String, String>>,
    pub cors: Option<Vec<DeclaredCorsRule>>,
    pub lifecycle: Option<Vec<DeclaredLifecycleRule>>,
    /// An empty value removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub website: Option<Website>,
    /// An empty value removes the schedule, and keeps the existing snapshots.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<DeclaredSchedule>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DeclaredVersioning {
    Off,
    Enabled,
    Suspended,
}

/// The levels of `mc anonymous set`.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AnonymousAccess {
    #[serde(alias = "private")]
    None,
    Download,
    Upload,
    Public,
}

impl AnonymousAccess {
    /// The bucket policy, with the `Deny` statements of the `stored` one. Empty if it has no statements.
    pub(crate) fn policy(self, bucket: &str, stored: Option<&str>) -> serde_json::Result<String> {
        let mut statements = self.statements(bucket);
        let mut policy = stored.map_or(Ok(Value::Null), serde_json::from_str)?;
        let denials = policy_statements(&policy)
            .iter()
            .filter(|one| one["Effect"] == "Deny");
        let denials: Vec<_> = denials.cloned().collect();
        // Otherwise keep the version, which determines whether `${...}` is a variable.
        if denials.is_empty() {
            policy = json!({ "Version": "2012-10-17" });
        }
        statements.extend(denials);
        if statements.is_empty() {
            return Ok(String::new());
        }
        policy["Statement"] = statements.into();
        Ok(policy.to_string())
    }

    fn statements(self, bucket: &str) -> Vec<Value> {
        if self == AnonymousAccess::None {
            return Vec::new();
        }
        let (mut on_bucket, mut on_objects) = (vec!["s3:GetBucketLocation"], Vec::new());
        if self != AnonymousAccess::Upload {
            on_bucket.push("s3:ListBucket");
            on_objects.push("s3:GetObject");
        }
        if self != AnonymousAccess::Download {
            on_bucket.push("s3:ListBucketMultipartUploads");
            on_objects.extend([
                "s3:AbortMultipartUpload",
                "s3:DeleteObject",
                "s3:ListMultipartUploadParts",
                "s3:PutObject",
            ]);
        }
        let statements = [(on_bucket, ""), (on_objects, "/*")].map(|(actions, path)| {
            json!({
                "Effect": "Allow",
                "Principal": { "AWS": ["*"] },
                "Action": actions,
                "Resource": [format!("arn:aws:s3:::{bucket}{path}")],
            })
        });
        statements.into()
    }
}

/// A policy has a list of statements, or a single one.
pub(crate) fn policy_statements(policy: &Value) -> &[Value] {
    match &policy["Statement"] {
        Value::Array(all) => all,
        Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// The settings of S3's PutPublicAccessBlock.
#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct DeclaredPublicAccessBlock {
    pub block_public_acls: bool,
    pub ignore_public_acls: bool,
    pub block_public_policy: bool,
    pub restrict_public_buckets: bool,
}

impl DeclaredPublicAccessBlock {
    pub(crate) fn from_stored(block: PublicAccessBlock) -> Option<DeclaredPublicAccessBlock> {
        (block != PublicAccessBlock::default()).then_some(DeclaredPublicAccessBlock {
            block_public_acls: block.block_public_acls,
            ignore_public_acls: block.ignore_public_acls,
            block_public_policy: block.block_public_policy,
            restrict_public_buckets: block.restrict_public_buckets,
        })
    }

    pub(crate) fn stored(self) -> Option<PublicAccessBlock> {
        let block = PublicAccessBlock {
            block_public_acls: self.block_public_acls,
            ignore_public_acls: self.ignore_public_acls,
            block_public_policy: self.block_public_policy,
            restrict_public_buckets: self.restrict_public_buckets,
        };
        (block != PublicAccessBlock::default()).then_some(block)
    }
}

/// A value that is too large becomes negative, which the range checks reject.
fn signed(number: Option<u32>) -> Option<i32> {
    number.map(u32::cast_signed)
}

/// The default retention of new versions. An empty value removes it.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredRetention {
    /// `governance` or `compliance`.
    pub mode: Option<String>,
    pub days: Option<u32>,
    pub years: Option<u32>,
}

impl DeclaredRetention {
    pub(crate) fn of(stored: DefaultRetention) -> DeclaredRetention {
        let (days, years) = match stored.period {
            Period::Days(days) => (Some(days), None),
            Period::Years(years) => (None, Some(years)),
        };
        DeclaredRetention {
            mode: Some(mode_name(stored.mode).to_lowercase()),
            days,
            years,
        }
    }

    pub(crate) fn stored(&self) -> Result<Option<DefaultRetention>, String> {
        if *self == DeclaredRetention::default() {
            return Ok(None);
        }
        let mode = self
            .mode
            .as_ref()
            .and_then(|mode| parse_mode(&mode.to_uppercase()));
        let mode = mode.ok_or("the retention mode must be governance or compliance")?;
        let retention = default_retention(mode, signed(self.days), signed(self.years))
            .map_err(|error| error.to_string())?;
        Ok(Some(
            retention.ok_or("retention requires either days or years")?,
        ))
    }
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct DeclaredCorsRule {
    pub id: Option<String>,
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub headers: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub expose_headers: Vec<String>,
    pub max_age_seconds: Option<u32>,
}

impl DeclaredCorsRule {
    pub(crate) fn of(stored: CorsRule) -> DeclaredCorsRule {
        DeclaredCorsRule {
            id: stored.id,
            origins: stored.origins,
            methods: stored.methods,
            headers: stored.headers,
            expose_headers: stored.exposed,
            max_age_seconds: stored.max_age_seconds,
        }
    }

    pub(crate) fn stored(self) -> Result<CorsRule, String> {
        if self.origins.is_empty() || self.methods.is_empty() {
            return Err("a CORS rule needs at least one origin and one method".to_owned());
        }
        Ok(CorsRule {
            id: self.id,
            origins: self.origins,
            methods: self.methods,
            headers: self.headers,
            exposed: self.expose_headers,
            max_age_seconds: self.max_age_seconds,
        })
    }
}

#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct DeclaredLifecycleRule {
    pub id: Option<String>,
    pub enabled: Option<bool>,
    pub prefix: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    #[serde(deserialize_with = "values::size")]
    pub larger_than: Option<u64>,
    #[serde(deserialize_with = "values::size")]
    pub smaller_than: Option<u64>,
    pub expire_days: Option<u32>,
    #[serde(deserialize_with = "values::time")]
    pub expire_date: Option<String>,
    pub expire_delete_markers: Option<bool>,
    /// Whether `expire-days` also deletes the object's older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_all_versions: Option<bool>,
    /// Deletes all versions of a key this many days after it was deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge_deleted_days: Option<u32>,
    pub noncurrent_days: Option<u32>,
    pub keep_noncurrent: Option<u32>,
    pub abort_upload_days: Option<u32>,
}

impl DeclaredLifecycleRule {
    pub(crate) fn of(stored: BucketLifecycleRule) -> DeclaredLifecycleRule {
        let mut rule = DeclaredLifecycleRule {
            id: Some(stored.id),
            enabled: Some(stored.enabled),
            prefix: stored.filter.prefix,
            tags: stored.filter.tags.into_iter().collect(),
            larger_than: stored.filter.larger_than,
            smaller_than: stored.filter.smaller_than,
            noncurrent_days: stored
                .noncurrent
                .map(|action| action.days)
                .filter(|days| *days > 0),
            expire_all_versions: stored.all_versions,
            purge_deleted_days: stored.marker_days,
            keep_noncurrent: stored
                .noncurrent
                .map(|action| action.keep)
                .filter(|keep| *keep > 0),
            abort_upload_days: stored.abort_days,
            ..DeclaredLifecycleRule::default()
        };
        match stored.expiration {
            Some(Expiration::Days(days)) => rule.expire_days = Some(days),
            Some(Expiration::Date(ms)) => rule.expire_date = Some(dates::rfc3339(ms)),
            Some(Expiration::Marker(is_on)) => rule.expire_delete_markers = Some(is_on),
            None => {}
        }
        rule
    }

    /// `number` is the rule's position, which names it if it has no ID.
    pub(crate) fn draft(self, number: usize) -> Result<Draft, String> {
        let count = |present: &[bool]| present.iter().filter(|is_present| **is_present).count();
        let expirations = count(&[
            self.expire_days.is_some(),
            self.expire_date.is_some(),
            self.expire_delete_markers.is_some(),
        ]);
        if expirations > 1 {
            return Err("a lifecycle rule can have only one of expire-days, expire-date and expire-delete-markers".to_owned());
        }
        if self.expire_all_versions == Some(true) && self.expire_days.is_none() {
            return Err("expire-all-versions requires expire-days".to_owned());
        }
        if self.tags.contains_key("") {
            return Err("a tag key cannot be empty".to_owned());
        }
        let date = self.expire_date.as_deref().map(|text| {
            dates::parse_rfc3339(text).ok_or("expire-date must be a date such as 2030-01-31")
        });
        let conditions = self.tags.len()
            + count(&[
                self.prefix.is_some(),
                self.larger_than.is_some(),
                self.smaller_than.is_some(),
            ]);
        let mut filter = DraftFilter::default();
        let slot = if conditions > 1 {
            filter.and.get_or_insert_default()
        } else {
            &mut filter.one
        };
        *slot = Conditions {
            prefix: self.prefix,
            tags: self
                .tags
                .into_iter()
                .map(|(key, value)| (Some(key), Some(value)))
                .collect(),
            larger_than: self.larger_than.map(u64::cast_signed),
            smaller_than: self.smaller_than.map(u64::cast_signed),
        };
        let status = if self.enabled == Some(false) {
            "Disabled"
        } else {
            "Enabled"
        };
        Ok(Draft {
            id: self
                .id
                .filter(|id| !id.is_empty())
                .or_else(|| Some(format!("rule-{number}"))),
            status: status.to_owned(),
            filter: Some(filter),
            expiration: (expirations == 1).then_some(DraftExpiration {
                days: signed(self.expire_days),
                date_ms: date.transpose()?.map(u64::cast_signed),
                marker: self.expire_delete_markers,
            }),
            all_versions: self.expire_all_versions,
            marker_days: signed(self.purge_deleted_days),
            noncurrent: self
                .noncurrent_days
                .or(self.keep_noncurrent)
                .map(|_| DraftNoncurrent {
                    days: signed(self.noncurrent_days),
                    keep: signed(self.keep_noncurrent),
                }),
            abort: self.abort_upload_days.map(|_| DraftAbort {
                days: signed(self.abort_upload_days),
            }),
            ..Draft::default()
        })
    }
}
