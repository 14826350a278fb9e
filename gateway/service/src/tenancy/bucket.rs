//! The bucket that a request names, and its expected owner.

use minikv_base::ids::TenantId;
use minikv_model::auth::principal::account_number;

/// A bucket, as a request names it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketRef {
    /// The name as the caller knows it. It is unique across all tenants, unless the caller's tenant
    /// has its own bucket namespace.
    pub name: String,
    /// `x-amz-expected-bucket-owner`: the request is rejected if the owner differs.
    pub expected_owner: Option<String>,
}

impl BucketRef {
    /// A reference without an expected owner.
    pub fn named(name: impl Into<String>) -> BucketRef {
        BucketRef {
            name: name.into(),
            expected_owner: None,
        }
    }

    /// Whether this owner (a canonical ID) or this tenant matches the expected owner.
    pub fn expects(&self, owner: &str, tenant: TenantId) -> bool {
        let is = |expected: &String| *expected == owner || *expected == account_number(tenant);
        self.expected_owner.as_ref().is_none_or(is)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expected_owner_matches_canonical_id_or_account_number() {
        let expecting = |owner: &str| BucketRef {
            name: "b".into(),
            expected_owner: Some(owner.into()),
        };
        assert!(BucketRef::named("b").expects("alice", TenantId(7)));
        assert!(expecting("alice").expects("alice", TenantId(7)));
        assert!(expecting("000000000007").expects("alice", TenantId(7)));
        assert!(!expecting("7").expects("alice", TenantId(7)));
        assert!(!expecting("bob").expects("alice", TenantId(7)));
    }
}
