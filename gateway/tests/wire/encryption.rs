//! Server-side encryption: SSE-S3, SSE-KMS with the key ring, SSE-C.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use minikv_model::object::etag::multipart_etag;

use crate::wire::world::{Call, Payload, Reply, World, md5_base64, md5_hex, noise};

const MIN: usize = 5 << 20;

/// The encryption that a request specifies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Plain,
    S3,
    Kms(&'static str),
    /// A client's key that consists of this byte repeated 32 times.
    Customer(u8),
}

const KINDS: [Kind; 5] = [
    Kind::Plain,
    Kind::S3,
    Kind::Kms(""),
    Kind::Kms("payroll"),
    Kind::Customer(1),
];

const METHOD: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CUSTOMER_MD5: &str = "x-amz-server-side-encryption-customer-key-md5";

fn key(fill: u8) -> String {
    BASE64.encode([fill; 32])
}

/// Adds the headers of a write with this encryption.
pub fn writing(call: Call<'_>, kind: Kind) -> Call<'_> {
    match kind {
        Kind::Plain => call,
        Kind::S3 => call.with(METHOD, "AES256"),
        Kind::Kms("") => call.with(METHOD, "aws:kms"),
        Kind::Kms(name) => call.with(METHOD, "aws:kms").with(KMS_KEY, name),
        Kind::Customer(fill) => reading(call, Kind::Customer(fill)),
    }
}

/// Adds the headers that a read of such an object needs.
pub fn reading(call: Call<'_>, kind: Kind) -> Call<'_> {
    let Kind::Customer(fill) = kind else {
        return call;
    };
    call.with("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .with("x-amz-server-side-encryption-customer-key", key(fill))
        .with(CUSTOMER_MD5, md5_base64(&[fill; 32]))
}

/// Adds the headers of a copy from such an object.
pub fn copying<'a>(call: Call<'a>, source: &str, kind: Kind) -> Call<'a> {
    let call = call.with("x-amz-copy-source", source);
    let Kind::Customer(fill) = kind else {
        return call;
    };
    call.with(
        "x-amz-copy-source-server-side-encryption-customer-algorithm",
        "AES256",
    )
    .with(
        "x-amz-copy-source-server-side-encryption-customer-key",
        key(fill),
    )
    .with(
        "x-amz-copy-source-server-side-encryption-customer-key-md5",
        md5_base64(&[fill; 32]),
    )
}

/// Asserts that a response reports the encryption.
#[track_caller]
fn names(reply: &Reply, kind: Kind) {
    let shown = (
        reply.header(METHOD),
        reply.header(KMS_KEY),
        reply.header("x-amz-server-side-encryption-customer-algorithm"),
        reply.header(CUSTOMER_MD5),
    );
    let customers = md5_base64(&[1; 32]);
    let expected = match kind {
        Kind::Plain => ("", "", "", ""),
        Kind::S3 => ("AES256", "", "", ""),
        Kind::Kms("") => ("aws:kms", "main", "", ""),
        Kind::Kms(name) => ("aws:kms", name, "", ""),
        Kind::Customer(1) => ("", "", "AES256", customers.as_str()),
        Kind::Customer(_) => return,
    };
    assert_eq!(shown, expected, "{kind:?}");
}

pub async fn store(world: &World, uri: &str, body: &Bytes, kind: Kind) -> Reply {
    let put = writing(world.put(uri), kind)
        .pieces(body.clone(), 100_000)
        .send()
        .await;
    assert_eq!(put.status, 200, "{uri} {kind:?}: {}", put.text());
    names(&put, kind);
    put
}

pub async fn expect(world: &World, uri: &str, body: &Bytes, kind: Kind) {
    let got = reading(world.get(uri), kind).send().await;
    assert_eq!(got.status, 200, "{uri} {kind:?}: {}", got.text());
    assert!(!got.broken && got.body == *body, "{uri} {kind:?}");
    names(&got, kind);
    let head = reading(world.head(uri), kind).send().await;
    assert_eq!(head.header("content-length"), body.len().to_string());
    names(&head, kind);
}

async fn range(world: &World, uri: &str, kind: Kind, range: &str) -> Reply {
    reading(world.get(uri), kind)
        .with("range", format!("bytes={range}"))
        .send()
        .await
}

/// Covers every kind, sizes around the piece size and the inline limit, ranges, and sizes in
/// listings.
#[tokio::test(flavor = "multi_thread")]
async fn encrypted_objects_round_trip() {
    let world = World::with_bucket().await;
    for kind in KINDS {
        for len in [
            0, 1, 65_519, 65_520, 65_521, 65_536, 65_537, 131_072, 3_000_001,
        ] {
            let body = noise(len);
            let put = store(&world, "/bucket/key", &body, kind).await;
            let md5 = put.header("etag") == format!("\"{}\"", md5_hex(&body));
            assert_eq!(md5, matches!(kind, Kind::Plain | Kind::S3), "{kind:?}");
            expect(&world, "/bucket/key", &body, kind).await;
            if len < 2 {
                continue;
            }
            for (from, to) in [
                (0, 0),
                (1, len - 1),
                (len / 2, len / 2 + 10),
                (len - 1, len - 1),
            ] {
                let got = range(&world, "/bucket/key", kind, &format!("{from}-{to}")).await;
                let end = (to + 1).min(len);
                assert_eq!(got.status, 206, "{}", got.text());
                assert_eq!(
                    got.header("content-range"),
                    format!("bytes {from}-{}/{len}", end - 1)
                );
                assert!(got.body == body[from..end], "{kind:?} {len} {from}-{to}");
            }
            let listed = world.get("/bucket?list-type=2").send().await;
            assert_eq!(listed.one("Size"), len.to_string(), "{kind:?}");
            let attributes = reading(world.get("/bucket/key?attributes"), kind)
                .with("x-amz-object-attributes", "ObjectSize")
                .send()
                .await;
            assert_eq!(attributes.one("ObjectSize"), len.to_string());
            range(&world, "/bucket/key", kind, &format!("{len}-"))
                .await
                .refused(416, "InvalidRange");
        }
    }
    world.stop().await;
}

/// Also without a declared length, and in signed chunks with a trailer.
#[tokio::test(flavor = "multi_thread")]
async fn checksums_cover_the_plain_bytes() {
    let world = World::with_bucket().await;
    let body = noise(2_000_003);
    let algorithm = minikv_model::object::checksum::Algorithm::Crc32;
    let put = writing(world.put("/bucket/key"), Kind::S3)
        .payload(crate::wire::world::Payload::SignedChunksTrailer(algorithm))
        .body(body.clone())
        .send()
        .await;
    assert_eq!(put.status, 200, "{}", put.text());
    let head = world
        .head("/bucket/key")
        .with("x-amz-checksum-mode", "ENABLED")
        .send()
        .await;
    assert_eq!(
        head.header("x-amz-checksum-crc32"),
        crate::wire::world::checksum(algorithm, &body)
    );
    let wrong = writing(world.put("/bucket/wrong"), Kind::S3)
        .with("content-md5", md5_base64(b"something else"))
        .body(body)
        .send()
        .await;
    wrong.refused(400, "BadDigest");
    world.expect_absent("/bucket/wrong").await;
    world.stop().await;
}

/// Asserts that no file under a directory contains any of these byte strings. Returns the number of
/// bytes read.
fn nowhere(dir: &Path, wanted: &[(&str, &[u8])]) -> usize {
    let mut read = 0;
    for entry in std::fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            read += nowhere(&entry.path(), wanted);
            continue;
        }
        let bytes = std::fs::read(entry.path()).unwrap();
        read += bytes.len();
        for (what, wanted) in wanted {
            let found = memchr(&bytes, wanted);
            assert!(!found, "{what} was found in {}", entry.path().display());
        }
    }
    read
}

fn memchr(hay: &[u8], needle: &[u8]) -> bool {
    let first = needle[0];
    hay.iter()
        .enumerate()
        .filter(|(_, byte)| **byte == first)
        .any(|(at, _)| hay[at..].starts_with(needle))
}

/// Neither an object's bytes nor a client's key can be read from a stolen disk.
#[tokio::test(flavor = "multi_thread")]
async fn data_on_disk_is_ciphertext() {
    if crate::process::five_nodes::skips("reads the data directory") {
        return;
    }
    let world = World::with_bucket().await;
    let small: &[u8] = b"a small secret that travels inline with its entry";
    let large = noise(300_000);
    let part = noise(200_001);
    for kind in KINDS.into_iter().filter(|kind| *kind != Kind::Plain) {
        let name = format!("/bucket/{kind:?}").replace(['(', ')', '"'], "-");
        store(
            &world,
            &name,
            &Bytes::from_static(b"a small secret that travels inline with its entry"),
            kind,
        )
        .await;
        store(&world, &format!("{name}-large"), &large, kind).await;
        let opened = writing(world.post(&format!("{name}-parts?uploads")), kind)
            .send()
            .await;
        let upload = opened.one("UploadId");
        let uri = format!("{name}-parts?partNumber=1&uploadId={upload}");
        let put = reading(world.put(&uri), kind)
            .body(part.clone())
            .send()
            .await;
        assert_eq!(put.status, 200, "{}", put.text());
    }
    let secrets: [(&str, &[u8]); 4] = [
        ("a small object", small),
        ("a large object", &large[1_000..1_032]),
        ("a part", &part[1_000..1_032]),
        ("a client's key", &[1; 32]),
    ];
    assert!(
        nowhere(world.data_dir(), &secrets) > 500_000,
        "it was all read"
    );
    // The same search finds an object that is not encrypted.
    store(
        &world,
        "/bucket/plain",
        &Bytes::copy_from_slice(small),
        Kind::Plain,
    )
    .await;
    let dir = world.data_dir().to_owned();
    let found = std::panic::catch_unwind(|| nowhere(&dir, &secrets));
    assert!(found.is_err(), "a plain object is found");
    world.stop().await;
}

/// From each kind to each, onto itself and to another key. The request decides the encryption of the copy, but cannot remove it.
#[tokio::test(flavor = "multi_thread")]
async fn copies_between_all_kinds() {
    let world = World::with_bucket().await;
    for len in [5_000, 700_000] {
        let body = noise(len);
        for from in KINDS {
            store(&world, "/bucket/from", &body, from).await;
            for to in KINDS.into_iter().chain([Kind::Customer(2)]) {
                for at in 0..3 {
                    let target = format!("/bucket/to-{at}");
                    let copy = copying(world.put(&target), "/bucket/from", from);
                    let copied = writing(copy, to).send().await;
                    assert_eq!(copied.status, 200, "{from:?} {to:?}: {}", copied.text());
                    let is_kept = to == Kind::Plain && from != Kind::Plain;
                    let to = if is_kept { Kind::S3 } else { to };
                    names(&copied, to);
                    expect(&world, &target, &body, to).await;
                }
            }
        }
    }
    // Onto itself: encrypting it is a change.
    let body = noise(100_000);
    store(&world, "/bucket/self", &body, Kind::Plain).await;
    let copy = world
        .put("/bucket/self")
        .with("x-amz-copy-source", "/bucket/self");
    copy.send().await.refused(400, "InvalidRequest");
    for to in [Kind::S3, Kind::S3, Kind::Kms("payroll")] {
        let copy = world
            .put("/bucket/self")
            .with("x-amz-copy-source", "/bucket/self");
        assert_eq!(writing(copy, to).send().await.status, 200);
        expect(&world, "/bucket/self", &body, to).await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_reads_of_sse_kms_objects_need_it_as_the_default() {
    let world = World::with_bucket().await;
    let public = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::bucket/*"}}"#;
    assert_eq!(
        world.put("/bucket?policy").body(public).send().await.status,
        204
    );
    store(&world, "/bucket/s3", &noise(100), Kind::S3).await;
    store(&world, "/bucket/kms", &noise(100), Kind::Kms("")).await;
    let get = |uri| world.get(uri).payload(Payload::Anonymous).send();
    assert_eq!(get("/bucket/s3").await.status, 200);
    get("/bucket/kms").await.refused(400, "InvalidArgument");
    let copy = copying(world.put("/bucket/copy"), "/bucket/kms", Kind::Plain);
    let copied = copy.payload(Payload::Anonymous).send().await;
    assert!(copied.status >= 400, "{}", copied.text());

    let default = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    assert_eq!(
        world
            .put("/bucket?encryption")
            .body(default)
            .send()
            .await
            .status,
        200
    );
    assert_eq!(get("/bucket/kms").await.status, 200);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn encryption_headers_are_applied_or_rejected() {
    let world = World::with_bucket().await;
    let put = || world.put("/bucket/key").body("x");
    let context = BASE64.encode("{\"a\": \"b\"}");
    for (call, status, code) in [
        (put().with(METHOD, "AES512"), 400, "InvalidArgument"),
        (put().with(METHOD, "aws:kms:dsse"), 400, "InvalidRequest"),
        (
            put().with(METHOD, "AES256").with(KMS_KEY, "main"),
            400,
            "InvalidArgument",
        ),
        (put().with(KMS_KEY, "main"), 400, "InvalidArgument"),
        (
            put().with(METHOD, "aws:kms").with(KMS_KEY, "nobody"),
            400,
            "KMS.NotFoundException",
        ),
        (
            put()
                .with(METHOD, "aws:kms")
                .with("x-amz-server-side-encryption-context", "e30"),
            400,
            "InvalidArgument",
        ),
        (
            reading(put(), Kind::Customer(1)).with(METHOD, "AES256"),
            400,
            "InvalidArgument",
        ),
        (
            reading(put(), Kind::Customer(1)).with(CUSTOMER_MD5, md5_base64(b"x")),
            400,
            "InvalidArgument",
        ),
        (
            reading(put(), Kind::Customer(1))
                .with("x-amz-server-side-encryption-customer-algorithm", "AES128"),
            400,
            "InvalidEncryptionAlgorithmError",
        ),
        (
            put().with("x-amz-server-side-encryption-customer-key", key(1)),
            400,
            "InvalidArgument",
        ),
        (
            put().with("x-amz-server-side-encryption-novel", "1"),
            501,
            "NotImplemented",
        ),
    ] {
        call.send().await.refused(status, code);
        world.expect_absent("/bucket/key").await;
    }
    let stored = put()
        .with(METHOD, "aws:kms")
        .with(KMS_KEY, "arn:aws:kms:us-east-1:123456789012:alias/payroll")
        .with("x-amz-server-side-encryption-context", &context)
        .with("x-amz-server-side-encryption-bucket-key-enabled", "true")
        .send()
        .await;
    assert_eq!(stored.status, 200, "{}", stored.text());
    assert_eq!(
        stored.header("x-amz-server-side-encryption-context"),
        BASE64.encode("{\"a\":\"b\"}")
    );
    let got = world.get("/bucket/key").send().await;
    assert_eq!((got.text().as_str(), got.header(KMS_KEY)), ("x", "payroll"));
    assert_eq!(
        got.header("x-amz-server-side-encryption-bucket-key-enabled"),
        "true"
    );
    let head = world.head("/bucket/key").send().await;
    assert_eq!(
        head.header("x-amz-server-side-encryption-context"),
        BASE64.encode("{\"a\":\"b\"}")
    );
    // Headers that only writes may have.
    let read = world.get("/bucket/key").with(METHOD, "AES256");
    read.send().await.refused(400, "InvalidArgument");
    assert_eq!(
        world
            .head("/bucket/key")
            .with(METHOD, "AES256")
            .send()
            .await
            .status,
        400
    );
    world.stop().await;
}

async fn default_encryption(world: &World, inner: &str) -> Reply {
    let xml = format!(
        "<ServerSideEncryptionConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Rule><ApplyServerSideEncryptionByDefault>{inner}</ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
    );
    world.put("/bucket?encryption").body(xml).send().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_default_applies_to_requests_without_encryption_headers() {
    let world = World::with_bucket().await;
    let none = world.get("/bucket?encryption").send().await;
    none.refused(404, "ServerSideEncryptionConfigurationNotFoundError");
    let body = noise(70_000);
    store(&world, "/bucket/before", &body, Kind::Plain).await;

    let set = default_encryption(&world, "<SSEAlgorithm>AES256</SSEAlgorithm>").await;
    assert_eq!(set.status, 200, "{}", set.text());
    let put = world.put("/bucket/key").body(body.clone()).send().await;
    names(&put, Kind::S3);
    expect(&world, "/bucket/key", &body, Kind::S3).await;
    expect(&world, "/bucket/before", &body, Kind::Plain).await;

    let kms = "<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>payroll</KMSMasterKeyID>";
    assert_eq!(default_encryption(&world, kms).await.status, 200);
    let set = world.get("/bucket?encryption").send().await;
    assert_eq!(
        (
            set.one("SSEAlgorithm"),
            set.one("KMSMasterKeyID"),
            set.one("BucketKeyEnabled")
        ),
        (
            "aws:kms".to_owned(),
            "payroll".to_owned(),
            "false".to_owned()
        )
    );
    let put = world.put("/bucket/key").body(body.clone()).send().await;
    names(&put, Kind::Kms("payroll"));
    // A copy and an upload without encryption headers.
    let copied = copying(world.put("/bucket/copy"), "/bucket/before", Kind::Plain)
        .send()
        .await;
    names(&copied, Kind::Kms("payroll"));
    let opened = world.post("/bucket/parts?uploads").send().await;
    names(&opened, Kind::Kms("payroll"));
    // A request overrides the default.
    store(&world, "/bucket/key", &body, Kind::Customer(1)).await;
    expect(&world, "/bucket/key", &body, Kind::Customer(1)).await;

    for (inner, status, code) in [
        (
            "<SSEAlgorithm>AES256</SSEAlgorithm><KMSMasterKeyID>payroll</KMSMasterKeyID>",
            400,
            "InvalidArgument",
        ),
        ("<SSEAlgorithm>ROT13</SSEAlgorithm>", 400, "MalformedXML"),
        (
            "<SSEAlgorithm>aws:kms:dsse</SSEAlgorithm>",
            400,
            "InvalidRequest",
        ),
        (
            "<SSEAlgorithm>aws:kms</SSEAlgorithm><KMSMasterKeyID>x</KMSMasterKeyID>",
            400,
            "KMS.NotFoundException",
        ),
    ] {
        default_encryption(&world, inner)
            .await
            .refused(status, code);
    }
    assert_eq!(world.delete("/bucket?encryption").send().await.status, 204);
    store(&world, "/bucket/key", &body, Kind::Plain).await;
    world
        .get("/bucket?encryption")
        .send()
        .await
        .refused(404, "ServerSideEncryptionConfigurationNotFoundError");
    world.stop().await;
}

/// Covers parts of every kind (one uploaded twice), ranges across part boundaries, and sizes in all
/// responses.
#[tokio::test(flavor = "multi_thread")]
async fn each_part_is_encrypted_with_its_own_key() {
    let world = World::with_bucket().await;
    for kind in [Kind::S3, Kind::Kms("payroll"), Kind::Customer(1)] {
        let bodies = [noise(MIN), noise(MIN + 70_001), noise(65_537)];
        let whole: Bytes = bodies.concat().into();
        let opened = writing(world.post("/bucket/key?uploads"), kind)
            .send()
            .await;
        names(&opened, kind);
        let upload = opened.one("UploadId");
        let mut list = String::new();
        let mut etags = Vec::new();
        // The second part is uploaded twice, first with other bytes.
        for (number, body) in [
            (2, noise(100_000)),
            (1, bodies[0].clone()),
            (2, bodies[1].clone()),
            (7, bodies[2].clone()),
        ] {
            let uri = format!("/bucket/key?partNumber={number}&uploadId={upload}");
            let put = reading(world.put(&uri), kind)
                .pieces(body.clone(), 300_000)
                .send()
                .await;
            assert_eq!(put.status, 200, "{}", put.text());
            names(&put, kind);
            etags.push(put.header("etag").to_owned());
        }
        let etags = &etags[1..];
        for (number, etag) in [1, 2, 7].iter().zip(etags) {
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let listed = reading(world.get(&format!("/bucket/key?uploadId={upload}")), kind)
            .send()
            .await;
        assert_eq!(
            listed.all("Size"),
            bodies.each_ref().map(|body| body.len().to_string())
        );
        let done = world
            .post(&format!("/bucket/key?uploadId={upload}"))
            .with("x-amz-mp-object-size", whole.len().to_string())
            .body(format!("<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{list}</CompleteMultipartUpload>"))
            .send()
            .await;
        assert_eq!(done.status, 200, "{}", done.text());
        assert_eq!(
            done.header(METHOD),
            if kind == Kind::S3 {
                "AES256"
            } else if kind == Kind::Customer(1) {
                ""
            } else {
                "aws:kms"
            }
        );
        if kind == Kind::S3 {
            let md5s = bodies.each_ref().map(|body| md5_hex(body));
            let etag = multipart_etag(md5s.iter().map(String::as_str)).unwrap();
            assert_eq!(done.one("ETag"), format!("\"{etag}\""));
        }
        expect(&world, "/bucket/key", &whole, kind).await;
        for (from, to) in [
            (MIN - 1, MIN),
            (0, 2 * MIN),
            (MIN, MIN + 70_000),
            (2 * MIN + 70_000, 2 * MIN + 70_001),
            (whole.len() - 1, whole.len() - 1),
        ] {
            let got = range(&world, "/bucket/key", kind, &format!("{from}-{to}")).await;
            assert!(got.body == whole[from..=to], "{kind:?} {from}-{to}");
        }
        let part = reading(world.get("/bucket/key?partNumber=2"), kind)
            .send()
            .await;
        assert!(
            part.status == 206 && part.body == bodies[1],
            "{}",
            part.text()
        );
        // Copies: shared with the parts (onto itself), and in one piece.
        let copy = copying(world.put("/bucket/key"), "/bucket/key", kind)
            .with("x-amz-metadata-directive", "REPLACE");
        assert_eq!(writing(copy, kind).send().await.status, 200);
        expect(&world, "/bucket/key", &whole, kind).await;
        let copy = copying(world.put("/bucket/copy"), "/bucket/key", kind);
        assert_eq!(copy.send().await.status, 200);
        expect(&world, "/bucket/copy", &whole, Kind::S3).await;
    }
    world.stop().await;
}

/// `x-amz-if-match-size` is about the size that clients see.
#[tokio::test(flavor = "multi_thread")]
async fn delete_by_size_uses_the_plain_size() {
    let world = World::with_bucket().await;
    for kind in KINDS {
        store(&world, "/bucket/key", &noise(1_000), kind).await;
        for wrong in ["1016", "999"] {
            let delete = world
                .delete("/bucket/key")
                .with("x-amz-if-match-size", wrong);
            delete.send().await.refused(412, "PreconditionFailed");
        }
        let delete = world
            .delete("/bucket/key")
            .with("x-amz-if-match-size", "1000");
        assert_eq!(delete.send().await.status, 204, "{kind:?}");
        world.expect_absent("/bucket/key").await;
    }
    world.stop().await;
}

/// minio-dotnet sends the headers of the upload with each part.
#[tokio::test(flavor = "multi_thread")]
async fn part_may_repeat_the_encryption_of_its_upload() {
    let world = World::with_bucket().await;
    world.store("/bucket/source", "x").await;
    let (main, payroll) = (Kind::Kms("main"), Kind::Kms("payroll"));
    for (of_upload, of_part, is_accepted) in [
        (Kind::S3, Kind::S3, true),
        (Kind::Kms(""), main, true),
        (payroll, payroll, true),
        (payroll, Kind::Kms(""), true),
        (payroll, main, false),
        (payroll, Kind::S3, false),
        (Kind::S3, main, false),
        (Kind::Plain, Kind::S3, false),
    ] {
        let opened = writing(world.post("/bucket/key?uploads"), of_upload);
        let upload = opened.send().await.one("UploadId");
        let uri = format!("/bucket/key?partNumber=1&uploadId={upload}");
        let copy = world.put(&uri).with("x-amz-copy-source", "/bucket/source");
        for call in [world.put(&uri).body("x"), copy] {
            let reply = writing(call, of_part).send().await;
            if is_accepted {
                assert_eq!(reply.status, 200, "{of_upload:?}: {}", reply.text());
            } else {
                reply.refused(400, "InvalidArgument");
            }
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_deny_of_kms_decrypt_blocks_reads_with_that_key() {
    use minikv_cluster::kv::{IdentityChange, KvError};
    use minikv_model::auth::principal::DEFAULT_TENANT;
    use minikv_service::tenancy::identity::rows;
    use serde_json::json;

    let world = World::with_bucket().await;
    for (name, kind) in [
        ("s3", Kind::S3),
        ("main", Kind::Kms("")),
        ("payroll", Kind::Kms("payroll")),
    ] {
        store(&world, &format!("/bucket/{name}"), &noise(100), kind).await;
    }
    // The API rejects such a policy, so write its row as an earlier release did.
    let store_denial = async |mut deny: serde_json::Value| {
        deny["Effect"] = "Deny".into();
        let allow = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::*" });
        let text = json!({ "Statement": [allow, deny] }).to_string();
        let row = json!({ "text": text, "changed_ms": 0, "dialect": "minio" }).to_string();
        let kv = world.ops.outbound().kv();
        let stored = kv.change_identity::<_, KvError>(|_| {
            let key = rows::policy_key(DEFAULT_TENANT, "old");
            Ok(Ok((IdentityChange::Put(key, row.clone().into()), ())))
        });
        stored.await.unwrap();
    };
    store_denial(json!({ "Action": "kms:CreateKey" })).await;
    let alice = super::sessions::add_member(&world, "old").await;
    let other_user = json!({ "StringEquals": { "aws:username": "bob" } });
    for (deny, expected) in [
        (json!({ "Action": "kms:CreateKey" }), [200, 200, 200]),
        (json!({ "Action": "kms:Decrypt" }), [200, 403, 403]),
        (
            json!({ "Action": "kms:*", "Resource": "arn:aws:kms:*:1:key/payroll" }),
            [200, 200, 403],
        ),
        (
            json!({ "Action": "kms:Decrypt", "NotResource": "arn:aws:kms:*:1:key/payroll" }),
            [200, 403, 200],
        ),
        (
            json!({ "Action": "*", "Resource": "arn:minio:kms:::pay*" }),
            [200, 200, 403],
        ),
        (
            json!({ "Action": "kms:Decrypt", "Condition": other_user }),
            [200, 200, 200],
        ),
    ] {
        store_denial(deny.clone()).await;
        for (name, status) in ["s3", "main", "payroll"].into_iter().zip(expected) {
            let uri = format!("/bucket/{name}");
            let attributes = world.get(&format!("{uri}?attributes"));
            for call in [
                world.get(&uri),
                attributes.with("x-amz-object-attributes", "ETag"),
                copying(world.put("/bucket/copy"), &uri, Kind::Plain),
            ] {
                assert_eq!(call.by(alice).send().await.status, status, "{deny} {name}");
            }
            assert_eq!(world.head(&uri).by(alice).send().await.status, 200);
        }
    }
    world.stop().await;
}
