//! The kinds of notification targets, and how they appear in URLs, names and ARNs.
//!
//! As in MinIO, targets of different kinds can share a name. The full name of a broker target is
//! therefore the end of its ARN, such as `events:kafka`. A webhook's full name has no suffix.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TargetKind {
    Webhook,
    Kafka,
    Nats,
    Amqp,
    Redis,
    Mqtt,
}

impl TargetKind {
    pub const ALL: [TargetKind; 6] = [
        Self::Webhook,
        Self::Kafka,
        Self::Nats,
        Self::Amqp,
        Self::Redis,
        Self::Mqtt,
    ];

    pub fn label(self) -> &'static str {
        match self {
            Self::Webhook => "Webhook",
            Self::Kafka => "Kafka",
            Self::Nats => "NATS",
            Self::Amqp => "AMQP",
            Self::Redis => "Redis",
            Self::Mqtt => "MQTT",
        }
    }

    /// The last part of an ARN.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Webhook => "webhook",
            broker => broker.scheme(false).0,
        }
    }

    pub fn parse(text: &str) -> Option<TargetKind> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }

    /// The URL scheme and its default port.
    pub fn scheme(self, has_tls: bool) -> (&'static str, u16) {
        let (plain, tls) = match self {
            Self::Webhook => (("http", 80), ("https", 443)),
            Self::Kafka => (("kafka", 9092), ("kafka+tls", 9093)),
            Self::Nats => (("nats", 4222), ("nats+tls", 4222)),
            Self::Amqp => (("amqp", 5672), ("amqps", 5671)),
            Self::Redis => (("redis", 6379), ("rediss", 6379)),
            Self::Mqtt => (("mqtt", 1883), ("mqtts", 8883)),
        };
        if has_tls { tls } else { plain }
    }

    /// The kind that a URL's scheme selects, and whether it uses TLS.
    pub fn from_url(url: &str) -> Option<(TargetKind, bool)> {
        let (scheme, _) = url.split_once("://")?;
        Self::ALL
            .into_iter()
            .flat_map(|kind| [(kind, false), (kind, true)])
            .find(|(kind, has_tls)| kind.scheme(*has_tls).0.eq_ignore_ascii_case(scheme))
    }

    pub fn full_name(self, name: &str) -> String {
        match self {
            Self::Webhook => name.to_owned(),
            broker => format!("{name}:{}", broker.as_str()),
        }
    }
}

/// The ARN by which rules refer to a target.
pub fn target_arn(full_name: &str) -> String {
    let suffix = if full_name.contains(':') {
        ""
    } else {
        ":webhook"
    };
    format!("arn:minikv:sqs::{full_name}{suffix}")
}
