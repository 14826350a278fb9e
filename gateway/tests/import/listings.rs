//! Sources whose listings omit keys, or appear where they should not. The compatibility tests use a real SeaweedFS.

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::text;

const NO_VERSIONS: &str =
    "<ListVersionsResult><IsTruncated>false</IsTruncated></ListVersionsResult>";

async fn stores() -> (Store, Store) {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("box").await;
    for (path, body) in [("box/a", "one"), ("box/a", "two"), ("box/b", "three")] {
        source.put(path, &[], body).await;
    }
    (source, here)
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_that_the_version_listing_omits_are_copied_or_reported() {
    let (source, here) = stores().await;
    let relay = Relay::start(&source.server.s3, |head| {
        if head.contains("versions=") && !head.contains("prefix=a") {
            Action::Respond(NO_VERSIONS.to_owned())
        } else {
            Action::Forward
        }
    });
    for _ in 0..2 {
        let mut import = here.import_command(&relay.url(), source.keys(), &["--bucket", "box"]);
        let done = import.output().unwrap();
        let errors = text(&done.stderr);
        assert_eq!(done.status.code(), Some(1), "{errors}");
        assert!(
            errors.contains("box/b: ") && !errors.contains("box/a"),
            "{errors}"
        );
        assert_eq!(here.versions("box").await, source.versions("box").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_that_cannot_check_its_listing_copies_everything_and_fails() {
    let (source, here) = stores().await;
    for (into, fault) in [
        ("denied", fail(403, "AccessDenied")),
        ("broken", fail(500, "InternalError")),
    ] {
        let relay = Relay::start(&source.server.s3, move |head| {
            if head.contains("list-type=2") {
                fault.clone()
            } else {
                Action::Forward
            }
        });
        let args = ["--bucket", "box", "--into", into];
        let done = here
            .import_command(&relay.url(), source.keys(), &args)
            .output()
            .unwrap();
        let errors = text(&done.stderr);
        assert_eq!(done.status.code(), Some(1), "{errors}");
        assert!(errors.contains("check that none is missing"), "{errors}");
        assert_eq!(here.versions(into).await, source.versions("box").await);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_in_place_of_a_setting_means_that_the_source_lacks_it() {
    let (source, here) = stores().await;
    let relay = Relay::start(&source.server.s3, |head| {
        let ignored = [
            "?website=",
            "?replication=",
            "?logging=",
            "?notification=",
            "?policy=",
        ];
        if ignored.iter().any(|resource| head.contains(*resource)) {
            Action::Respond("<ListBucketResult><Name>box</Name></ListBucketResult>".to_owned())
        } else {
            Action::Forward
        }
    });
    let mut import = here.import_command(&relay.url(), source.keys(), &["--bucket", "box"]);
    assert_eq!(answers(&import.output().unwrap())[0]["copied"], 3);
}
