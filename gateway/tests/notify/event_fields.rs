//! What an event says about its request and its object.

use serde_json::json;

use super::process::http;
use super::receiver::Receiver;
use super::{ALL, World};

const PUBLIC: &str = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::photos/*"}}"#;
const FORM: &str = "--X\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\nposted\r\n\
    --X\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\nx\r\n--X--\r\n";

/// The receiver is down until the objects are gone, so nothing can be looked up at delivery.
#[test]
fn event_names_its_method_requester_and_metadata() {
    let world = World::start();
    let receiver = Receiver::start();
    receiver.answer(500);
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", ALL)]);
    assert_eq!(world.s3("PUT", "/photos?policy", PUBLIC).0, 204);
    let anonymous = |method, path, headers: &[(&str, &str)], body: &str| {
        let (status, said) = http(&world.server.s3, method, path, headers, body.as_bytes());
        assert!(status < 300, "{said}");
    };
    let described = [
        ("content-type", "image/png"),
        ("x-amz-meta-camera-model", "f3"),
    ];
    anonymous("PUT", "/photos/put", &described, "x");
    anonymous(
        "PUT",
        "/photos/copied",
        &[("x-amz-copy-source", "photos/put")],
        "",
    );
    anonymous(
        "POST",
        "/photos",
        &[("content-type", "multipart/form-data; boundary=X")],
        FORM,
    );
    world.delete("/photos/copied");
    receiver.answer(200);
    receiver.expect(&[
        "ObjectCreated:Put put",
        "ObjectCreated:Copy copied",
        "ObjectCreated:Post posted",
        "ObjectRemoved:Delete copied",
    ]);
    let sent = receiver.sent();
    let record = |event| {
        &sent
            .iter()
            .rfind(|sent| sent.event() == event)
            .unwrap()
            .body["Records"][0]
    };
    let copied = record("ObjectCreated:Copy copied");
    assert_eq!(copied["userIdentity"]["principalId"], "Anonymous");
    assert_eq!(copied["requestParameters"]["sourceIPAddress"], "127.0.0.1");
    assert_eq!(copied["s3"]["object"]["contentType"], "image/png");
    let metadata = json!({"content-type": "image/png", "X-Amz-Meta-Camera-Model": "f3"});
    assert_eq!(copied["s3"]["object"]["userMetadata"], metadata);
    let deleted = record("ObjectRemoved:Delete copied");
    assert_eq!(
        deleted["userIdentity"]["principalId"],
        *world.root.access_key
    );
}

#[test]
fn event_has_the_size_and_headers_that_clients_see() {
    let (world, receiver) = (World::start(), Receiver::start());
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", &format!("{ALL}<Event>s3:ObjectTagging:*</Event>"))]);
    assert_eq!(world.s3("PUT", "/photos?policy", PUBLIC).0, 204);
    world.run(&["bucket", "compression", "photos", "zstd"]);
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    for (key, size, header, is_shown) in [
        ("compressed", 300_000, ("cache-control", "no-cache"), true),
        (
            "encrypted",
            5,
            ("x-amz-server-side-encryption", "AES256"),
            false,
        ),
        ("encoded", 1, ("content-encoding", "gzip"), true),
    ] {
        let path = format!("/photos/{key}");
        assert_eq!(
            http(&world.server.s3, "PUT", &path, &[header], &vec![0; size]).0,
            200
        );
        world.put(&format!("{path}?tagging"), tags);
        receiver.expect(&[&format!("ObjectTagging:Put {key}")]);
        for sent in receiver.sent().iter().rev().take(2) {
            let object = &sent.body["Records"][0]["s3"]["object"];
            assert_eq!(object["size"], size, "{}", sent.event());
            assert_eq!(
                object["userMetadata"][header.0].as_str(),
                is_shown.then_some(header.1)
            );
        }
    }
}
