//! The validated settings of a notification target: its name, URL and options.
//!
//! Always true: errors and `Debug` output never contain an option's value, or a URL's password.
//!
//! Elsewhere: MinIO's variables (`minio::notify`); checking addresses, certificates and a webhook's
//! URL, and storing the settings (`outbound`).

mod options;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::str::Utf8Error;

use minikv_model::object::network::host_and_port;
pub use options::{TargetOption, is_secret, options_of};
use percent_encoding::percent_decode_str;

use super::Secret;
use minikv_model::object::notification::is_target_name;
use minikv_model::object::target_kind::TargetKind;

const MAX_URL_BYTES: usize = 2048;
/// AMQP's limit for names.
const MAX_NAME_BYTES: usize = 255;
const MAX_SECRET_BYTES: usize = 4096;
/// Four such options fit in a row.
const MAX_FILE_BYTES: usize = 32 << 10;

/// Values by option name. An empty value counts as unset.
pub type TargetOptions = BTreeMap<String, String>;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TargetError {
    #[error("a target name must have 1 to 64 letters, digits, `-`, `_` or `.`")]
    Name,
    #[error("the name ends in :{0}, but the URL is for a {1} target")]
    OtherKind(&'static str, &'static str),
    #[error("the target URL is not valid: {0}")]
    Url(&'static str),
    #[error("{kind} targets have no option `{name}`; their options are {known}")]
    UnknownOption {
        kind: &'static str,
        name: String,
        known: String,
    },
    #[error("the option {0} {1}")]
    Option(&'static str, String),
}

#[derive(Clone, PartialEq, Debug)]
pub struct TargetSettings {
    /// The full name; see `target_kind`.
    pub name: String,
    pub kind: TargetKind,
    pub url: String,
    pub has_tls: bool,
    /// A broker's hosts and ports.
    pub servers: Vec<(String, u16)>,
    /// AMQP's virtual host, or the number of a Redis database.
    pub path: Option<String>,
    /// Without those that have their default value.
    options: BTreeMap<&'static str, Secret>,
}

/// The full name of the target that `name` and `url` define. `name` may already be the full name.
pub fn full_name(name: &str, url: &str) -> Result<String, TargetError> {
    let (kind, _) = kind_of(url)?;
    let (name, suffix) = name.split_once(':').unwrap_or((name, kind.as_str()));
    match TargetKind::parse(suffix).filter(|_| is_target_name(name)) {
        None => Err(TargetError::Name),
        Some(named) if named != kind => Err(TargetError::OtherKind(named.as_str(), kind.as_str())),
        Some(_) => Ok(kind.full_name(name)),
    }
}

fn kind_of(url: &str) -> Result<(TargetKind, bool), TargetError> {
    TargetKind::from_url(url).ok_or(TargetError::Url(
        "it must start with http:// or https://, or with a broker's scheme: kafka, kafka+tls, nats, nats+tls, amqp, amqps, redis, rediss, mqtt or mqtts",
    ))
}

pub(super) fn percent_decoded(text: &str) -> Result<String, Utf8Error> {
    Ok(percent_decode_str(text).decode_utf8()?.into_owned())
}

impl TargetSettings {
    pub fn parse(
        name: &str,
        url: &str,
        options: &TargetOptions,
    ) -> Result<TargetSettings, TargetError> {
        let (kind, has_tls) = kind_of(url)?;
        let mut settings = TargetSettings {
            name: full_name(name, url)?,
            kind,
            url: url.to_owned(),
            has_tls,
            servers: Vec::new(),
            path: None,
            options: BTreeMap::new(),
        };
        if kind != TargetKind::Webhook {
            settings.read_broker_url().map_err(TargetError::Url)?;
        }
        for (name, value) in options {
            settings.set(name, value)?;
        }
        settings.check_combination()?;
        settings
            .check_syntax()
            .map_err(|(name, why)| TargetError::Option(name, why.to_owned()))?;
        Ok(settings)
    }

    /// An option's value, unless it is unset or the default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::expose)
    }

    /// An option's value, its default, or an empty string.
    pub fn value(&self, name: &str) -> &str {
        let default = || self.option(name)?.choices.first().copied();
        self.get(name).or_else(default).unwrap_or_default()
    }

    pub fn is_on(&self, name: &str) -> bool {
        self.value(name) == "true"
    }

    /// The options that are set, including secrets.
    pub fn options(&self) -> impl Iterator<Item = (&'static str, &str)> {
        self.options
            .iter()
            .map(|(name, value)| (*name, value.expose()))
    }

    fn option(&self, name: &str) -> Option<&'static TargetOption> {
        options_of(self.kind).find(|option| option.name == name)
    }

    fn read_broker_url(&mut self) -> Result<(), &'static str> {
        let (_, rest) = self.url.split_once("://").unwrap_or_default();
        if rest.contains('@') {
            return Err("it must not contain credentials; use the options username and password");
        }
        if rest.contains(['?', '#']) {
            return Err("it must not have a query or a fragment; use options instead");
        }
        if self.url.len() > MAX_URL_BYTES {
            return Err("it is too long");
        }
        let (servers, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (_, port) = self.kind.scheme(self.has_tls);
        self.servers = servers
            .split(',')
            .map(|server| host_and_port(server, port).filter(|(_, port)| *port != 0))
            .collect::<Option<_>>()
            .ok_or("write each server as HOST or HOST:PORT, with a port from 1 to 65535")?;
        if self.servers.len() > 1 && !matches!(self.kind, TargetKind::Kafka | TargetKind::Nats) {
            return Err("only Kafka and NATS targets can have several servers");
        }
        let path = percent_decoded(path).map_err(|_| "its path is malformed")?;
        self.path = match self.kind {
            _ if path.is_empty() => None,
            TargetKind::Amqp if path.len() <= MAX_NAME_BYTES => Some(path),
            TargetKind::Amqp => return Err("its virtual host is too long"),
            TargetKind::Redis if path.parse::<u32>().is_ok() => Some(path),
            TargetKind::Redis => return Err("its path must be a database number"),
            _ => return Err("it must not have a path; set the topic or subject as an option"),
        };
        Ok(())
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), TargetError> {
        let option = self
            .option(name)
            .ok_or_else(|| TargetError::UnknownOption {
                kind: self.kind.as_str(),
                name: name.chars().take(40).collect(),
                known: options_of(self.kind)
                    .map(|option| option.name)
                    .collect::<Vec<_>>()
                    .join(", "),
            })?;
        let (value, limit) = match (option.multiline, option.secret) {
            (true, _) => (value.trim().replace("\r\n", "\n"), MAX_FILE_BYTES),
            (false, true) => (value.to_owned(), MAX_SECRET_BYTES),
            (false, false) => (value.to_owned(), MAX_NAME_BYTES),
        };
        if value.is_empty() || option.choices.first() == Some(&&*value) {
            return Ok(());
        }
        let is_allowed = |c: char| !c.is_control() || (option.multiline && c.is_ascii_whitespace());
        let why = if !option.choices.is_empty() && !option.choices.contains(&&*value) {
            format!("must be one of {}", option.choices.join(", "))
        } else if value.len() > limit || !value.chars().all(is_allowed) {
            format!("must have at most {limit} bytes, and no control characters")
        } else if option.tls && !self.has_tls {
            format!(
                "needs a URL that starts with {}://",
                self.kind.scheme(true).0
            )
        } else if !option.secret && value.contains("PRIVATE KEY") {
            "contains a private key, which belongs in client-key".to_owned()
        } else {
            self.options.insert(option.name, Secret::new(value));
            return Ok(());
        };
        Err(TargetError::Option(option.name, why))
    }

    fn check_combination(&self) -> Result<(), TargetError> {
        let has = |name: &str| self.get(name).is_some();
        if let Some(missing) = options_of(self.kind).find(|one| one.required && !has(one.name)) {
            return Err(TargetError::Option(missing.name, "is required".to_owned()));
        }
        for (name, needed, applies) in [
            ("client-cert", "client-key", true),
            ("client-key", "client-cert", true),
            ("sasl", "username", true),
            ("exchange-type", "exchange", true),
            ("password", "username", self.kind != TargetKind::Redis),
            ("username", "password", self.kind != TargetKind::Mqtt),
        ] {
            if applies && has(name) && !has(needed) {
                return Err(TargetError::Option(name, format!("also needs {needed}")));
            }
        }
        let (name, why) = if has("token") && has("authorization") {
            ("token", "cannot be combined with authorization")
        } else if self.kind == TargetKind::Amqp && !has("exchange") && !has("routing-key") {
            ("exchange", "or routing-key is required")
        } else {
            return Ok(());
        };
        Err(TargetError::Option(name, why.to_owned()))
    }

    fn check_syntax(&self) -> Result<(), (&'static str, &'static str)> {
        let topic = self.value("topic");
        let fits_kafka = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        let fits_nats = |part: &str| !["", "*", ">"].contains(&part) && !part.contains(' ');
        Err(match self.kind {
            TargetKind::Webhook if !self.value("token").bytes().all(|b| b.is_ascii_graphic()) => (
                "token",
                "must have printable ASCII characters, without spaces",
            ),
            TargetKind::Kafka if !topic.chars().all(fits_kafka) => {
                ("topic", "must have only letters, digits, `.`, `_` and `-`")
            }
            TargetKind::Mqtt if topic.contains(['+', '#']) => ("topic", "must not have wildcards"),
            TargetKind::Nats if !self.value("subject").split('.').all(fits_nats) => {
                ("subject", "must not have wildcards, spaces or empty parts")
            }
            _ => return Ok(()),
        })
    }
}
