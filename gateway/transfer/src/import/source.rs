//! Finds the store that an import copies from, and the keys for it.
//!
//! ```text
//!   --from-access-key, --from-secret-key  >  --from-profile  >  MINIKV_FROM_ACCESS_KEY, MINIKV_FROM_SECRET_KEY
//!     >  AWS_ACCESS_KEY_ID, …  >  AWS_PROFILE, or the profile `default`
//! ```
//! Always true: the AWS environment variables apply to one server, never both. If
//! AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL is set to an address other than `--from`, they apply to
//! the destination, as with every other command (`eval "$(minikv env)"` sets them this way).
//! Otherwise they apply to the source.

use std::path::PathBuf;

use clap::Args;
use minikv_config::{Environment, Secret};

use minikv_client::connection::{ClientCredentials, ConnectionArgs, Prefer, ServerConnection};
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::profile::Profile;
use minikv_client::{CliClient, Side};

const ACCESS_KEY: &str = "MINIKV_FROM_ACCESS_KEY";
const SECRET_KEY: &str = "MINIKV_FROM_SECRET_KEY";

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Source")]
pub struct SourceArgs {
    /// Endpoint of the source store, such as https://minio.example.org:9000
    #[arg(long, value_name = "URL", required_unless_present = "iam")]
    pub from: Option<String>,
    /// Access key for the source [env: MINIKV_FROM_ACCESS_KEY, AWS_ACCESS_KEY_ID]
    #[arg(
        long,
        value_name = "KEY",
        conflicts_with = "from_profile",
        allow_hyphen_values = true
    )]
    pub from_access_key: Option<String>,
    /// Secret key for the source; use a variable to hide it from other local users [env: MINIKV_FROM_SECRET_KEY, AWS_SECRET_ACCESS_KEY]
    #[arg(
        long,
        value_name = "SECRET",
        requires = "from_access_key",
        allow_hyphen_values = true
    )]
    pub from_secret_key: Option<String>,
    /// AWS profile with the source's credentials and region [env: AWS_PROFILE]
    #[arg(long, value_name = "NAME")]
    pub from_profile: Option<String>,
    /// Region of the source; defaults to the profile's region, or the region that the source reports [env: AWS_REGION]
    #[arg(long, value_name = "REGION")]
    pub from_region: Option<String>,
    /// Trust only this CA or certificate (a PEM file) for the source [env: AWS_CA_BUNDLE]
    #[arg(long, value_name = "FILE")]
    pub from_ca_cert: Option<PathBuf>,
}

impl SourceArgs {
    fn url(&self) -> Result<&str, Failure> {
        self.from.as_deref().ok_or_else(|| {
            Failure::new(Exit::Usage, "--iam needs a source")
                .fix("specify an archive, as in --iam FILE, or a server with --from URL")
        })
    }

    /// Whether the source has its own keys, which cannot be meant for the destination.
    fn has_keys(&self, environment: &Environment) -> bool {
        let is_set = |name: &str| environment.get(name).is_some();
        self.from_access_key.is_some() || self.from_profile.is_some() || is_set(ACCESS_KEY)
    }
}

/// Both servers of an import.
#[derive(Debug)]
pub struct Servers {
    pub source: ServerConnection,
    pub ours: ServerConnection,
}

impl Servers {
    pub fn find(
        args: &SourceArgs,
        ours: &ConnectionArgs,
        environment: &Environment,
    ) -> Result<Servers, Failure> {
        let endpoint: Endpoint = args.url()?.parse()?;
        let named = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
        let named = named.iter().find_map(|name| environment.get(name));
        let aws_is_source = named.is_none_or(|url| url.parse().ok().as_ref() == Some(&endpoint));
        let prefer = match aws_is_source {
            true => Prefer::OwnEnvironment,
            false => Prefer::Environment,
        };
        let mut target = ServerConnection::find(ours, environment, prefer)?;
        if target.keys.is_none() && args.has_keys(environment) {
            // The source does not need the AWS variables, so use them for the destination.
            target.keys = ServerConnection::find(ours, environment, Prefer::Environment)?.keys;
        }
        let ours = target;
        if ours.s3 == endpoint {
            let what =
                format!("{endpoint} is both the source and the server that the import writes to");
            return Err(Failure::new(Exit::Usage, what).fix(
                "use different servers: --from URL for the source, --endpoint URL or MINIKV_ENDPOINT for minikv",
            ));
        }
        let (keys, region) = find_keys(args, environment, aws_is_source)?;
        let ca_cert = args.from_ca_cert.as_deref();
        let source = ServerConnection::other(endpoint, keys, Some(region), ca_cert, environment);
        Ok(Servers { source, ours })
    }

    pub fn connect(self) -> Result<(CliClient, CliClient), Failure> {
        Ok((
            CliClient::other(Side::Source, self.source)?,
            CliClient::new(self.ours)?.for_transfers()?,
        ))
    }
}

/// Also returns the initial region.
fn find_keys(
    args: &SourceArgs,
    environment: &Environment,
    aws_is_source: bool,
) -> Result<(ClientCredentials, String), Failure> {
    let aws = |name: &str| environment.get(name).filter(|_| aws_is_source);
    let region = args.from_region.clone();
    let region = region.or_else(|| Some(aws("AWS_REGION").or(aws("AWS_DEFAULT_REGION"))?.into()));
    let or_first = |region: Option<String>| region.unwrap_or_else(|| "us-east-1".to_owned());
    let filed = |name| Ok::<_, Failure>(environment.get_or_file(name)?.map(|(value, _)| value));
    let keys = |access_key: &str, secret_key: &str, from: &str| ClientCredentials {
        access_key: access_key.to_owned(),
        secret_key: Secret::new(secret_key),
        session_token: None,
        from: from.to_owned(),
    };

    if let Some(access_key) = &args.from_access_key {
        let secret_key = match &args.from_secret_key {
            Some(secret_key) => Some(secret_key.clone()),
            None => filed(SECRET_KEY)?,
        };
        let Some(secret_key) = secret_key else {
            let what = format!("--from-access-key {access_key} has no secret key");
            return Err(Failure::new(Exit::Usage, what).fix(format!(
                "set {SECRET_KEY}, or set {SECRET_KEY}_FILE to a file that contains it"
            )));
        };
        let keys = keys(access_key, &secret_key, "--from-access-key");
        return Ok((keys, or_first(region)));
    }
    if let Some(name) = &args.from_profile {
        let profile = Profile::read(name, environment)?;
        let region = args.from_region.clone().or(profile.region());
        return Ok((profile.keys()?, or_first(region)));
    }
    if let (Some(access_key), Some(secret_key)) = (filed(ACCESS_KEY)?, filed(SECRET_KEY)?) {
        let from = format!("the environment ({ACCESS_KEY})");
        return Ok((keys(&access_key, &secret_key, &from), or_first(region)));
    }
    if let (Some(access_key), Some(secret_key)) =
        (aws("AWS_ACCESS_KEY_ID"), aws("AWS_SECRET_ACCESS_KEY"))
    {
        let mut keys = keys(
            access_key,
            secret_key,
            "the environment (AWS_ACCESS_KEY_ID)",
        );
        keys.session_token = aws("AWS_SESSION_TOKEN").map(Secret::new);
        return Ok((keys, or_first(region)));
    }
    if aws_is_source {
        let named = environment.get("AWS_PROFILE");
        let profile = Profile::read(named.unwrap_or("default"), environment)?;
        if named.is_some() || profile.exists() {
            return Ok((profile.keys()?, or_first(region.or(profile.region()))));
        }
    }
    let what = format!("no credentials for the source {}", args.url()?);
    Err(Failure::new(Exit::Denied, what).fix(format!(
        "pass an AWS profile with --from-profile NAME, or set {ACCESS_KEY} and {SECRET_KEY}"
    )))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const AWS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AWS"), ("AWS_SECRET_ACCESS_KEY", "s")];
    const ROOT: [(&str, &str); 2] = [
        ("MINIKV_ROOT_ACCESS_KEY", "ROOT"),
        ("MINIKV_ROOT_SECRET_KEY", "s"),
    ];

    fn args() -> SourceArgs {
        SourceArgs {
            from: Some("http://minio.test:9000".to_owned()),
            ..SourceArgs::default()
        }
    }

    /// Returns the access keys for the source and the destination.
    fn keys(args: &SourceArgs, variables: &[(&str, &str)]) -> Result<(String, String), Failure> {
        let mut variables = variables.to_vec();
        variables.push(("STATE_DIRECTORY", "/nonexistent"));
        let environment = Environment::of(&variables);
        let servers = Servers::find(args, &ConnectionArgs::default(), &environment)?;
        let key =
            |keys: Option<ClientCredentials>| keys.map(|keys| keys.access_key).unwrap_or_default();
        Ok((key(servers.source.keys), key(servers.ours.keys)))
    }

    #[test]
    fn aws_variables_apply_to_only_one_server() {
        let both = [AWS, ROOT].concat();
        assert_eq!(keys(&args(), &both).unwrap(), ("AWS".into(), "ROOT".into()));
        let alone = keys(&args(), &AWS).unwrap();
        assert_eq!(alone, ("AWS".into(), String::new()), "never for both");

        // After `eval "$(minikv env)"`.
        let ours = ("AWS_ENDPOINT_URL_S3", "http://minikv.test:9000");
        let failure = keys(&args(), &[&AWS[..], &[ours]].concat()).unwrap_err();
        assert_eq!(failure.exit, Exit::Denied);
        assert!(
            failure.text().contains("--from-profile"),
            "{}",
            failure.text()
        );
        let from = [(ACCESS_KEY, "FROM"), (SECRET_KEY, "s")];
        let found = keys(&args(), &[&AWS[..], &from, &[ours]].concat()).unwrap();
        assert_eq!(found, ("FROM".into(), "AWS".into()));

        let found = keys(&args(), &[&AWS[..], &from].concat()).unwrap();
        assert_eq!(found, ("FROM".into(), "AWS".into()));

        let theirs = ("AWS_ENDPOINT_URL_S3", "http://minio.test:9000/");
        let found = keys(&args(), &[&both[..], &[theirs]].concat()).unwrap();
        assert_eq!(found, ("AWS".into(), "ROOT".into()));
    }

    #[test]
    fn secret_need_not_be_on_the_command_line() {
        let args = SourceArgs {
            from_access_key: Some("FLAG".into()),
            ..args()
        };
        let failure = keys(&args, &ROOT).unwrap_err();
        assert!(failure.text().contains(SECRET_KEY), "{}", failure.text());
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        std::fs::write(&file, "s\n").unwrap();
        let file = ("MINIKV_FROM_SECRET_KEY_FILE", file.to_str().unwrap());
        assert_eq!(keys(&args, &[file]).unwrap().0, "FLAG");
    }

    #[test]
    fn store_cannot_be_imported_into_itself() {
        let environment = [&AWS[..], &[("MINIKV_ENDPOINT", "http://minio.test:9000")]].concat();
        let failure = keys(&args(), &environment).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
    }
}
