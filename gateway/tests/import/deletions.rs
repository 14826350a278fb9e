//! What the source has deleted since an earlier import is reported, and removed on request.

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::text;

async fn delete_version(store: &Store, bucket: &str, key: &str, index: usize) {
    let list = store.xml(&format!("{bucket}?versions&prefix={key}")).await;
    let mut lines = list.children.iter().filter(|it| it.text_of("Key") == key);
    let id = lines.nth(index).unwrap().text_of("VersionId");
    store
        .delete(&format!("{bucket}/{key}?versionId={id}"))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_versions_are_conflicts_until_delete_removes_them() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    for (bucket, flags) in [("new-ids", &[][..]), ("preserved", &["--preserve"])] {
        let args = [flags, &["--bucket", bucket]].concat();
        source.versioned_bucket(bucket).await;
        for key in ["erased", "older", "older", "undeleted"] {
            source.put(&format!("{bucket}/{key}"), &[], "same").await;
        }
        source.delete(&format!("{bucket}/undeleted")).await;
        here.import(&source, &args);
        for (key, index) in [("erased", 0), ("older", 1), ("undeleted", 0)] {
            delete_version(&source, bucket, key, index).await;
        }
        for more in [&["--dry-run"][..], &[]] {
            let errors = here.import_fails(&source, &[&args, more].concat(), 5);
            assert!(
                errors.contains("3 not copied") && errors.contains("/erased"),
                "{errors}"
            );
        }
        for more in [&["--dry-run"][..], &[]] {
            assert_eq!(here.versions(bucket).await.len(), 5);
            let done = here.import(&source, &[&args, more, &["--delete"]].concat());
            assert_eq!(done[0]["deleted"], 3);
        }
        assert_eq!(here.versions(bucket).await, source.versions(bucket).await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_keeps_what_is_changed_locked_or_from_elsewhere() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    let lock = [("x-amz-bucket-object-lock-enabled", "true")];
    source.put("box", &lock, "").await;
    source.put("other", &lock, "").await;
    for path in ["box/held", "box/stays", "box/tagged", "other/merged"] {
        source.put(path, &[], "x").await;
    }
    let args = ["--bucket", "box", "--delete"];
    here.import(&source, &args);
    here.import(&source, &["--bucket", "other", "--into", "box"]);
    here.put("box/local", &[], "x").await;
    here.import(&source, &args);

    let hold = "<LegalHold><Status>ON</Status></LegalHold>";
    here.put("box/held?legal-hold", &[], hold).await;
    here.delete("box/tagged?tagging").await;
    for key in ["held", "tagged"] {
        delete_version(&source, "box", key, 0).await;
    }
    let errors = here.import_fails(&source, &args, 5);
    for words in ["2 not copied", "it is locked", "changed at the destination"] {
        assert!(errors.contains(words), "{errors}");
    }
    delete_version(&source, "box", "stays", 0).await;
    assert!(
        here.import_fails(&source, &args, 5)
            .contains("lists nothing")
    );
    assert_eq!(here.versions("box").await.len(), 5);
}

/// The listing omits `hidden` and `unsure`, as that of a source with offline drives can.
#[tokio::test(flavor = "multi_thread")]
async fn delete_removes_only_what_the_source_confirms() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &[], "").await;
    for key in ["gone", "hidden", "listed", "unsure"] {
        source.put(&format!("box/{key}"), &[], "x").await;
    }
    let short = text(&source.get("box?list-type=2&prefix=listed").await.1);
    let is_short = std::sync::Arc::new(std::sync::OnceLock::new());
    let flag = is_short.clone();
    let relay = Relay::start(&source.server.s3, move |head| match flag.get() {
        Some(()) if head.contains("list-type=2") => Action::Respond(short.clone()),
        Some(()) if head.starts_with("GET /box/unsure") => fail(404, ""),
        _ => Action::Forward,
    });
    let import = |from: &str| {
        let args = ["--bucket", "box", "--delete"];
        here.import_command(from, source.keys(), &args)
            .output()
            .unwrap()
    };
    answers(&import(&relay.url()));
    source.delete("box/gone").await;
    let errors = text(&import(&source.url()).stderr);
    assert!(
        errors.contains("not recorded as imported from this address"),
        "{errors}"
    );
    is_short.set(()).unwrap();
    let errors = text(&import(&relay.url()).stderr);
    assert!(
        errors.contains("1 not copied") && errors.contains("does not confirm"),
        "{errors}"
    );
    assert!(here.head("box/gone").await.is_none());
    assert_eq!(here.versions("box").await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_bucket_is_a_conflict() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &[], "").await;
    source.put("box/a", &[], "x").await;
    here.put("own", &[], "").await;
    here.put("own/a", &[], "x").await;
    here.import(&source, &[]);
    source.delete("box/a").await;
    source.delete("box").await;
    let errors = here.import_fails(&source, &["--delete"], 5);
    assert!(
        errors.contains("1 not copied") && errors.contains("bucket box"),
        "{errors}"
    );
    assert!(here.head("box/a").await.is_some());
}

/// The first version stands for one that another tool has copied.
#[tokio::test(flavor = "multi_thread")]
async fn version_without_a_record_is_still_compared_and_is_never_uncovered() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    for store in [&source, &here] {
        store.versioned_bucket("box").await;
        store.put("box/a", &[("x-amz-meta-mtime", "1")], "x").await;
        store
            .put("box/other", &[("x-amz-meta-mtime", "1")], "x")
            .await;
    }
    let id = source.head("box/a").await.unwrap()["x-amz-version-id"].clone();
    source.delete("box/a").await;
    let args = ["--bucket", "box", "--delete"];
    assert_eq!(here.import(&source, &args)[0]["copied"], 1);
    let tags = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
    source
        .put(
            &format!("box/a?tagging&versionId={}", id.to_str().unwrap()),
            &[],
            tags,
        )
        .await;
    assert!(here.import_fails(&source, &args, 5).contains("box/a"));
    for _ in 0..2 {
        delete_version(&source, "box", "a", 0).await;
    }
    assert!(here.import_fails(&source, &args, 5).contains("uncover"));
    assert!(here.head("box/a").await.is_none());
}
