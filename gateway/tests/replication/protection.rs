//! A replica has the lock, the encryption and the bytes of its version, or the status says why not.

use super::relay::{Action, Relay, fail};
use super::side::{Side, until};
use super::sites::through;
use super::{NO_MARKERS, Pair, document, everything, rule};

const SSE: &str = "x-amz-server-side-encryption";
const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const HOLD: [(&str, &str); 2] = [
    ("x-amz-object-lock-legal-hold", "ON"),
    ("content-md5", "Mhw89IbtUJFk7eweGYH+yA=="),
];

fn put_with(side: &Side, path: &str, headers: &[(&str, &str)]) {
    let (status, response) = side.send("PUT", path, headers, b"payload");
    assert_eq!(status, 200, "{response}");
}

fn head(side: &Side, path: &str) -> String {
    side.send("HEAD", path, &[], b"").1
}

#[test]
fn locks_are_counted_as_skipped_until_the_destination_enables_object_lock() {
    let pair = Pair::start();
    pair.here.put("/photos?object-lock", LOCK);
    pair.here.put("/photos?replication", &everything("away"));
    pair.settled();
    put_with(&pair.here, "/photos/before", &HOLD);
    assert_eq!(pair.skipped(), ["1 lock"]);
    pair.there.put("/photos?object-lock", LOCK);
    until("the earlier replica is locked too", || {
        put_with(&pair.here, "/photos/after", &HOLD);
        let response = head(&pair.there, "/photos/before");
        response
            .contains("legal-hold: ON")
            .then_some(())
            .ok_or(response)
    });
    assert!(pair.skipped().is_empty());
    assert!(head(&pair.there, "/photos/after").contains("legal-hold: ON"));
}

#[test]
fn missing_lock_is_counted_again_when_a_tag_selects_its_version() {
    const TAG: &str = "<Tag><Key>copy</Key><Value>yes</Value></Tag>";
    let pair = Pair::start();
    pair.here.put("/photos?object-lock", LOCK);
    pair.here.put("/photos?replication", &everything("away"));
    pair.settled();
    put_with(&pair.here, "/photos/a", &HOLD);
    assert_eq!(pair.skipped(), ["1 lock"]);
    let by_tag = document(&rule("tagged", 1, TAG, NO_MARKERS, "away"));
    pair.here.put("/photos?replication", &by_tag);
    assert!(pair.skipped().is_empty());
    let tagging = format!("<Tagging><TagSet>{TAG}</TagSet></Tagging>");
    pair.here.put("/photos/a?tagging", &tagging);
    assert_eq!(pair.skipped(), ["1 lock"]);
}

#[test]
fn replica_of_an_encrypted_object_is_encrypted_and_one_with_a_clients_key_is_counted() {
    let pair = Pair {
        here: Side::start_with(&[("MINIKV_SSE_C_OVER_HTTP", "true")]),
        there: Side::start(),
    };
    let customer_key = [
        ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
        (
            "x-amz-server-side-encryption-customer-key",
            "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
        ),
        (
            "x-amz-server-side-encryption-customer-key-md5",
            "cLyPS3KoaSFGi/joRB3OUQ==",
        ),
    ];
    pair.here.know("away", &pair.there);
    put_with(&pair.here, "/photos/existing", &customer_key);
    pair.here
        .run(&["replication", "add", "photos", "--to", "away"]);
    assert_eq!(pair.skipped(), ["1 customer_key"]);
    put_with(&pair.here, "/photos/new", &customer_key);
    let methods = [("/photos/s3", "AES256"), ("/photos/kms", "aws:kms")];
    for (path, method) in methods {
        put_with(&pair.here, path, &[(SSE, method)]);
    }
    assert_eq!(pair.skipped(), ["2 customer_key"]);
    for (path, method) in methods {
        assert!(head(&pair.there, path).contains(&format!("{SSE}: {method}")));
    }
}

#[test]
fn site_that_cannot_encrypt_gets_encrypted_objects_only_if_that_is_allowed() {
    // The first is MinIO without a KMS, and the second ignores the header.
    for response in [fail(501, "NotImplemented"), Action::Hide(SSE)] {
        let there = Side::start();
        let relay = Relay::start(&there.address, move |head| match &response {
            Action::Fail(..) if !head.contains(SSE) => Action::Forward,
            response => response.clone(),
        });
        let pair = through(there, &relay);
        put_with(&pair.here, "/photos/secret", &[(SSE, "AES256")]);
        until("the status names the cause", || {
            let status = pair.status().to_string();
            status
                .contains("--allow-unencrypted")
                .then_some(())
                .ok_or(status)
        });
        assert_eq!(pair.there.versions(""), [""; 0]);
        pair.here
            .define("away", &relay.url(), &pair.there, &["--allow-unencrypted"]);
        assert_eq!(pair.equal().len(), 1);
    }
}

#[test]
fn unencrypted_replica_is_counted_although_its_write_got_no_response() {
    let there = Side::start();
    let relay = Relay::start(&there.address, |head| {
        if head.starts_with("PUT /photos/secret") {
            Action::LoseResponse
        } else {
            Action::Hide(SSE)
        }
    });
    let pair = through(there, &relay);
    // The rule's first scan would count the object too.
    pair.settled();
    put_with(&pair.here, "/photos/secret", &[(SSE, "AES256")]);
    assert_eq!(pair.skipped(), ["1 unencrypted"]);
}

#[test]
fn every_body_has_its_md5_also_at_a_site_that_rejects_other_checksums() {
    let there = Side::start();
    let relay = Relay::start(&there.address, |head| {
        if head.starts_with("PUT /photos/") && !head.contains("content-md5: ") {
            fail(400, "InvalidTag")
        } else if head.contains("x-amz-checksum-") {
            fail(400, "InvalidArgument")
        } else {
            Action::Forward
        }
    });
    let pair = through(there, &relay);
    put_with(&pair.here, "/photos/small", &[]);
    put_with(&pair.here, "/photos/opaque-etag", &[(SSE, "aws:kms")]);
    pair.here.upload("/photos/parts", &[b"only part"]);
    assert!(pair.skipped().is_empty());
    assert_eq!(pair.there.versions("").len(), 3);
}
