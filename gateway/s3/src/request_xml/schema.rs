//! Which children the elements of S3's XML documents may and must have.
//!
//! Always true: these tables only explain a rejection. They cause one only for the children of a root
//! or a list, and through `check_strictly`.

use crate::route_table::SUB_RESOURCES;

type Names = &'static [&'static str];

pub const LIFECYCLE: &str = "LifecycleConfiguration";
const REPLICATION: &str = "ReplicationConfiguration";
const ENCRYPTION: &str = "ServerSideEncryptionConfiguration";
const OBJECT_LOCK: &str = "ObjectLockConfiguration";

/// Resolves the alternative names of root elements.
pub fn canonical(name: &str) -> &str {
    match name {
        "BucketLifecycleConfiguration" => LIFECYCLE,
        "ObjectLockLegalHold" => "LegalHold",
        "ObjectLockRetention" => "Retention",
        name => name,
    }
}

/// The allowed children of each root element. CreateBucketConfiguration is not checked, because
/// skipping one of its elements cannot cause a loss.
pub(crate) fn children_of_root(root: &str) -> Option<Names> {
    let root = match root {
        "CompleteMultipartUpload" => return Some(&["Part"]),
        "TagResourceRequest" => return Some(&["Tags"]),
        root => canonical(root),
    };
    let mut documents = SUB_RESOURCES.iter().filter_map(|resource| resource.xml);
    documents.find_map(|(name, children)| (name == root).then_some(children))
}

/// The allowed children of an element below the root, except for the checksums of a part.
#[rustfmt::skip]
pub fn children(root: &str, name: &str) -> Names {
    match (root, name) {
        (LIFECYCLE, "Rule") => &["ID", "Status", "Filter", "Prefix", "Expiration", "Transition", "AbortIncompleteMultipartUpload", "NoncurrentVersionExpiration", "NoncurrentVersionTransition", "DelMarkerExpiration"],
        (LIFECYCLE, "Filter") => &["And", "Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"],
        (LIFECYCLE, "And") => &["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan"],
        (REPLICATION, "Rule") => &["ID", "Status", "Priority", "Filter", "Prefix", "Destination", "DeleteMarkerReplication", "DeleteReplication", "ExistingObjectReplication", "SourceSelectionCriteria"],
        (REPLICATION, "Filter") => &["And", "Prefix", "Tag"],
        (REPLICATION, "And") => &["Prefix", "Tag"],
        (ENCRYPTION, "Rule") => &["ApplyServerSideEncryptionByDefault", "BlockedEncryptionTypes", "BucketKeyEnabled"],
        (OBJECT_LOCK, "Rule") => &["DefaultRetention"],
        ("OwnershipControls", "Rule") => &["ObjectOwnership"],
        ("CreateBucketConfiguration", "Bucket") => &["DataRedundancy", "Type"],
        (_, "AbortIncompleteMultipartUpload") => &["DaysAfterInitiation"],
        (_, "AccessControlList" | "TargetGrants") => &["Grant"],
        (_, "AccessControlTranslation") => &["Owner"],
        (_, "ApplyServerSideEncryptionByDefault") => &["SSEAlgorithm", "KMSMasterKeyID"],
        (_, "BlockedEncryptionTypes") => &["EncryptionType"],
        (_, "CORSRule") => &["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"],
        (_, "CloudFunctionConfiguration") => &["Id", "CloudFunction", "Event", "Filter"],
        (_, "Condition") => &["KeyPrefixEquals", "HttpErrorCodeReturnedEquals"],
        (_, "DefaultRetention") => &["Mode", "Days", "Years"],
        (_, "DelMarkerExpiration") => &["Days"],
        (_, "DeleteMarkerReplication" | "DeleteReplication" | "ExistingObjectReplication" | "ReplicaModifications" | "SseKmsEncryptedObjects") => &["Status"],
        (_, "Destination") => &["Bucket", "Account", "StorageClass", "AccessControlTranslation", "EncryptionConfiguration", "Metrics", "ReplicationTime"],
        (_, "EncryptionConfiguration") => &["ReplicaKmsKeyID"],
        (_, "ErrorDocument") => &["Key"],
        (_, "EventThreshold" | "Time") => &["Minutes"],
        (_, "ExcludedPrefixes") => &["Prefix"],
        (_, "Expiration") => &["Days", "Date", "ExpiredObjectDeleteMarker", "ExpiredObjectAllVersions"],
        (_, "Filter") => &["S3Key"],
        (_, "FilterRule") => &["Name", "Value"],
        (_, "Grant") => &["Grantee", "Permission"],
        (_, "Grantee") => &["ID", "URI", "EmailAddress", "DisplayName"],
        (_, "IndexDocument") => &["Suffix"],
        (_, "Location") => &["Name", "Type"],
        (_, "LoggingEnabled") => &["TargetBucket", "TargetPrefix", "TargetGrants", "TargetObjectKeyFormat"],
        (_, "Metrics") => &["Status", "EventThreshold"],
        (_, "NoncurrentVersionExpiration") => &["NoncurrentDays", "NewerNoncurrentVersions"],
        (_, "NoncurrentVersionTransition") => &["NoncurrentDays", "NewerNoncurrentVersions", "StorageClass"],
        (_, "Object") => &["Key", "VersionId", "ETag", "Size", "LastModifiedTime"],
        (_, "Owner") => &["ID", "DisplayName"],
        (_, "Part") => &["PartNumber", "ETag"],
        (_, "PartitionedPrefix") => &["PartitionDateSource"],
        (_, "QueueConfiguration") => &["Id", "Queue", "Event", "Filter"],
        (_, "Redirect") => &["HostName", "Protocol", "HttpRedirectCode", "ReplaceKeyWith", "ReplaceKeyPrefixWith"],
        (_, "RedirectAllRequestsTo") => &["HostName", "Protocol"],
        (_, "ReplicationTime") => &["Status", "Time"],
        (_, "RoutingRule") => &["Condition", "Redirect"],
        (_, "RoutingRules") => &["RoutingRule"],
        (_, "S3Key") => &["FilterRule"],
        (_, "SourceSelectionCriteria") => &["ReplicaModifications", "SseKmsEncryptedObjects"],
        (_, "Tag") => &["Key", "Value"],
        (_, "TagSet" | "Tags") => &["Tag"],
        (_, "TargetObjectKeyFormat") => &["SimplePrefix", "PartitionedPrefix"],
        (_, "TopicConfiguration") => &["Id", "Topic", "Event", "Filter"],
        (_, "Transition") => &["Days", "Date", "StorageClass"],
        _ => &[],
    }
}

/// The required children of an element.
pub fn required(root: &str, name: &str) -> Names {
    match (root, name) {
        (_, LIFECYCLE | ENCRYPTION | "OwnershipControls") => &["Rule"],
        (_, REPLICATION) => &["Role", "Rule"],
        (_, OBJECT_LOCK) => &["ObjectLockEnabled"],
        (LIFECYCLE, "Rule") => &["Status"],
        (LIFECYCLE, "Tag") => &["Key"],
        (REPLICATION, "Rule") => &["Status", "Destination"],
        (OBJECT_LOCK, "Rule") => &["DefaultRetention"],
        ("OwnershipControls", "Rule") => &["ObjectOwnership"],
        (_, "AbortIncompleteMultipartUpload") => &["DaysAfterInitiation"],
        (_, "AccessControlTranslation") => &["Owner"],
        (_, "ApplyServerSideEncryptionByDefault") => &["SSEAlgorithm"],
        (_, "CORSConfiguration") => &["CORSRule"],
        (_, "CORSRule") => &["AllowedOrigin", "AllowedMethod"],
        (_, "CloudFunctionConfiguration") => &["CloudFunction", "Event"],
        (_, "CompleteMultipartUpload") => &["Part"],
        (_, "DefaultRetention") => &["Mode"],
        (_, "DelMarkerExpiration") => &["Days"],
        (_, "Delete") => &["Object"],
        (_, "Destination") => &["Bucket"],
        (_, "ErrorDocument" | "Object") => &["Key"],
        (_, "ExistingObjectReplication" | "LegalHold" | "Metrics") => &["Status"],
        (_, "FilterRule") => &["Name", "Value"],
        (_, "Grant") => &["Grantee", "Permission"],
        (_, "IndexDocument") => &["Suffix"],
        (_, "LoggingEnabled") => &["TargetBucket", "TargetPrefix"],
        (_, "Part") => &["PartNumber", "ETag"],
        (_, "QueueConfiguration") => &["Queue", "Event"],
        (_, "RedirectAllRequestsTo") => &["HostName"],
        (_, "ReplicaModifications" | "SseKmsEncryptedObjects") => &["Status"],
        (_, "ReplicationTime") => &["Status", "Time"],
        (_, "RequestPaymentConfiguration") => &["Payer"],
        (_, "Retention") => &["Mode", "RetainUntilDate"],
        (_, "RoutingRule") => &["Redirect"],
        (_, "Tag") => &["Key", "Value"],
        (_, "Tagging") => &["TagSet"],
        (_, "TopicConfiguration") => &["Topic", "Event"],
        _ => &[],
    }
}

/// Children of which an element needs at least one.
pub(crate) fn any_of(root: &str, name: &str) -> Names {
    match (root, name) {
        (LIFECYCLE, "Rule") => &["Filter", "Prefix"],
        (LIFECYCLE, "And") => children(root, name),
        (ENCRYPTION, "Rule") => &[
            "ApplyServerSideEncryptionByDefault",
            "BlockedEncryptionTypes",
        ],
        (_, "BlockedEncryptionTypes" | "NoncurrentVersionExpiration") => children(root, name),
        (_, "Filter") => &[],
        _ => exclusive(root, name),
    }
}

/// Children of which an element may have at most one.
pub fn exclusive(root: &str, name: &str) -> Names {
    match (root, name) {
        (LIFECYCLE, "Filter") | (_, "TargetObjectKeyFormat") => children(root, name),
        (_, "Expiration") => &["Days", "Date", "ExpiredObjectDeleteMarker"],
        (_, "DefaultRetention") => &["Days", "Years"],
        (_, "Grantee") => &["ID", "URI", "EmailAddress"],
        _ => &[],
    }
}

/// Whether an element may occur more than once in its parent.
pub fn repeats(parent: &str, name: &str) -> bool {
    match name {
        "Rule" => matches!(parent, LIFECYCLE | REPLICATION),
        "Tag" => parent != "Filter",
        "AllowedHeader"
        | "AllowedMethod"
        | "AllowedOrigin"
        | "CORSRule"
        | "CloudFunctionConfiguration"
        | "EncryptionType"
        | "Event"
        | "ExcludedPrefixes"
        | "ExposeHeader"
        | "FilterRule"
        | "Grant"
        | "NoncurrentVersionTransition"
        | "Object"
        | "Part"
        | "QueueConfiguration"
        | "RoutingRule"
        | "TopicConfiguration"
        | "Transition" => true,
        _ => false,
    }
}
