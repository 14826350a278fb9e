//! A bucket in another store as a backup destination.
//!
//! Always true:
//! * its address and keys never come from the AWS environment variables, which may refer to the store
//!   being backed up;
//! * a file that the store refuses to return is damaged only if the store returns similar ones.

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

use super::destination::{Listing, as_damage};
use super::transfer::BucketConnection;
use super::unreadable::{ARCHIVE_CLASSES, comparable_files, may_be_damage, not_readable_now};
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
        let mut read = self.download(file, range.clone()).await;
        if read.as_ref().is_err_and(may_be_damage) && Box::pin(self.serves_files_like(file)).await?
        {
            read = self.download(file, range).await;
            // A limit on downloaded bytes may still allow a small request.
            if let Err(failure) = &read
                && may_be_damage(failure)
                && (failure.exit != Exit::Denied || !Box::pin(self.serves(file)).await?)
            {
                let what = format!("cannot read {file} of the backup: {}", failure.what);
                // Callers give up on the whole destination if it is unavailable.
                let exit = match failure.exit {
                    Exit::Unavailable => Exit::Failure,
                    exit => exit,
                };
                return Err(as_damage(Failure::new(exit, what)));
            }
        }
        let failure = match read {
            Ok(bytes) => return Ok(bytes),
            Err(failure) => failure,
        };
        let stands = match (failure.exit, failure.code.as_deref()) {
            (Exit::Unavailable, _) | (_, Some("NoSuchKey" | "InvalidRange")) => true,
            // A proxy responds with 404 too, if it has no route to the store.
            (Exit::NotFound, _) => {
                let listing = Box::pin(self.first_page(file)).await?;
                !listing.files.contains_key(file)
            }
            _ => false,
        };
        Err(if stands {
            failure
        } else {
            not_readable_now(file, failure)
        })
    }

    async fn download(&self, file: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        self.connection
            .download(self.call(Method::GET, file), range)
            .await
    }

    /// Whether the store returns the file's first byte.
    async fn serves(&self, file: &str) -> Result<bool, Failure> {
        match self.download(file, Some(0..1)).await {
            Err(failure) if failure.exit == Exit::Unavailable => Err(failure),
            read => Ok(read.is_ok()),
        }
    }

    async fn serves_files_like(&self, file: &str) -> Result<bool, Failure> {
        let listing = self.first_page("").await?;
        for other in comparable_files(file, &listing) {
            if self.serves(other).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Lists evidence about a failed read. Its own failure must not look like a missing file.
    async fn first_page(&self, prefix: &str) -> Result<Listing, Failure> {
        let mut listing = Listing::default();
        match self.list_page(prefix, None, &mut listing).await {
            Ok(_) => Ok(listing),
            Err(failure) if failure.exit == Exit::NotFound => {
                Err(not_readable_now("the listing", failure))
            }
            Err(failure) => Err(failure),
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

    pub async fn list(&self, folder: &str) -> Result<Listing, Failure> {
        let (prefix, mut listing, mut token) = (format!("{folder}/"), Listing::default(), None);
        loop {
            token = self.list_page(&prefix, token, &mut listing).await?;
            if token.is_none() {
                return Ok(listing);
            }
        }
    }

    /// Uses HEAD, because a download would move the file to the most expensive tier.
    pub async fn is_in_archive_tier(&self, file: &str) -> Result<bool, Failure> {
        match self.connection.send(self.call(Method::HEAD, file)).await {
            Ok((headers, _)) => Ok(headers.contains_key("x-amz-archive-status")),
            // Another backup has pruned it.
            Err(failure) if failure.exit == Exit::NotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Adds one page to `listing`, and returns the token of the next.
    async fn list_page(
        &self,
        prefix: &str,
        token: Option<String>,
        listing: &mut Listing,
    ) -> Result<Option<String>, Failure> {
        let mut call = ClientCall::new(Method::GET)
            .bucket(&self.name)
            .query("list-type", "2")
            .query("prefix", &format!("{}{prefix}", self.prefix));
        if let Some(token) = token {
            call = call.query("continuation-token", &token);
        }
        let page = self.connection.send_xml(call).await?;
        for line in page.all("Contents") {
            if let Some(file) = line.text_of("Key").strip_prefix(&self.prefix)
                && let Ok(len) = line.text_of("Size").parse()
            {
                listing.files.insert(file.to_owned(), len);
                let class = line.text_of("StorageClass");
                if ARCHIVE_CLASSES.contains(&class) {
                    listing.archived.insert(file.to_owned());
                } else if class == "INTELLIGENT_TIERING" {
                    listing.tiered.insert(file.to_owned());
                }
            }
        }
        let token = page.text_of("NextContinuationToken");
        match page.text_of("IsTruncated") {
            "false" => Ok(None),
            "true" if !token.is_empty() => Ok(Some(token.to_owned())),
            _ => {
                let what = format!("{} did not return a valid S3 listing", self.endpoint);
                Err(Failure::new(Exit::Failure, what))
            }
        }
    }
}
