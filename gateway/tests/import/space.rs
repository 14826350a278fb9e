//! An import that cannot fit stops before it copies anything.

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::{ok, text};

#[tokio::test(flavor = "multi_thread")]
async fn import_that_exceeds_a_quota_copies_nothing() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    for bucket in ["one", "two"] {
        source.put(bucket, &[], "").await;
        source
            .put(&format!("{bucket}/a"), &[], &"x".repeat(600 << 10))
            .await;
    }
    here.put("one", &[], "").await;
    let quota = |line: &str| ok(here.dir.path(), &Vec::from_iter(line.split(' ')));
    for (whose, limit, words) in [
        ("--bucket one", "500KiB", "bucket one needs 600"),
        ("default", "1MiB", "tenant default needs 1.17 MiB"),
    ] {
        quota(&format!("quota set {whose} --bytes {limit}"));
        for args in [&["--dry-run"][..], &[]] {
            let errors = here.import_fails(&source, args, 5);
            assert!(errors.contains(words), "{errors}");
        }
        quota(&format!("quota unset {whose}"));
    }
    assert_eq!([here.copied("one").await, here.copied("two").await], [0, 0]);
    // What is already there does not count again.
    here.import(&source, &["--bucket", "one"]);
    quota("quota set default --bytes 2MiB");
    here.import(&source, &[]);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_that_exceeds_the_free_space_copies_nothing() {
    let here = Store::start(&[]);
    let listing = "<ListBucketResult><Contents><Key>a</Key><Size>4000000000000000</Size></Contents></ListBucketResult>";
    let source = Relay::start(&here.server.s3, |head| {
        if head.contains("list-type=2") {
            Action::Respond(listing.to_owned())
        } else {
            fail(501, "NotImplemented")
        }
    });
    let import = |args: &[&str]| {
        let args = [args, &["--bucket", "box"]].concat();
        here.import_command(&source.url(), here.keys(), &args)
            .output()
            .unwrap()
    };
    for args in [&["--dry-run"][..], &[]] {
        let done = import(args);
        assert_eq!(done.status.code(), Some(5));
        assert!(text(&done.stderr).contains("of the free space"));
    }
    assert!(here.head("box").await.is_none());
    answers(&import(&["--dry-run", "--no-space-check"]));
}
