//! An import preserves everything that both stores support.

use std::collections::BTreeMap;

use http::{HeaderMap, Method};

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};

/// Headers that describe the response or the store, not the object.
const OF_THE_ANSWER: [&str; 10] = [
    "date",
    "server",
    "connection",
    "last-modified",
    "x-amz-request-id",
    "x-amz-id-2",
    "x-amz-version-id",
    "x-amz-meta-mtime",
    "keep-alive",
    "x-amz-expiration",
];

fn of_the_object(headers: &HeaderMap) -> BTreeMap<String, String> {
    let own = headers
        .iter()
        .filter(|(name, _)| !OF_THE_ANSWER.contains(&name.as_str()));
    own.map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()))
        .collect()
}

const DAY: u64 = 86_400;

fn in_days(days: u64) -> String {
    let now = std::time::SystemTime::now();
    let now = now.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs();
    minikv_model::object::dates::rfc3339((now + days * DAY) * 1_000)
}

#[tokio::test(flavor = "multi_thread")]
async fn import_preserves_all_object_attributes() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    let lock = [("x-amz-bucket-object-lock-enabled", "true")];
    source.put("photos", &lock, "").await;
    let until = in_days(3);
    let said = [
        ("content-type", "image/jpeg"),
        ("content-disposition", "attachment; filename=\"a.jpg\""),
        ("content-encoding", "gzip"),
        ("content-language", "de"),
        ("cache-control", "max-age=60"),
        ("expires", "Thu, 01 Dec 2044 16:00:00 GMT"),
        ("x-amz-meta-colour", "=?UTF-8?B?Z3LDvG4=?="),
        ("x-amz-website-redirect-location", "/there"),
        ("x-amz-storage-class", "STANDARD_IA"),
        ("x-amz-tagging", "a=1&b=%C3%A4+%2B"),
        ("x-amz-object-lock-mode", "GOVERNANCE"),
        ("x-amz-object-lock-retain-until-date", &until),
        ("x-amz-object-lock-legal-hold", "ON"),
        (
            "x-amz-checksum-sha256",
            "ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        ),
        ("x-amz-server-side-encryption", "AES256"),
    ];
    source.put("photos/a b/ä+%.jpg", &said, "abc").await;
    source.put("photos/empty", &[], "").await;

    let done = here.import(&source, &[]);
    let photos = done.iter().find(|line| line["bucket"] == "photos").unwrap();
    assert_eq!(photos["copied"], 2, "{photos}");
    for name in ["photos/a b/ä+%.jpg", "photos/empty"] {
        let (theirs, ours) = (source.head(name).await, here.head(name).await);
        let (theirs, ours) = (theirs.unwrap(), ours.unwrap());
        assert_eq!(of_the_object(&ours), of_the_object(&theirs));
        // The source's modification time, for tools that read this header.
        let mtime: f64 = ours["x-amz-meta-mtime"].to_str().unwrap().parse().unwrap();
        let modified = theirs["last-modified"].to_str().unwrap();
        let modified = minikv_model::object::dates::parse_http_date(modified).unwrap();
        assert_eq!(mtime as u64, modified);
    }
    let tags = "photos/a b/ä+%.jpg?tagging";
    assert_eq!(here.xml(tags).await, source.xml(tags).await);
    assert_eq!(here.get("photos/a b/ä+%.jpg").await.1, "abc");
}

/// Versions and delete markers keep their order and their content.
#[tokio::test(flavor = "multi_thread")]
async fn all_versions_are_imported_in_order() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("docs").await;
    for text in ["one", "two", "", "one"] {
        source.put("docs/a", &[], text).await;
        source.send(Method::DELETE, "docs/gone", &[], "").await;
        source
            .put("docs/gone", &[("x-amz-meta-n", text)], text)
            .await;
    }
    source.send(Method::DELETE, "docs/gone", &[], "").await;
    source.send(Method::DELETE, "docs/a", &[], "").await;
    source.put("docs/a", &[], "last").await;

    let theirs = source.versions("docs").await;
    let plan = here.import(&source, &["--bucket", "docs", "--dry-run"]);
    assert_eq!(plan[0]["copied"], theirs.len());
    assert!(
        here.head("docs").await.is_none(),
        "a dry run changes nothing"
    );

    let done = here.import(&source, &["--bucket", "docs"]);
    assert_eq!(done[0]["copied"], theirs.len());
    assert_eq!(here.versions("docs").await, theirs);
    assert_eq!(here.get("docs/a").await.1, "last");
    assert!(here.head("docs/gone").await.is_none());
}

/// The ETag of a multipart upload depends on its part boundaries.
#[tokio::test(flavor = "multi_thread")]
async fn multipart_object_keeps_its_parts() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("big", &[], "").await;
    for (key, algorithm, kind) in [
        ("full", "CRC64NVME", "FULL_OBJECT"),
        ("composite", "SHA256", "COMPOSITE"),
    ] {
        let path = format!("big/{key}");
        let headers = [
            ("x-amz-checksum-algorithm", algorithm),
            ("x-amz-checksum-type", kind),
            ("x-amz-meta-a", "b"),
        ];
        let begin = format!("{path}?uploads");
        let (_, begun) = source.send(Method::POST, &begin, &headers, "").await;
        let begun = crate::process::text(&begun);
        let id = begun
            .split("UploadId>")
            .nth(1)
            .unwrap()
            .trim_end_matches("</");
        let mut list = String::new();
        for (number, size) in [(1, 5 << 20), (2, (6 << 20) + 1), (3, 7)] {
            let part = format!("{path}?partNumber={number}&uploadId={id}");
            let body = vec![number as u8; size];
            let etag = source.send(Method::PUT, &part, &[], body).await.0["etag"].clone();
            let etag = etag.to_str().unwrap();
            list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let list = format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>");
        let end = format!("{path}?uploadId={id}");
        source.send(Method::POST, &end, &[], list).await;
    }
    here.import(&source, &["--bucket", "big"]);
    for path in ["big/full", "big/composite"] {
        let (theirs, ours) = (source.head(path).await, here.head(path).await);
        assert_eq!(
            of_the_object(&ours.unwrap()),
            of_the_object(&theirs.unwrap())
        );
        let part = format!("{path}?partNumber=2");
        assert!(here.get(&part).await.1 == source.get(&part).await.1);
    }
    assert!(here.xml("big?uploads").await.all("Upload").next().is_none());
}

/// Default retention and lifecycle rules are set after the last object, because otherwise they
/// would lock or delete objects by mistake.
#[tokio::test(flavor = "multi_thread")]
async fn import_preserves_bucket_settings() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    let lock = [("x-amz-bucket-object-lock-enabled", "true")];
    source.put("set", &lock, "").await;
    source.put("set/unlocked", &[], "x").await;
    let settings = [
        (
            "tagging",
            "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>",
        ),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>",
        ),
        (
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        ),
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><Filter/><NoncurrentVersionExpiration><NoncurrentDays>9</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>",
        ),
        (
            "object-lock",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>2</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
        ),
    ];
    for (resource, document) in settings {
        source.put(&format!("set?{resource}"), &[], document).await;
    }
    source.versioned_bucket("old").await;
    source.put("old/a", &[], "1").await;
    source.put("old/a", &[], "2").await;
    let suspended = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    source.put("old?versioning", &[], suspended).await;

    for _ in 0..2 {
        for done in here.import(&source, &[]) {
            assert_eq!(done["not_copied"], serde_json::json!([]), "{done}");
        }
        for (resource, _) in settings {
            let path = format!("set?{resource}");
            assert_eq!(here.xml(&path).await, source.xml(&path).await, "{resource}");
        }
        let unlocked = here.head("set/unlocked").await.unwrap();
        assert!(!unlocked.contains_key("x-amz-object-lock-mode"));
        assert_eq!(
            here.xml("old?versioning").await.text_of("Status"),
            "Suspended"
        );
        assert_eq!(here.versions("old").await, source.versions("old").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn parts_with_gaps_in_their_numbers_or_an_empty_last_part_keep_the_etag() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("big", &[], "").await;
    let large = (5 << 20) + 1;
    source.upload("big/gaps", &[(2, large), (7, 3)]).await;
    source.upload("big/empty-end", &[(1, large), (2, 0)]).await;
    source.upload("big/empty", &[(3, 0)]).await;
    // As MinIO responds for an empty part, to a key that may not call GetObjectAttributes.
    let strict = Relay::start(&source.server.s3, |head| {
        match head.lines().next().unwrap() {
            line if line.contains("attributes=") => fail(403, "AccessDenied"),
            line if line.contains("empty-end?partNumber=2") => fail(416, "InvalidRange"),
            _ => Action::Forward,
        }
    });
    for (from, into) in [(source.url(), "direct"), (strict.url(), "probed")] {
        let mut import =
            here.import_command(&from, source.keys(), &["--bucket", "big", "--into", into]);
        answers(&import.output().unwrap());
        assert_eq!(here.versions(into).await, source.versions("big").await);
    }
}
