//! Tests that each call looks up each item only once, however many decisions depend on it. A lookup
//! is a linearizable read, the largest cost of a small request.
#![allow(clippy::unwrap_used)]

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::Env;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::complete_plan::ListedPart;
use minikv_model::object::compression::Codec;
use minikv_model::object::encryption::RequestedEncryption;
use minikv_model::object::encryption::keys::MasterKey;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::tags::Tags;
use minikv_node::{Cluster, Founders, Limits, Node, NodeOptions};

use super::*;
use crate::store::payload::Payload;
use crate::store::{Conditions, Lock, LockMode, Lookups, Retention, Versioning};
use crate::tenancy::bucket::BucketRef;

const KEY: &str = "key";
/// A date in 2099, so always in the future.
const LATER: u64 = 4_070_908_800_000;

pub(super) struct World {
    pub ctx: OpContext,
    /// Root.
    pub who: Caller,
    pub node: Arc<Node>,
    _dir: tempfile::TempDir,
}

impl World {
    pub async fn start() -> World {
        World::with(Limits::default()).await
    }

    /// The only node of a cluster, which reads as the nodes of a larger one do.
    pub async fn clustered() -> World {
        let founders = Founders {
            cluster: 7,
            this: 1,
            nodes: vec![1],
        };
        World::of(Limits::default(), Some(Cluster::Found(founders))).await
    }

    async fn with(limits: Limits) -> World {
        World::of(limits, None).await
    }

    async fn of(limits: Limits, cluster: Option<Cluster>) -> World {
        let dir = tempfile::tempdir().unwrap();
        let root = Credentials {
            access_key: "AK".into(),
            secret_key: "SK".into(),
        };
        let options = NodeOptions {
            root: Some(root.clone()),
            cluster,
            limits: Limits {
                segment_bytes: Some(8 << 20),
                ..limits
            },
            ..NodeOptions::new(dir.path())
        };
        let node = Node::start(Env::real(), options).await.unwrap();
        while node.ready().is_err() {
            minikv_base::env::clock::sleep(Duration::from_millis(20)).await;
        }
        let ring = KeyRing::new("main", MasterKey::of_random(random_key())).unwrap();
        let ctx = OpContext::new(GatewayStore::local(node.kv()), &root, ring);
        let world = World {
            ctx,
            who: Caller::alone(Principal::root("AK")),
            node,
            _dir: dir,
        };
        for name in ["locked", "other"] {
            let create = CreateBucketCall {
                name: name.into(),
                lock: name == "locked",
                ..CreateBucketCall::default()
            };
            create_bucket(&world.ctx, &world.who, create).await.unwrap();
        }
        world
    }

    /// Asserts the number of lookups that a call made: buckets, versions, part lists and uploads.
    fn looked<T: Debug>(
        &self,
        name: &str,
        reply: Result<T, impl std::error::Error>,
        expected: [u32; 4],
    ) -> T {
        let Lookups {
            buckets,
            versions,
            parts,
            uploads,
        } = self.ctx.take_lookups();
        let reply = reply.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!([buckets, versions, parts, uploads], expected, "{name}");
        reply
    }
}

fn bucket() -> BucketRef {
    BucketRef::named("locked")
}

pub(super) fn put(bucket: &str, key: &str, len: usize) -> PutObject {
    PutObject {
        bucket: BucketRef::named(bucket),
        key: key.into(),
        headers: ContentHeaders::default(),
        metadata: UserMetadata::default(),
        labels: Labels::default(),
        tags: Tags::default(),
        acl: acl::RequestedAcl::Nothing,
        lock: Lock::default(),
        encryption: RequestedEncryption::Nothing,
        conditions: Conditions::default(),
        ttl: None,
        payload: Payload::from_bytes(vec![b'a'; len].into()),
    }
}

fn version() -> VersionRef {
    VersionRef {
        bucket: bucket(),
        key: KEY.into(),
        version: None,
    }
}

fn get(key: &str, part: Option<u32>) -> GetObject {
    GetObject {
        bucket: bucket(),
        key: key.into(),
        part,
        ..GetObject::default()
    }
}

fn source(bucket: &str) -> CopySource {
    CopySource {
        bucket: BucketRef::named(bucket),
        key: KEY.into(),
        ..CopySource::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_calls_look_up_each_item_once() {
    let world = World::start().await;
    let (ctx, who) = (&world.ctx, &world.who);
    let tags = Tags::of_header(vec![("a".into(), "1".into())]).unwrap();
    let retention = Retention {
        mode: LockMode::Governance,
        until_ms: LATER,
    };

    let mut whole = put("locked", KEY, 10);
    whole.tags = tags.clone();
    whole.lock = Lock {
        retention: Some(retention),
        hold: Some(false),
    };
    let crc = (Algorithm::Crc32, Algorithm::Crc32.of(&[b'a'; 10]));
    whole.payload.claims.checksum = Some(crc);
    let written = put_object(ctx, who, whole, None).await;
    world.looked("PutObject with tags and lock", written, [1, 0, 0, 0]);
    let written = put_object(ctx, who, put("other", KEY, 10), None).await;
    world.looked("PutObject", written, [1, 0, 0, 0]);

    let reply = get_object(ctx, who, get(KEY, None)).await;
    let reply = reply.map(|reply| reply.head);
    world.looked("GetObject", reply, [1, 1, 0, 0]);
    let reply = head_object(ctx, who, get(KEY, None)).await;
    world.looked("HeadObject", reply, [1, 1, 0, 0]);
    let attributes = GetObjectAttributes {
        bucket: bucket(),
        key: KEY.into(),
        ..GetObjectAttributes::default()
    };
    let reply = get_object_attributes(ctx, who, attributes).await;
    world.looked("GetObjectAttributes", reply, [1, 1, 0, 0]);

    let private = acl::RequestedAcl::Canned(acl::Canned::Private);
    let reply = get_object_acl(ctx, who, version()).await;
    world.looked("GetObjectAcl", reply, [1, 1, 0, 0]);
    let reply = put_object_acl(ctx, who, version(), &private).await;
    world.looked("PutObjectAcl", reply, [1, 1, 0, 0]);
    let reply = get_object_tagging(ctx, who, version()).await;
    world.looked("GetObjectTagging", reply, [1, 1, 0, 0]);
    let reply = put_object_tagging(ctx, who, version(), &tags, None).await;
    world.looked("PutObjectTagging", reply, [1, 0, 0, 0]);
    let reply = get_object_retention(ctx, who, version()).await;
    world.looked("GetObjectRetention", reply, [1, 1, 0, 0]);
    let reply = put_object_retention(ctx, who, version(), None, true).await;
    world.looked("PutObjectRetention, bypassing", reply, [1, 0, 0, 0]);
    let reply = put_object_legal_hold(ctx, who, version(), false).await;
    world.looked("PutObjectLegalHold", reply, [1, 0, 0, 0]);

    for (from, buckets) in [("locked", 1), ("other", 2)] {
        let copy = CopyObject {
            source: source(from),
            bucket: bucket(),
            key: "copy".into(),
            directive: Default::default(),
            record: Default::default(),
            tags: Some(tags.clone()),
            acl: acl::RequestedAcl::Nothing,
            lock: Lock {
                retention: Some(retention),
                hold: None,
            },
            encryption: RequestedEncryption::Nothing,
            algorithm: None,
            conditions: Conditions::default(),
            ttl: None,
        };
        let reply = copy_object(ctx, who, copy).await;
        world.looked("CopyObject", reply, [buckets, 1, 0, 0]);
    }

    let delete = DeleteObject {
        bucket: bucket(),
        key: "copy".into(),
        bypass_governance: true,
        ..DeleteObject::default()
    };
    let reply = delete_object(ctx, who, delete, None).await;
    world.looked("DeleteObject, bypassing", reply, [1, 0, 0, 0]);
    let target = |key: &str| DeleteTarget {
        key: key.into(),
        ..DeleteTarget::default()
    };
    let deletes = DeleteObjects {
        bucket: bucket(),
        targets: vec![target("a"), target("b")],
        bypass_governance: true,
    };
    let reply = delete_objects(ctx, who, deletes).await;
    let reply = reply.map(|outcomes| outcomes.len());
    world.looked("DeleteObjects, bypassing", reply, [1, 0, 0, 0]);
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_calls_look_up_each_item_once() {
    let world = World::start().await;
    let (ctx, who) = (&world.ctx, &world.who);
    put_bucket_compression(ctx, who, &bucket(), Some(Codec::Lz4))
        .await
        .unwrap();
    put_object(ctx, who, put("other", KEY, 1_000), None)
        .await
        .unwrap();
    ctx.take_lookups();

    let create = CreateMultipartUpload {
        bucket: bucket(),
        key: KEY.into(),
        encryption: RequestedEncryption::S3,
        ..CreateMultipartUpload::default()
    };
    let created = create_multipart_upload(ctx, who, create, &Default::default()).await;
    let upload = world
        .looked("CreateMultipartUpload", created, [1, 0, 0, 0])
        .upload;
    let part = UploadPart {
        bucket: bucket(),
        key: KEY.into(),
        upload: upload.clone(),
        number: 1,
        customer_key: None,
        payload: Payload::from_bytes(vec![b'a'; 5 << 20].into()),
    };
    let first = upload_part(ctx, who, part, &Default::default()).await;
    let first = world.looked("UploadPart", first, [1, 0, 0, 1]);
    let copy = UploadPartCopy {
        source: source("other"),
        bucket: bucket(),
        key: KEY.into(),
        upload: upload.clone(),
        number: 2,
        ..UploadPartCopy::default()
    };
    let second = upload_part_copy(ctx, who, copy, &Default::default()).await;
    let second = world
        .looked("UploadPartCopy", second, [2, 1, 0, 1])
        .reply
        .part;
    let list = ListParts {
        bucket: bucket(),
        key: KEY.into(),
        upload: upload.clone(),
        ..ListParts::default()
    };
    let listed = list_parts(ctx, who, list).await;
    world.looked("ListParts", listed, [1, 0, 0, 1]);
    let listed = |number, part: &PartReply| ListedPart {
        number,
        etag: part.etag.clone(),
        checksum: None,
    };
    let complete = CompleteMultipartUpload {
        bucket: bucket(),
        key: KEY.into(),
        upload,
        parts: vec![listed(1, &first), listed(2, &second)],
        ..CompleteMultipartUpload::default()
    };
    let completed = complete_multipart_upload(ctx, who, complete, None).await;
    world.looked("CompleteMultipartUpload", completed, [1, 0, 0, 1]);

    // The object is compressed and encrypted, so its parts are needed to locate its bytes.
    let read = get_object(ctx, who, get(KEY, None)).await;
    world.looked("GetObject", read.map(|reply| reply.head), [1, 1, 1, 0]);
    let read = get_object(ctx, who, get(KEY, Some(2))).await;
    world.looked(
        "GetObject of a part",
        read.map(|reply| reply.head),
        [1, 1, 1, 0],
    );
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_first_ranged_read_looks_up_all_parts() {
    use minikv_model::object::get_plan::RequestedRange;

    use crate::store::{NewContent, NewPart, NewVersion};

    let world = World::start().await;
    let (ctx, who, kv) = (&world.ctx, &world.who, world.node.kv());
    // The core accepts parts of any size.
    let bucket = kv.bucket("locked").await.unwrap().unwrap();
    let upload = kv.create_upload(&bucket, KEY.into(), Default::default(), Lock::default());
    let upload = upload.await.unwrap().id;
    let numbers: Vec<u32> = (1..30).filter(|number| number % 3 > 0).collect();
    let mut whole = Vec::new();
    for &number in &numbers {
        let bytes = vec![number as u8; number as usize];
        whole.extend_from_slice(&bytes);
        let part = NewPart {
            etag: "part".into(),
            size: number.into(),
            ..NewPart::default()
        };
        let content = NewContent::Inline(bytes.into());
        kv.put_part(&bucket, KEY.into(), upload, number, part, content)
            .await
            .unwrap();
    }
    let new = NewVersion {
        etag: "whole".into(),
        size: whole.len() as u64,
        ..NewVersion::default()
    };
    let counter = numbers.len() as u64;
    kv.complete_upload(
        &bucket,
        KEY.into(),
        upload,
        counter,
        &numbers,
        new,
        Conditions::default(),
    )
    .await
    .unwrap();

    for (first, expected) in (0..).zip(whole.windows(20)) {
        let range = Some(RequestedRange::FromTo(first, first + 19));
        let reply = get_object(
            ctx,
            who,
            GetObject {
                range,
                ..get(KEY, None)
            },
        )
        .await
        .unwrap();
        assert_eq!(reply.content.collect().await.unwrap(), expected);
    }
    assert_eq!(ctx.take_lookups().parts, 1);
    // The fourth part was uploaded as number 5.
    let reply = get_object(ctx, who, get(KEY, Some(4))).await.unwrap();
    assert_eq!((reply.head.plan.range, reply.head.parts), (7..12, Some(20)));
    assert_eq!(reply.content.collect().await.unwrap(), vec![5; 5]);
    assert!(get_object(ctx, who, get(KEY, Some(21))).await.is_err());
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_calls_look_up_the_bucket_once() {
    let world = World::start().await;
    let (ctx, who) = (&world.ctx, &world.who);
    let other = BucketRef::named("other");
    ctx.take_lookups();

    let reply = head_bucket(ctx, who, Action::ListBucket, &other).await;
    world.looked("HeadBucket", reply, [1, 0, 0, 0]);
    let reply = put_bucket_versioning(ctx, who, &other, Versioning::Enabled).await;
    world.looked("PutBucketVersioning", reply, [1, 0, 0, 0]);
    let reply = put_object_lock_configuration(ctx, who, &other, None).await;
    world.looked("PutObjectLockConfiguration", reply, [1, 0, 0, 0]);
    let reply = put_bucket_tagging(ctx, who, &other, &Tags::default()).await;
    world.looked("PutBucketTagging", reply, [1, 0, 0, 0]);
    let list = ListObjects {
        bucket: other.clone(),
        ..ListObjects::default()
    };
    let reply = list_objects(ctx, who, list).await;
    world.looked("ListObjects", reply, [1, 0, 0, 0]);
    let list = ListVersions {
        bucket: other.clone(),
        ..ListVersions::default()
    };
    let reply = list_object_versions(ctx, who, list).await;
    world.looked("ListObjectVersions", reply, [1, 0, 0, 0]);
    let list = ListUploads {
        bucket: other.clone(),
        ..ListUploads::default()
    };
    let reply = list_multipart_uploads(ctx, who, list).await;
    world.looked("ListMultipartUploads", reply, [1, 0, 0, 0]);
    let reply = delete_bucket(ctx, who, &other).await;
    world.looked("DeleteBucket", reply, [1, 0, 0, 0]);
    world.node.shutdown(Duration::from_secs(5)).await;
}

/// Another upload may replace the object between the two lookups of a GET. The key exists
/// throughout, so the GET starts over.
#[tokio::test(flavor = "multi_thread")]
async fn parts_deleted_after_the_version_lookup_cause_a_retry_not_a_404() {
    let world = World::with(Limits {
        release_after: Duration::ZERO,
        ..Limits::default()
    })
    .await;
    let (ctx, who) = (&world.ctx, &world.who);
    let other = BucketRef::named("other");
    let create = CreateMultipartUpload {
        bucket: other.clone(),
        key: KEY.into(),
        ..CreateMultipartUpload::default()
    };
    let created = create_multipart_upload(ctx, who, create, &Default::default())
        .await
        .unwrap();
    let part = UploadPart {
        bucket: other.clone(),
        key: KEY.into(),
        upload: created.upload.clone(),
        number: 1,
        customer_key: None,
        payload: Payload::from_bytes(vec![b'a'; 10].into()),
    };
    let part = upload_part(ctx, who, part, &Default::default())
        .await
        .unwrap();
    let complete = CompleteMultipartUpload {
        bucket: other.clone(),
        key: KEY.into(),
        upload: created.upload,
        parts: vec![ListedPart {
            number: 1,
            etag: part.etag,
            checksum: None,
        }],
        ..CompleteMultipartUpload::default()
    };
    complete_multipart_upload(ctx, who, complete, None)
        .await
        .unwrap();

    let actions = [Action::GetObject, Action::GetObjectVersion];
    let named = version::BorrowedVersionRef {
        bucket: &other,
        key: KEY,
        version: None,
    };
    let access = version::VersionAccess::find(ctx, who, actions, named).await;
    let access = access.unwrap();
    let found = access.look_up().await.unwrap();
    let parts = version::parts_of(&access.bucket, &found).await;
    assert_eq!(parts.unwrap().len(), 1);
    let requests = [GetObject {
        bucket: other.clone(),
        ..get(KEY, None)
    }];
    let batch = Batch::new(ctx, who, ["other"].into()).await.unwrap();
    let prepared = batch.prepare_gets(&requests, None).await.remove(0);
    put_object(ctx, who, put("other", KEY, 20), None)
        .await
        .unwrap();
    world.node.sweep_now().await.unwrap();
    let parts = version::parts_of(&access.bucket, &found).await;
    assert!(matches!(parts, Err(OpError::Replaced)), "{parts:?}");
    // The batch looked up the old version, so its caller must look all keys up again.
    assert!(matches!(prepared.get().await, Err(OpError::Replaced)));
    let prepared = batch.prepare_gets(&requests, None).await.remove(0);
    assert_eq!(prepared.get().await.unwrap().head.size, 20);
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_look_up_each_bucket_once() {
    use crate::kv::{self, KeyName, KvMutation, Write};

    let world = World::start().await;
    let (ctx, who) = (&world.ctx, &world.who);
    let name =
        |at: usize| KeyName::parse(&format!("{}/{at}", ["locked", "other"][at % 2])).unwrap();
    let write = |at: usize| Write {
        name: name(at % 40),
        change: match at < 40 {
            true => KvMutation::Put {
                value: at.to_string().into(),
                headers: ContentHeaders::default(),
                ttl: None,
            },
            false => KvMutation::Delete,
        },
    };
    let writes: Vec<_> = (0..50).map(write).collect();
    ctx.take_lookups();
    let written = kv::batch(ctx, who, &writes).await.unwrap();
    assert!(written.iter().all(Result::is_ok), "{written:?}");
    world.looked("_batch", Ok::<_, OpError>(()), [2, 0, 0, 0]);

    let read = kv::get_many(ctx, who, (0..50).map(name).collect(), u64::MAX).await;
    let read = world.looked("_get", Ok::<_, OpError>(read.unwrap()), [2, 1, 0, 0]);
    for (at, item) in read.into_iter().enumerate() {
        let expected = (10..40).contains(&at).then(|| at.to_string().into());
        assert_eq!(item.and_then(|item| item.value), expected);
    }
}
