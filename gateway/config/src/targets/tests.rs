//! Which target settings are accepted.

use super::*;

fn parse(url: &str, options: &str) -> Result<TargetSettings, TargetError> {
    let pairs = options.split(' ').filter_map(|pair| pair.split_once('='));
    let options = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    TargetSettings::parse("events", url, &options.collect())
}

#[test]
fn url_selects_the_kind_servers_and_tls() {
    let kafka = parse(
        "kafka+tls://a,[::1]:7",
        "topic=t username=u password=canary",
    )
    .unwrap();
    assert_eq!((&*kafka.name, kafka.has_tls), ("events:kafka", true));
    assert_eq!(
        kafka.servers,
        [("a".to_owned(), 9093), ("::1".to_owned(), 7)]
    );
    assert_eq!(kafka.value("sasl"), "plain");
    assert!(!format!("{kafka:?}").contains("canary"));
    let amqp = parse("amqp://a/%2Fprod", "exchange=e").unwrap();
    assert_eq!(amqp.path.as_deref(), Some("/prod"));
    assert!(full_name("events:redis", "kafka://a").is_err());
}

#[test]
fn invalid_settings_are_named_without_their_values() {
    for (url, options, expected) in [
        ("ftp://a", "", "kafka+tls"),
        ("amqp://u:canary@a", "exchange=e", "credentials"),
        ("amqp://a", "", "routing-key"),
        ("kafka://a:99999", "topic=t", "65535"),
        ("kafka://a,", "topic=t", "HOST:PORT"),
        ("kafka://a/t", "", "path"),
        ("kafka://a", "", "topic is required"),
        ("kafka://a", "topik=canary", "their options are topic"),
        ("kafka://a", "topic=t password=canary", "needs username"),
        ("kafka://a", "topic=t ca=canary", "kafka+tls://"),
        ("mqtt://a", "topic=t qos=0", "one of 1, 2"),
        ("mqtt://a", "topic=t/#", "wildcards"),
        ("nats://a", "subject=a.>", "wildcards"),
        ("nats://a", "subject=a\r\nPUB", "control"),
        ("redis://a,b", "key=k", "several"),
        ("rediss://a", "key=k client-key=canary", "client-cert"),
    ] {
        let error = parse(url, options).unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("canary"),
            "{url}: {error}"
        );
    }
}

#[test]
fn manual_lists_every_option() {
    let manual = include_str!("../../../../docs/guides/notifications.md");
    for option in TargetKind::ALL.into_iter().flat_map(options_of) {
        assert!(
            manual.contains(&format!("`{}`", option.name)),
            "{}",
            option.name
        );
    }
}

proptest::proptest! {
    #[test]
    fn accepted_broker_url_has_usable_servers(rest in "[a0-2\\[\\]:,/%@é ]{0,10}") {
        for (scheme, options) in [("kafka", "topic=t"), ("amqp", "exchange=e")] {
            if let Ok(settings) = parse(&format!("{scheme}://{rest}"), options) {
                assert!(!settings.servers.is_empty() && !rest.contains('@'));
                assert!(settings.servers.iter().all(|(host, port)| !host.is_empty() && *port > 0));
            }
        }
    }
}
