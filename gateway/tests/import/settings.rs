//! An import follows the source's settings, and never makes a bucket more public.

use crate::import::relay::{Action, Relay, fail};
use crate::import::world::{Store, answers};
use crate::process::{ok, text};

const ARGS: [&str; 2] = ["--bucket", "box"];
const DELETING: [&str; 3] = ["--bucket", "box", "--delete"];
const PUBLIC: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::box/*"}]}"#;
const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicPolicy>true</BlockPublicPolicy>\
    <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";

async fn stores() -> (Store, Store) {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &[], "").await;
    source.put("box/a", &[], "x").await;
    (source, here)
}

fn lifecycle(selection: &str, days: &[u32]) -> String {
    let rule = |days| {
        format!(
            "<Rule><ID>{days}</ID><Status>Enabled</Status>{selection}<Expiration><Days>{days}</Days></Expiration></Rule>"
        )
    };
    let rules: String = days.iter().map(rule).collect();
    format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_whose_public_access_is_blocked_stays_closed() {
    let (source, here) = stores().await;
    source.put("box?policy", &[], PUBLIC).await;
    source.put("box?publicAccessBlock", &[], BLOCK).await;
    let relay = Relay::start(&source.server.s3, |head| {
        if head.contains("publicAccessBlock") {
            fail(403, "AccessDenied")
        } else {
            Action::Forward
        }
    });
    let unreadable = here
        .import_command(&relay.url(), source.keys(), &ARGS)
        .output()
        .unwrap();
    assert!(text(&unreadable.stderr).contains("public access block could not be read"));
    assert_eq!(here.anonymous("/box/a"), 403);
    for _ in 0..2 {
        here.import(&source, &ARGS);
        assert_eq!(here.anonymous("/box/a"), 403);
    }
    for path in ["box?policy", "box?publicAccessBlock"] {
        assert_eq!(here.get(path).await.1, source.get(path).await.1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_object_is_copied_into_a_bucket_that_is_more_public_than_its_source() {
    let (source, here) = stores().await;
    source.put("box?policy", &[], PUBLIC).await;
    here.import(&source, &ARGS);
    assert_eq!(here.anonymous("/box/a"), 200);
    source.delete("box?policy").await;
    source.put("box/salaries", &[], "private").await;
    for more in [&[][..], &["--no-settings"]] {
        let errors = here.import_fails(&source, &[&ARGS, more].concat(), 5);
        assert!(
            errors.contains("more public") && errors.contains("--delete"),
            "{errors}"
        );
        assert!(here.head("box/salaries").await.is_none());
    }
    here.import(&source, &DELETING);
    assert_eq!(here.anonymous("/box/salaries"), 403);

    // The operator's own policy is never removed.
    here.put("box?policy", &[], PUBLIC).await;
    assert!(
        here.import_fails(&source, &DELETING, 5)
            .contains("--no-settings")
    );
    here.import(&source, &[&DELETING[..], &["--no-settings"]].concat());
    assert_eq!(here.anonymous("/box/a"), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_rules_follow_the_source_and_the_destinations_own_are_kept() {
    let (source, here) = stores().await;
    for days in [30, 40] {
        source
            .put("box?lifecycle", &[], &lifecycle("<Filter/>", &[days]))
            .await;
        here.import(&source, &ARGS);
        assert_eq!(
            here.xml("box?lifecycle").await,
            source.xml("box?lifecycle").await
        );
    }
    source.delete("box?lifecycle").await;
    assert!(
        here.import_fails(&source, &ARGS, 5)
            .contains("lifecycle rules of bucket box")
    );
    assert_eq!(
        here.import(&source, &DELETING)[0]["deleted_settings"][0],
        "lifecycle rules"
    );
    here.import(&source, &ARGS);

    here.put("box?lifecycle", &[], &lifecycle("<Filter/>", &[50]))
        .await;
    let warnings = here.import(&source, &DELETING)[0]["warnings"].to_string();
    assert!(warnings.contains("still active"), "{warnings}");
    assert_eq!(here.xml("box?lifecycle").await.children.len(), 1);
}

/// The relay responds as MinIO does.
#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_rules_in_the_older_form_may_have_the_same_prefix() {
    let (source, here) = stores().await;
    let relay = Relay::start(&source.server.s3, |head| {
        if head.contains("lifecycle=") {
            Action::Respond(lifecycle("<Prefix></Prefix>", &[30, 40]))
        } else {
            Action::Forward
        }
    });
    for _ in 0..2 {
        answers(
            &here
                .import_command(&relay.url(), source.keys(), &ARGS)
                .output()
                .unwrap(),
        );
        assert_eq!(here.xml("box?lifecycle").await.children.len(), 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn object_acls_are_counted_as_not_copied() {
    let (source, here) = stores().await;
    here.import(&source, &ARGS);
    let acls = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    source.put("box?ownershipControls", &[], acls).await;
    here.import(&source, &ARGS);
    source
        .put("box/a?acl", &[("x-amz-acl", "public-read")], "")
        .await;
    let errors = here.import_fails(&source, &ARGS, 1);
    assert!(
        errors.contains("object ACLs") && errors.contains("1 version, such as a"),
        "{errors}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn time_to_live_is_copied() {
    let (source, here) = stores().await;
    let file = source.dir.path().join("holder");
    std::fs::write(&file, "ann").unwrap();
    ok(
        source.dir.path(),
        &["put", "--ttl", "10m", "box/lock", "holder"],
    );
    // The HTTP port is often unknown or out of reach, so nothing may be written through it.
    let http = Relay::start(&here.server.http, |head| {
        if head.starts_with("GET ") {
            Action::Forward
        } else {
            fail(403, "AccessDenied")
        }
    });
    let url = http.url();
    let args = [&ARGS[..], &["--http-endpoint", &url]].concat();
    for _ in 0..2 {
        here.import(&source, &args);
        let (head, _) = here
            .send(
                http::Method::HEAD,
                "box/lock",
                &[("x-minikv-details", "true")],
                "",
            )
            .await;
        let ms: u64 = head["x-minikv-ttl-ms"].to_str().unwrap().parse().unwrap();
        assert!((300_000..=602_000).contains(&ms), "{ms}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn block_is_kept_while_it_restricts_the_destinations_own_policy() {
    let (source, here) = stores().await;
    here.put("box", &[], "").await;
    here.put("box?policy", &[], PUBLIC).await;
    source.put("box?publicAccessBlock", &[], BLOCK).await;
    here.import(&source, &ARGS);
    source.delete("box?publicAccessBlock").await;
    assert!(
        here.import_fails(&source, &DELETING, 1)
            .contains("it is kept")
    );
    assert_eq!(here.anonymous("/box/a"), 403);
}
