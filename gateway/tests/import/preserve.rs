//! `minikv import --preserve`. `compat-tests/other_stores/migration/object_history.py` tests it with MinIO.

use std::process::Output;

use http::Method;

use crate::groups::{assert_audited, cli, rejected};
use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::text;

const ARGS: [&str; 3] = ["--preserve", "--bucket", "box"];
const IMPORT: &str = "x-amz-minikv-import";
const ID: &str = "3f1e7c52-9d0b-4a6e-8c11-5b2f0d9a7e44";

async fn history(store: &Store) -> Vec<String> {
    let list = store.xml("box?versions").await;
    let fields = [
        "Key",
        "VersionId",
        "IsLatest",
        "LastModified",
        "ETag",
        "Size",
    ];
    let lines = list
        .children
        .iter()
        .filter(|line| !line.text_of("Key").is_empty());
    lines
        .map(|line| fields.map(|name| line.text_of(name)).join(" "))
        .collect()
}

/// The relay is in front of the destination.
fn import_through(relay: Relay, source: &Store, here: &Store) -> Output {
    let mut import = here.import_command(&source.url(), source.keys(), &ARGS);
    let (access, secret) = here.keys();
    import.args([
        "--endpoint",
        &relay.url(),
        "--access-key",
        &access,
        "--secret-key",
        &secret,
    ]);
    import
        .env("MINIKV_OUTBOUND_ATTEMPTS", "10")
        .output()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn preserved_history_survives_lost_responses_and_can_be_restored() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    source
        .put("box/a", &[(IMPORT, "id=null&time=1500000000000")], "2017")
        .await;
    source
        .put(
            "box/a",
            &[(IMPORT, &format!("id={ID}&time=1600000000000"))],
            "2020",
        )
        .await;
    source.upload("box/a", &[(1, 100)]).await;
    source.send(Method::DELETE, "box/a", &[], "").await;
    source
        .put("box/b", &[("x-amz-server-side-encryption", "aws:kms")], "b")
        .await;

    let through = |relay| import_through(relay, &source, &here);
    let to_old_server = through(Relay::start(&here.server.s3, |_| Action::Hide(IMPORT)));
    assert!(text(&to_old_server.stderr).contains("does not support --preserve"));
    assert!(here.head("box").await.is_none());
    let lossy = Relay::start(&here.server.s3, |head| {
        if head.contains("&time=") {
            Action::LoseResponse
        } else {
            Action::Forward
        }
    });
    assert_eq!(answers(&through(lossy))[0]["copied"], 5);
    assert_eq!(history(&here).await, history(&source).await);
    assert_eq!(here.import(&source, &ARGS)[0]["present"], 5);

    let dir = here.dir.path();
    assert_audited(dir, "--action ImportObject --json", ID);
    assert_audited(dir, "--action ImportDeleteMarker", "box");
    rejected(
        dir,
        "bucket rewind box --to 2016-01-01T00:00:00Z --yes",
        "history begins at 2017",
    );
    cli(dir, "bucket rewind box --to 2021-01-01T00:00:00Z --yes");
    let (head, body) = here.get("box/a").await;
    assert!(body == "2020" && head["x-amz-version-id"] != ID);
    assert!(here.head("box/b").await.is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_set_here_survive_a_second_import_with_or_without_preserve() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    let tags = |value| {
        format!("<Tagging><TagSet><Tag><Key>k</Key><Value>{value}</Value></Tag></TagSet></Tagging>")
    };
    for (bucket, flags) in [("plain", &[][..]), ("preserved", &["--preserve"])] {
        let args = [flags, &["--bucket", bucket]].concat();
        let path = |key| format!("{bucket}/{key}?tagging");
        let keys = ["follows", "replaced", "removed"];
        source.put(bucket, &[], "").await;
        for key in keys {
            source
                .put(
                    &format!("{bucket}/{key}"),
                    &[("x-amz-tagging", "k=first")],
                    "x",
                )
                .await;
        }
        here.import(&source, &args);
        here.put(&path("replaced"), &[], &tags("here")).await;
        here.send(Method::DELETE, &path("removed"), &[], "").await;
        for value in ["second", "third"] {
            for key in keys {
                source.put(&path(key), &[], &tags(value)).await;
            }
            assert_eq!(here.try_import(&source, &args).status.code(), Some(5));
            assert!(text(&here.get(&path("follows")).await.1).contains(value));
            assert!(text(&here.get(&path("replaced")).await.1).contains("here"));
            assert!(!text(&here.get(&path("removed")).await.1).contains("<Tag>"));
        }
        assert_eq!(
            here.import(&source, &[&args[..], &["--overwrite"]].concat())[0]["updated"],
            2
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preserve_stops_before_versions_would_expire_at_once() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    here.versioned_bucket("box").await;
    for (key, tags) in [
        ("box/due", "k=v"),
        ("box/untagged", ""),
        ("box/versions", ""),
    ] {
        for number in 1..=if key == "box/versions" { 3 } else { 1 } {
            let old = format!("id={ID}{number}&time=1600000000000");
            source
                .put(key, &[(IMPORT, &old), ("x-amz-tagging", tags)], "x")
                .await;
        }
    }
    source
        .put("box/young", &[("x-amz-tagging", "k=v")], "x")
        .await;
    here.import(&source, &[&ARGS[..], &["--dry-run"]].concat());
    let rules = "<LifecycleConfiguration>\
        <Rule><Status>Enabled</Status><Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter><Expiration><Days>30</Days></Expiration></Rule>\
        <Rule><Status>Enabled</Status><Filter/><NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays>\
        <NewerNoncurrentVersions>1</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    here.put("box?lifecycle", &[], rules).await;
    let refused = here.try_import(&source, &ARGS);
    let error = text(&refused.stderr);
    assert_eq!(refused.status.code(), Some(5), "{error}");
    assert!(
        error.contains("expire 2 versions at once, such as due"),
        "{error}"
    );
    assert!(history(&here).await.is_empty());
    let all_versions = "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><Prefix>versions</Prefix></Filter>\
        <Expiration><Days>30</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration></Rule></LifecycleConfiguration>";
    here.put("box?lifecycle", &[], all_versions).await;
    let refused = here.try_import(&source, &ARGS);
    assert!(text(&refused.stderr).contains("expire 3 versions at once"));
    here.put("box?lifecycle", &[], rules).await;
    let allowed = here.import(&source, &[&ARGS[..], &["--allow-expiry"]].concat());
    assert_eq!(allowed[0]["copied"], 6);
}

/// Such a destination still accepts the delete marker that follows the version.
#[tokio::test(flavor = "multi_thread")]
async fn version_that_the_destination_cannot_take_yet_is_copied_by_the_next_run() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    for (status, code) in [
        (507, "InsufficientStorage"),
        (403, "QuotaExceeded"),
        (403, "AccessDenied"),
    ] {
        source.put("box/a", &[], code).await;
        source.send(Method::DELETE, "box/a", &[], "").await;
        let relay = Relay::start(&here.server.s3, move |head| {
            if head.starts_with("PUT /box/a") {
                fail(status, code)
            } else {
                Action::Forward
            }
        });
        assert!(!import_through(relay, &source, &here).status.success());
        assert_eq!(here.import(&source, &ARGS)[0]["copied"], 2, "{code}");
        assert_eq!(history(&here).await, history(&source).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gap_in_the_history_is_a_conflict() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    let old = format!("id={ID}&time=1600000000000");
    source.put("box/a", &[(IMPORT, &old)], "old").await;
    source.put("box/a", &[], "new").await;
    here.import(&source, &ARGS);
    here.send(Method::DELETE, &format!("box/a?versionId={ID}"), &[], "")
        .await;
    let errors = here.import_fails(&source, &ARGS, 5);
    assert!(errors.contains("lacks 1 version"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn listed_version_that_the_source_cannot_find_fails_the_import() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    source.put("box/a", &[], "content").await;
    let relay = Relay::start(&source.server.s3, |head| {
        if head.starts_with("GET /box/a") {
            fail(404, "NoSuchVersion")
        } else {
            Action::Forward
        }
    });
    let output = here
        .import_command(&relay.url(), source.keys(), &ARGS)
        .output()
        .unwrap();
    let error = text(&output.stderr);
    assert!(
        !output.status.success() && error.contains("returns 404"),
        "{error}"
    );
}

/// Imports a key with two versions, of which the source rejects the older one. Returns the error
/// output and the number of versions that were copied.
async fn import_with_rejected_version(response: Action, flags: &[&str]) -> (String, usize) {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    // With a multipart ETag, the copy starts with a HEAD, whose response has no error code.
    let old = format!("id={ID}&time=1600000000000&etag={}-2", "a".repeat(32));
    source.put("box/a", &[(IMPORT, &old)], "old").await;
    source.put("box/a", &[], "new").await;
    let relay = Relay::start(&source.server.s3, move |head| {
        if head.contains(ID) {
            response.clone()
        } else {
            Action::Forward
        }
    });
    let output = here
        .import_command(&relay.url(), source.keys(), &[&ARGS, flags].concat())
        .output()
        .unwrap();
    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    let rerun = here
        .import_command(&relay.url(), source.keys(), &ARGS)
        .output();
    assert!(!rerun.unwrap().status.success());
    assert!(
        relay
            .heads()
            .iter()
            .any(|head| head.starts_with("HEAD /box/a"))
    );
    (error, history(&here).await.len())
}

#[tokio::test(flavor = "multi_thread")]
async fn archived_version_does_not_hold_back_later_versions() {
    let (error, copied) = import_with_rejected_version(fail(403, "InvalidObjectState"), &[]).await;
    assert!(copied == 1 && error.contains(ID), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_version_is_skipped_only_on_request() {
    let denied = fail(403, "AccessDenied");
    let (error, copied) = import_with_rejected_version(denied.clone(), &[]).await;
    assert!(copied == 0 && error.contains("--skip-denied"), "{error}");
    let (error, copied) = import_with_rejected_version(denied, &["--skip-denied"]).await;
    assert!(copied == 1 && error.contains(ID), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_credentials_leave_no_gap() {
    for response in [fail(403, "InvalidAccessKeyId"), fail(400, "ExpiredToken")] {
        let (error, copied) = import_with_rejected_version(response, &["--skip-denied"]).await;
        assert_eq!(copied, 0, "{error}");
    }
}
