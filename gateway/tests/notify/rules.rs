//! Which events reach which target: rules, filters, tokens and rejected configurations.

use super::receiver::Receiver;
use super::{ALL, World, document};

#[test]
fn rule_reports_matching_events_from_the_moment_it_is_set() {
    let world = World::start();
    let receiver = Receiver::start();
    let (url, token) = (receiver.url(), world.home.path().join("token"));
    std::fs::write(&token, "canary-token\n").unwrap();
    let token = token.to_str().unwrap();
    world.run(&[
        "target",
        "add",
        "hooks",
        "--url",
        &url,
        "--token-file",
        token,
    ]);
    world.run(&["target", "test", "hooks"]);
    let test = receiver.sent().remove(0);
    assert_eq!(test.body["Event"], "s3:TestEvent");
    assert!(test.head.contains("Bearer canary-token"), "{}", test.head);

    let filter = "<Event>s3:ObjectCreated:*</Event><Filter><S3Key><FilterRule><Name>prefix</Name><Value>in/</Value></FilterRule>\
                  <FilterRule><Name>suffix</Name><Value>.jpg</Value></FilterRule></S3Key></Filter>";
    world.put("/photos/in/before.jpg", "x");
    world.rules(&[("hooks", filter)]);
    world.put("/photos/in/a%20b.jpg", "hello");
    world.put("/photos/in/a.png", "x");
    world.put("/photos/out.jpg", "x");
    world.delete("/photos/in/a%20b.jpg");
    world.put("/photos/in/last.jpg", "x");
    receiver.expect(&["ObjectCreated:Put in%2Flast.jpg"]);
    let sent = receiver.sent();
    let mut events = receiver.events().split_off(1);
    events.sort_unstable();
    assert_eq!(
        events,
        [
            "ObjectCreated:Put in%2Fa+b.jpg",
            "ObjectCreated:Put in%2Flast.jpg"
        ]
    );
    let hello = sent.iter().find(|sent| sent.event().ends_with("a+b.jpg"));
    let record = &hello.unwrap().body["Records"][0];
    assert_eq!(record["s3"]["bucket"]["name"], "photos");
    assert_eq!(record["s3"]["object"]["size"], 5);

    // Without rules nothing is delivered, and a rule that is set again starts from that point.
    world.rules(&[]);
    world.put("/photos/unheard", "x");
    world.rules(&[("hooks", "<Event>s3:ObjectCreated:*</Event>")]);
    world.put("/photos/heard", "x");
    receiver.expect(&["ObjectCreated:Put heard"]);
    assert!(
        !receiver
            .events()
            .iter()
            .any(|event| event.contains("unheard"))
    );
}

#[test]
fn invalid_rules_are_rejected_and_existing_rules_are_kept() {
    let world = World::start();
    let receiver = Receiver::start();
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", ALL)]);
    let get = || world.s3("GET", "/photos?notification", "").1;
    let before = get();
    assert!(
        before.contains("<Queue>arn:minio:sqs::hooks:webhook</Queue>"),
        "{before}"
    );
    let created = "<Event>s3:ObjectCreated:*</Event>";
    for (rules, says) in [
        (document(&[("nobody", created)]), "minikv target add nobody"),
        (document(&[("hooks", "<Event>s3:ObjectAccessed:*</Event>")]), "--event put,delete"),
        (document(&[("hooks", created), ("hooks", created)]), "overlap"),
        (document(&[("hooks", created)]).replace("minio", "aws"), "minikv target ls"),
        (document(&[("hooks", "")]), "MalformedXML"),
        ("<NotificationConfiguration><TopicConfiguration><Topic>arn:minio:sqs::hooks:webhook</Topic><Event>s3:ObjectCreated:*</Event></TopicConfiguration></NotificationConfiguration>".to_owned(), "TopicConfiguration"),
    ] {
        let (status, said) = world.s3("PUT", "/photos?notification", &rules);
        assert_eq!(status, 400, "{said}");
        assert!(said.contains(says), "{said} lacks {says}");
        assert_eq!(get(), before);
    }
    let (code, said) = world.fails(&["target", "delete", "hooks"]);
    assert_eq!(code, 5, "{said}");
    assert!(said.contains("photos"), "{said}");
    world.run(&["target", "delete", "hooks", "--force"]);
    assert_eq!(world.run(&["target", "ls", "--json"]).trim(), "");
}

/// The target is busy with one bucket when other buckets start sending it events.
#[test]
fn first_write_after_a_rule_is_set_is_delivered() {
    let world = World::start();
    let receiver = Receiver::start();
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", ALL)]);
    world.put("/photos/first", "x");
    receiver.expect(&["ObjectCreated:Put first"]);
    let mut expected = Vec::new();
    for number in 0..12 {
        let bucket = format!("bucket-{number}");
        world.put(&format!("/{bucket}"), "");
        world.put(
            &format!("/{bucket}?notification"),
            &document(&[("hooks", ALL)]),
        );
        world.put(&format!("/{bucket}/k{number}"), "x");
        expected.push(format!("ObjectCreated:Put k{number}"));
    }
    let expected: Vec<&str> = expected.iter().map(|event| &**event).collect();
    receiver.expect(&expected);
}

/// Only root decides where the server connects.
#[test]
fn user_with_full_bucket_access_cannot_define_a_target() {
    let world = World::start();
    world.run(&["user", "create", "alice", "--policy", "readwrite"]);
    let made = world.run(&["access-key", "create", "--user", "alice", "--json"]);
    let alice = super::Key::of(&serde_json::from_str(&made).unwrap());
    let url = r#"{"url":"http://127.0.0.1:1/"}"#;
    for (method, path, body) in [
        ("PUT", "/admin/v1/targets/own", url),
        ("GET", "/admin/v1/targets", ""),
        ("DELETE", "/admin/v1/targets/own", ""),
        ("POST", "/admin/v1/targets/own/test", ""),
    ] {
        let (status, said) = alice.ask(&world.server, method, path, body);
        assert_eq!(status, 403, "{method} {path}: {said}");
    }
}
