//! PublicAccessBlock: the public access that a bucket's owner blocks, regardless of policies and
//! ACLs.

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PublicAccessBlock {
    /// New public ACLs are rejected.
    pub block_public_acls: bool,
    /// Public ACLs have no effect.
    pub ignore_public_acls: bool,
    /// New public policies are rejected.
    pub block_public_policy: bool,
    /// A public policy grants no access from outside the bucket's tenant.
    pub restrict_public_buckets: bool,
}

impl PublicAccessBlock {
    pub const ALL: PublicAccessBlock = PublicAccessBlock {
        block_public_acls: true,
        ignore_public_acls: true,
        block_public_policy: true,
        restrict_public_buckets: true,
    };

    /// The bitmask stored in a bucket's settings.
    pub(super) fn bits(self) -> u32 {
        u32::from(self.block_public_acls)
            | u32::from(self.ignore_public_acls) << 1
            | u32::from(self.block_public_policy) << 2
            | u32::from(self.restrict_public_buckets) << 3
    }

    pub(super) fn of_bits(bits: u32) -> PublicAccessBlock {
        PublicAccessBlock {
            block_public_acls: bits & 1 != 0,
            ignore_public_acls: bits & 2 != 0,
            block_public_policy: bits & 4 != 0,
            restrict_public_buckets: bits & 8 != 0,
        }
    }
}
