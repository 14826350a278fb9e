//! The actions that policies refer to.
//!
//! Always true:
//! * an S3 action has the name given in AWS's service authorization reference;
//! * an S3-style action that AWS does not have also uses the `s3:` prefix, so that `s3:*` covers
//!   every bucket operation;
//! * admin port actions use the `minikv:` prefix.

/// Defines `Action`, its list and its names.
macro_rules! actions {
    ($($(#[$doc:meta])* $variant:ident = $name:literal,)*) => {
        /// The action that a request performs.
        #[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
        pub enum Action { $($(#[$doc])* $variant,)* }

        impl Action {
            pub const ALL: &[Action] = &[$(Action::$variant,)*];

            /// The name used in policies, such as `s3:GetObject`.
            pub const fn name(self) -> &'static str {
                match self { $(Action::$variant => $name,)* }
            }
        }
    };
}

actions! {
    ListAllMyBuckets = "s3:ListAllMyBuckets",

    CreateBucket = "s3:CreateBucket",
    DeleteBucket = "s3:DeleteBucket",
    ListBucket = "s3:ListBucket",
    ListBucketVersions = "s3:ListBucketVersions",
    ListBucketMultipartUploads = "s3:ListBucketMultipartUploads",
    GetBucketLocation = "s3:GetBucketLocation",

    GetBucketAcl = "s3:GetBucketAcl",
    PutBucketAcl = "s3:PutBucketAcl",
    GetBucketPolicy = "s3:GetBucketPolicy",
    PutBucketPolicy = "s3:PutBucketPolicy",
    DeleteBucketPolicy = "s3:DeleteBucketPolicy",
    GetBucketPolicyStatus = "s3:GetBucketPolicyStatus",
    GetBucketPublicAccessBlock = "s3:GetBucketPublicAccessBlock",
    /// Also covers deletion.
    PutBucketPublicAccessBlock = "s3:PutBucketPublicAccessBlock",
    GetBucketOwnershipControls = "s3:GetBucketOwnershipControls",
    /// Also covers deletion.
    PutBucketOwnershipControls = "s3:PutBucketOwnershipControls",
    GetBucketTagging = "s3:GetBucketTagging",
    PutBucketTagging = "s3:PutBucketTagging",
    GetBucketVersioning = "s3:GetBucketVersioning",
    PutBucketVersioning = "s3:PutBucketVersioning",
    GetBucketCors = "s3:GetBucketCORS",
    PutBucketCors = "s3:PutBucketCORS",
    GetEncryptionConfiguration = "s3:GetEncryptionConfiguration",
    PutEncryptionConfiguration = "s3:PutEncryptionConfiguration",
    /// AWS has no such action.
    GetBucketCompression = "s3:GetBucketCompression",
    /// AWS has no such action.
    PutBucketCompression = "s3:PutBucketCompression",
    GetBucketObjectLockConfiguration = "s3:GetBucketObjectLockConfiguration",
    PutBucketObjectLockConfiguration = "s3:PutBucketObjectLockConfiguration",
    GetLifecycleConfiguration = "s3:GetLifecycleConfiguration",
    PutLifecycleConfiguration = "s3:PutLifecycleConfiguration",
    GetBucketLogging = "s3:GetBucketLogging",
    PutBucketLogging = "s3:PutBucketLogging",
    GetBucketNotification = "s3:GetBucketNotification",
    PutBucketNotification = "s3:PutBucketNotification",
    GetBucketWebsite = "s3:GetBucketWebsite",
    PutBucketWebsite = "s3:PutBucketWebsite",
    DeleteBucketWebsite = "s3:DeleteBucketWebsite",
    GetReplicationConfiguration = "s3:GetReplicationConfiguration",
    PutReplicationConfiguration = "s3:PutReplicationConfiguration",
    GetAccelerateConfiguration = "s3:GetAccelerateConfiguration",
    PutAccelerateConfiguration = "s3:PutAccelerateConfiguration",
    GetBucketRequestPayment = "s3:GetBucketRequestPayment",
    PutBucketRequestPayment = "s3:PutBucketRequestPayment",
    GetAnalyticsConfiguration = "s3:GetAnalyticsConfiguration",
    PutAnalyticsConfiguration = "s3:PutAnalyticsConfiguration",
    GetInventoryConfiguration = "s3:GetInventoryConfiguration",
    PutInventoryConfiguration = "s3:PutInventoryConfiguration",
    GetMetricsConfiguration = "s3:GetMetricsConfiguration",
    PutMetricsConfiguration = "s3:PutMetricsConfiguration",
    GetIntelligentTieringConfiguration = "s3:GetIntelligentTieringConfiguration",
    PutIntelligentTieringConfiguration = "s3:PutIntelligentTieringConfiguration",

    GetObject = "s3:GetObject",
    GetObjectVersion = "s3:GetObjectVersion",
    PutObject = "s3:PutObject",
    DeleteObject = "s3:DeleteObject",
    DeleteObjectVersion = "s3:DeleteObjectVersion",
    RestoreObject = "s3:RestoreObject",
    GetObjectAttributes = "s3:GetObjectAttributes",
    GetObjectVersionAttributes = "s3:GetObjectVersionAttributes",
    GetObjectAcl = "s3:GetObjectAcl",
    GetObjectVersionAcl = "s3:GetObjectVersionAcl",
    PutObjectAcl = "s3:PutObjectAcl",
    PutObjectVersionAcl = "s3:PutObjectVersionAcl",
    GetObjectTagging = "s3:GetObjectTagging",
    GetObjectVersionTagging = "s3:GetObjectVersionTagging",
    PutObjectTagging = "s3:PutObjectTagging",
    PutObjectVersionTagging = "s3:PutObjectVersionTagging",
    DeleteObjectTagging = "s3:DeleteObjectTagging",
    DeleteObjectVersionTagging = "s3:DeleteObjectVersionTagging",
    GetObjectRetention = "s3:GetObjectRetention",
    PutObjectRetention = "s3:PutObjectRetention",
    GetObjectLegalHold = "s3:GetObjectLegalHold",
    PutObjectLegalHold = "s3:PutObjectLegalHold",
    BypassGovernanceRetention = "s3:BypassGovernanceRetention",
    AbortMultipartUpload = "s3:AbortMultipartUpload",
    ListMultipartUploadParts = "s3:ListMultipartUploadParts",

    /// Reading the state of servers and cluster.
    ReadStatus = "minikv:ReadStatus",
    ManageCluster = "minikv:ManageCluster",
    ManageTenants = "minikv:ManageTenants",
    /// Users and their access keys.
    ManageUsers = "minikv:ManageUsers",
    ManagePolicies = "minikv:ManagePolicies",
    ManageQuotas = "minikv:ManageQuotas",
    ReadUsage = "minikv:ReadUsage",
    ReadAudit = "minikv:ReadAudit",
}

/// The kind of resource that an action applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ActionScope {
    /// No bucket.
    Service,
    Bucket,
    Object,
}

impl Action {
    pub const fn scope(self) -> ActionScope {
        match self {
            Action::ListAllMyBuckets
            | Action::ReadStatus
            | Action::ManageCluster
            | Action::ManageTenants
            | Action::ManageUsers
            | Action::ManagePolicies
            | Action::ManageQuotas
            | Action::ReadUsage
            | Action::ReadAudit => ActionScope::Service,
            Action::GetObject
            | Action::GetObjectVersion
            | Action::PutObject
            | Action::DeleteObject
            | Action::DeleteObjectVersion
            | Action::RestoreObject
            | Action::GetObjectAttributes
            | Action::GetObjectVersionAttributes
            | Action::GetObjectAcl
            | Action::GetObjectVersionAcl
            | Action::PutObjectAcl
            | Action::PutObjectVersionAcl
            | Action::GetObjectTagging
            | Action::GetObjectVersionTagging
            | Action::PutObjectTagging
            | Action::PutObjectVersionTagging
            | Action::DeleteObjectTagging
            | Action::DeleteObjectVersionTagging
            | Action::GetObjectRetention
            | Action::PutObjectRetention
            | Action::GetObjectLegalHold
            | Action::PutObjectLegalHold
            | Action::BypassGovernanceRetention
            | Action::AbortMultipartUpload
            | Action::ListMultipartUploadParts => ActionScope::Object,
            _ => ActionScope::Bucket,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_action_has_a_unique_name() {
        let names: BTreeSet<&str> = Action::ALL.iter().map(|action| action.name()).collect();
        assert_eq!(names.len(), Action::ALL.len());
        for action in Action::ALL {
            let (service, name) = action.name().split_once(':').unwrap();
            assert!(["s3", "minikv"].contains(&service), "{}", action.name());
            assert!(name.eq_ignore_ascii_case(&format!("{action:?}")), "{name}");
        }
    }
}
