//! Normalizes and compares the bucket policies that other stores return. No I/O.
//!
//! MinIO does not return the document that was put. It writes `ID` for `Id`, turns single values into lists, and lists actions and
//! resources in another order each time.

use bytes::Bytes;
use minikv_model::auth::policy::{Policy, PolicyKind, differences_from_minio};
use serde_json::{Map, Value, json};

pub(crate) const REVIEW: &str =
    "review the policy before you switch clients over (docs/guides/from-minio.md)";

/// How a bucket's policy would differ in effect from MinIO. An invalid policy is reported when it is put.
pub fn warning(document: &[u8], bucket: &str) -> Option<String> {
    let policy = Policy::parse(document, PolicyKind::Bucket(bucket)).ok()?;
    describe_differences("the bucket policy", &policy, false)
}

pub(crate) fn describe_differences(what: &str, policy: &Policy, has_ldap: bool) -> Option<String> {
    let differences = differences_from_minio(policy, has_ldap).join("\n  ");
    (!differences.is_empty())
        .then(|| format!("{what} has a different effect in minikv than in MinIO:\n  {differences}"))
}

/// The policy with AWS's spelling of `Id`. Any other document is returned unchanged.
pub fn standard(document: Bytes) -> Bytes {
    let Ok(Value::Object(mut policy)) = serde_json::from_slice(&document) else {
        return document;
    };
    let Some(id) = policy.remove("ID") else {
        return document;
    };
    if id != "" {
        policy.entry("Id").or_insert(id);
    }
    Value::Object(policy).to_string().into()
}

/// A text that is equal for policies that mean the same.
pub fn canonical(document: &[u8]) -> String {
    match serde_json::from_slice(document) {
        Ok(policy) => normalized(policy).to_string(),
        Err(_) => String::from_utf8_lossy(document).into_owned(),
    }
}

/// Lists in a policy are unordered, and a single value equals a one-element list.
fn normalized(value: Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items: Vec<Value> = items.into_iter().map(normalized).collect();
            items.sort_by_cached_key(Value::to_string);
            items.dedup();
            match <[Value; 1]>::try_from(items) {
                Ok([only]) => only,
                Err(items) => Value::Array(items),
            }
        }
        Value::Object(fields) => {
            let mut fields: Vec<_> = fields.into_iter().filter_map(field).collect();
            fields.sort_by(|one, other| one.0.cmp(&other.0));
            Value::Object(Map::from_iter(fields))
        }
        Value::Bool(_) | Value::Number(_) => Value::String(value.to_string()),
        other => other,
    }
}

/// `None` if the field is empty and has no effect.
fn field((name, value): (String, Value)) -> Option<(String, Value)> {
    let value = normalized(value);
    match name.as_str() {
        "ID" | "Id" | "Sid" if value == "" => None,
        "Condition" if value == json!({}) => None,
        "ID" => Some(("Id".to_owned(), value)),
        "Principal" | "NotPrincipal" if value == "*" => Some((name, json!({ "AWS": "*" }))),
        _ => Some((name, value)),
    }
}

#[cfg(test)]
mod tests {
    use crate::import::documents::is_same;

    #[test]
    fn policy_equals_the_form_in_which_minio_returns_it() {
        let put = r#"{"Id":"x","Statement":{"Effect":"Allow","Principal":"*","Action":["s3:PutObject","s3:GetObject"],
            "Resource":"arn:aws:s3:::b/*","Condition":{"Bool":{"aws:SecureTransport":true}}}}"#;
        let returned = r#"{"ID":"x","Statement":[{"Sid":"","Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:GetObject","s3:PutObject"],
            "Resource":["arn:aws:s3:::b/*"],"Condition":{"Bool":{"aws:SecureTransport":["true"]}}}]}"#;
        assert!(is_same(put.as_bytes(), returned.as_bytes()));
        for (old, new) in [
            ("Allow", "Deny"),
            ("PutObject", "DeleteObject"),
            ("b/*", "B/*"),
            ("true", "false"),
        ] {
            assert!(
                !is_same(put.as_bytes(), returned.replace(old, new).as_bytes()),
                "{new}"
            );
        }
    }
}
