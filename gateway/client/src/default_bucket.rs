//! Resolves a name without a slash to the caller's default bucket, which the server chooses.
//!
//! Elsewhere: how it is chosen (`ops::default_bucket`).

use http::Method;
use minikv_admin::kv::default_bucket::{DefaultBucket, PATH};
use minikv_model::object::name::{KV_BUCKET, check_bucket_name, without_tenant};

use super::endpoint::Port;
use super::{CliClient, ClientCall};
use crate::connection::{object_name, split_bucket};
use crate::exit::{Exit, Failure};
use crate::output::Output;

/// A key or prefix with its bucket.
pub struct Resolved {
    pub bucket: String,
    pub key: String,
    /// Whether the name on the command line had no bucket.
    pub is_bare: bool,
}

impl Resolved {
    /// Whether the failure only means that the first write has not created the bucket yet, which then counts as empty.
    pub fn is_not_created_yet(&self, failure: &Failure) -> bool {
        (self.is_bare || self.bucket == KV_BUCKET)
            && failure.code.as_deref() == Some("NoSuchBucket")
    }

    /// Whether the name is bare, and also that of a bucket which the caller can list.
    pub async fn is_bucket(&self, client: &CliClient, port: Port) -> bool {
        self.is_bare && is_bucket(client, port, &self.key).await
    }

    pub fn not_a_key(&self) -> String {
        format!(
            "{} is a bucket, but a name without a slash refers to keys in bucket {}",
            self.key, self.bucket
        )
    }

    /// For a command that takes a prefix. Returns whether the name is that of a bucket.
    pub async fn hint_if_bucket(
        &self,
        client: &CliClient,
        port: Port,
        command: &str,
        output: Output,
    ) -> bool {
        let is_bucket = self.is_bucket(client, port).await;
        if is_bucket {
            output.hint(
                &self.not_a_key(),
                &format!("minikv {command} {}/", self.key),
            );
        }
        is_bucket
    }

    /// Says where the listing of a bare name has looked, if it found nothing or the name is also a bucket's.
    pub async fn hint_for_listing(
        &self,
        client: &CliClient,
        port: Port,
        command: &str,
        listed: &Result<u64, Failure>,
        output: Output,
    ) {
        let has_found_nothing = match listed {
            Ok(count) => *count == 0,
            Err(failure) if failure.code.as_deref() == Some("AccessDenied") => true,
            Err(_) => return,
        };
        let is_bucket = self.hint_if_bucket(client, port, command, output).await;
        if self.is_bare && has_found_nothing && !is_bucket {
            output.hint(
                &format!("nothing to list in your default bucket, {}", self.bucket),
                &format!("minikv bucket ls, and then minikv {command} BUCKET/"),
            );
        }
    }

    /// Explains why a bare key was not found. The server's message is about a bucket that the user
    /// did not name.
    pub async fn explain(
        &self,
        client: &CliClient,
        command: &str,
        mut failure: Failure,
    ) -> Failure {
        if matches!(failure.exit, Exit::NotFound | Exit::Denied)
            && self.is_bucket(client, Port::S3).await
        {
            failure.what = match failure.exit {
                Exit::Denied => format!("{}; {}", failure.what, self.not_a_key()),
                _ => self.not_a_key(),
            };
            return failure.fix(instead_of_bucket(command, &self.key));
        }
        if !self.is_bare || failure.exit != Exit::NotFound {
            return failure;
        }
        if self.is_not_created_yet(&failure) {
            failure.what = format!("{}/{} does not exist", self.bucket, self.key);
        }
        if self.bucket == KV_BUCKET {
            return failure;
        }
        failure.fix(format!(
            "your bare keys are stored in bucket {}; for a key in bucket {KV_BUCKET}, write {KV_BUCKET}/{}",
            self.bucket, self.key
        ))
    }
}

/// Only for hints, so any failure counts as no.
pub async fn is_bucket(client: &CliClient, port: Port, name: &str) -> bool {
    let call = match port {
        Port::S3 => ClientCall::new(Method::HEAD).bucket(name),
        Port::Http => ClientCall::key_value(Method::GET, name).query("limit", "1"),
    };
    check_bucket_name(without_tenant(name)).is_ok() && client.send(call.once()).await.is_ok()
}

/// What to run instead of an object command that was given a bucket.
pub fn instead_of_bucket(command: &str, bucket: &str) -> String {
    let other = match command {
        "rm" => format!(
            "rm -r {bucket}/ deletes all objects, and minikv bucket delete {bucket} the bucket"
        ),
        "get" => format!("cp -r s3://{bucket} DIRECTORY downloads all objects"),
        "put" => format!("cp FILE s3://{bucket}/ uses the file's name"),
        _ => format!("ls {bucket}/ lists the objects"),
    };
    format!("minikv {command} {bucket}/KEY; minikv {other}")
}

/// Rejects a name without a key.
pub fn check_object(command: &str, text: &str) -> Result<(), Failure> {
    object_name(text)
        .map(drop)
        .map_err(|failure| match split_bucket(text) {
            Some((bucket, "")) if !bucket.is_empty() => {
                failure.fix(instead_of_bucket(command, bucket))
            }
            _ => failure,
        })
}

fn call(method: Method) -> ClientCall {
    ClientCall::new(method).service("minikv").path(PATH)
}

async fn find(client: &CliClient) -> Result<DefaultBucket, Failure> {
    client.send_json(call(Method::GET)).await
}

/// The name of the caller's default bucket.
pub async fn name(client: &CliClient) -> Result<String, Failure> {
    Ok(find(client).await?.name)
}

/// The name by which root knows a bucket of the caller: `TENANT:BUCKET` in a tenant's own namespace.
pub async fn full_name(client: &CliClient, bucket: &str) -> Result<String, Failure> {
    let namespace = match find(client).await {
        Ok(found) => found.namespace,
        Err(failure) if failure.is_server_failure() => return Err(failure),
        // An anonymous caller, another product, or a proxy that hides this path.
        Err(_) => None,
    };
    Ok(match namespace {
        Some(tenant) if without_tenant(bucket) == bucket => format!("{tenant}:{bucket}"),
        _ => bucket.to_owned(),
    })
}

/// Resolves `BUCKET/PREFIX`, `s3://BUCKET[/PREFIX]` or a bare prefix.
pub async fn prefix(client: &CliClient, text: &str) -> Result<Resolved, Failure> {
    let (bucket, key, is_bare) = match split_bucket(text) {
        Some(("", _)) => {
            return Err(Failure::new(
                Exit::Usage,
                format!("`{text}` does not start with a bucket name"),
            ));
        }
        Some((bucket, key)) => (bucket.to_owned(), key, false),
        None => (name(client).await?, text, true),
    };
    Ok(Resolved {
        bucket,
        key: key.to_owned(),
        is_bare,
    })
}

/// Resolves `BUCKET/KEY` or a bare key for a write, and creates the default bucket if the key is bare.
pub async fn for_write(client: &CliClient, text: &str) -> Result<(String, String), Failure> {
    let (bucket, key) = object_name(text)?;
    if split_bucket(text).is_some() {
        return Ok((bucket, key));
    }
    let mut default = find(client).await?;
    if !default.exists {
        default = client.send_json(call(Method::PUT)).await?;
    }
    Ok((default.name, key))
}
