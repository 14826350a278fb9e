//! Generates the policy that allows one action on one resource, and nothing else.
//!
//! `policy explain` suggests it, and `policy allow` stores and attaches it. Its name ends with a hash
//! of its contents, which shows that it was generated and has not been edited.
//!
//! Always true: a bucket, key or prefix is literal text in the policy, never a pattern.

use minikv_model::auth::action::Action;
use minikv_model::object::etag::hex;
use minikv_model::object::name::check_bucket_name;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const NAME_PREFIX: &str = "allow-";

/// An action, and what it applies to.
#[derive(Clone, Copy)]
pub struct ActionTarget<'a> {
    pub action: Action,
    pub bucket: Option<&'a str>,
    pub key: Option<&'a str>,
    /// Set for listings.
    pub prefix: Option<&'a str>,
}

impl ActionTarget<'_> {
    /// `BUCKET`, `BUCKET/KEY` or `BUCKET/PREFIX`.
    pub fn path(&self) -> Option<String> {
        let bucket = self.bucket?;
        Some(match self.key.or(self.prefix) {
            Some(rest) => format!("{bucket}/{rest}"),
            None => bucket.to_owned(),
        })
    }

    /// A policy's `Resource`.
    pub fn resource(&self) -> String {
        match (self.bucket.map(escaped), self.key.map(escaped)) {
            (None, _) => "*".to_owned(),
            (Some(bucket), None) => format!("arn:aws:s3:::{bucket}"),
            (Some(bucket), Some(key)) => format!("arn:aws:s3:::{bucket}/{key}"),
        }
    }

    /// The pattern for `s3:prefix`, if the listing covers only a part of the bucket.
    pub(crate) fn prefix_pattern(&self) -> Option<String> {
        let prefix = self.prefix.filter(|prefix| !prefix.is_empty())?;
        Some(format!("{}*", escaped(prefix)))
    }

    /// The policy's name and text.
    pub fn policy(&self) -> (String, String) {
        let action = self.action.name();
        let mut statement =
            json!({ "Effect": "Allow", "Action": action, "Resource": self.resource() });
        if let Some(pattern) = self.prefix_pattern() {
            statement["Condition"] = json!({ "StringLike": { "s3:prefix": pattern } });
        }
        let document = json!({ "Version": "2012-10-17", "Statement": [statement] });
        let text = format!("{document:#}\n");
        let action = action.split_once(':').map_or(action, |(_, name)| name);
        let bucket = self
            .bucket
            .filter(|bucket| check_bucket_name(bucket).is_ok())
            .map(|bucket| format!("+{bucket}"))
            .unwrap_or_default();
        let name = format!("{NAME_PREFIX}{action}{bucket}{}", name_suffix(&document));
        (name, text)
    }
}

fn escaped(text: &str) -> String {
    let mut pattern = String::with_capacity(text.len());
    for c in text.chars() {
        if matches!(c, '*' | '?' | '$') {
            pattern.extend(['$', '{', c, '}']);
        } else {
            pattern.push(c);
        }
    }
    pattern
}

fn name_suffix(document: &Value) -> String {
    format!("+{}", hex(&Sha256::digest(document.to_string())[..8]))
}

/// Whether `ActionTarget::policy` returned this policy.
pub(super) fn is_generated(name: &str, text: &str) -> bool {
    name.starts_with(NAME_PREFIX)
        && serde_json::from_str::<Value>(text)
            .is_ok_and(|document| name.ends_with(&name_suffix(&document)))
}
