//! Resolves a name without a slash to the caller's default bucket, which the server chooses.
//!
//! Elsewhere: how it is chosen (`ops::default_bucket`).

use http::Method;
use minikv_admin::http::kv::default_bucket::{DefaultBucket, PATH};
use minikv_model::object::name::KV_BUCKET;

use super::client::{CliClient, ClientCall};
use super::connection::{object_name, split_bucket};
use super::exit::{Exit, Failure};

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

    /// Points to bucket `kv` when a bare key was not found in another default bucket.
    pub fn explain(&self, failure: Failure) -> Failure {
        if !self.is_bare || self.bucket == KV_BUCKET || failure.exit != Exit::NotFound {
            return failure;
        }
        failure.fix(format!(
            "your bare keys are stored in bucket {}; for a key in bucket {KV_BUCKET}, write {KV_BUCKET}/{}",
            self.bucket, self.key
        ))
    }
}

fn call(method: Method) -> ClientCall {
    ClientCall::new(method).service("minikv").path(PATH)
}

/// Requests the caller's default bucket. Returns `None` for an older server that has only the `kv`
/// bucket.
async fn find(client: &CliClient) -> Result<Option<DefaultBucket>, Failure> {
    match client.send_json(call(Method::GET)).await {
        Err(failure) if failure.exit == Exit::NotFound => Ok(None),
        // Older servers return this to non-root users for unknown paths on the HTTP port.
        Err(failure) if failure.what.contains("only the root key may do this") => Ok(None),
        found => found.map(Some),
    }
}

/// The name of the caller's default bucket.
pub async fn name(client: &CliClient) -> Result<String, Failure> {
    let found = find(client).await?;
    Ok(found.map_or_else(|| KV_BUCKET.to_owned(), |bucket| bucket.name))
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
    let default: DefaultBucket = match find(client).await? {
        None => return Ok((bucket, key)),
        Some(found) if found.exists => found,
        Some(_) => client.send_json(call(Method::PUT)).await?,
    };
    Ok((default.name, key))
}
