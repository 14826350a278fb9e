//! MinIO's responses, imitated by a relay. The compatibility tests use a real MinIO.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};

/// Each word is a key's letter and a version's digit. Version 9 is the latest.
fn page(words: &str, is_truncated: bool) -> Action {
    let mut xml = format!("<ListVersionsResult><IsTruncated>{is_truncated}</IsTruncated>");
    let (mut key, mut id) = ("", "");
    for word in words.split_whitespace() {
        (key, id) = word.split_at(1);
        let is_latest = id == "9";
        xml += &format!(
            "<Version><Key>{key}</Key><VersionId>{id}</VersionId><IsLatest>{is_latest}</IsLatest>\
            <UserMetadata><X-Minio-Meta-A>b</X-Minio-Meta-A></UserMetadata></Version>"
        );
    }
    Action::Respond(format!(
        "{xml}<NextKeyMarker>{key}[minio_cache:v2]</NextKeyMarker>\
        <NextVersionIdMarker>{id}</NextVersionIdMarker></ListVersionsResult>"
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_at_the_source_hide_no_key_and_omissions_cause_warnings() {
    let here = Store::start(&[]);
    here.versioned_bucket("box").await;
    let rules = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/>\
        <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";
    here.put("box?lifecycle", &[], rules).await;
    // Version b8 is deleted while it is the marker, and the deletion of c9 is pending.
    let pages = [
        ("", page("a9 b9", true)),
        ("key-marker=a%5Bminio_cache", page("b9 b8", true)),
        ("version-id-marker=8", page("b9 b7", true)),
        ("key-marker=a%5Bminio_cache", page("b9 b7", true)),
        ("version-id-marker=7", page("b6 c8", false)),
        ("key-marker=b%5Bminio_cache", page("c8", false)),
    ];
    let served = AtomicUsize::new(0);
    let source = Relay::start(&here.server.s3, move |head| {
        let has = |text| head.lines().next().unwrap().contains(text);
        if has("versions=") && has("metadata=true") {
            let (marker, page) = &pages[served.fetch_add(1, Ordering::Relaxed)];
            assert!(head.contains(marker), "{head}");
            page.clone()
        } else if has("versions=") {
            // By the time a version is read, it has been deleted too.
            page("", false)
        } else if has("versionId=") {
            fail(405, "MethodNotAllowed")
        } else if has("versioning=") {
            let xml = "<VersioningConfiguration><Status>Enabled</Status><ExcludeFolders>true</ExcludeFolders></VersioningConfiguration>";
            Action::Respond(xml.into())
        } else if has("max-keys=1") {
            let xml = "<ListBucketResult><Contents><Owner><DisplayName>minio</DisplayName></Owner></Contents></ListBucketResult>";
            Action::Respond(xml.into())
        } else if has("requestPayment=") {
            Action::Respond("<Payment><Payer>Requester</Payer></Payment>".into())
        } else {
            fail(404, "NotFound")
        }
    });
    let mut import = here.import_command(&source.url(), here.keys(), &["--bucket", "box"]);
    let done = import.output().unwrap();
    let result = &answers(&done)[0];
    assert!(result["listed"] == 5 && result["gone"] == 5, "{result}");
    let warnings = crate::process::text(&done.stderr);
    for expected in [
        "hides",
        "leading slash,",
        "exclusion of folders",
        "x-minio-meta",
        "destination: lifecycle rules",
        "latest version of c",
        "Requester Pays",
    ] {
        assert_eq!(
            warnings.matches(expected).count(),
            1,
            "{expected}: {warnings}"
        );
    }
}
