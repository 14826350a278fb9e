//! XML bodies as people save and type them.

use crate::wire::world::World;

const CORS: &str = "<?xml version=“1.0” encoding=\"UTF-16\"?>\n<CORSConfiguration>\n  <CORSRule>\n    <AllowedOrigin> https://example.org </AllowedOrigin>\n    <AllowedMethod>GET</AllowedMethod>\n    <MaxAgeSeconds>\"2000\"</MaxAgeSeconds>\n  </CORSRule>\n</CORSConfiguration>\n";

fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let marked = format!("\u{feff}{text}");
    marked.encode_utf16().flat_map(unit).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_read_as_any_editor_saves_them() {
    let world = World::with_bucket().await;
    let windows = CORS.replace('\n', "\r\n");
    for saved in [
        CORS.into(),
        format!("\u{feff}{windows}").into_bytes(),
        utf16(&windows, u16::to_le_bytes),
        utf16(CORS, u16::to_be_bytes),
    ] {
        let put = world.put("/bucket?cors").body(saved).send().await;
        assert_eq!(put.status, 200, "{}", put.text());
        let kept = world.get("/bucket?cors").send().await;
        assert_eq!(
            (kept.one("AllowedOrigin"), kept.one("MaxAgeSeconds")),
            ("https://example.org".to_owned(), "2000".to_owned())
        );
        let deleted = world.delete("/bucket?cors").send().await;
        assert_eq!(deleted.status, 204);
    }
    world.stop().await;
}

/// The error names the line and the cause, and nothing changes.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_body_is_rejected_with_its_line_number() {
    let world = World::with_bucket().await;
    let rule = |days: &str| {
        format!(
            "<LifecycleConfiguration>\n<Rule><ID>r</ID><Filter/><Status>Enabled</Status>\n<Expiration><Days>{days}</Days></Expiration></Rule></LifecycleConfiguration>"
        )
    };
    let latin =
        b"<Tagging><TagSet><Tag><Key>a</Key>\n<Value>Zo\xeb</Value></Tag></TagSet></Tagging>";
    for (uri, body, words) in [
        (
            "/bucket?lifecycle",
            rule("3O").into_bytes(),
            "line 3: <Days> must be a whole number, not `3O`",
        ),
        (
            "/bucket?lifecycle",
            rule("30").replace("Enabled", "enabled").into_bytes(),
            "line 2: <Status> must be Enabled or Disabled, not `enabled`",
        ),
        (
            "/bucket?cors",
            utf16(CORS, u16::to_le_bytes)[2..].to_vec(),
            "UTF-16 without a byte-order mark",
        ),
        ("/bucket?tagging", latin.to_vec(), "line 2 is not in UTF-8"),
        (
            "/bucket?tagging",
            b"<Tagging><TagSet><Tag><Key>a</Key></Tag></TagSet></Tagging>".to_vec(),
            "line 1: <Tag> needs <Value>",
        ),
    ] {
        let refused = world.put(uri).body(body).send().await;
        refused.refused(400, "MalformedXML");
        let said = refused.one("Message");
        assert!(said.contains(words), "{said}");
        assert_eq!(world.get(uri).send().await.status, 404);
    }
    world.stop().await;
}

/// Python's ElementTree puts a namespace prefix on every tag, and writes rare characters as numeric
/// references.
#[tokio::test(flavor = "multi_thread")]
async fn xml_of_any_library_deletes_what_it_names() {
    let world = World::with_bucket().await;
    world.store("/bucket/%F0%9F%98%80", "x").await;
    let list = "<ns0:Delete xmlns:ns0=\"http://s3.amazonaws.com/doc/2006-03-01/\"><ns0:Object><ns0:Key>&#128512;</ns0:Key></ns0:Object></ns0:Delete>";
    let deleted = world.post("/bucket?delete").body(list).send().await;
    assert_eq!(deleted.all("Key"), ["😀"], "{}", deleted.text());
    world.expect_absent("/bucket/%F0%9F%98%80").await;
    world.stop().await;
}

/// s3s skips all of these, which would leave an empty filter, remove a retention or drop a part.
#[tokio::test(flavor = "multi_thread")]
async fn content_that_would_be_skipped_is_malformed() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    let rule = |filter: &str| {
        format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status>{filter}<Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"
        )
    };
    let lifecycle = [
        ("<Filter>logs/</Filter>", "<Filter>"),
        ("<Filter><![CDATA[logs/]]></Filter>", "<Filter>"),
        ("<Filter>logs/<Prefix/></Filter>", "<Filter>"),
        ("<Filter><And>logs/</And></Filter>", "<And>"),
        ("<Filter Prefix=\"logs/\"/>", "`Prefix`"),
        ("<Filter/>logs/", "<Rule>"),
        (
            "<Filter><Prefix><Prefix>logs/</Prefix></Prefix></Filter>",
            "",
        ),
        (
            "<Filter><DelMarkerExpiration><Days>1</Days></DelMarkerExpiration></Filter>",
            "<DelMarkerExpiration>",
        ),
        (
            "<Filter/><DelMarkerExpiration><Days>1</Days><Prefix>logs/</Prefix></DelMarkerExpiration>",
            "<Prefix>",
        ),
        (
            "<Filter/><AllVersionsExpiration><Days>1</Days></AllVersionsExpiration>",
            "<AllVersionsExpiration>",
        ),
    ];
    let lifecycle = lifecycle.map(|(filter, named)| ("/bucket?lifecycle", rule(filter), named));
    let others = [
        (
            "/bucket?notification",
            "<NotificationConfiguration>x</NotificationConfiguration>",
            "<NotificationConfiguration>",
        ),
        (
            "/bucket?notification",
            "<NotificationConfiguration><Queueconfiguration/></NotificationConfiguration>",
            "<QueueConfiguration>?",
        ),
        (
            "/bucket?tagging",
            "<Tagging><TagSet>a=1</TagSet></Tagging>",
            "<TagSet>",
        ),
        (
            "/bucket?tagging",
            "<Tagging><TagSet/></Tagging>a=1",
            "outside",
        ),
        (
            "/bucket?logging",
            "<BucketLoggingStatus>logs</BucketLoggingStatus>",
            "<BucketLoggingStatus>",
        ),
        (
            "/bucket?publicAccessBlock",
            "<PublicAccessBlockConfiguration><BlockPublicAcl>true</BlockPublicAcl></PublicAccessBlockConfiguration>",
            "<BlockPublicAcls>?",
        ),
        (
            "/bucket/k?retention",
            "<Retention>COMPLIANCE</Retention>",
            "<Retention>",
        ),
        (
            "/bucket/k?retention",
            "<Retention><mode>COMPLIANCE</mode></Retention>",
            "<mode>",
        ),
    ];
    let others = others.map(|(uri, xml, named)| (uri, xml.to_owned(), named));
    for (uri, xml, named) in lifecycle.into_iter().chain(others) {
        let reply = world.put(uri).body(xml.clone()).send().await;
        reply.refused(400, "MalformedXML");
        let message = reply
            .one("Message")
            .replace("&lt;", "<")
            .replace("&gt;", ">");
        assert!(message.contains(named), "{xml}: {message}");
    }
    assert_eq!(world.get("/bucket?lifecycle").send().await.status, 404);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_xml_names_the_element() {
    let world = World::with_bucket().await;
    let rule = |inner: &str| {
        format!(
            "<LifecycleConfiguration><Rule><Status>Enabled</Status>{inner}</Rule></LifecycleConfiguration>"
        )
    };
    #[rustfmt::skip]
    let cases = [
        ("lifecycle", rule("<Filter/><NoncurrentVersionExpiration/>"), "needs <NoncurrentDays>"),
        ("lifecycle", rule("<Filter/><DelMarkerExpiration/>"), "<DelMarkerExpiration> needs <Days>"),
        ("lifecycle", rule("<Expiration><Days>1</Days></Expiration>"), "<Rule> needs <Filter> or <Prefix>"),
        ("lifecycle", rule("<Filter/><Expiration/>"), "<Expiration> needs <Days> or <Date>"),
        ("lifecycle", rule("<Filter/><Filter/>"), "only one <Filter>"),
        ("lifecycle", rule("<Filter/><Days>1</Days>"), "<Days> is not known here"),
        ("lifecycle", rule("<Filter><Prefix/><Tag><Key>a</Key></Tag></Filter>"), "both <Prefix> and <Tag>"),
        ("lifecycle", rule("<Filter/><Expiration><Days>9999999999</Days></Expiration>"), "<Days> must be between"),
        ("tagging", rule(""), "must be <Tagging>, not <LifecycleConfiguration>"),
        ("cors", "{}".to_owned(), "expected <CORSConfiguration>"),
        ("cors", CORS.replace("2000", "-1"), "<MaxAgeSeconds> must be between"),
        ("ownershipControls", "<OwnershipControls/>".to_owned(), "needs <Rule>"),
        ("logging", "<BucketLoggingStatus><LoggingEnabled/></BucketLoggingStatus>".to_owned(), "needs <TargetBucket>"),
    ];
    for (resource, body, expected) in cases {
        let reply = world
            .put(&format!("/bucket?{resource}"))
            .body(body)
            .send()
            .await;
        reply.refused(400, "MalformedXML");
        let message = reply.one("Message");
        assert!(message.contains(expected), "{message}");
    }
    world.stop().await;
}
