//! A directory user, its access key and their permissions, as they were when the request's key was
//! read.
//!
//! ```text
//!                            in its own tenant                        in another one
//!   Deny of any policy       no                                       no
//!   Allow                    of the user's or of the bucket's         of the user's and of the bucket's
//!   an ACL (`acl`)           counts as an Allow of the bucket's policy
//!   the key has a policy     it must allow it, too                    it must allow it, too
//! ```
//! Always true: these values are immutable. When users, keys or policies change, requests get a new
//! `DirectoryUser` (`tenancy::identity`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::acl::{self, Granted};
use super::action::Action;
use super::caller::Caller;
use super::condition_values::{CallFacts, ObjectContext};
use super::permit::{AccessTarget, Decision, Reason};
use super::policy::{Evaluation, Policy, PolicyCaller, PolicyQuery, PolicyVerdict, Resource};
use super::principal::account_number;

/// See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct DirectoryUser {
    /// The user's name, unique in its tenant.
    pub user: Arc<str>,
    /// The user's permissions.
    pub policies: Vec<AttachedPolicy>,
    /// The key's own policy, if it restricts the user's permissions.
    pub narrowed_by: Option<Arc<Policy>>,
    /// When the key expires, in ms since 1970.
    pub expires_ms: Option<u64>,
    /// Identifies the key's secret. It changes on rotation.
    pub secret: Arc<str>,
    /// The identity revision at which this was read.
    pub revision: u64,
    pub profile: UserProfile,
}

/// What a user's groups and identity provider add to it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct UserProfile {
    /// Values of condition keys such as `jwt:sub`, by the key in lowercase.
    pub attributes: BTreeMap<String, Vec<String>>,
    /// The source, such as `the group staff`, of each policy that is not attached to the user itself.
    pub inherited: BTreeMap<String, String>,
    /// The name that the identity provider reports. It is not unique.
    pub display_name: Option<String>,
    /// Whether the user may manage its own access keys.
    pub self_service_keys: bool,
    /// Whether the key is a session that began with a sign-in through an identity provider.
    pub is_sign_in: bool,
    /// Whether the key has its own claims, which may grant less than the user's.
    pub has_own_claims: bool,
    /// Whether the key is a login as MinIO has them, or its user's provider was set up for MinIO.
    pub is_from_minio: bool,
}

/// A policy under the name with which it was attached.
#[derive(Clone, PartialEq, Debug)]
pub struct AttachedPolicy {
    pub name: Arc<str>,
    pub policy: Arc<Policy>,
}

impl DirectoryUser {
    /// The combined decision of the user's policies and the key's policy.
    pub fn says(&self, question: &PolicyQuery<'_>) -> Option<Decision> {
        let allows = |decision: &Option<Decision>| matches!(decision, Some(Decision::Allowed(_)));
        let decision = self.combine(Evaluation::new(question));
        // In MinIO's dialect, ListBucket includes versions, but not where ListBucket is denied.
        if question.action == Action::ListBucketVersions
            && allows(&decision)
            && !allows(&self.combine(Evaluation::literal(question)))
        {
            let listing = PolicyQuery {
                action: Action::ListBucket,
                ..*question
            };
            return self.combine(Evaluation::new(&listing));
        }
        if let Some(action) = self.prerequisite(question.action)
            && allows(&decision)
        {
            let read = PolicyQuery {
                action,
                ..*question
            };
            let of_read = self.combine(Evaluation::new(&read));
            if !allows(&of_read) {
                return of_read;
            }
        }
        decision
    }

    /// Why `caller` may not read what the master key `key` encrypts. Only a policy that an earlier
    /// release stored can deny that.
    pub fn decrypt_denial(&self, caller: &Caller, key: &str) -> Option<Reason> {
        let account = account_number(caller.tenant);
        let question = PolicyQuery {
            who: PolicyCaller::Somebody {
                account: &account,
                user: Some(&self.user),
                canonical_id: caller.canonical_id(),
            },
            action: Action::GetObject,
            resource: Resource::Service,
            facts: &CallFacts {
                caller,
                account: &account,
                tags: ObjectContext::default(),
            },
        };
        let denial = |policy: &Policy| policy.decrypt_denial(key, &question);
        if self.narrowed_by.as_deref().and_then(denial).is_some() {
            return Some(Reason::KeyPolicy);
        }
        let mut policies = self.policies.iter();
        policies.find_map(|one| Some(Reason::UserPolicy(one.name.clone(), denial(&one.policy)?)))
    }

    /// Whether the key or any of the user's policies has MinIO's dialect.
    pub fn has_minio_policy(&self) -> bool {
        let attached = self.policies.iter().map(|attached| &attached.policy);
        attached
            .chain(&self.narrowed_by)
            .any(|policy| !policy.dialect().is_aws())
    }

    /// MinIO's reading of a key's or session's policy, if the user relies on MinIO's rules. What it
    /// denies is denied too: in MinIO, a Deny of `s3:PutBucketPolicy` is enough to prevent publishing.
    pub fn minio_reading<'a>(&self, restriction: &'a Policy) -> Option<&'a Policy> {
        (self.profile.is_from_minio || self.has_minio_policy())
            .then(|| restriction.minio_reading())?
    }

    /// The action that this user also needs. MinIO shows attributes only to readers of the object.
    pub fn prerequisite(&self, action: Action) -> Option<Action> {
        let read = match action {
            Action::GetObjectAttributes => Action::GetObject,
            Action::GetObjectVersionAttributes => Action::GetObjectVersion,
            _ => return None,
        };
        self.has_minio_policy().then_some(read)
    }

    fn combine(&self, mut evaluation: Evaluation<'_>) -> Option<Decision> {
        if let Some(policy) = &self.narrowed_by
            && !evaluation.passes(policy, self.minio_reading(policy))
        {
            return Some(Decision::Denied(Reason::KeyPolicy));
        }
        let mut allowed = None;
        for AttachedPolicy { name, policy } in &self.policies {
            let reason = |statement| Reason::UserPolicy(name.clone(), statement);
            match evaluation.of(policy) {
                PolicyVerdict::Deny(statement) => return Some(Decision::Denied(reason(statement))),
                PolicyVerdict::Allow(statement) if allowed.is_none() => {
                    allowed = Some(Decision::Allowed(reason(statement)));
                }
                _ => {}
            }
        }
        allowed
    }
}

pub(super) fn decide(
    caller: &Caller,
    member: &DirectoryUser,
    action: Action,
    target: &AccessTarget<'_>,
    tags: ObjectContext<'_>,
) -> Decision {
    let (tenant, resource, rules) = match *target {
        AccessTarget::Service { bucket } => {
            let resource = bucket.map_or(Resource::Service, Resource::Bucket);
            (caller.tenant, resource, None)
        }
        AccessTarget::Bucket {
            name,
            tenant,
            rules,
            key,
            ..
        } => {
            let object = |key| Resource::Object { bucket: name, key };
            (
                tenant,
                key.map_or(Resource::Bucket(name), object),
                Some(rules),
            )
        }
    };
    let account = account_number(caller.tenant);
    let other_account = (tenant != caller.tenant).then(|| account_number(tenant));
    let question = PolicyQuery {
        who: PolicyCaller::Somebody {
            account: &account,
            user: Some(&member.user),
            canonical_id: caller.canonical_id(),
        },
        action,
        resource,
        facts: &CallFacts {
            caller,
            account: other_account.as_ref().unwrap_or(&account),
            tags,
        },
    };
    let of_user = member.says(&question);
    if let Some(denied @ Decision::Denied(_)) = of_user {
        return denied;
    }
    let of_bucket = rules.and_then(|rules| rules.policy.as_ref());
    let said = of_bucket.map_or(PolicyVerdict::Nothing, |policy| policy.says(&question));
    let other = rules.and_then(|rules| acl::other_owner(rules, tags.acl, action));
    let is_home = caller.tenant == other.map_or(tenant, |other| other.tenant);
    let said = match said {
        // The bucket owner cannot grant access to an object with a different owner.
        PolicyVerdict::Allow(_) | PolicyVerdict::AllowAccount(_) if other.is_some() => {
            PolicyVerdict::Nothing
        }
        said => said,
    };
    let granted = rules.map_or(Granted::Nothing, |rules| {
        acl::granted(rules, tags.acl, caller, action)
    });
    let is_blocked = rules.is_some_and(|rules| rules.blocks_public()) && caller.tenant != tenant;
    match (said, of_user) {
        (PolicyVerdict::Deny(statement), _) => Decision::Denied(Reason::BucketPolicy(statement)),
        (_, Some(allowed)) if is_home => allowed,
        (PolicyVerdict::Allow(statement), None) if is_home => {
            Decision::Allowed(Reason::BucketPolicy(statement))
        }
        (_, None) if is_home && granted == Granted::ToCaller => Decision::Allowed(Reason::Acl),
        (PolicyVerdict::Nothing, _) if granted == Granted::Nothing => {
            Decision::Denied(Reason::Nothing)
        }
        (_, Some(_)) if is_blocked => Decision::Denied(Reason::PublicAccessBlock),
        (_, Some(allowed)) => allowed,
        (_, None) => Decision::Denied(Reason::Nothing),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::TenantId;

    use super::*;
    use crate::auth::permit::{BucketRules, permit};
    use crate::auth::policy::{Dialect, PolicyKind, builtin};
    use crate::auth::principal::{Principal, owner_id};
    use crate::auth::session::Session;
    use crate::object::acl::{Acl, Grant, Grantee, Ownership, Permission};

    const HOME: TenantId = TenantId(1);
    const ABROAD: TenantId = TenantId(2);

    fn user(policies: &[&str], narrowed_by: Option<&str>) -> Principal {
        let policy = |name: &str| Arc::new(builtin::find(name).unwrap().policy.clone());
        let attached = policies.iter().map(|name| AttachedPolicy {
            name: (*name).into(),
            policy: policy(name),
        });
        let member = DirectoryUser {
            user: "alice".into(),
            policies: attached.collect(),
            profile: UserProfile::default(),
            narrowed_by: narrowed_by.map(policy),
            expires_ms: None,
            secret: "".into(),
            revision: 1,
        };
        Principal::member("AK", HOME, "id-of-alice", member)
    }

    fn may(who: &Principal, action: Action, tenant: TenantId, rules: &BucketRules) -> bool {
        let target = AccessTarget::Bucket {
            name: "bucket",
            tenant,
            owner: "bob",
            rules,
            key: Some("key"),
        };
        let caller = Caller::alone(who.clone());
        permit(&caller, action, &target, ObjectContext::default()).is_ok()
    }

    fn rules(effect: &str) -> BucketRules {
        let text = format!(
            "{{\"Version\":\"2012-10-17\",\"Statement\":{{\"Effect\":\"{effect}\",\"Principal\":{{\"AWS\":\
             \"arn:aws:iam::000000000001:user/alice\"}},\"Action\":\"s3:GetObject\",\"Resource\":\"arn:aws:s3:::bucket/*\"}}}}"
        );
        BucketRules {
            policy: Some(Policy::parse(text.as_bytes(), PolicyKind::Bucket("bucket")).unwrap()),
            ..BucketRules::default()
        }
    }

    /// The table at the head of this file.
    #[test]
    fn user_and_bucket_decide_together() {
        use Action::{GetObject, PutObject};
        let (none, allow, deny) = (BucketRules::default(), rules("Allow"), rules("Deny"));
        let (nothing, reader) = (user(&[], None), user(&["readonly"], None));
        assert!(may(&reader, GetObject, HOME, &none));
        assert!(!may(&reader, PutObject, HOME, &none));
        assert!(!may(&reader, GetObject, HOME, &deny));
        assert!(!may(&nothing, GetObject, HOME, &none));
        assert!(may(&nothing, GetObject, HOME, &allow));
        assert!(!may(&reader, GetObject, ABROAD, &none));
        assert!(!may(&nothing, GetObject, ABROAD, &allow));
        assert!(may(&reader, GetObject, ABROAD, &allow));
        assert!(!may(&reader, PutObject, ABROAD, &allow));
    }

    #[test]
    fn deny_in_minios_dialect_cannot_be_bypassed_with_versions() {
        use Action::{DeleteObjectVersion, ListBucketVersions};
        for (allowed, denied, action, expected) in [
            (
                "s3:ListBucket",
                r#""Action":"s3:PutObject""#,
                ListBucketVersions,
                true,
            ),
            (
                "s3:ListBucket",
                r#""Action":"s3:ListBucket""#,
                ListBucketVersions,
                false,
            ),
            (
                "s3:*",
                r#""Action":"s3:ListBucket""#,
                ListBucketVersions,
                true,
            ),
            (
                "s3:*",
                r#""NotAction":"s3:DeleteObject""#,
                DeleteObjectVersion,
                false,
            ),
        ] {
            let text = format!(
                r#"{{"Statement":[{{"Effect":"Allow","Action":"{allowed}","Resource":"*"}},{{"Effect":"Deny",{denied},"Resource":"*"}}]}}"#
            );
            let mut who = user(&["readonly"], None);
            Arc::make_mut(who.member.as_mut().unwrap()).policies[0].policy =
                Arc::new(Policy::parse_user(text.as_bytes(), Dialect::Minio).unwrap());
            assert_eq!(
                may(&who, action, HOME, &BucketRules::default()),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn session_of_a_minio_user_is_denied_what_minio_would_deny() {
        use Action::{DeleteObjectVersion, GetObject, PutBucketAcl, PutObjectAcl};
        let text = br#"{"Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"},
            {"Effect":"Deny","Action":["s3:PutBucketPolicy","s3:DeleteObject"],"Resource":"arn:aws:s3:::bucket/*"}]}"#;
        let session = Arc::new(Session {
            access_key: "ASIA1".into(),
            issued: 0,
            expires: 1,
            role: None,
            policies: vec![Policy::parse(text, PolicyKind::User).unwrap()],
            of_console: false,
        });
        for (dialect, is_from_minio, is_allowed) in [
            (Dialect::Aws, false, true),
            (Dialect::Aws, true, false),
            (Dialect::Minio, false, false),
        ] {
            let mut who = user(&["readwrite"], None);
            let member = Arc::make_mut(who.member.as_mut().unwrap());
            let policy = &mut member.policies[0].policy;
            *policy = Arc::new(Policy::parse_user(policy.text().as_bytes(), dialect).unwrap());
            member.profile.is_from_minio = is_from_minio;
            let (who, rules) = (who.in_session(session.clone()), BucketRules::default());
            assert!(may(&who, GetObject, HOME, &rules));
            for action in [PutObjectAcl, PutBucketAcl, DeleteObjectVersion] {
                assert_eq!(
                    may(&who, action, HOME, &rules),
                    is_allowed,
                    "{dialect} {action:?}"
                );
            }
        }
    }

    /// Even a bucket policy cannot give a key more than its own policy allows.
    #[test]
    fn key_is_limited_by_its_own_policy() {
        let writer = user(&["readwrite"], Some("writeonly"));
        assert!(may(
            &writer,
            Action::PutObject,
            HOME,
            &BucketRules::default()
        ));
        assert!(!may(
            &writer,
            Action::GetObject,
            HOME,
            &BucketRules::default()
        ));
        assert!(!may(&writer, Action::GetObject, HOME, &rules("Allow")));
    }

    /// As in AWS, an ACL grants access on the bucket's side, and the caller's own tenant must also
    /// allow it.
    #[test]
    fn acl_counts_as_an_allow_from_the_bucket_owner() {
        use Action::{GetObject, ListBucket, PutObject};
        let acl = |grantee| {
            let grant = Grant {
                grantee,
                permission: Permission::Read,
            };
            BucketRules {
                ownership: Some(Ownership::ObjectWriter),
                acl: Some(Acl::new(vec![grant]).unwrap()),
                ..BucketRules::default()
            }
        };
        let (nothing, reader) = (user(&[], None), user(&["readonly"], None));
        for grantee in [
            Grantee::AllUsers,
            Grantee::Id("id-of-alice".into()),
            Grantee::Id(owner_id(HOME)),
        ] {
            let is_tenant = grantee == Grantee::Id(owner_id(HOME));
            let rules = acl(grantee);
            assert!(may(&reader, ListBucket, ABROAD, &rules));
            assert!(!may(&nothing, ListBucket, ABROAD, &rules));
            assert_eq!(may(&nothing, ListBucket, HOME, &rules), !is_tenant);
            assert!(!may(&reader, PutObject, ABROAD, &rules));
            assert!(
                !may(&reader, GetObject, ABROAD, &rules),
                "the object has an ACL of its own"
            );
        }
        let writer = user(&["readwrite"], Some("writeonly"));
        assert!(!may(&writer, ListBucket, ABROAD, &acl(Grantee::AllUsers)));
    }
}
