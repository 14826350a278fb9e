//! The options of each kind of target. Validation and the console's form follow these tables.

use schemars::JsonSchema;
use serde::Serialize;

use minikv_model::object::target_kind::TargetKind;

#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
pub struct TargetOption {
    pub name: &'static str,
    pub label: &'static str,
    pub required: bool,
    /// Whether it is stored encrypted, and never returned.
    pub secret: bool,
    /// Whether it is the content of a file with several lines.
    pub multiline: bool,
    /// Whether it needs a URL with TLS.
    pub tls: bool,
    /// The allowed values, starting with the default. Empty: any text.
    pub choices: &'static [&'static str],
}

const OFF: &[&str] = &["false", "true"];
const ON: &[&str] = &["true", "false"];

const fn option(name: &'static str, label: &'static str) -> TargetOption {
    TargetOption {
        name,
        label,
        required: false,
        secret: false,
        multiline: false,
        tls: false,
        choices: &[],
    }
}

impl TargetOption {
    const fn required(mut self) -> Self {
        self.required = true;
        self
    }

    const fn secret(mut self) -> Self {
        self.secret = true;
        self
    }

    const fn multiline(mut self) -> Self {
        self.multiline = true;
        self
    }

    const fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    const fn one_of(mut self, choices: &'static [&'static str]) -> Self {
        self.choices = choices;
        self
    }
}

const USERNAME: TargetOption = option("username", "User name");
const PASSWORD: TargetOption = option("password", "Password").secret();
const TOKEN: TargetOption = option("token", "Auth token").secret();
const TOPIC: TargetOption = option("topic", "Topic").required();

const WEBHOOK: &[TargetOption] = &[
    TOKEN,
    option("authorization", "Authorization header").secret(),
    option("format", "Event format").one_of(&["aws", "minio"]),
];
const KAFKA: &[TargetOption] = &[
    TOPIC,
    USERNAME,
    PASSWORD,
    option("sasl", "SASL mechanism").one_of(&["plain", "scram-sha-256", "scram-sha-512"]),
];
const NATS: &[TargetOption] = &[
    option("subject", "Subject").required(),
    option("jetstream", "JetStream").one_of(OFF),
    USERNAME,
    PASSWORD,
    TOKEN,
    option("nkey-seed", "NKey seed").secret(),
    option("credentials", "Credentials file")
        .secret()
        .multiline(),
    option("tls-first", "TLS handshake first").one_of(OFF).tls(),
];
const AMQP: &[TargetOption] = &[
    option("exchange", "Exchange"),
    option("routing-key", "Routing key"),
    USERNAME,
    PASSWORD,
    option("exchange-type", "Declare the exchange as"),
    option("durable", "Durable exchange").one_of(ON),
    option("auto-delete", "Auto-delete exchange").one_of(OFF),
    option("persistent", "Persistent messages").one_of(ON),
    option("mandatory", "Retry unroutable messages").one_of(ON),
];
const REDIS: &[TargetOption] = &[
    option("key", "Key").required(),
    option("format", "Format").one_of(&["namespace", "access"]),
    USERNAME,
    PASSWORD,
];
const MQTT: &[TargetOption] = &[
    TOPIC,
    option("qos", "QoS").one_of(&["1", "2"]),
    USERNAME,
    PASSWORD,
];
const TLS: &[TargetOption] = &[
    option("ca", "CA certificates").multiline().tls(),
    option("system-cas", "Also trust the system's CAs")
        .one_of(OFF)
        .tls(),
    option("client-cert", "Client certificate")
        .multiline()
        .tls(),
    option("client-key", "Client key")
        .secret()
        .multiline()
        .tls(),
    option("tls-skip-verify", "Accept any certificate")
        .one_of(OFF)
        .tls(),
];

pub fn options_of(kind: TargetKind) -> impl Iterator<Item = &'static TargetOption> {
    let own = match kind {
        TargetKind::Webhook => WEBHOOK,
        TargetKind::Kafka => KAFKA,
        TargetKind::Nats => NATS,
        TargetKind::Amqp => AMQP,
        TargetKind::Redis => REDIS,
        TargetKind::Mqtt => MQTT,
    };
    own.iter().chain(TLS)
}

pub fn is_secret(name: &str) -> bool {
    TargetKind::ALL
        .into_iter()
        .flat_map(options_of)
        .any(|option| option.name == name && option.secret)
}
