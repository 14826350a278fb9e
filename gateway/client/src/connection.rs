//! Resolves the server that a client command connects to, and the keys to use.
//!
//! ```text
//!   --endpoint, --access-key, --secret-key, --ca-cert, --data-dir
//!     > --profile, MINIKV_PROFILE (which exclude everything below)
//!     > MINIKV_ENDPOINT, MINIKV_ROOT_*   > AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID, AWS_CA_BUNDLE, …
//!     > the file that the server keeps in its data directory  > http://127.0.0.1:9000
//! ```
//! Always true:
//! * if only `--data-dir` names the server, no later source replaces it;
//! * if `MINIKV_DATA_DIR` holds no server and no flag names one, no request is signed;
//! * the access key and the secret key come from the same source;
//! * the keys record their source, so that an access denied error can name it.

use std::path::PathBuf;

use clap::Args;
use minikv_config::{Environment, Secret, sources};
use minikv_server::credentials::{self, CredentialsFile};
use minikv_server::data_dir::locate;

use super::exit::{Exit, Failure};
use crate::endpoint::Endpoint;
use crate::port_pair::{self, AddressSource, SourceKind};
use crate::saved_profile;
use crate::trust::Trust;

/// The region that most clients default to.
pub const DEFAULT_REGION: &str = "us-east-1";
/// Set on each flag, because `next_help_heading` would also apply to a command's own flags that follow.
const HEADING: &str = "Server";

/// Flags of every command that talks to a server.
#[derive(Args, Clone, Debug, Default)]
pub struct ConnectionArgs {
    /// Address of the S3 port, such as http://127.0.0.1:9000 [env: MINIKV_ENDPOINT, AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL]
    #[arg(long, help_heading = HEADING, value_name = "URL")]
    pub endpoint: Option<String>,
    /// Address of the HTTP port, such as http://127.0.0.1:9001 [env: MINIKV_HTTP_ENDPOINT]
    #[arg(long, help_heading = HEADING, value_name = "URL")]
    pub http_endpoint: Option<String>,
    /// Access key [env: MINIKV_ROOT_ACCESS_KEY, AWS_ACCESS_KEY_ID]
    #[arg(
        long,
        help_heading = HEADING,
        value_name = "KEY",
        requires = "secret_key",
        allow_hyphen_values = true
    )]
    pub access_key: Option<String>,
    /// Secret key [env: MINIKV_ROOT_SECRET_KEY, AWS_SECRET_ACCESS_KEY]
    #[arg(
        long,
        help_heading = HEADING,
        value_name = "SECRET",
        requires = "access_key",
        allow_hyphen_values = true
    )]
    pub secret_key: Option<String>,
    /// Trust only this CA (a PEM file) for HTTPS [env: AWS_CA_BUNDLE]
    #[arg(long, help_heading = HEADING, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Read the server's address and credentials from this data directory [env: MINIKV_DATA_DIR]
    #[arg(long, help_heading = HEADING, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Use a server that was saved with `minikv profile add` [env: MINIKV_PROFILE]
    #[arg(long, help_heading = HEADING, value_name = "NAME", conflicts_with = "data_dir")]
    pub profile: Option<String>,
}

impl ConnectionArgs {
    pub fn connection(&self) -> Result<ServerConnection, Failure> {
        ServerConnection::find(self, &Environment::of_process(), Prefer::Environment)
    }

    /// A flag that names another server overrides the variable.
    pub fn profile_name<'a>(&'a self, environment: &'a Environment) -> Option<&'a str> {
        let names_server = self.data_dir.is_some() || self.endpoint.is_some();
        let variable = environment
            .get("MINIKV_PROFILE")
            .filter(|name| !name.is_empty() && !names_server);
        self.profile.as_deref().or(variable)
    }

    /// Whether a flag, profile or variable selects the server, rather than the data directory.
    pub(crate) fn names_address(&self, environment: &Environment) -> bool {
        let is_set = |source: AddressSource<'_>| source.s3.is_some() || source.http.is_some();
        is_set(self.addresses())
            || self.profile_name(environment).is_some()
            || (self.data_dir.is_none() && is_set(addresses_in(environment, Prefer::Environment)))
    }

    pub fn addresses(&self) -> AddressSource<'_> {
        AddressSource {
            s3: self.endpoint.as_deref(),
            http: self.http_endpoint.as_deref(),
            kind: SourceKind::User,
        }
    }

    pub fn keys(&self) -> Option<ClientCredentials> {
        Some(ClientCredentials {
            access_key: self.access_key.clone()?,
            secret_key: Secret::new(self.secret_key.as_ref()?),
            session_token: None,
            from: "the command line".to_owned(),
        })
    }
}

#[derive(Clone, Debug)]
pub struct ClientCredentials {
    pub access_key: String,
    pub secret_key: Secret,
    /// Set for temporary credentials.
    pub session_token: Option<Secret>,
    /// Where the keys came from, for error messages.
    pub from: String,
}

#[derive(Clone, Debug)]
pub struct ServerConnection {
    pub s3: Endpoint,
    pub http: Endpoint,
    /// The command line specifies a server on another host, but not its HTTP port.
    pub misses_http: bool,
    pub trust: Trust,
    /// `None` is an error only when a request must be signed.
    pub keys: Option<ClientCredentials>,
    pub data_dir: PathBuf,
    /// The region to sign for.
    pub region: String,
}

/// Whether environment variables or the data directory come first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Prefer {
    Environment,
    /// For commands that print the settings of a data directory: `eval "$(minikv env)"` must not
    /// repeat values that an earlier run has set.
    DataDirectory,
    /// For a command that connects to two servers, where the AWS variables refer to the other one.
    OwnEnvironment,
}

impl Prefer {
    /// Whether a variable applies to this server.
    fn reads(self, variable: &str) -> bool {
        self != Prefer::OwnEnvironment || !variable.starts_with("AWS_")
    }
}

impl ServerConnection {
    pub fn find(
        args: &ConnectionArgs,
        environment: &Environment,
        prefer: Prefer,
    ) -> Result<ServerConnection, Failure> {
        let data_dir = sources::data_dir(args.data_dir.as_deref(), environment)?;
        if let Some(name) = args.profile_name(environment) {
            return saved_profile::connection(name, args, environment, data_dir);
        }
        // The command must not go to another server than the intended one.
        if args.data_dir.is_none() && args.endpoint.is_none() && args.http_endpoint.is_none() {
            environment.reject_empty("MINIKV_ENDPOINT")?;
            // `minikv env` empties these when it sets an address.
            if !args.names_address(environment) {
                environment.reject_empty("MINIKV_HTTP_ENDPOINT")?;
                environment.reject_empty("MINIKV_PROFILE")?;
            }
        }
        let data_dir = locate(&data_dir)?;
        let file = credentials::read(&data_dir).map_err(|cause| {
            Failure::io(
                format!("cannot read {}", credentials::path(&data_dir).display()),
                &cause,
            )
        })?;
        let names_port = args.endpoint.is_some() || args.http_endpoint.is_some();
        if args.data_dir.is_some() && file.is_none() && !names_port {
            crate::local_standby::refuse(&data_dir)?;
            return Err(no_server_in(&data_dir));
        }
        let variables = addresses_in(environment, prefer);
        let filed = AddressSource {
            s3: file.as_ref().map(|file| &*file.s3_endpoint),
            http: file.as_ref().map(|file| &*file.http_endpoint),
            kind: SourceKind::Server,
        };
        // `--data-dir` is a flag, and flags take precedence.
        let sources = if prefer == Prefer::DataDirectory || args.data_dir.is_some() {
            [args.addresses(), filed, variables]
        } else {
            [args.addresses(), variables, filed]
        };
        let (s3, http) = port_pair::choose(&sources)?;
        // With the flag, only that CA is trusted. Without it, the certificates of this machine's server are trusted too.
        let trust = match &args.ca_cert {
            Some(path) => Trust {
                ca_cert: Some(path.clone()),
                ..Trust::default()
            },
            None => Trust {
                ca_cert: environment
                    .get("AWS_CA_BUNDLE")
                    .map(PathBuf::from)
                    .filter(|bundle| file.is_none() || !is_on_failed_drive(bundle)),
                own_ca: file.as_ref().and_then(|f| own_ca(f, &data_dir)),
                server_cert: file.as_ref().and_then(|f| f.server_cert.clone()),
            },
        };
        let is_mistyped = file.is_none() && !names_port && names_data_dir(environment)?;
        let keys = find_keys(args, environment, file.as_ref(), prefer, &data_dir)?
            .filter(|_| !is_mistyped);
        let named = args.endpoint.is_some() && args.http_endpoint.is_none();
        Ok(ServerConnection {
            misses_http: named && s3.host() != http.host(),
            s3,
            http,
            trust,
            keys,
            data_dir,
            region: file
                .and_then(|file| file.region)
                .unwrap_or_else(|| DEFAULT_REGION.to_owned()),
        })
    }

    /// The HTTP port of a standby's primary. The data directory is the standby's, and supplies nothing.
    pub fn primary(address: &str, args: &ConnectionArgs) -> Result<ServerConnection, Failure> {
        let (environment, data_dir) = (Environment::of_process(), PathBuf::new());
        let http: Endpoint = address.parse()?;
        let bundle = environment.get("AWS_CA_BUNDLE").map(PathBuf::from);
        Ok(ServerConnection {
            s3: http.clone(),
            http,
            misses_http: false,
            trust: Trust {
                ca_cert: args.ca_cert.clone().or(bundle),
                ..Trust::default()
            },
            keys: find_keys(args, &environment, None, Prefer::Environment, &data_dir)?,
            data_dir,
            region: DEFAULT_REGION.to_owned(),
        })
    }

    /// A remote S3 store.
    pub fn other(
        endpoint: Endpoint,
        keys: ClientCredentials,
        region: Option<String>,
        ca_cert: Option<&std::path::Path>,
        environment: &Environment,
    ) -> ServerConnection {
        let ca_cert = ca_cert.map(PathBuf::from);
        let trust = Trust {
            // A store with a self-signed certificate has no CA, so the file may be the certificate
            // itself.
            server_cert: ca_cert.clone(),
            ca_cert: ca_cert.or_else(|| environment.get("AWS_CA_BUNDLE").map(PathBuf::from)),
            own_ca: None,
        };
        ServerConnection {
            s3: endpoint.clone(),
            http: endpoint,
            misses_http: false,
            trust,
            keys: Some(keys),
            data_dir: PathBuf::new(),
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
        }
    }

    /// The HTTP port. Fails if it belongs to a different server than the one on the command line.
    pub fn http(&self) -> Result<&Endpoint, Failure> {
        if !self.misses_http {
            return Ok(&self.http);
        }
        let s3 = &self.s3;
        let what =
            format!("--endpoint is {s3}, but this command also needs that server's HTTP port");
        let scheme = if s3.is_https() { "https" } else { "http" };
        let host = s3.host();
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        Err(Failure::new(Exit::Usage, what)
            .fix(format!("add --http-endpoint {scheme}://{host}:9001")))
    }

    /// The CA that other clients need. `None` over plain HTTP, or if the system CAs are sufficient.
    pub fn ca_for_clients(&self) -> Option<String> {
        let ca = self.trust.own_ca.as_ref().or(self.trust.ca_cert.as_ref());
        let ca = ca.filter(|_| self.s3.is_https())?;
        let absolute = std::path::absolute(ca).unwrap_or_else(|_| ca.clone());
        Some(absolute.display().to_string())
    }

    /// The error explains how to supply keys.
    pub fn keys(&self) -> Result<&ClientCredentials, Failure> {
        self.keys.as_ref().ok_or_else(|| {
            Failure::new(
                Exit::Denied,
                format!(
                    "no credentials: {} does not exist",
                    credentials::path(&self.data_dir).display()
                ),
            )
            .fix("set MINIKV_ROOT_ACCESS_KEY and MINIKV_ROOT_SECRET_KEY, run this command where the server was started, or specify its data directory with --data-dir DIR; to use keys from flags or the environment, add --endpoint or unset MINIKV_DATA_DIR\nfor a temporary server, set the variables that it printed at startup")
        })
    }
}

fn addresses_in(environment: &Environment, prefer: Prefer) -> AddressSource<'_> {
    let variable = |name| {
        environment
            .get(name)
            .filter(|value| prefer.reads(name) && !value.is_empty())
    };
    let own = variable("MINIKV_ENDPOINT");
    AddressSource {
        s3: own
            .or(variable("AWS_ENDPOINT_URL_S3"))
            .or(variable("AWS_ENDPOINT_URL")),
        http: variable("MINIKV_HTTP_ENDPOINT"),
        kind: own.map_or(SourceKind::AwsVariable, |_| SourceKind::Variable),
    }
}

/// A gateway ignores the variable, which it may share with the nodes.
fn names_data_dir(environment: &Environment) -> Result<bool, Failure> {
    let is_set = environment.get_or_file("MINIKV_DATA_DIR")?.is_some();
    Ok(is_set && environment.get("MINIKV_ROLE") != Some("gateway"))
}

fn no_server_in(data_dir: &std::path::Path) -> Failure {
    let file = credentials::path(data_dir);
    Failure::new(
        Exit::Denied,
        format!(
            "no server has started in this data directory: {} does not exist",
            file.display()
        ),
    )
    .fix("correct --data-dir, or name the server with --endpoint and --http-endpoint")
}

/// `minikv env` names one mirror copy of the server's CA. The data directory has the others.
fn is_on_failed_drive(bundle: &std::path::Path) -> bool {
    bundle.ends_with("mirror/data/tls/ca.pem")
        && minikv_config::text_file::read_bytes(bundle, minikv_config::text_file::MAX_MIB).is_err()
}

/// The server may see its data directory at another path. Up to 0.6, it also named one copy of a mirror.
fn own_ca(file: &CredentialsFile, data_dir: &std::path::Path) -> Option<PathBuf> {
    let (named, here) = (file.ca_cert.clone()?, data_dir.join("tls/ca.pem"));
    let has_moved = !named.exists() && here.exists();
    Some(if has_moved { here } else { named })
}

fn find_keys(
    args: &ConnectionArgs,
    environment: &Environment,
    file: Option<&CredentialsFile>,
    prefer: Prefer,
    data_dir: &std::path::Path,
) -> Result<Option<ClientCredentials>, Failure> {
    if let Some(keys) = args.keys() {
        return Ok(Some(keys));
    }
    let filed = file.map(|file| ClientCredentials {
        access_key: file.access_key.clone(),
        secret_key: file.secret_key.clone(),
        session_token: None,
        from: credentials::path(data_dir).display().to_string(),
    });
    let file_first = prefer == Prefer::DataDirectory || args.data_dir.is_some();
    if file_first && filed.is_some() {
        return Ok(filed);
    }
    let pairs = [
        ("MINIKV_ROOT_ACCESS_KEY", "MINIKV_ROOT_SECRET_KEY"),
        ("MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"),
        ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ];
    for (access, secret) in pairs.into_iter().filter(|(name, _)| prefer.reads(name)) {
        let found = (
            environment.get_or_file(access)?,
            environment.get_or_file(secret)?,
        );
        // With half a pair, the next source could be a more powerful key.
        if found.0.is_some() || found.1.is_some() {
            environment.reject_empty(access)?;
            environment.reject_empty(secret)?;
        }
        if let (Some((access_key, _)), Some((secret_key, _))) = found {
            let from = format!("the environment ({access})");
            let token = environment.get("AWS_SESSION_TOKEN");
            let token = token.filter(|_| access.starts_with("AWS_"));
            return Ok(Some(ClientCredentials {
                access_key,
                secret_key: Secret::new(secret_key),
                session_token: token.map(Secret::new),
                from,
            }));
        }
    }
    Ok(filed)
}

/// Removes `s3://`, in any case.
pub fn strip_scheme(text: &str) -> Option<&str> {
    let (scheme, path) = text.split_once("://")?;
    scheme.eq_ignore_ascii_case("s3").then_some(path)
}

/// Splits `BUCKET/KEY` or `s3://BUCKET[/KEY]`. Returns `None` for a bare key.
pub fn split_bucket(text: &str) -> Option<(&str, &str)> {
    match strip_scheme(text) {
        Some(path) => path.split_once('/').or(Some((path, ""))),
        None => text.split_once('/'),
    }
}

/// Validates and splits `BUCKET/KEY`, with or without `s3://`. A bare `KEY` gets `kv`, until `default_bucket` resolves it.
pub fn object_name(text: &str) -> Result<(String, String), Failure> {
    let (bucket, key) = split_bucket(text).unwrap_or(("kv", text));
    if bucket.is_empty() || key.is_empty() {
        return Err(Failure::new(
            Exit::Usage,
            format!("`{text}` is not an object name; use BUCKET/KEY or KEY"),
        ));
    }
    Ok((bucket.to_owned(), key.to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn server_dir() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let file = CredentialsFile {
            access_key: "FILED".into(),
            secret_key: Secret::new("filed-secret"),
            s3_endpoint: "http://127.0.0.1:7000".into(),
            http_endpoint: "http://127.0.0.1:7001".into(),
            ca_cert: Some("/filed/ca.pem".into()),
            server_cert: None,
            region: Some("eu-central-1".into()),
        };
        credentials::write(&dir.path().into(), &file, None).unwrap();
        dir
    }

    /// Flags, then the environment, then the data directory. A directory passed as a flag overrides
    /// the environment.
    #[test]
    fn keys_come_from_the_source_with_the_highest_precedence() {
        let dir = server_dir();
        let path = dir.path().to_str().unwrap();
        let aws = [("AWS_ACCESS_KEY_ID", "AWS"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let with_dir = Environment::of(&[("MINIKV_DATA_DIR", path), aws[0], aws[1]]);
        let found = |args: &ConnectionArgs, env: &Environment, prefer| {
            ServerConnection::find(args, env, prefer)
                .unwrap()
                .keys
                .unwrap()
                .access_key
        };
        let none = ConnectionArgs::default();
        assert_eq!(found(&none, &with_dir, Prefer::Environment), "AWS");
        assert_eq!(found(&none, &with_dir, Prefer::DataDirectory), "FILED");
        let named = ConnectionArgs {
            data_dir: Some(path.into()),
            ..none.clone()
        };
        assert_eq!(
            found(&named, &Environment::of(&aws), Prefer::Environment),
            "FILED"
        );
        let flags = ConnectionArgs {
            access_key: Some("F".into()),
            secret_key: Some("s".into()),
            ..named
        };
        assert_eq!(found(&flags, &with_dir, Prefer::Environment), "F");
        let target = ServerConnection::find(&none, &with_dir, Prefer::Environment).unwrap();
        assert_eq!(target.s3.to_string(), "http://127.0.0.1:7000");
        assert_eq!(target.region, "eu-central-1");
        assert_eq!(
            target.trust.own_ca.as_deref(),
            Some("/filed/ca.pem".as_ref())
        );
        let bundle = Environment::of(&[("MINIKV_DATA_DIR", path), ("AWS_CA_BUNDLE", "/b.pem")]);
        let target = ServerConnection::find(&none, &bundle, Prefer::Environment).unwrap();
        assert_eq!(target.trust.ca_cert.as_deref(), Some("/b.pem".as_ref()));
        assert!(
            target.trust.own_ca.is_some(),
            "a corporate CA bundle must not hide the server's own CA"
        );
        let flag = ConnectionArgs {
            ca_cert: Some("/flag.pem".into()),
            ..none
        };
        let target = ServerConnection::find(&flag, &bundle, Prefer::Environment).unwrap();
        assert_eq!(target.trust.ca_cert.as_deref(), Some("/flag.pem".as_ref()));
        assert_eq!(target.trust.own_ca, None);
    }

    /// Otherwise a command meant for another server would modify the local one.
    #[test]
    fn remote_server_requires_an_explicit_http_endpoint() {
        let dir = server_dir();
        let environment = Environment::of(&[("MINIKV_DATA_DIR", dir.path().to_str().unwrap())]);
        let http = |endpoint: &str, http_endpoint: Option<&str>| {
            let args = ConnectionArgs {
                endpoint: Some(endpoint.into()),
                http_endpoint: http_endpoint.map(str::to_owned),
                ..ConnectionArgs::default()
            };
            let target = ServerConnection::find(&args, &environment, Prefer::Environment).unwrap();
            target.http().cloned()
        };
        let refused = http("https://prod:9000", None).unwrap_err();
        assert_eq!(refused.exit, Exit::Usage);
        assert!(refused.text().contains("--http-endpoint https://prod:9001"));
        assert!(http("https://prod:9000", Some("https://prod:9001")).is_ok());
        assert!(http("http://127.0.0.1:7000", None).is_ok());
    }

    #[test]
    fn bundle_on_a_failed_drive_is_replaced_by_the_servers_own_ca() {
        let dir = server_dir();
        let environment = Environment::of(&[
            ("MINIKV_DATA_DIR", dir.path().to_str().unwrap()),
            ("AWS_CA_BUNDLE", "/nonexistent/mirror/data/tls/ca.pem"),
        ]);
        let found = ServerConnection::find(&Default::default(), &environment, Prefer::Environment);
        let trust = found.unwrap().trust;
        assert!(trust.ca_cert.is_none() && trust.own_ca.is_some());
    }

    #[test]
    fn missing_keys_error_suggests_data_dir() {
        let environment = Environment::of(&[("MINIKV_DATA_DIR", "/nonexistent")]);
        let target = ServerConnection::find(
            &ConnectionArgs::default(),
            &environment,
            Prefer::Environment,
        )
        .unwrap();
        let failure = target.keys().unwrap_err();
        assert_eq!(failure.exit, Exit::Denied);
        assert!(failure.text().contains("--data-dir"), "{}", failure.text());
    }

    #[test]
    fn bare_key_defaults_to_bucket_kv() {
        assert_eq!(object_name("hello").unwrap(), ("kv".into(), "hello".into()));
        assert_eq!(object_name("a/b/c").unwrap(), ("a".into(), "b/c".into()));
        assert_eq!(object_name("s3://a/b").unwrap(), ("a".into(), "b".into()));
        assert!(object_name("a/").is_err());
        assert!(object_name("/b").is_err());
        assert!(object_name("").is_err());
    }
}
