//! The table of operations and the query parameters that each accepts.
//!
//! s3s identifies the operation but ignores unknown parameters.
//!
//! Always true:
//! * an operation that is not in the table is rejected, with an error that names it, before its
//!   body is read;
//! * a sub-resource that does not belong to the operation is rejected: `DELETE /b/k?acl` does not
//!   delete the object, and `PUT /b/k?uploadId=…` without a part number does not overwrite it.

use http::StatusCode;
use http::header::ALLOW;
use minikv_model::auth::action::Action;

use super::error::WireError;

/// An operation that minikv supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    /// The name in S3 and in metrics.
    pub name: &'static str,
    /// The permission required on the bucket or key. Options may require more, and a specific
    /// version has its own action.
    pub action: Action,
    /// The query parameters that it accepts.
    takes: &'static [&'static str],
}

const fn route(name: &'static str, action: Action, takes: &'static [&'static str]) -> Route {
    Route {
        name,
        action,
        takes,
    }
}

const ROUTES: [Route; 85] = [
    route(
        "AbortMultipartUpload",
        Action::AbortMultipartUpload,
        &["uploadId"],
    ),
    route("CompleteMultipartUpload", Action::PutObject, &["uploadId"]),
    route("CopyObject", Action::PutObject, &[]),
    route("CreateBucket", Action::CreateBucket, &[]),
    route("CreateMultipartUpload", Action::PutObject, &["uploads"]),
    route("DeleteBucket", Action::DeleteBucket, &[]),
    route(
        "DeleteBucketAnalyticsConfiguration",
        Action::PutAnalyticsConfiguration,
        &["analytics"],
    ),
    route("DeleteBucketCors", Action::PutBucketCors, &["cors"]),
    route(
        "DeleteBucketEncryption",
        Action::PutEncryptionConfiguration,
        &["encryption"],
    ),
    route(
        "DeleteBucketIntelligentTieringConfiguration",
        Action::PutIntelligentTieringConfiguration,
        &["intelligent-tiering"],
    ),
    route(
        "DeleteBucketInventoryConfiguration",
        Action::PutInventoryConfiguration,
        &["inventory"],
    ),
    route(
        "DeleteBucketLifecycle",
        Action::PutLifecycleConfiguration,
        &["lifecycle"],
    ),
    route(
        "DeleteBucketMetricsConfiguration",
        Action::PutMetricsConfiguration,
        &["metrics"],
    ),
    route(
        "DeleteBucketOwnershipControls",
        Action::PutBucketOwnershipControls,
        &["ownershipControls"],
    ),
    route(
        "DeleteBucketPolicy",
        Action::DeleteBucketPolicy,
        &["policy"],
    ),
    route(
        "DeleteBucketReplication",
        Action::PutReplicationConfiguration,
        &["replication"],
    ),
    route(
        "DeleteBucketTagging",
        Action::PutBucketTagging,
        &["tagging"],
    ),
    route(
        "DeleteBucketWebsite",
        Action::DeleteBucketWebsite,
        &["website"],
    ),
    route("DeleteObject", Action::DeleteObject, &["versionId"]),
    route(
        "DeleteObjectTagging",
        Action::DeleteObjectTagging,
        &["tagging", "versionId"],
    ),
    route("DeleteObjects", Action::DeleteObject, &["delete"]),
    route(
        "DeletePublicAccessBlock",
        Action::PutBucketPublicAccessBlock,
        &["publicAccessBlock"],
    ),
    route(
        "GetBucketAccelerateConfiguration",
        Action::GetAccelerateConfiguration,
        &["accelerate"],
    ),
    route("GetBucketAcl", Action::GetBucketAcl, &["acl"]),
    route(
        "GetBucketAnalyticsConfiguration",
        Action::GetAnalyticsConfiguration,
        &["analytics"],
    ),
    route("GetBucketCors", Action::GetBucketCors, &["cors"]),
    route(
        "GetBucketEncryption",
        Action::GetEncryptionConfiguration,
        &["encryption"],
    ),
    route(
        "GetBucketIntelligentTieringConfiguration",
        Action::GetIntelligentTieringConfiguration,
        &["intelligent-tiering"],
    ),
    route(
        "GetBucketInventoryConfiguration",
        Action::GetInventoryConfiguration,
        &["inventory"],
    ),
    route(
        "GetBucketLifecycleConfiguration",
        Action::GetLifecycleConfiguration,
        &["lifecycle"],
    ),
    route(
        "GetBucketLocation",
        Action::GetBucketLocation,
        &["location"],
    ),
    route("GetBucketLogging", Action::GetBucketLogging, &["logging"]),
    route(
        "GetBucketMetricsConfiguration",
        Action::GetMetricsConfiguration,
        &["metrics"],
    ),
    route(
        "GetBucketNotificationConfiguration",
        Action::GetBucketNotification,
        &["notification"],
    ),
    route(
        "GetBucketOwnershipControls",
        Action::GetBucketOwnershipControls,
        &["ownershipControls"],
    ),
    route("GetBucketPolicy", Action::GetBucketPolicy, &["policy"]),
    route(
        "GetBucketPolicyStatus",
        Action::GetBucketPolicyStatus,
        &["policyStatus"],
    ),
    route(
        "GetBucketReplication",
        Action::GetReplicationConfiguration,
        &["replication"],
    ),
    route(
        "GetBucketRequestPayment",
        Action::GetBucketRequestPayment,
        &["requestPayment"],
    ),
    route("GetBucketTagging", Action::GetBucketTagging, &["tagging"]),
    route(
        "GetBucketVersioning",
        Action::GetBucketVersioning,
        &["versioning"],
    ),
    route("GetBucketWebsite", Action::GetBucketWebsite, &["website"]),
    route("GetObject", Action::GetObject, &["versionId", "partNumber"]),
    route("GetObjectAcl", Action::GetObjectAcl, &["acl", "versionId"]),
    route(
        "GetObjectAttributes",
        Action::GetObjectAttributes,
        &["attributes", "versionId"],
    ),
    route(
        "GetObjectLegalHold",
        Action::GetObjectLegalHold,
        &["legal-hold", "versionId"],
    ),
    route(
        "GetObjectLockConfiguration",
        Action::GetBucketObjectLockConfiguration,
        &["object-lock"],
    ),
    route(
        "GetObjectRetention",
        Action::GetObjectRetention,
        &["retention", "versionId"],
    ),
    route(
        "GetObjectTagging",
        Action::GetObjectTagging,
        &["tagging", "versionId"],
    ),
    route(
        "GetPublicAccessBlock",
        Action::GetBucketPublicAccessBlock,
        &["publicAccessBlock"],
    ),
    route("HeadBucket", Action::ListBucket, &[]),
    route(
        "HeadObject",
        Action::GetObject,
        &["versionId", "partNumber"],
    ),
    route(
        "ListBucketAnalyticsConfigurations",
        Action::GetAnalyticsConfiguration,
        &["analytics"],
    ),
    route(
        "ListBucketIntelligentTieringConfigurations",
        Action::GetIntelligentTieringConfiguration,
        &["intelligent-tiering"],
    ),
    route(
        "ListBucketInventoryConfigurations",
        Action::GetInventoryConfiguration,
        &["inventory"],
    ),
    route(
        "ListBucketMetricsConfigurations",
        Action::GetMetricsConfiguration,
        &["metrics"],
    ),
    route("ListBuckets", Action::ListAllMyBuckets, &[]),
    route(
        "ListMultipartUploads",
        Action::ListBucketMultipartUploads,
        &["uploads"],
    ),
    route(
        "ListObjectVersions",
        Action::ListBucketVersions,
        &["versions"],
    ),
    route("ListObjects", Action::ListBucket, &[]),
    route("ListObjectsV2", Action::ListBucket, &[]),
    route("ListParts", Action::ListMultipartUploadParts, &["uploadId"]),
    route(
        "PutBucketAccelerateConfiguration",
        Action::PutAccelerateConfiguration,
        &["accelerate"],
    ),
    route("PutBucketAcl", Action::PutBucketAcl, &["acl"]),
    route("PutBucketCors", Action::PutBucketCors, &["cors"]),
    route(
        "PutBucketEncryption",
        Action::PutEncryptionConfiguration,
        &["encryption"],
    ),
    route(
        "PutBucketLifecycleConfiguration",
        Action::PutLifecycleConfiguration,
        &["lifecycle"],
    ),
    route("PutBucketLogging", Action::PutBucketLogging, &["logging"]),
    route(
        "PutBucketNotificationConfiguration",
        Action::PutBucketNotification,
        &["notification"],
    ),
    route(
        "PutBucketOwnershipControls",
        Action::PutBucketOwnershipControls,
        &["ownershipControls"],
    ),
    route("PutBucketPolicy", Action::PutBucketPolicy, &["policy"]),
    route(
        "PutBucketReplication",
        Action::PutReplicationConfiguration,
        &["replication"],
    ),
    route(
        "PutBucketRequestPayment",
        Action::PutBucketRequestPayment,
        &["requestPayment"],
    ),
    route("PutBucketTagging", Action::PutBucketTagging, &["tagging"]),
    route(
        "PutBucketVersioning",
        Action::PutBucketVersioning,
        &["versioning"],
    ),
    route("PutObject", Action::PutObject, &[]),
    route("PutObjectAcl", Action::PutObjectAcl, &["acl", "versionId"]),
    route(
        "PutObjectLegalHold",
        Action::PutObjectLegalHold,
        &["legal-hold", "versionId"],
    ),
    route(
        "PutObjectLockConfiguration",
        Action::PutBucketObjectLockConfiguration,
        &["object-lock"],
    ),
    route(
        "PutObjectRetention",
        Action::PutObjectRetention,
        &["retention", "versionId"],
    ),
    route(
        "PutObjectTagging",
        Action::PutObjectTagging,
        &["tagging", "versionId"],
    ),
    route(
        "PutPublicAccessBlock",
        Action::PutBucketPublicAccessBlock,
        &["publicAccessBlock"],
    ),
    route(
        "RestoreObject",
        Action::RestoreObject,
        &["restore", "versionId"],
    ),
    route("UploadPart", Action::PutObject, &["uploadId", "partNumber"]),
    route(
        "UploadPartCopy",
        Action::PutObject,
        &["uploadId", "partNumber"],
    ),
];

struct Resource {
    name: &'static str,
    /// S3's methods for it, on a bucket and on an object.
    bucket: &'static [&'static str],
    object: &'static [&'static str],
}

const fn resource(
    name: &'static str,
    bucket: &'static [&'static str],
    object: &'static [&'static str],
) -> Resource {
    Resource {
        name,
        bucket,
        object,
    }
}

/// Sub-resources for which s3s knows every operation. If it finds none, S3 does not support that
/// method.
const RESOURCES: [Resource; 32] = [
    resource("accelerate", &["GET", "PUT"], &[]),
    resource("acl", &["GET", "PUT"], &["GET", "PUT"]),
    resource("analytics", &["GET", "PUT", "DELETE"], &[]),
    resource("attributes", &[], &["GET"]),
    resource("cors", &["GET", "PUT", "DELETE"], &[]),
    resource("delete", &["POST"], &[]),
    resource("encryption", &["GET", "PUT", "DELETE"], &["PUT"]),
    resource("intelligent-tiering", &["GET", "PUT", "DELETE"], &[]),
    resource("inventory", &["GET", "PUT", "DELETE"], &[]),
    resource("legal-hold", &[], &["GET", "PUT"]),
    resource("lifecycle", &["GET", "PUT", "DELETE"], &[]),
    resource("location", &["GET"], &[]),
    resource("logging", &["GET", "PUT"], &[]),
    resource("metrics", &["GET", "PUT", "DELETE"], &[]),
    resource("notification", &["GET", "PUT"], &[]),
    resource("object-lock", &["GET", "PUT"], &[]),
    resource("ownershipControls", &["GET", "PUT", "DELETE"], &[]),
    resource("policy", &["GET", "PUT", "DELETE"], &[]),
    resource("policyStatus", &["GET"], &[]),
    resource("publicAccessBlock", &["GET", "PUT", "DELETE"], &[]),
    resource("replication", &["GET", "PUT", "DELETE"], &[]),
    resource("requestPayment", &["GET", "PUT"], &[]),
    resource("restore", &[], &["POST"]),
    resource("retention", &[], &["GET", "PUT"]),
    resource("select", &[], &["POST"]),
    resource("session", &["GET"], &[]),
    resource(
        "tagging",
        &["GET", "PUT", "DELETE"],
        &["GET", "PUT", "DELETE"],
    ),
    resource("torrent", &[], &["GET"]),
    resource("uploads", &["GET"], &["POST"]),
    resource("versioning", &["GET", "PUT"], &[]),
    resource("versions", &["GET"], &[]),
    resource("website", &["GET", "PUT", "DELETE"], &[]),
];

fn find_resource(name: &str) -> Option<&'static Resource> {
    RESOURCES.iter().find(|resource| resource.name == name)
}

/// Query parameters that select another operation, in S3 or in similar stores, with the operation's
/// name for cases where s3s does not identify it.
const OTHERS: [(&str, &[(&str, &str)]); 20] = [
    (
        "abac",
        &[
            ("CreateBucket", "PutBucketAbac"),
            ("ListObjects", "GetBucketAbac"),
        ],
    ),
    ("annotation", &[]),
    ("annotations", &[]),
    ("append", &[]),
    (
        "default-storage-class",
        &[
            ("CreateBucket", "PutBucketDefaultStorageClass"),
            ("ListObjects", "GetBucketDefaultStorageClass"),
        ],
    ),
    ("encryption", &[("PutObject", "UpdateObjectEncryption")]),
    ("events", &[]),
    ("lambdaArn", &[]),
    (
        "metadataAnnotationTable",
        &[(
            "CreateBucket",
            "UpdateBucketMetadataAnnotationTableConfiguration",
        )],
    ),
    (
        "metadataConfiguration",
        &[
            ("", "CreateBucketMetadataConfiguration"),
            ("DeleteBucket", "DeleteBucketMetadataConfiguration"),
            ("ListObjects", "GetBucketMetadataConfiguration"),
        ],
    ),
    (
        "metadataInventoryTable",
        &[(
            "CreateBucket",
            "UpdateBucketMetadataInventoryTableConfiguration",
        )],
    ),
    (
        "metadataJournalTable",
        &[(
            "CreateBucket",
            "UpdateBucketMetadataJournalTableConfiguration",
        )],
    ),
    ("metadataTable", &[]),
    ("part", &[("GetObject", "GetPart")]),
    ("renameObject", &[("PutObject", "RenameObject")]),
    ("replication-check", &[]),
    ("replication-metrics", &[]),
    ("replication-reset", &[]),
    ("replication-reset-status", &[]),
    ("select", &[("", "SelectObjectContent")]),
];

/// The error for a parameter that selects another operation.
fn other(name: &str, operation: &str) -> Option<WireError> {
    let (_, named) = OTHERS.iter().find(|(other, _)| *other == name)?;
    let known = named.iter().find(|(found, _)| *found == operation);
    match known {
        Some((_, real)) => Some(WireError::missing_operation(real)),
        // It is a sub-resource with its own operations.
        None if find_resource(name).is_some() => None,
        None => Some(WireError::missing_operation(
            format!("?{name} on {operation}").trim_end_matches(" on "),
        )),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResourceLevel {
    Service,
    /// `/bucket`.
    Bucket,
    /// `/bucket/key`.
    Object,
}

/// The error for a request without an operation.
pub fn no_operation(method: &str, place: ResourceLevel, query: &[(String, String)]) -> WireError {
    if let Some(error) = query.iter().find_map(|(name, _)| other(name, "")) {
        return error;
    }
    let plain = !query.iter().any(|(name, _)| find_resource(name).is_some());
    if method == "POST" && place == ResourceLevel::Bucket && plain {
        let message = "Bucket POST must be of the enclosure-type multipart/form-data";
        return WireError::new(
            "PreconditionFailed",
            StatusCode::PRECONDITION_FAILED,
            message,
        )
        .detail("Condition", message);
    }
    WireError::method_not_allowed()
}

/// Adds `Allow` with S3's methods to a 405.
pub fn with_methods(
    error: WireError,
    method: &str,
    place: ResourceLevel,
    query: &[(String, String)],
) -> WireError {
    let resource = query.iter().find_map(|(name, _)| find_resource(name));
    let (kind, methods): (&str, &[&str]) = match (resource, place) {
        (Some(resource), ResourceLevel::Bucket) => (resource.name, resource.bucket),
        (Some(resource), ResourceLevel::Object) => (resource.name, resource.object),
        (_, ResourceLevel::Service) => ("SERVICE", &["GET"]),
        (None, ResourceLevel::Bucket) => ("BUCKET", &["GET", "HEAD", "PUT", "DELETE", "POST"]),
        (None, ResourceLevel::Object) => ("OBJECT", &["GET", "HEAD", "PUT", "DELETE"]),
    };
    error
        .detail("Method", method)
        .detail("ResourceType", kind)
        .header(ALLOW, methods.join(", "))
}

/// Query parameters that select a part of a resource. On the wrong operation they are a bad
/// request, not a missing feature.
const SELECTORS: [&str; 3] = ["uploadId", "partNumber", "versionId"];

/// Every parameter that selects an operation, or a part of a resource.
#[cfg(test)]
pub fn selecting() -> impl Iterator<Item = &'static str> {
    let resources = RESOURCES.iter().map(|resource| resource.name);
    let others = OTHERS.iter().map(|(name, _)| *name);
    resources.chain(others).chain(SELECTORS)
}

/// Returns the route of an operation. Rejects unsupported operations, and parameters that do not
/// belong to the operation.
pub fn admit(operation: &str, query: &[(String, String)]) -> Result<Route, WireError> {
    let route = ROUTES.iter().find(|route| route.name == operation);
    let Some(route) = route else {
        return Err(WireError::missing_operation(operation));
    };
    let mut resource = None;
    for (name, _) in query {
        if find_resource(name).is_some()
            && let Some(other) = resource.replace(name).filter(|other| *other != name)
        {
            let message = format!("Conflicting query string parameters: {other}, {name}");
            return Err(WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "ResourceType")
                .detail("ArgumentValue", name));
        }
    }
    for (name, _) in query {
        if route.takes.contains(&name.as_str()) {
            continue;
        }
        if let Some(error) = other(name, operation) {
            return Err(error);
        }
        if find_resource(name).is_some() {
            return Err(WireError::method_not_allowed());
        }
        if SELECTORS.contains(&name.as_str()) {
            let message = format!("{operation} does not accept the query parameter {name}.");
            return Err(WireError::bad("InvalidArgument", message).detail("ArgumentName", name));
        }
    }
    Ok(*route)
}

/// Sub-resources of an object whose PUT has an XML body. The body of any other PUT is the object.
const XML_PUTS: [&str; 4] = ["acl", "legal-hold", "retention", "tagging"];

/// Whether the body of a PUT on an object is the object's bytes.
pub fn carries_object(query: &[(String, String)]) -> bool {
    !query
        .iter()
        .any(|(name, _)| XML_PUTS.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn query(names: &[&str]) -> Vec<(String, String)> {
        names
            .iter()
            .map(|name| ((*name).to_owned(), String::new()))
            .collect()
    }

    #[test]
    fn unsupported_operation_is_rejected_and_named() {
        for operation in [
            "PutBucketWebsite",
            "PostObject",
            "SelectObjectContent",
            "PutBucketInventoryConfiguration",
        ] {
            let error = admit(operation, &[]).unwrap_err();
            assert_eq!((error.code, error.status.as_u16()), ("NotImplemented", 400));
            assert!(error.message.contains(operation), "{}", error.message);
        }
    }

    #[test]
    fn sub_resource_never_falls_through_to_another_operation() {
        for (operation, name) in [
            ("PutObject", "renameObject"),
            ("PutObject", "append"),
            ("ListObjects", "events"),
            ("CreateBucket", "abac"),
        ] {
            let error = admit(operation, &query(&[name])).unwrap_err();
            assert_eq!(error.code, "NotImplemented", "{operation} ?{name}");
            assert!(
                error.message.to_lowercase().contains(&name.to_lowercase()),
                "{}",
                error.message
            );
        }
        for (operation, name) in [
            ("DeleteObject", "acl"),
            ("DeleteObject", "legal-hold"),
            ("PutObject", "attributes"),
            ("DeleteBucket", "versioning"),
        ] {
            let error = admit(operation, &query(&[name])).unwrap_err();
            assert_eq!(
                (error.code, error.status.as_u16()),
                ("MethodNotAllowed", 405),
                "{operation} ?{name}"
            );
        }
        for operation in ["GetObjectTagging", "GetObjectAcl"] {
            let error = admit(operation, &query(&["tagging", "acl"])).unwrap_err();
            assert_eq!(error.code, "InvalidArgument", "{operation}");
        }
        for (operation, name) in [
            ("PutObject", "uploadId"),
            ("PutObject", "partNumber"),
            ("PutObject", "versionId"),
        ] {
            assert_eq!(
                admit(operation, &query(&[name])).unwrap_err().code,
                "InvalidArgument"
            );
        }
    }

    #[test]
    fn operation_with_its_own_parameters_is_admitted() {
        for (operation, names) in [
            (
                "GetObject",
                &["versionId", "x-id", "response-content-type"][..],
            ),
            ("UploadPart", &["uploadId", "partNumber", "x-id"]),
            ("ListObjectsV2", &["list-type", "prefix", "unknown"]),
            ("ListMultipartUploads", &["uploads"]),
        ] {
            assert_eq!(admit(operation, &query(names)).unwrap().name, operation);
        }
    }

    #[test]
    fn tables_are_sorted_and_have_no_duplicates() {
        assert!(ROUTES.windows(2).all(|pair| pair[0].name < pair[1].name));
        assert!(RESOURCES.windows(2).all(|pair| pair[0].name < pair[1].name));
        assert!(OTHERS.windows(2).all(|pair| pair[0].0 < pair[1].0));
        let resources = RESOURCES.iter().map(|resource| resource.name);
        let all: std::collections::BTreeSet<_> = resources.chain(SELECTORS).collect();
        for route in ROUTES {
            assert!(
                route.takes.iter().all(|name| all.contains(name)),
                "{}",
                route.name
            );
        }
    }
}
