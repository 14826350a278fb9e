//! Finds out what the listings of MinIO omit.

use http::Method;
use serde_json::Value;

use super::report::Report;
use super::settings::{Buckets, get};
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
    /// Empty if they are unknown.
    statements: Vec<Value>,
}

impl MinioAccount {
    /// A failure only makes the import slower, so it is neither retried nor reported.
    pub async fn read(source: &CliClient, access_key: &str) -> MinioAccount {
        let info = source.send_json(admin_call("accountinfo").once()).await;
        MinioAccount::new(&info.unwrap_or_default(), access_key)
    }

    fn new(info: &Value, access_key: &str) -> MinioAccount {
        // For a service account or a session, MinIO describes the parent, which may be allowed more.
        let statements = info["Policy"]["Statement"]
            .as_array()
            .filter(|_| info["AccountName"] == access_key);
        MinioAccount {
            statements: statements.cloned().unwrap_or_default(),
        }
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
        self.statements
            .iter()
            .all(|statement| statement["Effect"] == "Allow")
            && self.statements.iter().any(grants)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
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
            );
            assert_eq!(account.reads_all_tags("box"), expected, "{new}");
        }
    }
}
