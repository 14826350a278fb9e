//! The tables of S3 operations and sub-resources.
//!
//! One `SubResource` gives a sub-resource its query parameter, operations, XML root and name in
//! access logs.
//!
//! Elsewhere: checking a request against the tables (`route`), the elements below an XML root
//! (`request_xml`).

use minikv_model::auth::action::Action;

/// An operation that minikv supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    /// The name in S3 and in metrics.
    pub name: &'static str,
    /// The permission required on the bucket or key. Request options can require additional
    /// permissions, and a request for a specific version uses a different action.
    pub action: Action,
    /// The query parameters that it accepts to select a part of its resource.
    pub(crate) selectors: &'static [&'static str],
}

const fn route(name: &'static str, action: Action) -> Route {
    Route {
        name,
        action,
        selectors: &[],
    }
}

impl Route {
    const fn with(self, selectors: Names) -> Route {
        Route { selectors, ..self }
    }
}

type Names = &'static [&'static str];
/// Operations that s3s does not identify. Each pair is the name that s3s reports (empty if none)
/// and the real name.
type Unsupported = &'static [(&'static str, &'static str)];

pub struct SubResource {
    /// The query parameter.
    pub name: &'static str,
    pub bucket: Operations,
    pub object: Operations,
    /// The root element of its request document, and the children that the root may have.
    pub xml: Option<(&'static str, Names)>,
    pub unsupported: Unsupported,
}

/// The operations of a sub-resource on either a bucket or an object.
pub struct Operations {
    /// S3's methods, including those that minikv does not support.
    pub methods: Names,
    /// The last part of `REST.GET.ACL` in access logs. Empty if there are no routes.
    log_name: &'static str,
    routes: &'static [Route],
}

const fn sub_resource(name: &'static str) -> SubResource {
    SubResource {
        name,
        bucket: operations(&[], "", &[]),
        object: operations(&[], "", &[]),
        xml: None,
        unsupported: &[],
    }
}

const fn operations(
    methods: Names,
    log_name: &'static str,
    routes: &'static [Route],
) -> Operations {
    Operations {
        methods,
        log_name,
        routes,
    }
}

impl SubResource {
    /// Whether minikv supports a PUT of this sub-resource on an object, with an XML body.
    pub(crate) fn has_xml_put_on_object(&self) -> bool {
        self.xml.is_some() && self.object.methods.contains(&"PUT") && !self.object.routes.is_empty()
    }

    const fn on_bucket(self, methods: Names, log: &'static str, routes: &'static [Route]) -> Self {
        let bucket = operations(methods, log, routes);
        Self { bucket, ..self }
    }

    const fn on_object(self, methods: Names, log: &'static str, routes: &'static [Route]) -> Self {
        let object = operations(methods, log, routes);
        Self { object, ..self }
    }

    const fn xml(mut self, root: &'static str, children: Names) -> Self {
        self.xml = Some((root, children));
        self
    }

    const fn unsupported(mut self, unsupported: Unsupported) -> Self {
        self.unsupported = unsupported;
        self
    }
}

/// Operations without a sub-resource.
const PLAIN_ROUTES: &[Route] = &[
    route("AbortMultipartUpload", Action::AbortMultipartUpload).with(&["uploadId"]),
    route("CompleteMultipartUpload", Action::PutObject).with(&["uploadId"]),
    route("CopyObject", Action::PutObject),
    route("CreateBucket", Action::CreateBucket),
    route("DeleteBucket", Action::DeleteBucket),
    route("DeleteObject", Action::DeleteObject).with(&["versionId"]),
    route("GetObject", Action::GetObject).with(&["versionId", "partNumber"]),
    route("HeadBucket", Action::ListBucket),
    route("HeadObject", Action::GetObject).with(&["versionId", "partNumber"]),
    route("ListBuckets", Action::ListAllMyBuckets),
    route("ListObjects", Action::ListBucket),
    route("ListObjectsV2", Action::ListBucket),
    route("ListParts", Action::ListMultipartUploadParts).with(&["uploadId"]),
    route("PutObject", Action::PutObject),
    route("UploadPart", Action::PutObject).with(&["uploadId", "partNumber"]),
    route("UploadPartCopy", Action::PutObject).with(&["uploadId", "partNumber"]),
];

/// Sub-resources for which s3s knows every operation. If s3s finds no operation for a request, S3
/// does not support that method on the sub-resource.
#[rustfmt::skip]
pub const SUB_RESOURCES: &[SubResource] = &[
    sub_resource("accelerate")
        .on_bucket(&["GET", "PUT"], "ACCELERATE", &[
            route("GetBucketAccelerateConfiguration", Action::GetAccelerateConfiguration),
            route("PutBucketAccelerateConfiguration", Action::PutAccelerateConfiguration),
        ])
        .xml("AccelerateConfiguration", &["Status"]),
    sub_resource("acl")
        .on_bucket(&["GET", "PUT"], "ACL", &[
            route("GetBucketAcl", Action::GetBucketAcl),
            route("PutBucketAcl", Action::PutBucketAcl),
        ])
        .on_object(&["GET", "PUT"], "ACL", &[
            route("GetObjectAcl", Action::GetObjectAcl).with(&["versionId"]),
            route("PutObjectAcl", Action::PutObjectAcl).with(&["versionId"]),
        ])
        .xml("AccessControlPolicy", &["AccessControlList", "Owner"]),
    sub_resource("analytics")
        .on_bucket(&["GET", "PUT", "DELETE"], "ANALYTICS", &[
            route("DeleteBucketAnalyticsConfiguration", Action::PutAnalyticsConfiguration),
            route("GetBucketAnalyticsConfiguration", Action::GetAnalyticsConfiguration),
            route("ListBucketAnalyticsConfigurations", Action::GetAnalyticsConfiguration),
        ]),
    sub_resource("attributes")
        .on_object(&["GET"], "OBJECT_ATTRIBUTES", &[
            route("GetObjectAttributes", Action::GetObjectAttributes).with(&["versionId"]),
        ]),
    sub_resource("cors")
        .on_bucket(&["GET", "PUT", "DELETE"], "CORS", &[
            route("DeleteBucketCors", Action::PutBucketCors),
            route("GetBucketCors", Action::GetBucketCors),
            route("PutBucketCors", Action::PutBucketCors),
        ])
        .xml("CORSConfiguration", &["CORSRule"]),
    sub_resource("delete")
        .on_bucket(&["POST"], "MULTI_OBJECT_DELETE", &[
            route("DeleteObjects", Action::DeleteObject),
        ])
        .xml("Delete", &["Object", "Quiet"]),
    sub_resource("encryption")
        .on_bucket(&["GET", "PUT", "DELETE"], "ENCRYPTION", &[
            route("DeleteBucketEncryption", Action::PutEncryptionConfiguration),
            route("GetBucketEncryption", Action::GetEncryptionConfiguration),
            route("PutBucketEncryption", Action::PutEncryptionConfiguration),
        ])
        .on_object(&["PUT"], "", &[])
        .xml("ServerSideEncryptionConfiguration", &["Rule"])
        .unsupported(&[("PutObject", "UpdateObjectEncryption")]),
    sub_resource("intelligent-tiering")
        .on_bucket(&["GET", "PUT", "DELETE"], "INTELLIGENT_TIERING", &[
            route("DeleteBucketIntelligentTieringConfiguration", Action::PutIntelligentTieringConfiguration),
            route("GetBucketIntelligentTieringConfiguration", Action::GetIntelligentTieringConfiguration),
            route("ListBucketIntelligentTieringConfigurations", Action::GetIntelligentTieringConfiguration),
        ]),
    sub_resource("inventory")
        .on_bucket(&["GET", "PUT", "DELETE"], "INVENTORY", &[
            route("DeleteBucketInventoryConfiguration", Action::PutInventoryConfiguration),
            route("GetBucketInventoryConfiguration", Action::GetInventoryConfiguration),
            route("ListBucketInventoryConfigurations", Action::GetInventoryConfiguration),
        ]),
    sub_resource("legal-hold")
        .on_object(&["GET", "PUT"], "LEGAL_HOLD", &[
            route("GetObjectLegalHold", Action::GetObjectLegalHold).with(&["versionId"]),
            route("PutObjectLegalHold", Action::PutObjectLegalHold).with(&["versionId"]),
        ])
        .xml("LegalHold", &["Status"]),
    sub_resource("lifecycle")
        .on_bucket(&["GET", "PUT", "DELETE"], "LIFECYCLE", &[
            route("DeleteBucketLifecycle", Action::PutLifecycleConfiguration),
            route("GetBucketLifecycleConfiguration", Action::GetLifecycleConfiguration),
            route("PutBucketLifecycleConfiguration", Action::PutLifecycleConfiguration),
        ])
        // The last two are informational; other servers return them, and clients send them back.
        .xml("LifecycleConfiguration", &[
            "Rule", "ExpiryUpdatedAt", "TransitionDefaultMinimumObjectSize",
        ]),
    sub_resource("location")
        .on_bucket(&["GET"], "LOCATION", &[route("GetBucketLocation", Action::GetBucketLocation)]),
    sub_resource("logging")
        .on_bucket(&["GET", "PUT"], "LOGGING_STATUS", &[
            route("GetBucketLogging", Action::GetBucketLogging),
            route("PutBucketLogging", Action::PutBucketLogging),
        ])
        .xml("BucketLoggingStatus", &["LoggingEnabled"]),
    sub_resource("metrics")
        .on_bucket(&["GET", "PUT", "DELETE"], "METRICS", &[
            route("DeleteBucketMetricsConfiguration", Action::PutMetricsConfiguration),
            route("GetBucketMetricsConfiguration", Action::GetMetricsConfiguration),
            route("ListBucketMetricsConfigurations", Action::GetMetricsConfiguration),
        ]),
    sub_resource("notification")
        .on_bucket(&["GET", "PUT"], "NOTIFICATION", &[
            route("GetBucketNotificationConfiguration", Action::GetBucketNotification),
            route("PutBucketNotificationConfiguration", Action::PutBucketNotification),
        ])
        .xml("NotificationConfiguration", &[
            "QueueConfiguration", "TopicConfiguration", "CloudFunctionConfiguration",
            "EventBridgeConfiguration",
        ]),
    sub_resource("object-lock")
        .on_bucket(&["GET", "PUT"], "OBJECT_LOCK_CONFIGURATION", &[
            route("GetObjectLockConfiguration", Action::GetBucketObjectLockConfiguration),
            route("PutObjectLockConfiguration", Action::PutBucketObjectLockConfiguration),
        ])
        .xml("ObjectLockConfiguration", &["ObjectLockEnabled", "Rule"]),
    sub_resource("ownershipControls")
        .on_bucket(&["GET", "PUT", "DELETE"], "OWNERSHIP_CONTROLS", &[
            route("DeleteBucketOwnershipControls", Action::PutBucketOwnershipControls),
            route("GetBucketOwnershipControls", Action::GetBucketOwnershipControls),
            route("PutBucketOwnershipControls", Action::PutBucketOwnershipControls),
        ])
        .xml("OwnershipControls", &["Rule"]),
    sub_resource("policy")
        .on_bucket(&["GET", "PUT", "DELETE"], "BUCKETPOLICY", &[
            route("DeleteBucketPolicy", Action::DeleteBucketPolicy),
            route("GetBucketPolicy", Action::GetBucketPolicy),
            route("PutBucketPolicy", Action::PutBucketPolicy),
        ]),
    sub_resource("policyStatus")
        .on_bucket(&["GET"], "POLICY_STATUS", &[
            route("GetBucketPolicyStatus", Action::GetBucketPolicyStatus),
        ]),
    sub_resource("publicAccessBlock")
        .on_bucket(&["GET", "PUT", "DELETE"], "PUBLIC_ACCESS_BLOCK", &[
            route("DeletePublicAccessBlock", Action::PutBucketPublicAccessBlock),
            route("GetPublicAccessBlock", Action::GetBucketPublicAccessBlock),
            route("PutPublicAccessBlock", Action::PutBucketPublicAccessBlock),
        ])
        .xml("PublicAccessBlockConfiguration", &[
            "BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets",
        ]),
    sub_resource("replication")
        .on_bucket(&["GET", "PUT", "DELETE"], "REPLICATION", &[
            route("DeleteBucketReplication", Action::PutReplicationConfiguration),
            route("GetBucketReplication", Action::GetReplicationConfiguration),
            route("PutBucketReplication", Action::PutReplicationConfiguration),
        ])
        .xml("ReplicationConfiguration", &["Role", "Rule"]),
    sub_resource("requestPayment")
        .on_bucket(&["GET", "PUT"], "REQUEST_PAYMENT", &[
            route("GetBucketRequestPayment", Action::GetBucketRequestPayment),
            route("PutBucketRequestPayment", Action::PutBucketRequestPayment),
        ])
        .xml("RequestPaymentConfiguration", &["Payer"]),
    sub_resource("restore")
        .on_object(&["POST"], "RESTORE", &[
            route("RestoreObject", Action::RestoreObject).with(&["versionId"]),
        ]),
    sub_resource("retention")
        .on_object(&["GET", "PUT"], "RETENTION", &[
            route("GetObjectRetention", Action::GetObjectRetention).with(&["versionId"]),
            route("PutObjectRetention", Action::PutObjectRetention).with(&["versionId"]),
        ])
        .xml("Retention", &["Mode", "RetainUntilDate"]),
    sub_resource("select")
        .on_object(&["POST"], "", &[])
        .unsupported(&[("", "SelectObjectContent")]),
    sub_resource("session")
        .on_bucket(&["GET"], "", &[]),
    sub_resource("tagging")
        .on_bucket(&["GET", "PUT", "DELETE"], "TAGGING", &[
            route("DeleteBucketTagging", Action::PutBucketTagging),
            route("GetBucketTagging", Action::GetBucketTagging),
            route("PutBucketTagging", Action::PutBucketTagging),
        ])
        .on_object(&["GET", "PUT", "DELETE"], "OBJECT_TAGGING", &[
            route("DeleteObjectTagging", Action::DeleteObjectTagging).with(&["versionId"]),
            route("GetObjectTagging", Action::GetObjectTagging).with(&["versionId"]),
            route("PutObjectTagging", Action::PutObjectTagging).with(&["versionId"]),
        ])
        .xml("Tagging", &["TagSet"]),
    sub_resource("torrent")
        .on_object(&["GET"], "", &[]),
    sub_resource("uploads")
        .on_bucket(&["GET"], "UPLOADS", &[
            route("ListMultipartUploads", Action::ListBucketMultipartUploads),
        ])
        .on_object(&["POST"], "UPLOADS", &[route("CreateMultipartUpload", Action::PutObject)]),
    sub_resource("versioning")
        .on_bucket(&["GET", "PUT"], "VERSIONING", &[
            route("GetBucketVersioning", Action::GetBucketVersioning),
            route("PutBucketVersioning", Action::PutBucketVersioning),
        ])
        // MinIO's clients send the last three elements, which the `buckets` module reads.
        .xml("VersioningConfiguration", &[
            "Status", "MfaDelete", "MFADelete", "ExcludedPrefixes", "ExcludeFolders",
        ]),
    sub_resource("versions")
        .on_bucket(&["GET"], "BUCKETVERSIONS", &[
            route("ListObjectVersions", Action::ListBucketVersions),
        ]),
    sub_resource("website")
        .on_bucket(&["GET", "PUT", "DELETE"], "WEBSITE", &[
            route("DeleteBucketWebsite", Action::DeleteBucketWebsite),
            route("GetBucketWebsite", Action::GetBucketWebsite),
            route("PutBucketWebsite", Action::PutBucketWebsite),
        ])
        .xml("WebsiteConfiguration", &["IndexDocument", "ErrorDocument", "RedirectAllRequestsTo", "RoutingRules"]),
];

/// Other query parameters that select an operation, in S3 or in similar stores.
pub const OTHERS: [(&str, Unsupported); 18] = [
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
];

pub(crate) fn find_sub_resource(name: &str) -> Option<&'static SubResource> {
    SUB_RESOURCES.iter().find(|resource| resource.name == name)
}

pub(crate) struct FoundRoute {
    pub route: Route,
    /// The query parameter of its sub-resource, if it has one.
    pub sub_resource: Option<&'static str>,
    /// The name of that sub-resource in access logs.
    pub log_name: Option<&'static str>,
}

pub(crate) fn find_route(operation: &str) -> Option<FoundRoute> {
    let find = |routes: &[Route], sub_resource, log_name| {
        let route = *routes.iter().find(|route| route.name == operation)?;
        Some(FoundRoute {
            route,
            sub_resource,
            log_name,
        })
    };
    // Most requests have no sub-resource, so the short table comes first.
    find(PLAIN_ROUTES, None, None).or_else(|| {
        SUB_RESOURCES.iter().find_map(|resource| {
            let on = |on: &Operations| find(on.routes, Some(resource.name), Some(on.log_name));
            on(&resource.bucket).or_else(|| on(&resource.object))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_operation_is_declared_once() {
        let levels = SUB_RESOURCES.iter().flat_map(|r| [&r.bucket, &r.object]);
        let routes = levels.flat_map(|level| level.routes).chain(PLAIN_ROUTES);
        let mut names = std::collections::BTreeSet::new();
        for route in routes {
            assert!(names.insert(route.name), "{}", route.name);
        }
    }
}
