//! Access control lists: the permissions that a bucket or object grants to users other than its
//! owner.
//!
//! ```text
//!   x-amz-acl: public-read    --.
//!   x-amz-grant-read: id=...  ---+--> Asked ── resolve owner ──> Acl --> in the settings of a bucket, or beside the tags of an object
//!   <AccessControlPolicy>...  --'
//! ```
//! Always true: an ACL has at most 100 grants, and the default ACL (FULL_CONTROL for the owner)
//! takes no space.
//!
//! Elsewhere: what a grant allows, and to whom (`auth::acl`).

mod codec;
mod requested;

use std::fmt;
use std::str::FromStr;

use minikv_base::ids::TenantId;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(super) use codec::wire;
pub use requested::{Canned, RequestedAcl};

/// Maximum grants per ACL, as in S3.
const MAX_GRANTS: usize = 100;
/// Maximum size of an encoded ACL: enough for 100 directory users. It shares 16 KiB with an
/// object's tags.
const MAX_BYTES: usize = 4096;

/// Whether ACLs are enabled, and who owns a new object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ownership {
    /// ACLs are disabled, and the bucket owner owns every object.
    BucketOwnerEnforced,
    /// The bucket owner owns objects that are written with `bucket-owner-full-control`.
    BucketOwnerPreferred,
    /// The writer owns the object.
    ObjectWriter,
}

impl Ownership {
    const ALL: [(Ownership, &'static str); 3] = [
        (Ownership::BucketOwnerEnforced, "BucketOwnerEnforced"),
        (Ownership::BucketOwnerPreferred, "BucketOwnerPreferred"),
        (Ownership::ObjectWriter, "ObjectWriter"),
    ];

    pub fn by_name(name: &str) -> Option<Ownership> {
        let found = Self::ALL.into_iter().find(|(_, known)| *known == name);
        found.map(|(ownership, _)| ownership)
    }

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Whether ACLs have an effect.
    pub fn has_acls(self) -> bool {
        self != Ownership::BucketOwnerEnforced
    }
}

impl FromStr for Ownership {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = || Self::ALL.map(|(_, name)| name).join(", ");
        Self::by_name(text).ok_or_else(|| format!("`{text}` is not one of {}", names()))
    }
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Serialize for Ownership {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl<'de> Deserialize<'de> for Ownership {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        name.parse().map_err(serde::de::Error::custom)
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Grantee {
    /// A user or a whole tenant, by canonical ID.
    Id(String),
    /// Anyone, including anonymous users.
    AllUsers,
    /// Any authenticated user.
    AuthenticatedUsers,
    /// Writes access logs.
    LogDelivery,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Permission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

impl Permission {
    const ALL: [(Permission, &'static str); 5] = [
        (Permission::Read, "READ"),
        (Permission::Write, "WRITE"),
        (Permission::ReadAcp, "READ_ACP"),
        (Permission::WriteAcp, "WRITE_ACP"),
        (Permission::FullControl, "FULL_CONTROL"),
    ];

    pub fn by_name(name: &str) -> Option<Permission> {
        let found = Self::ALL.into_iter().find(|(_, known)| *known == name);
        found.map(|(permission, _)| permission)
    }

    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    pub grantee: Grantee,
    pub permission: Permission,
}

/// Grants, in the order in which they were specified.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Acl(Vec<Grant>);

/// More than 100 grants, or too large when encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("An ACL can have at most {MAX_GRANTS} grants; use a bucket policy for more")]
pub struct TooManyGrants;

impl Acl {
    pub fn new(grants: Vec<Grant>) -> Result<Acl, TooManyGrants> {
        let acl = Acl(grants);
        match acl.0.len() > MAX_GRANTS || acl.encoded_len() > MAX_BYTES {
            true => Err(TooManyGrants),
            false => Ok(acl),
        }
    }

    /// The default ACL.
    pub fn private(owner: &str) -> Acl {
        Acl(vec![Grant {
            grantee: Grantee::Id(owner.to_owned()),
            permission: Permission::FullControl,
        }])
    }

    pub fn iter(&self) -> impl Iterator<Item = &Grant> {
        self.0.iter()
    }

    /// Whether it grants anything to all users or to all authenticated users.
    pub fn is_public(&self) -> bool {
        let public = [Grantee::AllUsers, Grantee::AuthenticatedUsers];
        self.iter().any(|grant| public.contains(&grant.grantee))
    }

    /// Whether it grants anything to anyone other than the owner.
    pub fn has_others(&self, owner: &str) -> bool {
        self.iter()
            .any(|grant| !matches!(&grant.grantee, Grantee::Id(id) if id == owner))
    }
}

/// An account and its canonical id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Owner {
    pub tenant: TenantId,
    pub id: String,
}

/// An object's owner and ACL in a bucket with ACLs. They are stored with the object's tags, because
/// they change in the same way as tags.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObjectAcl {
    /// `None` means the bucket owner.
    pub owner: Option<Owner>,
    /// `None` means the default ACL.
    pub acl: Option<Acl>,
}
