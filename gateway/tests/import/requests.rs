//! The requests that an import sends to its source.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};

#[tokio::test(flavor = "multi_thread")]
async fn rerun_from_minikv_lists_once_and_reads_no_object() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("plain", &[], "").await;
    source
        .put(
            "locked",
            &[("x-amz-bucket-object-lock-enabled", "true")],
            "",
        )
        .await;
    let relay = Relay::start(&source.server.s3, |_| Action::Forward);
    for (bucket, flags) in [("plain", &[][..]), ("locked", &["--preserve"])] {
        for tags in ["", "k=v"] {
            source
                .put(
                    &format!("{bucket}/key{tags}"),
                    &[("x-amz-tagging", tags)],
                    "x",
                )
                .await;
        }
        let args = [flags, &["--bucket", bucket]].concat();
        let import = || {
            answers(
                &here
                    .import_command(&relay.url(), source.keys(), &args)
                    .output()
                    .unwrap(),
            )
        };
        import();
        let before = relay.heads().len();
        assert_eq!(import()[0]["present"], 2);
        let heads = relay.heads().split_off(before);
        let count = |text: &str| heads.iter().filter(|head| head.contains(text)).count();
        assert_eq!(
            (count("/key"), count("metadata=true")),
            (0, 1),
            "{heads:#?}"
        );
    }
}

/// The relay holds each download until the other has begun.
#[tokio::test(flavor = "multi_thread")]
async fn buckets_are_copied_at_the_same_time() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    for bucket in ["one", "two"] {
        source.put(bucket, &[], "").await;
        source.put(&format!("{bucket}/key"), &[], "x").await;
    }
    let begun = Arc::new((Mutex::new(0), Condvar::new()));
    let relay = Relay::start(&source.server.s3, move |head| {
        if head.contains("/key ") {
            let mut count = begun.0.lock().unwrap();
            *count += 1;
            begun.1.notify_all();
            let waited = begun
                .1
                .wait_timeout_while(count, Duration::from_secs(20), |count| *count < 2);
            if waited.unwrap().1.timed_out() {
                return fail(403, "AccessDenied");
            }
        }
        Action::Forward
    });
    answers(
        &here
            .import_command(&relay.url(), source.keys(), &[])
            .output()
            .unwrap(),
    );
}
