//! Gives a user or group access to one bucket.
//!
//! A grant is an ordinary policy of the tenant, named `bucket-LEVEL+BUCKET`, and its attachment.
//! Exports, older nodes and `policy explain` therefore need to know nothing about grants.
//!
//! Always true:
//! * the caller could create and attach that policy itself;
//! * one entry replaces one level with the other;
//! * a policy with that name but other contents is never attached, overwritten or deleted.

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, Tenant};
use minikv_config::users::is_word;
use minikv_model::auth::action::{Action, ActionScope};
use minikv_model::auth::policy::{
    Dialect, NoConditionValues, Policy, PolicyCaller, PolicyKind, PolicyQuery, PolicyVerdict,
    Resource,
};
use minikv_model::auth::principal::account_number;
use minikv_model::object::bucket_settings::AccessSettings;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::change::{
    ChangeError, Planned, covers, managed_user, may_pass_on, parse, without_duplicates,
};
use super::groups::{grantable_group, managed_members};
use super::list::Listed;
use super::minio_attachments::PolicyHolder;
use super::permissions::{PolicySource, StoredUser};
use super::rights::Rights;
use super::{Identities, PolicyText, action_grants, indexes, policy_text, rows};
use crate::tenancy::tenant::bucket_of_tenant;

// Stored grants are recognized by their contents, so these lists cannot change.
const READ: &[Action] = &[
    Action::ListBucket,
    Action::ListBucketVersions,
    Action::GetBucketLocation,
    Action::GetBucketVersioning,
    Action::GetBucketObjectLockConfiguration,
    Action::GetObject,
    Action::GetObjectVersion,
    Action::GetObjectAttributes,
    Action::GetObjectVersionAttributes,
    Action::GetObjectTagging,
    Action::GetObjectVersionTagging,
    Action::GetObjectRetention,
    Action::GetObjectLegalHold,
];
const WRITE: &[Action] = &[
    Action::PutObject,
    Action::DeleteObject,
    Action::PutObjectTagging,
    Action::PutObjectVersionTagging,
    Action::DeleteObjectTagging,
    Action::DeleteObjectVersionTagging,
    Action::ListBucketMultipartUploads,
    Action::ListMultipartUploadParts,
    Action::AbortMultipartUpload,
    // A store that replicates into the bucket reads this to detect a cycle.
    Action::GetReplicationConfiguration,
];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AccessLevel {
    ReadOnly,
    ReadWrite,
}

impl AccessLevel {
    pub const ALL: [AccessLevel; 2] = [AccessLevel::ReadOnly, AccessLevel::ReadWrite];

    pub fn name(self) -> &'static str {
        match self {
            AccessLevel::ReadOnly => "read-only",
            AccessLevel::ReadWrite => "read-write",
        }
    }

    pub fn policy_name(self, bucket: &str) -> String {
        format!("bucket-{}+{bucket}", self.name())
    }

    /// The bucket that a policy with this name grants at this level.
    pub fn granted_bucket(self, policy: &str) -> Option<&str> {
        policy.strip_prefix(&self.policy_name(""))
    }

    fn document(self, bucket: &str) -> Value {
        let writes = WRITE.iter().filter(|_| self == AccessLevel::ReadWrite);
        let actions: Vec<_> = READ
            .iter()
            .chain(writes)
            .map(|action| action.name())
            .collect();
        let resources = ["", "/*"].map(|keys| format!("arn:aws:s3:::{bucket}{keys}"));
        json!({
            "Version": "2012-10-17",
            "Statement": [
                { "Effect": "Allow", "Action": actions, "Resource": resources },
                // This shows only the buckets that the user may list.
                { "Effect": "Allow", "Action": Action::ListAllMyBuckets.name(), "Resource": "*" },
            ],
        })
    }

    fn is_stored_in(self, row: &rows::PolicyRow, bucket: &str) -> bool {
        let stored = serde_json::from_str::<Value>(&row.text);
        row.dialect == Dialect::Aws && stored.is_ok_and(|stored| stored == self.document(bucket))
    }
}

/// The grant of a user or group after a change.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BucketGrant {
    pub bucket: String,
    pub tenant: String,
    /// Null after a revocation.
    pub level: Option<AccessLevel>,
    pub changed: bool,
    /// Other policies, including inherited ones, that may allow more in this bucket than `level`.
    pub other_policies: Vec<String>,
    /// The groups from which the user inherits any of `other_policies`.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Whether the bucket's own policy may allow more than `level`. For a group, to one of its members.
    #[serde(default)]
    pub bucket_policy: bool,
}

/// A user or group whose policies the caller may change.
enum Grantee<'a> {
    User(&'a str, Box<rows::User>),
    Group(&'a str, rows::Group),
}

impl<'a> Grantee<'a> {
    fn read(
        view: &IdentityView<'_>,
        by: Rights<'_>,
        holder: PolicyHolder<'a>,
    ) -> Listed<(Tenant, Grantee<'a>)> {
        Ok(Ok(match holder {
            PolicyHolder::User(who) => {
                let (tenant, user) = settled!(managed_user(view, by, who)?);
                (tenant, Grantee::User(who.name, Box::new(user)))
            }
            PolicyHolder::Group(which) => {
                let (tenant, group) = settled!(grantable_group(view, by, which)?);
                settled!(managed_members(view, by, tenant.id, which.name)?);
                (tenant, Grantee::Group(which.name, group))
            }
        }))
    }

    fn policies(&mut self) -> &mut Vec<String> {
        match self {
            Grantee::User(_, user) => &mut user.policies,
            Grantee::Group(_, group) => &mut group.policies,
        }
    }

    fn effective_policies(
        &self,
        view: &IdentityView<'_>,
        tenant: TenantId,
    ) -> Result<Vec<(String, PolicySource)>, EngineError> {
        let mut names = match self {
            Grantee::User(name, row) => {
                StoredUser { tenant, name, row }.policy_names(view, None)?
            }
            Grantee::Group(_, group) => {
                let own = |name: &String| (name.clone(), PolicySource::User);
                group.policies.iter().map(own).collect()
            }
        };
        names.retain(|(_, source)| !source.is_disabled());
        Ok(names)
    }

    /// The name and canonical ID of the user, or of each member.
    fn users(
        &self,
        view: &IdentityView<'_>,
        tenant: TenantId,
    ) -> Result<Vec<(String, String)>, EngineError> {
        Ok(match self {
            Grantee::User(name, row) => vec![((*name).to_owned(), row.id.clone())],
            Grantee::Group(name, _) => indexes::members(view, Some(tenant), &[*name].into())?
                .into_iter()
                .map(|(_, name, row)| (name, row.id))
                .collect(),
        })
    }

    fn row(&self, tenant: TenantId) -> (Bytes, Bytes) {
        match self {
            Grantee::User(name, user) => (rows::user_key(tenant, name), rows::encode(user)),
            Grantee::Group(name, group) => (rows::group_key(tenant, name), rows::encode(group)),
        }
    }
}

enum GrantStep {
    PolicyCreated,
    Done {
        grant: BucketGrant,
        tenant: TenantId,
    },
}

struct GrantChange<'a> {
    by: Rights<'a>,
    holder: PolicyHolder<'a>,
    bucket: &'a str,
    level: Option<AccessLevel>,
    now_ms: u64,
}

impl GrantChange<'_> {
    fn plan(&self, view: &IdentityView<'_>) -> Planned<GrantStep> {
        let (tenant, mut grantee) = settled!(Grantee::read(view, self.by, self.holder)?);
        let before = grantee.policies().clone();
        for level in AccessLevel::ALL {
            let name = level.policy_name(self.bucket);
            if Some(level) == self.level {
                if let Some(create) = settled!(self.missing_policy(view, &tenant, level)?) {
                    return Ok(Ok((create, GrantStep::PolicyCreated)));
                }
                if !before.contains(&name) {
                    grantee.policies().push(name);
                }
            } else if before.contains(&name) {
                settled!(may_pass_on(view, self.by, tenant.id, &name)?);
                grantee.policies().retain(|other| *other != name);
            }
        }
        let changed = *grantee.policies() != before;
        let (key, row) = grantee.row(tenant.id);
        let change = if changed {
            IdentityChange::Put(key, row)
        } else {
            IdentityChange::Nothing
        };
        let (other_policies, groups) = self.wider_policies(view, tenant.id, &grantee)?;
        let grant = BucketGrant {
            bucket: self.bucket.to_owned(),
            other_policies,
            groups,
            bucket_policy: self.is_bucket_policy_wider(view, &tenant, &grantee)?,
            tenant: tenant.name,
            level: self.level,
            changed,
        };
        Ok(Ok((
            change,
            GrantStep::Done {
                grant,
                tenant: tenant.id,
            },
        )))
    }

    /// Checks that the level can be granted, and returns the change that creates its policy, if needed.
    fn missing_policy(
        &self,
        view: &IdentityView<'_>,
        tenant: &Tenant,
        level: AccessLevel,
    ) -> Listed<Option<IdentityChange>> {
        let (bucket, of) = (self.bucket, &tenant.name);
        let (name, text) = (
            level.policy_name(bucket),
            format!("{:#}\n", level.document(bucket)),
        );
        settled!(covers(
            self.by,
            &name,
            &settled!(parse(text.as_bytes(), Dialect::Aws))
        ));
        if bucket_of_tenant(view, tenant, bucket)?.is_none() {
            refuse!(
                NotFound,
                "tenant {of} has no bucket {bucket}; create it in that tenant, or share another tenant's bucket with a bucket policy"
            );
        }
        match policy_text(view, tenant.id, &name)? {
            None => {
                let row = rows::PolicyRow {
                    text,
                    changed_ms: self.now_ms,
                    dialect: Dialect::Aws,
                };
                Ok(Ok(Some(IdentityChange::Put(
                    rows::policy_key(tenant.id, &name),
                    rows::encode(&row),
                ))))
            }
            Some(PolicyText::Put(row)) if level.is_stored_in(&row, bucket) => Ok(Ok(None)),
            Some(_) => refuse!(
                GrantEdited: "the policy {name} was edited, so it may allow something else",
                "delete it, or use minikv policy attach"
            ),
        }
    }

    /// The main actions that the new level does not allow.
    fn withheld(&self) -> &'static [Action] {
        match self.level {
            None => &[
                Action::ListBucket,
                Action::GetObject,
                Action::PutObject,
                Action::DeleteObject,
            ],
            Some(AccessLevel::ReadOnly) => &[Action::PutObject, Action::DeleteObject],
            Some(AccessLevel::ReadWrite) => &[],
        }
    }

    /// The policies that may allow a withheld action, and the groups that they come from.
    fn wider_policies(
        &self,
        view: &IdentityView<'_>,
        tenant: TenantId,
        grantee: &Grantee<'_>,
    ) -> Result<(Vec<String>, Vec<String>), EngineError> {
        let allows = |policy: &Policy| {
            self.withheld()
                .iter()
                .any(|action| may_allow(policy, *action, self.bucket))
        };
        let (mut wider, mut groups) = (Vec::new(), Vec::new());
        for (name, source) in grantee.effective_policies(view, tenant)? {
            let is_wider = match policy_text(view, tenant, &name)? {
                Some(PolicyText::BuiltIn(builtin)) => allows(&builtin.policy),
                Some(PolicyText::Put(row)) => {
                    parse(row.text.as_bytes(), row.dialect).is_ok_and(|policy| allows(&policy))
                }
                None => false,
            };
            if is_wider {
                wider.push(name);
                if let PolicySource::Group { name, .. } = source {
                    groups.push(name);
                }
            }
        }
        Ok((without_duplicates(&wider), without_duplicates(&groups)))
    }

    fn is_bucket_policy_wider(
        &self,
        view: &IdentityView<'_>,
        tenant: &Tenant,
        grantee: &Grantee<'_>,
    ) -> Result<bool, EngineError> {
        // Settings that cannot be read deny every request.
        let policy = bucket_of_tenant(view, tenant, self.bucket)?
            .and_then(|bucket| AccessSettings::decode(&bucket.settings).ok()?.policy)
            .and_then(|text| Policy::parse(text.as_bytes(), PolicyKind::Bucket(self.bucket)).ok());
        let Some(policy) = policy else {
            return Ok(false);
        };
        let account = &account_number(tenant.id);
        Ok(grantee
            .users(view, tenant.id)?
            .iter()
            .any(|(name, canonical_id)| {
                let who = PolicyCaller::Somebody {
                    account,
                    user: Some(name),
                    canonical_id,
                };
                self.withheld()
                    .iter()
                    .any(|action| policy.can_allow_caller(&query(who, *action, self.bucket)))
            }))
    }
}

/// A request for the whole bucket.
fn query<'a>(who: PolicyCaller<'a>, action: Action, bucket: &'a str) -> PolicyQuery<'a> {
    PolicyQuery {
        who,
        action,
        resource: match action.scope() {
            ActionScope::Object => Resource::Object { bucket, key: "*" },
            _ => Resource::Bucket(bucket),
        },
        facts: &NoConditionValues,
    }
}

/// An estimate for a warning: the policy allows the action on the whole bucket, or names keys in it.
fn may_allow(policy: &Policy, action: Action, bucket: &str) -> bool {
    let query = query(PolicyCaller::Nobody, action, bucket);
    matches!(policy.says(&query), PolicyVerdict::Allow(_))
        || (policy.can_allow(action) && policy.text().contains(&format!(":::{bucket}/")))
}

/// Whether `bucket grant` or `policy allow` created this policy, and it has not been edited.
pub(super) fn is_generated(name: &str, row: &rows::PolicyRow) -> bool {
    let is_grant = |level: AccessLevel| {
        level
            .granted_bucket(name)
            .is_some_and(|bucket| level.is_stored_in(row, bucket))
    };
    AccessLevel::ALL.into_iter().any(is_grant) || action_grants::is_generated(name, &row.text)
}

/// Deletes a generated policy that nothing uses.
pub(super) fn delete_if_unused(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Planned<()> {
    let is_unused = rows::policy(view, tenant, name)?.is_some_and(|row| is_generated(name, &row))
        && indexes::policy_holder(view, Some(tenant), name)?.is_none()
        // A provider's claims can name any policy.
        && rows::providers(view)?.iter().all(|(_, row)| row.tenant != tenant.0);
    let change = if is_unused {
        IdentityChange::Delete(rows::policy_key(tenant, name))
    } else {
        IdentityChange::Nothing
    };
    Ok(Ok((change, ())))
}

/// Grants a level, or revokes the grant. Succeeds if there is nothing to change.
pub async fn set_bucket_grant(
    identities: &Identities,
    by: Rights<'_>,
    holder: PolicyHolder<'_>,
    bucket: &str,
    level: Option<AccessLevel>,
) -> Result<BucketGrant, ChangeError> {
    if !is_word(bucket) {
        return Err(ChangeError::NotFound(
            "specify one bucket, without wildcards or a slash".to_owned(),
        ));
    }
    let change = GrantChange {
        by,
        holder,
        bucket,
        level,
        now_ms: identities.kv.now_ms(),
    };
    loop {
        let step = identities.change(&|view| change.plan(view)).await?;
        if let GrantStep::Done { grant, tenant } = step {
            for level in AccessLevel::ALL
                .into_iter()
                .filter(|other| Some(*other) != level)
            {
                let name = level.policy_name(bucket);
                let plan = |view: &IdentityView<'_>| -> Planned<()> {
                    match may_pass_on(view, by, tenant, &name)? {
                        Ok(()) => delete_if_unused(view, tenant, &name),
                        Err(_) => Ok(Ok((IdentityChange::Nothing, ()))),
                    }
                };
                identities.change(&plan).await?;
            }
            return Ok(grant);
        }
    }
}
