//! Finds out what the listings of MinIO omit.

use http::Method;
use minikv_s3::minio_admin::encrypted_body::Sealed;
use serde_json::Value;

use super::report::Report;
use super::settings::{Buckets, get};
use minikv_client::connection::ClientCredentials;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

const AWAIT_REPLICATION: &str =
    "import again once MinIO has replicated its deletions: mc replicate status";

pub(crate) fn admin_call(name: &str) -> ClientCall {
    ClientCall::new(Method::GET).path(&format!("/minio/admin/v3/{name}"))
}

/// No listing reveals whether there are such objects, not even one with the prefix `a/`.
pub(crate) fn warn_of_hidden_objects(output: Output) {
    output.hint(
        "MinIO's listing hides an object such as a/b if a is also an object, and an import cannot copy hidden objects",
        "search MinIO's drives for them before you retire it (docs/guides/import.md#hidden-objects)",
    );
}

/// The stored keys do not reveal whether an application sends the slash.
pub(crate) fn warn_of_leading_slashes(output: Output) {
    output.hint(
        "MinIO drops a key's leading slash, but by default minikv keeps it, so an application that reads /a/b will not find a/b",
        "if you have such an application, start the server with --strip-leading-slashes (docs/guides/from-minio.md#keys-with-a-leading-slash)",
    );
}

/// MinIO ends a listing at a page of keys whose deletion it has yet to replicate.
pub(crate) fn cut_listing(last_key: &str) -> Failure {
    let what = format!(
        "keys after {last_key} may be missing, because MinIO stops listing at 1,000 pending deletions"
    );
    Failure::new(Exit::Failure, what).fix(AWAIT_REPLICATION)
}

/// If the first page has only pending deletions, the bucket seems empty.
pub(crate) async fn warn_if_seemingly_empty(buckets: &Buckets<'_>, report: &Report) {
    if report.listed.get() == 0
        && get(buckets.source, buckets.from, "replication")
            .await
            .is_ok()
    {
        report.advise("MinIO lists nothing, which it also does if the first 1,000 keys have pending deletions", AWAIT_REPLICATION);
    }
}

/// The permissions of the source's access key.
pub struct MinioAccount {
    /// Each of these must allow a request. Empty if they are unknown.
    policies: Vec<Value>,
}

impl MinioAccount {
    /// A failure only makes the import slower, so it is neither retried nor reported.
    pub async fn read(source: &CliClient, keys: &ClientCredentials) -> MinioAccount {
        let (access_key, secret_key) = (keys.access_key.as_str(), keys.secret_key.expose());
        let info = source.send_json(admin_call("accountinfo").once()).await;
        let info: Value = info.unwrap_or_default();
        let mut service_account = None;
        if info["AccountName"]
            .as_str()
            .is_some_and(|name| name != access_key)
        {
            let call = admin_call("info-service-account").query("accessKey", access_key);
            let response = source.send(call.once()).await.ok();
            service_account = response.and_then(|(_, body)| decrypted(&body, secret_key));
        }
        MinioAccount::new(&info, access_key, service_account.as_ref())
    }

    /// For a service account or a session, `info` describes the parent, which may be allowed more.
    fn new(info: &Value, access_key: &str, service_account: Option<&Value>) -> MinioAccount {
        let parent = info["Policy"].clone();
        let policies = match service_account {
            None if info["AccountName"] == access_key => vec![parent],
            None => Vec::new(),
            Some(account) if account["impliedPolicy"] == true => vec![parent],
            Some(account) => {
                let own = account["policy"].as_str().unwrap_or_default();
                vec![parent, serde_json::from_str(own).unwrap_or_default()]
            }
        };
        MinioAccount { policies }
    }

    /// Whether the key is certain to be allowed to read the tags of every object in `bucket`.
    pub(crate) fn reads_all_tags(&self, bucket: &str) -> bool {
        let objects = format!("arn:aws:s3:::{bucket}/");
        let covers = |patterns: &Value, name: &str| {
            let mut patterns = patterns
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            patterns.any(|pattern| match pattern.strip_suffix('*') {
                Some(start) => name.starts_with(start),
                None => pattern == name && name != objects,
            })
        };
        let grants = |statement: &Value| {
            statement["Condition"].is_null()
                && covers(&statement["Action"], "s3:GetObjectTagging")
                && covers(&statement["Resource"], &objects)
        };
        let allows = |policy: &Value| {
            policy["Statement"].as_array().is_some_and(|statements| {
                statements.iter().all(|it| it["Effect"] == "Allow") && statements.iter().any(grants)
            })
        };
        !self.policies.is_empty() && self.policies.iter().all(allows)
    }
}

fn decrypted(body: &[u8], secret_key: &str) -> Option<Value> {
    let sealed = Sealed::read(body).ok()?;
    let key = sealed.derivation.derive(secret_key, sealed.salt);
    serde_json::from_slice(&sealed.open(&key).ok()?).ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_unconditional_grant_for_the_whole_bucket_proves_that_tags_are_listed() {
        let info = r#"{"AccountName":"ann","Policy":{"Statement":[
            {"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::box/*"]}]}}"#;
        for (old, new, expected) in [
            ("box/*", "*", true),
            ("s3:*", "s3:GetObjectTagging", true),
            ("s3:*", "s3:GetObject", false),
            ("box/*", "box/a*", false),
            ("box/*", "box/", false),
            ("ann", "parent", false),
            ("]}]", r#"],"Condition":{"Bool":{}}}]"#, false),
            ("]}]", r#"]},{"Effect":"Deny"}]"#, false),
        ] {
            let account = MinioAccount::new(
                &serde_json::from_str(&info.replace(old, new)).unwrap(),
                "ann",
                None,
            );
            assert_eq!(account.reads_all_tags("box"), expected, "{new}");
        }
    }

    #[test]
    fn service_account_needs_the_grant_of_its_parent_and_of_its_own_policy() {
        let allowing = |action: &str| json!({"Statement": [{"Effect": "Allow", "Action": [action], "Resource": ["*"]}]});
        for (of_parent, own, expected) in [
            ("s3:*", None, true),
            ("s3:*", Some("s3:*"), true),
            ("s3:*", Some("s3:GetObject"), false),
            ("s3:GetObject", Some("s3:*"), false),
            ("s3:GetObject", None, false),
        ] {
            let info = json!({"AccountName": "ann", "Policy": allowing(of_parent)});
            let policy = own.map(|action| allowing(action).to_string());
            let service_account = json!({"impliedPolicy": own.is_none(), "policy": policy});
            let account = MinioAccount::new(&info, "app", Some(&service_account));
            assert_eq!(
                account.reads_all_tags("box"),
                expected,
                "{of_parent} {own:?}"
            );
        }
    }
}
