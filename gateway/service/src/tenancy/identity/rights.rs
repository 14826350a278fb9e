//! Which users, keys and policies a caller may manage, and which permissions it may grant.
//!
//! ```text
//!   a policy may allow or deny   s3:GetObject, s3:PutObject ...        the caller must have each of them, always:
//!                                                                    an Allow without conditions for everything, and no Deny
//! ```
//! Always true: a caller cannot grant more than it has, whether through a user, a key or a policy.
//! Uncertain cases are rejected: a caller that has an action only conditionally cannot grant it at
//! all.

use minikv_base::ids::TenantId;
use minikv_model::auth::action::Action;
use minikv_model::auth::member::DirectoryUser;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::{Principal, PrincipalRole};

/// See the module documentation.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    pub principal: &'a Principal,
    /// Whether the caller may manage tenants other than its own.
    pub all_tenants: bool,
}

impl Rights<'_> {
    pub fn reaches(&self, tenant: TenantId) -> bool {
        self.all_tenants || self.principal.tenant == tenant
    }

    /// Whether the caller may attach or detach this policy. If not, returns the action that it
    /// lacks.
    pub fn covers(&self, policy: &Policy) -> Result<(), Action> {
        let mut mentioned = Action::ALL
            .iter()
            .copied()
            .filter(|action| policy.can_allow(*action) || policy.can_deny(*action));
        match mentioned.find(|action| !self.has_always(*action)) {
            Some(action) => Err(action),
            None => Ok(()),
        }
    }

    fn has_always(&self, action: Action) -> bool {
        match (self.principal.role, &self.principal.member) {
            (PrincipalRole::Root, _) => true,
            (PrincipalRole::Member, Some(member)) => has_always(member, action),
            _ => false,
        }
    }

    /// Whether the caller's key has all of its user's permissions. If so, another key for the same
    /// user grants nothing new.
    pub fn is_whole(&self) -> bool {
        let member = self.principal.member.as_ref();
        self.principal.grants_until_ms().is_none()
            && member.is_some_and(|member| {
                member.narrowed_by.is_none() && !member.profile.has_own_claims
            })
    }

    /// Whether the caller could grant any policy.
    pub(super) fn is_unrestricted(&self) -> bool {
        Action::ALL.iter().all(|action| self.has_always(*action))
    }
}

fn has_always(member: &DirectoryUser, action: Action) -> bool {
    let narrowed = member.narrowed_by.iter();
    let mut policies = member.policies.iter().map(|attached| &attached.policy);
    let mut minio_reading = narrowed.clone().filter_map(|key| member.minio_reading(key));
    if minio_reading.any(|policy| policy.can_deny(action)) {
        return false;
    }
    // In MinIO's dialect, this action may be implied by ListBucket, and is then denied with it.
    let mut all = policies.clone().chain(narrowed.clone());
    if action == Action::ListBucketVersions
        && member.has_minio_policy()
        && all.any(|policy| policy.can_deny(Action::ListBucket))
    {
        return false;
    }
    policies.clone().any(|policy| policy.always_allows(action))
        && member
            .prerequisite(action)
            .is_none_or(|other| has_always(member, other))
        && policies.all(|policy| !policy.can_deny(action))
        && narrowed
            .clone()
            .all(|policy| policy.always_allows(action) && !policy.can_deny(action))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::borrow::Cow;
    use std::sync::Arc;

    use minikv_model::auth::member::AttachedPolicy;
    use minikv_model::auth::permit::Decision;
    use minikv_model::auth::policy::{
        ConditionValues, Dialect, PolicyCaller, PolicyKind, PolicyQuery, Resource,
    };
    use proptest::prelude::*;

    use super::*;

    fn statement() -> impl Strategy<Value = String> {
        let effect = prop_oneof![4 => Just("Allow"), 1 => Just("Deny")];
        let actions = prop_oneof![
            Just(r#""Action":"*""#),
            Just(r#""Action":"s3:*""#),
            Just(r#""Action":["s3:GetObject","s3:PutObject"]"#),
            Just(r#""Action":"s3:Get*""#),
            Just(r#""Action":"minikv:ManageUsers""#),
            Just(r#""NotAction":"s3:PutObject""#),
        ];
        let resources = prop_oneof![
            4 => Just(r#""Resource":"*""#),
            2 => Just(r#""Resource":"arn:aws:s3:::*""#),
            1 => Just(r#""Resource":"arn:aws:s3:::photos/*""#),
            1 => Just(r#""NotResource":"arn:aws:s3:::photos/*""#),
        ];
        let conditions = prop_oneof![
            3 => Just(""),
            1 => Just(r#","Condition":{"IpAddress":{"aws:SourceIp":"10.0.0.0/8"}}"#),
        ];
        (effect, actions, resources, conditions).prop_map(
            |(effect, actions, resources, conditions)| {
                format!("{{\"Effect\":\"{effect}\",{actions},{resources}{conditions}}}")
            },
        )
    }

    fn policy() -> impl Strategy<Value = Arc<Policy>> {
        prop::collection::vec(statement(), 1..3).prop_map(|statements| {
            let statements = statements.join(",");
            let text = format!("{{\"Version\":\"2012-10-17\",\"Statement\":[{statements}]}}");
            Arc::new(Policy::parse(text.as_bytes(), PolicyKind::User).unwrap())
        })
    }

    fn member(policies: Vec<Arc<Policy>>, narrowed_by: Option<Arc<Policy>>) -> DirectoryUser {
        let attached = policies.into_iter().map(|policy| AttachedPolicy {
            name: "some".into(),
            policy,
        });
        DirectoryUser {
            user: "alice".into(),
            policies: attached.collect(),
            narrowed_by,
            profile: Default::default(),
            expires_ms: None,
            secret: "".into(),
            revision: 1,
        }
    }

    struct Address(&'static str);

    impl ConditionValues for Address {
        fn get(&self, key: &str) -> Option<Vec<Cow<'_, str>>> {
            (key == "aws:sourceip").then(|| vec![self.0.into()])
        }
    }

    fn may(
        member: &DirectoryUser,
        action: Action,
        resource: Resource<'_>,
        from: &'static str,
    ) -> bool {
        let question = PolicyQuery {
            who: PolicyCaller::Somebody {
                account: "000000000001",
                user: Some("alice"),
                canonical_id: "id",
            },
            action,
            resource,
            facts: &Address(from),
        };
        matches!(member.says(&question), Some(Decision::Allowed(_)))
    }

    #[test]
    fn implied_version_listing_cannot_be_granted_past_a_deny() {
        let [allow, deny] = ["Allow", "Deny"].map(|effect| {
            let text = format!(
                r#"{{"Statement":[{{"Effect":"{effect}","Action":"s3:ListBucket","Resource":"*"}}]}}"#
            );
            Arc::new(Policy::parse_user(text.as_bytes(), Dialect::Minio).unwrap())
        });
        let action = Action::ListBucketVersions;
        assert!(has_always(&member(vec![allow.clone()], None), action));
        assert!(!has_always(&member(vec![allow, deny], None), action));
    }

    proptest! {
        /// For any combination of policies, the recipient of a granted policy can do nothing that
        /// the grantor cannot.
        #[test]
        fn caller_cannot_grant_more_than_it_has(
            own in prop::collection::vec(policy(), 0..3),
            narrowed_by in prop::option::of(policy()),
            given in policy(),
        ) {
            let parent = member(own, narrowed_by);
            let principal = Principal::member("AK", TenantId(1), "id", parent.clone());
            let by = Rights { principal: &principal, all_tenants: false };
            if by.covers(&given).is_err() {
                return Ok(());
            }
            let child = member(vec![given], None);
            let resources = [
                Resource::Service,
                Resource::Bucket("photos"),
                Resource::Object { bucket: "photos", key: "a" },
                Resource::Object { bucket: "other", key: "a" },
            ];
            for action in [Action::GetObject, Action::PutObject, Action::DeleteObject, Action::ManageUsers, Action::ManageCluster] {
                for resource in resources {
                    for from in ["10.1.1.1", "8.8.8.8"] {
                        let more = may(&child, action, resource, from) && !may(&parent, action, resource, from);
                        prop_assert!(!more, "{} {resource:?} from {from}", action.name());
                    }
                }
            }
        }
    }

    /// Without this, the test above would also pass if nothing could be granted at all.
    #[test]
    fn tenant_admin_grants_only_roles_within_its_tenant() {
        use minikv_model::auth::policy::builtin;
        let policy = |name| Arc::new(builtin::find(name).unwrap().policy.clone());
        let boss = member(vec![policy("tenant-admin")], None);
        let principal = Principal::member("AK", TenantId(1), "id", boss);
        let by = Rights {
            principal: &principal,
            all_tenants: false,
        };
        for name in ["readonly", "readwrite", "writeonly", "tenant-admin"] {
            assert_eq!(by.covers(&policy(name)), Ok(()), "{name}");
        }
        for name in ["operator", "diagnostics", "admin"] {
            assert!(by.covers(&policy(name)).is_err(), "{name}");
        }
    }
}
