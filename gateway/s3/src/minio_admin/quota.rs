//! `mc quota`: bucket storage limits.

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_service::tenancy::tenant::directory_name;
use serde::Deserialize;
use serde_json::json;

use super::port::{Admin, MinioAdminError, Path};
use super::{AdminReply, read};

#[derive(Default, Deserialize)]
#[serde(default)]
struct Quota {
    /// Sent by older clients.
    quota: u64,
    /// Sent by newer clients. If both are 0, there is no limit.
    size: u64,
    rate: u64,
    requests: u64,
}

/// `bucket` is the text after the alias, possibly with a trailing slash.
fn path(admin: &Admin, bucket: &str) -> Result<Path, MinioAdminError> {
    let name = directory_name(admin.key.principal(), bucket.trim_end_matches('/'));
    let none = "The specified bucket does not exist";
    let name =
        name.ok_or_else(|| MinioAdminError::new(StatusCode::NOT_FOUND, "NoSuchBucket", none))?;
    Ok(Path::of(&["quotas", "buckets", &name]))
}

pub async fn set(admin: &Admin, bucket: &str, text: &[u8]) -> Result<AdminReply, MinioAdminError> {
    let wanted: Quota = read(text)?;
    if wanted.rate > 0 || wanted.requests > 0 {
        return Err(MinioAdminError::not_implemented(
            "minikv limits a bucket's bytes and objects, not its requests; use limits.key-requests-per-second to limit the requests of an access key",
        ));
    }
    let path = path(admin, bucket)?;
    match wanted.size.max(wanted.quota) {
        0 => admin.ask(Method::DELETE, &path, Bytes::new()).await?,
        bytes => {
            let path = path.and("bytes", &bytes.to_string());
            admin.ask(Method::PATCH, &path, Bytes::new()).await?
        }
    };
    Ok(AdminReply::Nothing(StatusCode::OK))
}

pub async fn get(admin: &Admin, bucket: &str) -> Result<AdminReply, MinioAdminError> {
    let path = path(admin, bucket)?;
    let found = admin.ask(Method::GET, &path, Bytes::new()).await?;
    let answer = match found["limit_bytes"].as_u64() {
        Some(bytes) => json!({ "quota": bytes, "size": bytes, "quotatype": "hard" }),
        None => json!({ "quota": 0, "size": 0 }),
    };
    Ok(AdminReply::Json(answer.to_string()))
}
