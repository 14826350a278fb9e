//! Tags, locks and metadata: an import copies them, follows their changes, or reports what it could
//! not read.

use http::Method;
use serde_json::Value;

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::text;

const LOCK: [(&str, &str); 1] = [("x-amz-bucket-object-lock-enabled", "true")];

fn retention(year: u32) -> String {
    format!(
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{year}-01-01T00:00:00Z</RetainUntilDate></Retention>"
    )
}

fn hold(status: &str) -> String {
    format!("<LegalHold><Status>{status}</Status></LegalHold>")
}

fn tags(value: &str) -> String {
    format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{value}</Value></Tag></TagSet></Tagging>")
}

/// An object's header, or an empty string if it is absent.
async fn header(store: &Store, path: &str, name: &str) -> String {
    let head = store.head(path).await.unwrap();
    head.get(name)
        .map_or("", |value| value.to_str().unwrap())
        .to_owned()
}

/// Mimics S3 for a key that lacks the permission on one prefix: it omits the header and denies the
/// call.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn attributes_that_the_source_hides_are_reported_and_copied_once_readable() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &LOCK, "").await;
    source.put("box/open", &[], "x").await;
    source
        .put("box/secret", &[("x-amz-tagging", "k=v")], "x")
        .await;
    source
        .put("box/secret?retention", &[], &retention(2090))
        .await;
    source.put("box/secret?legal-hold", &[], &hold("ON")).await;
    for (resource, hidden, permission) in [
        (
            "retention",
            "x-amz-object-lock-mode",
            "s3:GetObjectRetention",
        ),
        (
            "legal-hold",
            "x-amz-object-lock-legal-hold",
            "s3:GetObjectLegalHold",
        ),
        ("tagging", "x-amz-tagging-count", "s3:GetObjectTagging"),
    ] {
        let relay = Relay::start(&source.server.s3, move |head| {
            let line = head.lines().next().unwrap();
            if line.contains("/secret") && line.contains(&format!("{resource}=")) {
                fail(403, "AccessDenied")
            } else {
                Action::Hide(hidden)
            }
        });
        let args = ["--bucket", "box", "--into", resource];
        let done = here
            .import_command(&relay.url(), source.keys(), &args)
            .output()
            .unwrap();
        let words = text(&done.stderr);
        assert_eq!(done.status.code(), Some(1), "{words}");
        assert!(
            words.contains(permission) && words.contains("1 version, such as secret"),
            "{words}"
        );
        let copy = format!("{resource}/secret");
        assert_eq!(header(&here, &copy, hidden).await, "");
        assert_eq!(here.import(&source, &args)[0]["updated"], 1);
        assert_eq!(
            header(&here, &copy, hidden).await,
            header(&source, "box/secret", hidden).await
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn second_import_follows_changes_that_keep_the_etag() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("locked", &LOCK, "").await;
    source.put("plain", &[], "").await;
    let old = source.put("locked/versions", &[], "old").await;
    let old = old["x-amz-version-id"].to_str().unwrap();
    for path in [
        "locked/versions",
        "locked/released",
        "locked/extended",
        "plain/untagged",
        "plain/metadata",
    ] {
        source.put(path, &[("x-amz-tagging", "k=v")], "x").await;
    }
    source
        .put("locked/released?legal-hold", &[], &hold("ON"))
        .await;
    source
        .put("locked/extended?retention", &[], &retention(2080))
        .await;
    let counts = |more: &[&str]| {
        let done = here.import(
            &source,
            &[&["--bucket", "locked", "--bucket", "plain"], more].concat(),
        );
        let count = |line: &Value| ["copied", "updated"].map(|name| line[name].as_u64().unwrap());
        done.iter().map(count).collect::<Vec<_>>()
    };
    assert_eq!(counts(&[]), [[4, 0], [2, 0]]);

    source
        .put(
            &format!("locked/versions?legal-hold&versionId={old}"),
            &[],
            &hold("ON"),
        )
        .await;
    source
        .put("locked/versions?tagging", &[], &tags("new"))
        .await;
    source
        .put("locked/released?legal-hold", &[], &hold("OFF"))
        .await;
    source
        .put("locked/extended?retention", &[], &retention(2090))
        .await;
    source
        .send(Method::DELETE, "plain/untagged?tagging", &[], "")
        .await;
    source
        .put("plain/metadata", &[("x-amz-meta-a", "new")], "x")
        .await;
    assert_eq!(counts(&["--dry-run"]), [[0, 4], [1, 1]]);
    assert_eq!(counts(&[]), [[0, 4], [1, 1]]);
    assert_eq!(counts(&[]), [[0, 0], [0, 0]]);

    let listed = here.xml("locked?versions&prefix=versions").await;
    let old = listed.all("Version").last().unwrap().text_of("VersionId");
    for (path, name, expected) in [
        (
            &*format!("locked/versions?versionId={old}"),
            "x-amz-object-lock-legal-hold",
            "ON",
        ),
        ("locked/versions", "x-amz-object-lock-legal-hold", ""),
        ("locked/released", "x-amz-object-lock-legal-hold", "OFF"),
        (
            "locked/extended",
            "x-amz-object-lock-retain-until-date",
            "2090-01-01T00:00:00.000Z",
        ),
        ("plain/untagged", "x-amz-tagging-count", ""),
        ("plain/metadata", "x-amz-meta-a", "new"),
    ] {
        let found = header(&here, path, name).await;
        assert_eq!(
            found.replace(".000", ""),
            expected.replace(".000", ""),
            "{path}"
        );
    }
    let path = "locked/versions?tagging";
    assert_eq!(here.xml(path).await, source.xml(path).await);

    // Changes at the destination are overwritten only on request.
    here.put("locked/versions?legal-hold", &[], &hold("ON"))
        .await;
    here.put("locked/extended?retention", &[], &retention(2095))
        .await;
    here.put("plain/metadata", &[("x-amz-meta-a", "here")], "x")
        .await;
    let done = here.try_import(&source, &["--bucket", "locked", "--bucket", "plain"]);
    assert_eq!(done.status.code(), Some(5));
    assert!(
        text(&done.stderr).contains("3 not copied"),
        "{}",
        text(&done.stderr)
    );
    assert_eq!(
        header(&here, "plain/metadata", "x-amz-meta-a").await,
        "here"
    );
    assert_eq!(counts(&["--overwrite"]), [[0, 2], [1, 0]]);
    assert_eq!(counts(&[]), [[0, 0], [0, 0]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn key_without_get_bucket_versioning_imports_all_versions() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("plain", &[], "").await;
    source.versioned_bucket("kept").await;
    for path in ["plain/a", "kept/a", "kept/a"] {
        source.put(path, &[], path).await;
    }
    let import = |denied: &'static [&'static str], args: &[&str]| {
        let relay = Relay::start(&source.server.s3, move |head| {
            let line = head.lines().next().unwrap();
            let is_denied = denied.iter().any(|resource| line.contains(resource));
            if is_denied {
                fail(403, "AccessDenied")
            } else {
                Action::Forward
            }
        });
        answers(
            &here
                .import_command(&relay.url(), source.keys(), args)
                .output()
                .unwrap(),
        )
    };
    import(&["versioning="], &["--bucket", "kept", "--bucket", "plain"]);
    assert_eq!(here.versions("kept").await, source.versions("kept").await);
    assert_eq!(here.xml("plain?versioning").await.text_of("Status"), "");

    let only_list_and_read = &[
        "versioning=",
        "versions=",
        "object-lock=",
        "tagging=",
        "retention=",
        "legal-hold=",
    ];
    let done = import(
        only_list_and_read,
        &["--bucket", "kept", "--into", "newest", "--no-settings"],
    );
    assert_eq!(done[0]["copied"], 1);
    let warnings = done[0]["warnings"].to_string();
    for permission in [
        "s3:ListBucketVersions",
        "s3:GetObjectTagging",
        "s3:GetObjectRetention",
    ] {
        assert!(warnings.contains(permission), "{warnings}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_written_here_with_the_same_content_does_not_receive_the_sources_lock() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &LOCK, "").await;
    source
        .put("box/a", &[("x-amz-meta-mtime", "1700000000")], "x")
        .await;
    source.put("box/a?legal-hold", &[], &hold("ON")).await;
    here.put("box", &LOCK, "").await;
    // Later than the source's object, even if the source rounds its dates.
    tokio::time::sleep(std::time::Duration::from_millis(1_100)).await;
    here.put("box/a", &[], "x").await;
    let done = here.try_import(&source, &["--bucket", "box"]);
    assert_eq!(done.status.code(), Some(5), "{}", text(&done.stderr));
    assert_eq!(
        header(&here, "box/a", "x-amz-object-lock-legal-hold").await,
        ""
    );
}
