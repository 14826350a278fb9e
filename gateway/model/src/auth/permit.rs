//! The authorization decision: whether a caller may perform an action.
//!
//! Always true:
//! * an explicit Deny wins, and anything not allowed is denied;
//! * the decision depends only on its arguments.

use std::sync::Arc;

use minikv_base::ids::TenantId;
use minikv_base::steps;

use super::acl::{self, Granted};
pub use super::action::Action;
use super::caller::Caller;
use super::condition_values::{CallFacts, ObjectContext};
use super::member;
use super::policy::{Policy, PolicyCaller, PolicyQuery, PolicyVerdict, Resource};
use super::principal::{PrincipalRole, account_number};
use super::request_buckets::LoggedBucket;
use crate::object::acl::{Acl, Ownership};
use crate::object::public_access::PublicAccessBlock;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Access Denied")]
pub struct Denied;

/// The resource that an action applies to.
#[derive(Clone, Copy, Debug)]
pub enum AccessTarget<'a> {
    /// No existing bucket: listing all buckets, or creating one with this name.
    Service { bucket: Option<&'a str> },
    Bucket {
        name: &'a str,
        tenant: TenantId,
        /// Canonical id.
        owner: &'a str,
        rules: &'a BucketRules,
        /// The object key, if the action targets an object.
        key: Option<&'a str>,
    },
}

/// A bucket's own access settings.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct BucketRules {
    pub policy: Option<Policy>,
    /// The public access block, if any.
    pub block: Option<PublicAccessBlock>,
    /// None: ACLs were never enabled.
    pub ownership: Option<Ownership>,
    /// The bucket's ACL, if it grants anything to anyone but its owner.
    pub acl: Option<Acl>,
    /// Why the bucket's settings cannot be read. Only root then has access, to replace or delete
    /// the damaged settings.
    pub unreadable: Option<String>,
    /// Not used for authorization. It is stored here because every request loads these rules.
    pub logged: Option<Arc<LoggedBucket>>,
    /// Whether some keys may still be only at the source of `import --move`.
    pub is_moving: bool,
    /// Whether the bucket has notification rules, or has ever had a listener. Only then do its changes
    /// record the user agent, which can be several times as large as the rest of a small write.
    pub has_listeners: bool,
}

impl BucketRules {
    /// Whether ACLs have an effect.
    pub fn has_acls(&self) -> bool {
        self.ownership.is_some_and(Ownership::has_acls)
    }

    /// Whether the bucket's policy is public and `RestrictPublicBuckets` is set. If so, the policy
    /// grants nothing to other tenants.
    pub(super) fn blocks_public(&self) -> bool {
        let restricts = self
            .block
            .is_some_and(|block| block.restrict_public_buckets);
        restricts && self.policy.as_ref().is_some_and(Policy::is_public)
    }
}

/// A decision and its reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    Allowed(Reason),
    Denied(Reason),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reason {
    Root,
    /// The caller owns the bucket, or administers its tenant.
    Owner,
    /// A statement of the bucket's policy, by its number.
    BucketPolicy(usize),
    /// A statement of one of the caller's policies: name and number.
    UserPolicy(Arc<str>, usize),
    /// The ACL of the bucket or of the object.
    Acl,
    /// The policy of the caller's access key does not allow it.
    KeyPolicy,
    /// A session policy of the caller's temporary credentials does not allow it.
    SessionPolicy,
    /// The bucket's policy allows it publicly, but its public access block forbids that.
    PublicAccessBlock,
    /// The bucket's policy, or all of its settings, cannot be read.
    Unreadable,
    /// Nothing allows it.
    Nothing,
}

/// Actions that a bucket policy cannot deny to the owner and root, who must be able to undo the
/// Deny.
const POLICY_CALLS: [Action; 3] = [
    Action::GetBucketPolicy,
    Action::PutBucketPolicy,
    Action::DeleteBucketPolicy,
];

/// The actions that root may perform on a bucket whose settings cannot be read.
const REPAIR_ACTIONS: [Action; 4] = [
    Action::GetBucketPolicy,
    Action::PutBucketPolicy,
    Action::DeleteBucketPolicy,
    Action::DeleteBucket,
];

pub fn permit(
    caller: &Caller,
    action: Action,
    target: &AccessTarget<'_>,
    tags: ObjectContext<'_>,
) -> Result<(), Denied> {
    match decide(caller, action, target, tags) {
        Decision::Allowed(_) => Ok(()),
        Decision::Denied(reason) => {
            note_refusal(action, &reason);
            Err(Denied)
        }
    }
}

/// Names of the notes recorded for a denied request: the action, and the reason for the denial.
pub const REFUSED_ACTION: &str = "action";
pub const REFUSED_BECAUSE: &str = "because";

/// Records why a request was denied, for later diagnosis. The response does not include the reason.
pub fn note_refusal(action: Action, reason: &Reason) {
    steps::note(REFUSED_ACTION, || action.name().to_owned());
    steps::note(REFUSED_BECAUSE, || reason.of_refusal());
}

impl Reason {
    /// Describes the reason for a denial. The text omits the contents of the bucket's policy, which
    /// only callers with permission to read it should see.
    fn of_refusal(&self) -> String {
        let words = match self {
            Reason::UserPolicy(name, number) => {
                return format!(
                    "statement {} of the caller's policy {name} denies it",
                    number + 1
                );
            }
            Reason::BucketPolicy(_) => "a statement of the bucket's policy denies it",
            Reason::KeyPolicy => "the policy of the access key itself does not allow it",
            Reason::SessionPolicy => {
                "a session policy of the temporary credentials does not allow it"
            }
            Reason::PublicAccessBlock => {
                "the bucket's PublicAccessBlock forbids the public access that its policy allows"
            }
            Reason::Unreadable => "the settings of the bucket cannot be read",
            Reason::Root | Reason::Owner | Reason::Acl | Reason::Nothing => "no policy allows it",
        };
        words.to_owned()
    }
}

pub fn decide(
    caller: &Caller,
    action: Action,
    target: &AccessTarget<'_>,
    tags: ObjectContext<'_>,
) -> Decision {
    // Check this first: nothing below may give a session more than its own policies allow.
    if let Some(session) = &caller.session
        && !session.allows(caller, action, target, tags)
    {
        return Decision::Denied(Reason::SessionPolicy);
    }
    if let AccessTarget::Bucket { rules, .. } = target
        && rules.unreadable.is_some()
    {
        return match caller.role == PrincipalRole::Root && REPAIR_ACTIONS.contains(&action) {
            true => Decision::Allowed(Reason::Root),
            false => Decision::Denied(Reason::Unreadable),
        };
    }
    if let Some(member) = &caller.member {
        return member::decide(caller, member, action, target, tags);
    }
    let (name, tenant, owner, rules, key) = match *target {
        AccessTarget::Service { .. } if caller.role == PrincipalRole::Nobody => {
            return Decision::Denied(Reason::Nothing);
        }
        // Users from the config file have access to their buckets, but not to server
        // administration.
        AccessTarget::Service { .. }
            if caller.role != PrincipalRole::Root && !action.name().starts_with("s3:") =>
        {
            return Decision::Denied(Reason::Nothing);
        }
        AccessTarget::Service { .. } => return Decision::Allowed(Reason::Owner),
        AccessTarget::Bucket {
            name,
            tenant,
            owner,
            rules,
            key,
        } => (name, tenant, owner, rules, key),
    };
    let other = acl::other_owner(rules, tags.acl, action);
    let (owners_tenant, owner) = other.map_or((tenant, owner), |other| (other.tenant, &other.id));
    let is_home = caller.tenant == owners_tenant;
    let own = match caller.role {
        PrincipalRole::Root => Some(Reason::Root),
        PrincipalRole::TenantAdmin => is_home.then_some(Reason::Owner),
        PrincipalRole::User => (is_home && caller.is_owner(owner)).then_some(Reason::Owner),
        PrincipalRole::Member | PrincipalRole::Nobody => None,
    };
    let is_blocked = || caller.tenant != tenant && rules.blocks_public();
    let of_acl = || match acl::granted(rules, tags.acl, caller, action) {
        Granted::Nothing => Decision::Denied(Reason::Nothing),
        _ if is_blocked() => Decision::Denied(Reason::PublicAccessBlock),
        // A user from the config file represents its whole account.
        Granted::ToTenant | Granted::ToCaller => Decision::Allowed(Reason::Acl),
    };
    let Some(policy) = &rules.policy else {
        return own.map_or_else(of_acl, Decision::Allowed);
    };
    if own.is_some() && POLICY_CALLS.contains(&action) {
        return Decision::Allowed(Reason::Owner);
    }
    let (account, here) = (account_number(caller.tenant), account_number(tenant));
    let question = PolicyQuery {
        who: match caller.role {
            PrincipalRole::Nobody => PolicyCaller::Nobody,
            PrincipalRole::Root => PolicyCaller::Somebody {
                account: &account,
                user: None,
                canonical_id: caller.canonical_id(),
            },
            PrincipalRole::TenantAdmin | PrincipalRole::User | PrincipalRole::Member => {
                PolicyCaller::Somebody {
                    account: &account,
                    user: Some(&caller.access_key),
                    canonical_id: caller.canonical_id(),
                }
            }
        },
        action,
        resource: match key {
            Some(key) => Resource::Object { bucket: name, key },
            None => Resource::Bucket(name),
        },
        facts: &CallFacts {
            caller,
            account: &here,
            tags,
        },
    };
    let said = policy.says(&question);
    match (said, own) {
        (PolicyVerdict::Deny(statement), _) => Decision::Denied(Reason::BucketPolicy(statement)),
        (_, Some(reason)) => Decision::Allowed(reason),
        // The bucket owner cannot grant access to an object with a different owner.
        (PolicyVerdict::Allow(_) | PolicyVerdict::AllowAccount(_), None) if other.is_some() => {
            of_acl()
        }
        (PolicyVerdict::Allow(_) | PolicyVerdict::AllowAccount(_), None) if is_blocked() => {
            Decision::Denied(Reason::PublicAccessBlock)
        }
        (PolicyVerdict::Allow(statement) | PolicyVerdict::AllowAccount(statement), None) => {
            Decision::Allowed(Reason::BucketPolicy(statement))
        }
        (PolicyVerdict::Nothing, None) => of_acl(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::auth::policy::PolicyKind;
    use crate::auth::principal::Principal;
    use crate::object::acl::{Canned, ObjectAcl, Owner, RequestedAcl};

    const HOME: TenantId = TenantId(1);
    const ABROAD: TenantId = TenantId(2);

    fn rules(policy: &str) -> BucketRules {
        let policy = Policy::parse(policy.as_bytes(), PolicyKind::Bucket("bucket")).unwrap();
        BucketRules {
            policy: Some(policy),
            ..BucketRules::default()
        }
    }

    /// The decision for alice's bucket in the `HOME` tenant.
    fn decided(who: &Principal, action: Action, rules: &BucketRules) -> Decision {
        let target = AccessTarget::Bucket {
            name: "bucket",
            tenant: HOME,
            owner: "alice",
            rules,
            key: Some("key"),
        };
        decide(
            &Caller::alone(who.clone()),
            action,
            &target,
            ObjectContext::default(),
        )
    }

    fn may(who: &Principal, action: Action, rules: &BucketRules) -> bool {
        matches!(decided(who, action, rules), Decision::Allowed(_))
    }

    fn alice() -> Principal {
        Principal::user("ALICE", HOME, "alice")
    }

    /// Users of one tenant cannot use each other's buckets.
    #[test]
    fn without_a_policy_callers_access_only_their_own_buckets() {
        let none = BucketRules::default();
        for (who, expected) in [
            (Principal::root("k"), true),
            (Principal::tenant_admin("demo", HOME), true),
            (Principal::tenant_admin("demo", ABROAD), false),
            (alice(), true),
            (Principal::user("BOB", HOME, "bob"), false),
            (Principal::user("ALICE", ABROAD, "alice"), false),
            ((**Principal::nobody()).clone(), false),
        ] {
            assert_eq!(may(&who, Action::GetObject, &none), expected, "{who:?}");
        }
    }

    #[test]
    fn policy_allows_only_what_it_lists() {
        let public = rules(
            r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*",
            "Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/*"}]}"#,
        );
        let nobody = &**Principal::nobody();
        let bob = Principal::user("BOB", ABROAD, "bob");
        for who in [nobody, &bob] {
            assert!(may(who, Action::GetObject, &public));
            assert!(!may(who, Action::PutObject, &public));
        }
        let mut blocked = public.clone();
        blocked.block = Some(PublicAccessBlock::ALL);
        assert_eq!(
            decided(nobody, Action::GetObject, &blocked),
            Decision::Denied(Reason::PublicAccessBlock)
        );
        assert!(may(&alice(), Action::GetObject, &blocked));
    }

    /// An owner who denies access to everyone must be able to undo that.
    #[test]
    fn deny_applies_to_root_and_owner_except_for_policy_calls() {
        let shut = rules(
            r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*",
            "Action":"s3:*","Resource":["arn:aws:s3:::bucket","arn:aws:s3:::bucket/*"]}]}"#,
        );
        for who in [&Principal::root("k"), &alice()] {
            assert!(!may(who, Action::GetObject, &shut));
            assert!(!may(who, Action::DeleteBucket, &shut));
            for action in POLICY_CALLS {
                assert!(may(who, action, &shut), "{action:?}");
            }
        }
        let bob = Principal::user("BOB", HOME, "bob");
        assert!(!may(&bob, Action::PutBucketPolicy, &shut));
    }

    /// An unreadable policy might deny anything, but it must still be replaceable.
    #[test]
    fn unreadable_policy_allows_only_root_and_only_to_repair_it() {
        let damaged = BucketRules {
            unreadable: Some("broken".into()),
            ..BucketRules::default()
        };
        let root = Principal::root("k");
        for action in REPAIR_ACTIONS {
            assert!(may(&root, action, &damaged), "{action:?}");
            assert!(!may(&alice(), action, &damaged), "{action:?}");
        }
        assert!(!may(&root, Action::GetObject, &damaged));
    }

    /// Where writers own their objects, the bucket's owner can read other users' objects only with
    /// their permission.
    #[test]
    fn object_belongs_to_its_writer() {
        let public = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*",
            "Action":["s3:GetObject","s3:DeleteObject"],"Resource":"arn:aws:s3:::bucket/*"}]}"#;
        let mut rules = rules(public);
        let bob = Principal::user("BOB", ABROAD, "bob");
        let may = |who: &Principal, action, rules: &BucketRules, acl: Option<Acl>| {
            let owner = Some(Owner {
                tenant: ABROAD,
                id: "bob".into(),
            });
            let target = AccessTarget::Bucket {
                name: "bucket",
                tenant: HOME,
                owner: "alice",
                rules,
                key: Some("key"),
            };
            let kept = ObjectAcl { owner, acl };
            let said = ObjectContext {
                acl: Some(&kept),
                ..ObjectContext::default()
            };
            permit(&Caller::alone(who.clone()), action, &target, said).is_ok()
        };
        let to_owner = RequestedAcl::Canned(Canned::BucketOwnerRead).acl("bob", "alice");
        for (ownership, is_his) in [
            (Ownership::ObjectWriter, true),
            (Ownership::BucketOwnerEnforced, false),
        ] {
            rules.ownership = Some(ownership);
            for action in [
                Action::GetObject,
                Action::GetObjectAcl,
                Action::PutObjectAcl,
            ] {
                assert!(may(&bob, action, &rules, None) || !is_his, "{action:?}");
                assert_eq!(may(&alice(), action, &rules, None), !is_his, "{action:?}");
            }
            assert!(may(&alice(), Action::GetObject, &rules, to_owner.clone()));
            assert!(may(&alice(), Action::DeleteObject, &rules, None));
            assert!(may(&Principal::root("k"), Action::GetObject, &rules, None));
            let nobody = &**Principal::nobody();
            assert_eq!(may(nobody, Action::GetObject, &rules, None), !is_his);
        }
    }
}
