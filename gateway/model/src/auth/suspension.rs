//! Decides what the suspension of a tenant forbids.
//!
//! ```text
//!                           the tenant's principals      the tenant's buckets, for any caller
//!   suspended               nothing                      nothing
//!   suspended, read-only    reads                        reads
//! ```
//! Always true:
//! * a suspension only denies. A request that it permits still needs a policy that allows it;
//! * it never denies anything to root.
//!
//! Elsewhere: storing and caching suspensions (`tenancy::identity::suspensions`).

use std::fmt;

use http::Method;
use serde::{Deserialize, Serialize};

use super::action::Action;
use super::principal::{DEFAULT_TENANT, Principal, PrincipalRole, owner_id};

/// The row of a suspended tenant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Suspension {
    pub read_only: bool,
    pub since_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AccessKind {
    Read,
    Write,
}

impl From<Action> for AccessKind {
    fn from(action: Action) -> AccessKind {
        let name = action.name();
        if name.starts_with("s3:Get")
            || name.starts_with("s3:List")
            || name.starts_with("minikv:Read")
        {
            AccessKind::Read
        } else {
            AccessKind::Write
        }
    }
}

/// For the admin APIs.
impl From<&Method> for AccessKind {
    fn from(method: &Method) -> AccessKind {
        if method.is_safe() {
            AccessKind::Read
        } else {
            AccessKind::Write
        }
    }
}

/// The suspensions that apply to a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Suspensions {
    pub of_caller: Option<Suspension>,
    pub of_bucket: Option<Suspension>,
}

impl Suspensions {
    pub fn check(&self, who: &Principal, kind: AccessKind) -> Result<(), Suspended> {
        let forbids = |one: &Suspension| !one.read_only || kind == AccessKind::Write;
        let of_caller = self.of_caller.filter(forbids);
        match of_caller.or(self.of_bucket.filter(forbids)) {
            Some(suspension) if !is_root(who) => Err(Suspended {
                is_own: of_caller.is_some(),
                read_only: suspension.read_only,
            }),
            _ => Ok(()),
        }
    }
}

/// The root key, one of root's additional keys, or a session of either.
fn is_root(who: &Principal) -> bool {
    who.role == PrincipalRole::Root
        || (who.role == PrincipalRole::Member && who.is_owner(&owner_id(DEFAULT_TENANT)))
}

/// Why a request was denied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Suspended {
    /// Whether the caller's tenant is suspended, and not only the bucket's.
    pub is_own: bool,
    pub read_only: bool,
}

impl Suspended {
    /// S3's error code for an account that its provider has blocked. Unlike `AccessDenied`, it tells
    /// a replicating store to wait instead of giving up on the object.
    pub const CODE: &str = "AccountProblem";
}

impl fmt::Display for Suspended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_own {
            "the account is suspended"
        } else {
            "the account that owns this bucket is suspended"
        })?;
        if self.read_only {
            f.write_str(", and allows only reads")?;
        }
        Ok(())
    }
}

impl std::error::Error for Suspended {}

#[cfg(test)]
mod tests {
    use minikv_base::ids::TenantId;

    use super::*;

    fn suspension(read_only: bool) -> Option<Suspension> {
        Some(Suspension {
            read_only,
            since_ms: 1,
        })
    }

    #[test]
    fn stricter_of_the_two_suspensions_applies_to_everyone_but_root() {
        let (none, reads, full) = (None, suspension(true), suspension(false));
        let others = [
            Principal::user("ALICE", TenantId(7), "alice"),
            Principal::clone(Principal::nobody()),
            // The anonymous key-value port has root's canonical ID.
            Principal::tenant_admin("kv-addr", DEFAULT_TENANT),
        ];
        for (of_caller, of_bucket, may_read, may_write) in [
            (none, none, true, true),
            (reads, none, true, false),
            (none, reads, true, false),
            (full, none, false, false),
            (none, full, false, false),
            (reads, full, false, false),
            (full, reads, false, false),
        ] {
            let both = Suspensions {
                of_caller,
                of_bucket,
            };
            for (kind, may) in [(AccessKind::Read, may_read), (AccessKind::Write, may_write)] {
                assert_eq!(both.check(&Principal::root("k"), kind), Ok(()));
                for who in &others {
                    assert_eq!(both.check(who, kind).is_ok(), may, "{both:?} {kind:?}");
                }
            }
        }
    }

    #[test]
    fn rows_of_cluster_version_19_are_read_and_written_unchanged() {
        let row = include_str!("golden/suspension.json").trim_end();
        let read: Suspension = serde_json::from_str(row).unwrap();
        assert_eq!(Some(read), suspension(true));
        assert_eq!(serde_json::to_string(&read).unwrap(), row);
    }
}
