//! Why a configuration is refused. Every message says what is wrong, where it stands, and what to write instead.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use super::environment::Origin;

/// Ends the process with exit code 78.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read the config file {path}: {cause}")]
    Unreadable {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error("{path} is not valid TOML: {what}")]
    NotToml {
        path: PathBuf,
        /// The parser's message, with the line and without its text.
        what: String,
    },
    /// An unknown key: an error now is better than a setting that silently does nothing.
    #[error("{origin}: unknown key `{key}`{}", did_you_mean(nearest))]
    UnknownKey {
        key: String,
        origin: Origin,
        nearest: Option<String>,
    },
    #[error("{origin}: `{key}` cannot be {value}: {what}")]
    BadValue {
        key: String,
        /// Not the value itself when that is a secret.
        value: String,
        origin: Origin,
        what: String,
    },
    #[error("{variable} names {path}, which cannot be read: {cause}")]
    ValueFile {
        variable: String,
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error("both {variable} and {variable}_FILE are set; unset one of them")]
    BothForms {
        /// Without `_FILE`.
        variable: String,
    },
    #[error("root-{given}-key is given without root-{missing}-key; give both or none")]
    HalfCredentials {
        given: &'static str,
        missing: &'static str,
    },
    #[error("user {number} of [[users]]: {what}")]
    User {
        /// From 1, as the blocks stand in the file.
        number: usize,
        what: String,
    },
    #[error("tls-{given} is given without tls-{missing}; give both, or neither")]
    HalfTls {
        given: &'static str,
        missing: &'static str,
    },
    #[error(
        "tls = auto makes its own certificate, and tls-cert or tls-key is given too; leave out one of them"
    )]
    TlsTwice,
    #[error(
        "{setting} must be the path of a PEM file, and what was given is the PEM text itself (a variable that ends in \
         _FILE names a file that holds the value, which here is a path)"
    )]
    PemForPath { setting: &'static str },
    #[error(
        "root-access-key must be 3 to 128 letters, digits or any of `-_.@+`; it is part of a header where other signs have a meaning"
    )]
    InvalidAccessKey,
    #[error(
        "`{name}` in domains is no host name; write it in lower case, without port: s3.example.org"
    )]
    InvalidDomain { name: String },
    #[error(
        "`{name}` in region is no region; write 1 to 63 lower-case letters, digits and dashes: eu-central-1"
    )]
    InvalidRegion { name: String },
    #[error(
        "`{name}` in cors-origins is no origin; write scheme and host as browsers do, without a path: https://app.example.org, \
         https://*.example.org, or * for every page"
    )]
    InvalidOrigin { name: String },
    #[error(
        "`{name}` in {key} is no address of a browser; write scheme, host and perhaps a port, without a path: https://store.example.org"
    )]
    InvalidUrl { key: &'static str, name: String },
    #[error(
        "`{name}` in trusted-proxies is no address; write that of the proxy, or its network: 10.0.0.5, 10.0.0.0/8"
    )]
    InvalidProxy { name: String },
    #[error(
        "a gateway needs a cluster: --join TOKEN@HOST:9002, which `minikv cluster token --role gateway` on one of its nodes prints"
    )]
    GatewayAlone,
    #[error(
        "tls = auto keeps its CA in the data directory, and a gateway has none; give the certificate that clients know: tls-cert and \
         tls-key"
    )]
    GatewayTls,
    #[error(
        "--{setting} is for nodes that store data, and a gateway keeps nothing on disk; leave it out"
    )]
    GatewayFlag { setting: String },
    #[error("replicas must be 3 or 5: with an even number no further node may fail")]
    InvalidReplicas,
    #[error("data-dir is empty; name a directory, or leave the setting out for ./minikv-data")]
    EmptyDataDir,
    #[error("root-secret-key is empty; give one of at least 8 characters")]
    EmptySecret,
    #[error(
        "{setting} = {addr} can be reached from other machines, and the {whose} are weak: {why}. \
         Give a secret of at least 8 characters that is nobody's default (MINIKV_ROOT_SECRET_KEY, or none at all: \
         then random ones are made), or listen on 127.0.0.1"
    )]
    WeakCredentials {
        setting: &'static str,
        addr: String,
        /// "root credentials", or a user by number.
        whose: String,
        why: &'static str,
    },
    #[error(
        "demo = true lets everybody write without a key, and {setting} = {addr} can be reached from other machines; \
         set demo = false, or {setting} = \"127.0.0.1:PORT\""
    )]
    DemoExposed { setting: &'static str, addr: String },
    #[error(
        "kv-addr lets everybody write keys without a password, and {addr} can be reached from other machines; set kv-addr = \
         \"127.0.0.1:5000\", or use /kv/v1/ on the HTTP port, which asks for a key"
    )]
    KeysExposed { addr: String },
    #[error("{first} and {second} are both {addr}; give one of them another port")]
    SameAddress {
        first: &'static str,
        second: &'static str,
        addr: String,
    },
    #[error("this environment is that of a MinIO server, and asks for what minikv does otherwise. {}", refused.join(". "))]
    MinioVariables {
        /// One sentence for each variable, with the way out.
        refused: Vec<String>,
    },
    #[error(
        "{from} names {what} ({drives}), and minikv stores in one directory of this machine; give that one: --data-dir DIR"
    )]
    Drives {
        /// The variable, or the command line.
        from: String,
        drives: String,
        what: String,
    },
    #[error(
        "the command line names the directory {command_line}, and {variable} names {there}, which a MinIO server would use; \
         unset {variable}, or say which one you mean: --data-dir DIR"
    )]
    TwoDirectories {
        command_line: String,
        variable: String,
        there: String,
    },
    #[error(
        "{} holds the files of a MinIO server (.minio.sys), which minikv does not read; start minikv on an empty directory, \
         and copy the buckets while MinIO runs: minikv import --from http://MINIO:9000", dir.display()
    )]
    MinioStore { dir: PathBuf },
    #[error("{setting}: cannot expand {path}: {reason}; give an absolute path")]
    HomeDirectory {
        setting: String,
        path: PathBuf,
        reason: &'static str,
    },
    #[error("{path}:{line} is no variable; write NAME=value")]
    NoAssignment { path: PathBuf, line: usize },
    #[error("`{key}` must be {}", in_words(range))]
    OutOfRange {
        key: &'static str,
        range: RangeInclusive<u64>,
    },
}

fn in_words(range: &RangeInclusive<u64>) -> String {
    match range.start() {
        0 => format!("at most {}", range.end()),
        start => format!("between {start} and {}", range.end()),
    }
}

fn did_you_mean(nearest: &Option<String>) -> String {
    match nearest {
        Some(name) => format!("; did you mean `{name}`?"),
        None => "; `minikv config example` prints all keys".to_owned(),
    }
}
