//! The ACL in a request: a canned ACL or explicit grants.

use super::{Acl, Grant, Grantee, Permission};

/// S3's canned ACLs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Canned {
    Private,
    PublicRead,
    PublicReadWrite,
    AuthenticatedRead,
    BucketOwnerRead,
    BucketOwnerFullControl,
    /// Only for buckets.
    LogDeliveryWrite,
}

impl Canned {
    const ALL: [(Canned, &'static str); 7] = [
        (Canned::Private, "private"),
        (Canned::PublicRead, "public-read"),
        (Canned::PublicReadWrite, "public-read-write"),
        (Canned::AuthenticatedRead, "authenticated-read"),
        (Canned::BucketOwnerRead, "bucket-owner-read"),
        (Canned::BucketOwnerFullControl, "bucket-owner-full-control"),
        (Canned::LogDeliveryWrite, "log-delivery-write"),
    ];

    pub fn by_name(name: &str) -> Option<Canned> {
        let found = Self::ALL.into_iter().find(|(_, known)| *known == name);
        found.map(|(canned, _)| canned)
    }

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// `owner` is the owner of the resource that gets the ACL.
    fn grants(self, owner: &str, bucket_owner: &str) -> Acl {
        let mut acl = Acl::private(owner);
        let mut grant = |grantee, permission| {
            acl.0.push(Grant {
                grantee,
                permission,
            });
        };
        match self {
            Canned::Private => {}
            Canned::PublicRead => grant(Grantee::AllUsers, Permission::Read),
            Canned::PublicReadWrite => {
                grant(Grantee::AllUsers, Permission::Read);
                grant(Grantee::AllUsers, Permission::Write);
            }
            Canned::AuthenticatedRead => grant(Grantee::AuthenticatedUsers, Permission::Read),
            Canned::BucketOwnerRead | Canned::BucketOwnerFullControl if owner == bucket_owner => {}
            Canned::BucketOwnerRead => grant(Grantee::Id(bucket_owner.into()), Permission::Read),
            Canned::BucketOwnerFullControl => {
                grant(Grantee::Id(bucket_owner.into()), Permission::FullControl);
            }
            Canned::LogDeliveryWrite => {
                grant(Grantee::LogDelivery, Permission::Write);
                grant(Grantee::LogDelivery, Permission::ReadAcp);
            }
        }
        acl
    }
}

/// The ACL that a request specifies.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum RequestedAcl {
    #[default]
    Nothing,
    Canned(Canned),
    Grants {
        acl: Acl,
        /// The owner that a document names.
        owner: Option<String>,
        /// Where the grants were specified, for error messages.
        place: &'static str,
    },
}

impl RequestedAcl {
    /// Resolves the request to an ACL. `None` means the default ACL.
    pub fn acl(&self, owner: &str, bucket_owner: &str) -> Option<Acl> {
        let acl = match self {
            RequestedAcl::Nothing => return None,
            RequestedAcl::Canned(canned) => canned.grants(owner, bucket_owner),
            RequestedAcl::Grants { acl, .. } => acl.clone(),
        };
        Some(acl).filter(|acl| *acl != Acl::private(owner))
    }

    /// Whether it grants access to anyone other than the object and bucket owners.
    pub fn opens(&self) -> bool {
        match self {
            RequestedAcl::Nothing => false,
            RequestedAcl::Canned(canned) => !matches!(
                canned,
                Canned::Private | Canned::BucketOwnerRead | Canned::BucketOwnerFullControl
            ),
            RequestedAcl::Grants { .. } => true,
        }
    }

    /// Whether it grants public access.
    pub fn is_public(&self) -> bool {
        self.acl("", "").is_some_and(|acl| acl.is_public())
    }

    /// Whether it is a document that names a different owner.
    pub fn names_other_owner(&self, owner: &str) -> bool {
        matches!(self, RequestedAcl::Grants { owner: Some(said), .. } if said != owner)
    }

    /// Describes the part of the request that needs ACLs to be enabled. Returns `None` if the
    /// request is already satisfied without an ACL, and for `public-read`, which a policy can
    /// satisfy instead (checked elsewhere).
    pub fn needs_acls(&self, owner: &str) -> Option<String> {
        match self {
            RequestedAcl::Nothing
            | RequestedAcl::Canned(
                Canned::Private | Canned::BucketOwnerFullControl | Canned::PublicRead,
            ) => None,
            RequestedAcl::Canned(canned) => Some(format!("x-amz-acl: {}", canned.name())),
            RequestedAcl::Grants {
                acl,
                owner: said,
                place,
            } => {
                let is_owned = said.as_deref().is_none_or(|said| said == owner);
                let is_private = is_owned && *acl == Acl::private(owner);
                (!is_private).then(|| (*place).to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn granted(acl: Option<Acl>) -> Vec<String> {
        let shown = |grant: &Grant| format!("{:?} {}", grant.grantee, grant.permission.name());
        acl.iter().flat_map(|acl| acl.iter().map(shown)).collect()
    }

    /// Follows AWS's table of canned ACLs.
    #[test]
    fn canned_acl_expands_to_its_grants() {
        const OWNER: &str = "Id(\"writer\") FULL_CONTROL";
        for (name, grants) in [
            ("private", &[][..]),
            ("public-read", &[OWNER, "AllUsers READ"]),
            (
                "public-read-write",
                &[OWNER, "AllUsers READ", "AllUsers WRITE"],
            ),
            ("authenticated-read", &[OWNER, "AuthenticatedUsers READ"]),
            ("bucket-owner-read", &[OWNER, "Id(\"owner\") READ"]),
            (
                "bucket-owner-full-control",
                &[OWNER, "Id(\"owner\") FULL_CONTROL"],
            ),
            (
                "log-delivery-write",
                &[OWNER, "LogDelivery WRITE", "LogDelivery READ_ACP"],
            ),
        ] {
            let canned = Canned::by_name(name).unwrap();
            assert_eq!(canned.name(), name);
            let asked = RequestedAcl::Canned(canned);
            assert_eq!(granted(asked.acl("writer", "owner")), grants, "{name}");
            let is_public = grants.iter().any(|grant| grant.contains("Users"));
            let acl = asked.acl("writer", "owner").unwrap_or_default();
            assert_eq!(acl.is_public(), is_public, "{name}");
        }
        let own = RequestedAcl::Canned(Canned::BucketOwnerRead);
        assert_eq!(own.acl("owner", "owner"), None);
        assert_eq!(Canned::by_name("aws-exec-read"), None);
    }
}
