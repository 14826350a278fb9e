//! A bucket in another store as a backup destination.
//!
//! Always true: its address and keys never come from the AWS environment variables, which may refer
//! to the store being backed up.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use clap::Args;
use http::Method;
use md5::{Digest, Md5};
use minikv_base::env::task;
use minikv_config::Environment;
use minikv_config::Secret;

use super::destination::{Files, as_damage};
use super::transfer::BucketConnection;
use super::unreadable::is_refusal;
use super::versions::{FileVersions, HiddenFiles};
use minikv_client::ClientCall;
use minikv_client::connection::{ClientCredentials, ServerConnection};
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::profile::Profile;

const ENDPOINT: &str = "MINIKV_BACKUP_ENDPOINT";
const ACCESS_KEY: &str = "MINIKV_BACKUP_ACCESS_KEY";
const SECRET_KEY: &str = "MINIKV_BACKUP_SECRET_KEY";

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "For s3://")]
pub struct BackupBucketArgs {
    /// File with the password of an encrypted destination. The first backup with a password encrypts a new destination [env: MINIKV_BACKUP_PASSWORD_FILE, MINIKV_BACKUP_PASSWORD]
    #[arg(long, value_name = "FILE", help_heading = "Encryption")]
    pub(super) password_file: Option<PathBuf>,
    /// Endpoint of the S3 store that holds the backups [env: MINIKV_BACKUP_ENDPOINT]
    #[arg(long, value_name = "URL")]
    store_endpoint: Option<String>,
    /// AWS profile with the backup store's credentials and region [env: MINIKV_BACKUP_ACCESS_KEY, MINIKV_BACKUP_SECRET_KEY]
    #[arg(long, value_name = "NAME")]
    store_profile: Option<String>,
    /// Region of the backup store; defaults to the profile's region, or the region that the store reports
    #[arg(long, value_name = "REGION")]
    store_region: Option<String>,
    /// Trust only this CA or certificate (a PEM file) for the backup store
    #[arg(long, value_name = "FILE")]
    store_ca_cert: Option<PathBuf>,
}

impl BackupBucketArgs {
    /// Also returns the profile's region.
    fn keys(
        &self,
        environment: &Environment,
    ) -> Result<(ClientCredentials, Option<String>), Failure> {
        if let Some(name) = &self.store_profile {
            let profile = Profile::read(name, environment)?;
            return Ok((profile.keys()?, profile.region()));
        }
        let access_key = environment.get_or_file(ACCESS_KEY)?;
        let Some(((access_key, _), (secret_key, _))) =
            access_key.zip(environment.get_or_file(SECRET_KEY)?)
        else {
            let what = "no credentials for the backup store";
            return Err(Failure::new(Exit::Denied, what).fix(format!(
                "pass an AWS profile with --store-profile NAME, or set {ACCESS_KEY} and {SECRET_KEY}"
            )));
        };
        let keys = ClientCredentials {
            access_key,
            secret_key: Secret::new(secret_key),
            session_token: None,
            from: format!("the environment ({ACCESS_KEY})"),
        };
        Ok((keys, None))
    }
}

pub struct BackupBucket {
    pub connection: BucketConnection,
    pub versions: FileVersions,
    pub endpoint: Endpoint,
    pub name: String,
    /// Empty, or ends with a slash.
    pub prefix: String,
}

impl BackupBucket {
    /// `path`: BUCKET or BUCKET/PREFIX.
    pub fn find(
        path: &str,
        args: &BackupBucketArgs,
        environment: &Environment,
    ) -> Result<BackupBucket, Failure> {
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let endpoint = args.store_endpoint.as_deref().or(environment.get(ENDPOINT));
        let Some(endpoint) = endpoint.filter(|_| !name.is_empty()) else {
            let what = format!("s3://{path} needs a bucket name and the endpoint of its store");
            let fix = "s3://BUCKET/PREFIX --store-endpoint https://s3.eu-central-1.amazonaws.com";
            return Err(Failure::new(Exit::Usage, what).fix(fix));
        };
        let endpoint: Endpoint = endpoint.parse()?;
        let (address, args, environment) = (endpoint.clone(), args.clone(), environment.clone());
        let read_keys = move || -> Result<ServerConnection, Failure> {
            let (keys, region) = args.keys(&environment)?;
            let region = args.store_region.clone().or(region);
            let ca_cert = args.store_ca_cert.as_deref();
            Ok(ServerConnection::other(
                address.clone(),
                keys,
                region,
                ca_cert,
                &environment,
            ))
        };
        let parts = prefix.split('/').filter(|part| !part.is_empty());
        Ok(BackupBucket {
            connection: BucketConnection::new(Arc::new(read_keys))?,
            versions: FileVersions::default(),
            endpoint,
            name: name.to_owned(),
            prefix: parts.flat_map(|part| [part, "/"]).collect(),
        })
    }

    fn call(&self, method: Method, file: &str) -> ClientCall {
        let key = format!("{}{file}", self.prefix);
        ClientCall::new(method).bucket(&self.name).key(&key)
    }

    /// Sends Content-MD5, which every store checks.
    pub async fn write(&self, file: &str, bytes: Bytes) -> Result<(), Failure> {
        let hashed = bytes.clone();
        let md5 = task::blocking(move || BASE64.encode(Md5::digest(&hashed))).await;
        let call = self.call(Method::PUT, file).header("content-md5", md5);
        let response = self.connection.upload(call, bytes).await?;
        self.versions.note_upload(&response);
        Ok(())
    }

    pub async fn read(&self, file: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let call = self.call(Method::GET, file);
        let read = self.connection.download(call.clone(), range.clone()).await;
        if !read.as_ref().is_err_and(is_refusal) {
            return read;
        }
        // Only a store that works, and accepts these keys, can show that one file is at fault.
        let listing = ClientCall::new(Method::GET)
            .bucket(&self.name)
            .query("list-type", "2")
            .query("prefix", &format!("{}{file}", self.prefix));
        self.connection.send(listing).await?;
        match self.connection.download(call, range).await {
            Err(failure) if is_refusal(&failure) => {
                let what = format!("cannot read {file} of the backup: {}", failure.what);
                // Callers give up on the whole destination if it is unavailable.
                let exit = match failure.exit {
                    Exit::Unavailable => Exit::Failure,
                    exit => exit,
                };
                Err(as_damage(Failure::new(exit, what)))
            }
            read => read,
        }
    }

    pub(crate) async fn read_version(&self, file: &str, id: &str) -> Result<Bytes, Failure> {
        let call = self.call(Method::GET, file).query("versionId", id);
        self.connection.download(call, None).await
    }

    pub(crate) async fn list_hidden(&self, folder: &str) -> Result<HiddenFiles, Failure> {
        let prefix = format!("{}{folder}/", self.prefix);
        let keys = self.versions.hidden(&self.connection, &self.name, &prefix);
        let files = keys
            .await?
            .into_iter()
            .filter_map(|(key, id)| Some((key.strip_prefix(&self.prefix)?.to_owned(), id)));
        Ok(files.collect())
    }

    pub async fn delete(&self, file: &str) -> Result<(), Failure> {
        let key = format!("{}{file}", self.prefix);
        self.versions
            .delete(&self.connection, &self.name, &key)
            .await
    }

    pub async fn list(&self, folder: &str) -> Result<Files, Failure> {
        let first = ClientCall::new(Method::GET)
            .bucket(&self.name)
            .query("list-type", "2")
            .query("prefix", &format!("{}{folder}/", self.prefix));
        let (mut files, mut call) = (Files::new(), first.clone());
        loop {
            let page = self.connection.send_xml(call).await?;
            files.extend(page.all("Contents").filter_map(|line| {
                let file = line.text_of("Key").strip_prefix(&self.prefix)?;
                Some((file.to_owned(), line.text_of("Size").parse().ok()?))
            }));
            let token = page.text_of("NextContinuationToken");
            match page.text_of("IsTruncated") {
                "false" => return Ok(files),
                "true" if !token.is_empty() => {}
                _ => {
                    let what = format!("{} did not return a valid S3 listing", self.endpoint);
                    return Err(Failure::new(Exit::Failure, what));
                }
            }
            call = first.clone().query("continuation-token", token);
        }
    }
}
