//! ACL evaluation: which actions a permission covers, and which callers a grant applies to.
//!
//! | permission | of a bucket | of an object |
//! |---|---|---|
//! | READ | ListBucket, ListBucketVersions, ListBucketMultipartUploads | GetObject, GetObjectVersion |
//! | WRITE | PutObject | |
//! | READ_ACP | GetBucketAcl | GetObjectAcl, GetObjectVersionAcl |
//! | WRITE_ACP | PutBucketAcl | PutObjectAcl, PutObjectVersionAcl |
//!
//! FULL_CONTROL is all of them.
//!
//! Always true: an ACL can only allow. A Deny in any policy wins (`permit`), and a key never gets
//! more than its own policy allows (`member`).

use super::action::Action;
use super::permit::BucketRules;
use super::principal::{DEFAULT_TENANT, Principal, PrincipalRole, owner_id};
use crate::object::acl::{Acl, Grantee, ObjectAcl, Owner, Permission};

/// Which ACL governs an action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AclKind {
    Bucket,
    Object,
}

/// The permission that allows an action. `None`: no ACL allows it.
fn needed(action: Action) -> Option<(AclKind, Permission)> {
    Some(match action {
        Action::ListBucket | Action::ListBucketVersions | Action::ListBucketMultipartUploads => {
            (AclKind::Bucket, Permission::Read)
        }
        Action::PutObject => (AclKind::Bucket, Permission::Write),
        Action::GetBucketAcl => (AclKind::Bucket, Permission::ReadAcp),
        Action::PutBucketAcl => (AclKind::Bucket, Permission::WriteAcp),
        Action::GetObject | Action::GetObjectVersion => (AclKind::Object, Permission::Read),
        Action::GetObjectAcl | Action::GetObjectVersionAcl => {
            (AclKind::Object, Permission::ReadAcp)
        }
        Action::PutObjectAcl | Action::PutObjectVersionAcl => {
            (AclKind::Object, Permission::WriteAcp)
        }
        _ => return None,
    })
}

/// Whether the object's owner and ACL govern this action, so that the object must be looked up
/// first. The bucket's owner governs all other actions.
pub fn asks_object(action: Action) -> bool {
    matches!(needed(action), Some((AclKind::Object, _)))
        || matches!(
            action,
            Action::GetObjectAttributes | Action::GetObjectVersionAttributes
        )
}

/// The object's owner, if that owner governs this action and is not the bucket's owner.
pub(crate) fn other_owner<'a>(
    rules: &BucketRules,
    object: Option<&'a ObjectAcl>,
    action: Action,
) -> Option<&'a Owner> {
    let owner = object?.owner.as_ref()?;
    (rules.has_acls() && asks_object(action)).then_some(owner)
}

/// The recipient of a grant, ordered from weakest to strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Granted {
    Nothing,
    /// To the caller's tenant, which delegates it through policies.
    ToTenant,
    /// To the caller, or to the public.
    ToCaller,
}

/// The access that the bucket's and the target object's ACLs grant to a caller.
pub fn granted(
    rules: &BucketRules,
    object: Option<&ObjectAcl>,
    who: &Principal,
    action: Action,
) -> Granted {
    if !rules.has_acls() {
        return Granted::Nothing;
    }
    let Some((of, needed)) = needed(action) else {
        return Granted::Nothing;
    };
    let acl = match of {
        AclKind::Bucket => rules.acl.as_ref(),
        AclKind::Object => object.and_then(|object| object.acl.as_ref()),
    };
    let ignores_public = rules.block.is_some_and(|block| block.ignore_public_acls);
    acl.map_or(Granted::Nothing, |acl| {
        of_acl(acl, who, needed, ignores_public)
    })
}

fn of_acl(acl: &Acl, who: &Principal, needed: Permission, ignores_public: bool) -> Granted {
    let has_key = who.role != PrincipalRole::Nobody;
    let to = |grantee: &Grantee| match grantee {
        Grantee::AllUsers if !ignores_public => Granted::ToCaller,
        Grantee::AuthenticatedUsers if !ignores_public && has_key => Granted::ToCaller,
        Grantee::Id(id) if has_key && who.is_owner(id) => Granted::ToCaller,
        // Root has the ID of the default tenant. Its grants do not extend to that tenant's other
        // users.
        Grantee::Id(_) if who.role == PrincipalRole::User && who.tenant == DEFAULT_TENANT => {
            Granted::Nothing
        }
        Grantee::Id(id) if has_key && *id == owner_id(who.tenant) => Granted::ToTenant,
        _ => Granted::Nothing,
    };
    let fits = |permission| permission == needed || permission == Permission::FullControl;
    let grants = acl.iter().filter(|grant| fits(grant.permission));
    let all = grants.map(|grant| to(&grant.grantee));
    all.max().unwrap_or(Granted::Nothing)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::TenantId;

    use super::*;
    use crate::object::acl::{Canned, Grant, Ownership, RequestedAcl};
    use crate::object::public_access::PublicAccessBlock;

    fn rules(ownership: Ownership, acl: Option<Acl>) -> BucketRules {
        BucketRules {
            ownership: Some(ownership),
            acl,
            ..BucketRules::default()
        }
    }

    fn grant(grantee: Grantee, permission: Permission) -> Acl {
        let grant = Grant {
            grantee,
            permission,
        };
        Acl::new(vec![grant]).unwrap()
    }

    fn id(id: &str) -> Grantee {
        Grantee::Id(id.to_owned())
    }

    /// The table at the head of this file.
    #[test]
    fn permission_allows_its_actions_and_no_others() {
        use Action::*;
        let bob = Principal::user("BOB", TenantId(2), "bob");
        let allowed = |permission| {
            let acl = grant(id("bob"), permission);
            let object = ObjectAcl {
                acl: Some(acl.clone()),
                ..ObjectAcl::default()
            };
            let (on_bucket, on_object) = (
                rules(Ownership::ObjectWriter, Some(acl)),
                rules(Ownership::ObjectWriter, None),
            );
            let may = |rules: &BucketRules, object, action: &Action| {
                granted(rules, object, &bob, *action) == Granted::ToCaller
            };
            let all = Action::ALL.iter().copied();
            let all = all.filter(|action| {
                may(&on_bucket, None, action) || may(&on_object, Some(&object), action)
            });
            all.collect::<Vec<_>>()
        };
        let read = [
            ListBucket,
            ListBucketVersions,
            ListBucketMultipartUploads,
            GetObject,
            GetObjectVersion,
        ];
        assert_eq!(allowed(Permission::Read), read);
        assert_eq!(allowed(Permission::Write), [PutObject]);
        let read_acp = [GetBucketAcl, GetObjectAcl, GetObjectVersionAcl];
        assert_eq!(allowed(Permission::ReadAcp), read_acp);
        let write_acp = [PutBucketAcl, PutObjectAcl, PutObjectVersionAcl];
        assert_eq!(allowed(Permission::WriteAcp), write_acp);
        assert_eq!(allowed(Permission::FullControl).len(), 5 + 1 + 3 + 3);
    }

    #[test]
    fn grant_applies_only_to_its_grantee() {
        let nobody = &**Principal::nobody();
        let (bob, eve) = (
            Principal::user("BOB", TenantId(2), "bob"),
            Principal::user("EVE", TenantId(3), "eve"),
        );
        let to = |grantee, who| {
            let rules = rules(
                Ownership::BucketOwnerPreferred,
                Some(grant(grantee, Permission::Read)),
            );
            granted(&rules, None, who, Action::ListBucket)
        };
        use Granted::*;
        for (grantee, expected) in [
            (Grantee::AllUsers, [ToCaller; 3]),
            (Grantee::AuthenticatedUsers, [Nothing, ToCaller, ToCaller]),
            (id("bob"), [Nothing, ToCaller, Nothing]),
            (id(&owner_id(TenantId(2))), [Nothing, ToTenant, Nothing]),
            (id("anonymous"), [Nothing; 3]),
            (id(&owner_id(TenantId(0))), [Nothing; 3]),
            (Grantee::LogDelivery, [Nothing; 3]),
        ] {
            let found = [nobody, &bob, &eve].map(|who| to(grantee.clone(), who));
            assert_eq!(found, expected, "{grantee:?}");
        }
    }

    /// Every ACL has a grant for its owner, and root's id is that of the default tenant.
    #[test]
    fn grants_to_root_do_not_apply_to_users_of_the_default_tenant() {
        let own = grant(id(&owner_id(DEFAULT_TENANT)), Permission::FullControl);
        let rules = rules(Ownership::ObjectWriter, Some(own));
        let bob = Principal::user("BOB", DEFAULT_TENANT, "bob");
        let granted = |who| granted(&rules, None, who, Action::PutObject);
        assert_eq!(granted(&bob), Granted::Nothing);
        assert_eq!(granted(&Principal::root("ROOT")), Granted::ToCaller);
    }

    /// ACLs are disabled on new buckets, and can be disabled again later.
    #[test]
    fn disabled_or_blocked_acls_grant_nothing() {
        let public = RequestedAcl::Canned(Canned::PublicRead).acl("owner", "owner");
        let mut rules = rules(Ownership::ObjectWriter, public);
        let nobody = &**Principal::nobody();
        let may = |rules: &BucketRules| granted(rules, None, nobody, Action::ListBucket);
        assert_eq!(may(&rules), Granted::ToCaller);
        rules.block = Some(PublicAccessBlock {
            ignore_public_acls: true,
            ..PublicAccessBlock::default()
        });
        assert_eq!(may(&rules), Granted::Nothing);
        rules.block = None;
        for disabled in [None, Some(Ownership::BucketOwnerEnforced)] {
            rules.ownership = disabled;
            assert_eq!(may(&rules), Granted::Nothing);
        }
    }
}
