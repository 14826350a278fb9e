//! S3 operations.

pub use minikv_service::ops::{
    Abort, AbortMultipartUpload, BucketEncryption, BucketsPage, Changes, CompleteMultipartUpload,
    CompleteReply, CopyObject, CopyReply, CopySource, CreateBucketCall, CreateMultipartUpload,
    CreateUploadReply, DefaultBucket, DeleteObject, DeleteObjects, DeleteOutcome, DeleteReply,
    DeleteTarget, ExplainQuery, Explained, ForceDeleteStep, GetObject, GetObjectAttributes,
    GetReply, KeyCheck, KeyMust, KeyWrite, LEADS_TO, ListBuckets, ListObjects, ListParts,
    ListUploads, ListVersions, ListedDetails, MAX_ITEMS, MAX_VALUE_BYTES, Marker, Missing,
    ObjectAttributes, ObjectChange, ObjectHead, ObjectLine, ObjectWatch, ObjectsReply, OpContext,
    OpError, PartCopyReply, PartLine, PartReply, PartsReply, PutObject, PutReply, Quota,
    QuotaSubject, RangeLine, RangeObjects, RangeReply, RangeStart, RenewObject, STORE, Start,
    Transact, TransactError, TransactItem, UnboundedResponse, UploadLine, UploadPart,
    UploadPartCopy, UploadsReply, Validator, VersionLine, VersionName, VersionRef, VersionsReply,
    WatchObjects, WatchToken, abort_multipart_upload, all_buckets, allowed_actions,
    change_bucket_tagging, check, cors_rules, create_bucket, create_multipart_upload,
    default_bucket, defaults_to_kv, delete_bucket, delete_bucket_policy, delete_bucket_replication,
    delete_bucket_website, delete_object, delete_objects, drain_body, explain, force_delete_bucket,
    get_bucket_acl, get_bucket_compression, get_bucket_cors, get_bucket_encryption,
    get_bucket_lifecycle, get_bucket_logging, get_bucket_notification, get_bucket_policy,
    get_bucket_policy_status, get_bucket_replication, get_bucket_tagging, get_bucket_website,
    get_object, get_object_lock_configuration, get_ownership_controls, get_public_access_block,
    head_bucket, head_object, list_buckets, list_multipart_uploads, list_object_versions,
    list_objects, list_parts, private_default_bucket, public_access, public_buckets,
    published_website, put_bucket_acl, put_bucket_compression, put_bucket_cors,
    put_bucket_encryption, put_bucket_lifecycle, put_bucket_logging, put_bucket_notification,
    put_bucket_policy, put_bucket_replication, put_bucket_tagging, put_bucket_versioning,
    put_bucket_website, put_object, put_object_lock_configuration, put_ownership_controls,
    put_public_access_block, put_quota, random_key, range_objects, renew_object, transact,
    upload_part, usage, usage_of_tenants, watch_objects,
};

pub use crate::release_0_4::ops::{
    complete_multipart_upload, copy_object, get_object_acl, get_object_attributes,
    get_object_legal_hold, get_object_retention, get_object_tagging, put_object_acl,
    put_object_legal_hold, put_object_retention, put_object_tagging, upload_part_copy,
};

#[deprecated(note = "use `ExplainQuery`")]
pub use self::ExplainQuery as Asked;
#[deprecated(note = "use `QuotaSubject`")]
pub use self::QuotaSubject as Quotaed;
#[deprecated(note = "use `RangeStart`")]
pub use self::RangeStart as Begin;
#[deprecated(note = "use `TransactItem`")]
pub use self::TransactItem as Item;
#[deprecated(note = "use `UnboundedResponse`")]
pub use self::UnboundedResponse as Endless;

pub mod access_logs {
    pub use minikv_service::ops::access_logs::{AccessLogs, run};
}

pub mod apply {
    pub use minikv_service::ops::apply::{ApplyOptions, ExistingItems, FieldChange, export_state};

    pub use crate::release_0_3::{AppliedChange, ItemKind, apply_state};
}

pub mod point_in_time {
    pub use minikv_service::ops::point_in_time::{
        PastFolder, PastObject, RewindAction, RewindChange, RewindStep,
    };

    pub use crate::release_0_4::point_in_time::{PointInTime, browse_past, rewind};
}

pub mod replication {
    pub use minikv_service::ops::replication::{
        FailedVersion, LEADS_TO, LinkLine, Replicated, ReplicationReply, Replications, Resync,
        STORE, delete_bucket_replication, get_bucket_replication, links, put_bucket_replication,
        run, start_resync,
    };

    #[deprecated(note = "use `ReplicationReply`")]
    pub type Configured = ReplicationReply;
}
