//! The POST policy of a browser form, which limits what its holder may upload on the signer's
//! behalf.
//!
//! Always true:
//! * an upload is allowed only if every condition holds and every field of the form has a
//!   condition;
//! * a policy with a malformed condition allows nothing.
//!
//! No I/O. `authenticate_form` verifies the signature.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

use crate::object::dates;
use crate::object::text::{self, Syntax, TextError};

/// Fields that need no condition.
const FREE: [&str; 5] = [
    "policy",
    "x-amz-signature",
    "file",
    "signature",
    "awsaccesskeyid",
];

#[derive(Clone, PartialEq, Eq, Debug)]
enum Condition {
    Equals { field: String, value: String },
    StartsWith { field: String, value: String },
    Length { least: u64, most: u64 },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PostPolicy {
    expires_at: u64,
    conditions: Vec<Condition>,
}

/// Why an upload is rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PostPolicyError {
    #[error("Invalid Policy: {0}")]
    Malformed(&'static str),
    /// Includes the line number.
    #[error("Invalid Policy: Invalid JSON: {0}")]
    Json(String),
    #[error("Invalid Policy: {0}")]
    Text(#[from] TextError),
    #[error("Invalid according to Policy: Policy expired.")]
    Expired,
    #[error("Invalid according to Policy: Policy Condition failed: {0}")]
    Failed(String),
    #[error("Invalid according to Policy: Extra input fields: {0}")]
    Extra(String),
}

/// Limits of the file's length, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Length {
    pub least: u64,
    pub most: u64,
}

impl PostPolicy {
    /// Parses the form's policy field, which is base64-encoded JSON.
    pub fn read(base64: &str) -> Result<PostPolicy, PostPolicyError> {
        let plain: String = base64.split_ascii_whitespace().collect();
        let json = BASE64
            .decode(plain)
            .map_err(|_| PostPolicyError::Malformed("it is not base64"))?;
        let json = text::read(&json, Syntax::Json)?;
        let json: Value = serde_json::from_str(&json)
            .map_err(|error| PostPolicyError::Json(error.to_string()))?;
        let Value::Object(object) = &json else {
            return Err(PostPolicyError::Malformed(
                "Invalid JSON: it is not an object",
            ));
        };
        let (mut expiration, mut conditions) = (None, None);
        for (name, value) in object {
            let slot = match name.to_ascii_lowercase().as_str() {
                "expiration" => &mut expiration,
                "conditions" => &mut conditions,
                _ => return Err(PostPolicyError::Malformed("it has an unknown member")),
            };
            if slot.replace(value).is_some() {
                return Err(PostPolicyError::Malformed(
                    "a member appears more than once",
                ));
            }
        }
        let expires_at = expiration
            .ok_or(PostPolicyError::Malformed("Policy missing expiration."))?
            .as_str()
            .and_then(dates::parse_rfc3339)
            .ok_or(PostPolicyError::Malformed(
                "Invalid 'expiration' value: it must be a time like 2026-12-31T00:00:00Z",
            ))?;
        let listed = conditions
            .and_then(Value::as_array)
            .ok_or(PostPolicyError::Malformed("Policy missing conditions."))?;
        let mut conditions = Vec::with_capacity(listed.len());
        for value in listed {
            read_condition(value, &mut conditions)?;
        }
        Ok(PostPolicy {
            expires_at: expires_at / 1_000,
            conditions,
        })
    }

    /// Checks a form and returns the limits of its file. `fields`: lower-case names and values, with the URL's bucket as
    /// `bucket`. `now`: seconds since 1970.
    pub fn allow(
        &self,
        fields: &[(String, String)],
        now: u64,
    ) -> Result<Option<Length>, PostPolicyError> {
        if self.expires_at < now {
            return Err(PostPolicyError::Expired);
        }
        let value_of = |field: &str| {
            let found = fields.iter().find(|(name, _)| name == field);
            found.map_or("", |(_, value)| value.as_str())
        };
        let mut length: Option<Length> = None;
        for condition in &self.conditions {
            match condition {
                Condition::Equals { field, value } if value_of(field) != value => {
                    return Err(failed("eq", field, value));
                }
                Condition::StartsWith { field, value }
                    if !starts(field, value_of(field), value) =>
                {
                    return Err(failed("starts-with", field, value));
                }
                Condition::Length { least, most } => {
                    let so_far = length.unwrap_or(Length {
                        least: 0,
                        most: u64::MAX,
                    });
                    length = Some(Length {
                        least: so_far.least.max(*least),
                        most: so_far.most.min(*most),
                    });
                }
                Condition::Equals { .. } | Condition::StartsWith { .. } => {}
            }
        }
        let named = |field: &str| {
            self.conditions.iter().any(|condition| match condition {
                Condition::Equals { field: name, .. }
                | Condition::StartsWith { field: name, .. } => name == field,
                Condition::Length { .. } => false,
            })
        };
        let extra: Vec<&str> = fields
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|name| !FREE.contains(name) && !name.starts_with("x-ignore-") && !named(name))
            .collect();
        match extra.is_empty() {
            true => Ok(length),
            false => Err(PostPolicyError::Extra(extra.join(", "))),
        }
    }
}

fn failed(kind: &str, field: &str, value: &str) -> PostPolicyError {
    PostPolicyError::Failed(serde_json::json!([kind, format!("${field}"), value]).to_string())
}

/// Whether `value` starts with `with`. A Content-Type with commas is a list, and every type in it
/// must have the prefix.
fn starts(field: &str, value: &str, with: &str) -> bool {
    if field == "content-type" && value.contains(',') {
        value.split(',').all(|one| one.trim().starts_with(with))
    } else {
        value.starts_with(with)
    }
}

fn read_condition(value: &Value, out: &mut Vec<Condition>) -> Result<(), PostPolicyError> {
    let odd = PostPolicyError::Malformed("Invalid Condition");
    match value {
        Value::Object(pairs) if !pairs.is_empty() => {
            for (field, value) in pairs {
                let value = value.as_str().ok_or_else(|| odd.clone())?;
                out.push(Condition::Equals {
                    field: field.to_ascii_lowercase(),
                    value: value.to_owned(),
                });
            }
            Ok(())
        }
        Value::Array(words) => {
            let [kind, first, second] = words.as_slice() else {
                return Err(odd);
            };
            let kind = kind
                .as_str()
                .ok_or_else(|| odd.clone())?
                .to_ascii_lowercase();
            if kind == "content-length-range" {
                let (Some(least), Some(most)) = (number(first), number(second)) else {
                    return Err(PostPolicyError::Malformed("Invalid content-length-range"));
                };
                out.push(Condition::Length { least, most });
                return Ok(());
            }
            let field = first.as_str().and_then(|text| text.strip_prefix('$'));
            let (Some(field), Some(value)) = (field, second.as_str()) else {
                return Err(odd);
            };
            let (field, value) = (field.to_ascii_lowercase(), value.to_owned());
            out.push(match kind.as_str() {
                "eq" => Condition::Equals { field, value },
                "starts-with" => Condition::StartsWith { field, value },
                _ => return Err(odd),
            });
            Ok(())
        }
        _ => Err(odd),
    }
}

fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64(),
        Value::String(digits) => digits.parse().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NOW: u64 = 1_795_000_000; // 2026-11-18

    fn policy(conditions: &str) -> Result<PostPolicy, PostPolicyError> {
        let json =
            format!("{{\"expiration\":\"2026-12-01T00:00:00.000Z\",\"conditions\":{conditions}}}");
        PostPolicy::read(&BASE64.encode(json))
    }

    fn fields(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs
            .iter()
            .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))
            .collect()
    }

    /// Each kind of condition accepts a matching form and rejects others.
    #[test]
    fn form_is_accepted_only_if_every_condition_holds() {
        let policy = policy(r#"[{"Bucket":"b"},["starts-with","$Key","user/"],["eq","$acl","private"],["content-length-range",1,9],["starts-with","$Content-Type","image/"]]"#).unwrap();
        let form = |key: &str, acl: &str, kind: &str| {
            let fields = fields(&[
                ("bucket", "b"),
                ("key", key),
                ("acl", acl),
                ("content-type", kind),
                ("policy", "p"),
                ("x-ignore-me", "x"),
            ]);
            policy.allow(&fields, NOW)
        };
        assert_eq!(
            form("user/a", "private", "image/png").unwrap(),
            Some(Length { least: 1, most: 9 })
        );
        assert!(form("user/a", "private", "image/png,image/gif").is_ok());
        for (key, acl, kind, words) in [
            (
                "other/a",
                "private",
                "image/png",
                "[\"starts-with\",\"$key\",\"user/\"]",
            ),
            (
                "user/a",
                "public-read",
                "image/png",
                "[\"eq\",\"$acl\",\"private\"]",
            ),
            ("user/a", "private", "image/png,text/html", "$content-type"),
        ] {
            let said = form(key, acl, kind).unwrap_err().to_string();
            assert!(said.contains(words), "{said}");
        }
    }

    /// A field that the signer did not anticipate is rejected, since it could turn an image into a
    /// web page.
    #[test]
    fn every_field_must_have_a_condition() {
        let policy = policy(r#"[{"bucket":"b"},{"key":"k"}]"#).unwrap();
        let extra = fields(&[("bucket", "b"), ("key", "k"), ("x-amz-meta-a", "1")]);
        assert_eq!(
            policy.allow(&extra, NOW),
            Err(PostPolicyError::Extra("x-amz-meta-a".into()))
        );
        // A field that the signer required must be present.
        assert!(matches!(
            policy.allow(&fields(&[("bucket", "b")]), NOW),
            Err(PostPolicyError::Failed(_))
        ));
        let no_bucket = self::policy(r#"[{"key":"k"}]"#).unwrap();
        assert!(matches!(
            no_bucket.allow(&fields(&[("bucket", "b"), ("key", "k")]), NOW),
            Err(PostPolicyError::Extra(_))
        ));
    }

    #[test]
    fn policy_expires_at_its_expiration_time() {
        let policy = policy("[]").unwrap();
        assert_eq!(policy.allow(&[], 1_796_083_200), Ok(None));
        assert_eq!(
            policy.allow(&[], 1_796_083_201),
            Err(PostPolicyError::Expired)
        );
    }

    #[test]
    fn malformed_policy_allows_nothing() {
        for conditions in [
            "[{}]",
            "{}",
            "[5]",
            "[[\"eq\",\"$key\"]]",
            "[[\"content-length-range\",0]]",
            "[[\"content-length-range\",-1,0]]",
            "[[\"like\",\"$key\",\"a\"]]",
            "[{\"key\":5}]",
            "[[\"eq\",\"key\",\"a\"]]",
        ] {
            assert!(
                matches!(policy(conditions), Err(PostPolicyError::Malformed(_))),
                "{conditions}"
            );
        }
        for json in [
            "",
            "[]",
            "{",
            r#"{"conditions":[]}"#,
            r#"{"expiration":"2026-12-01T00:00:00Z"}"#,
            r#"{"expiration":"tomorrow","conditions":[]}"#,
            r#"{"expiration":"2026-12-01","conditions":[]}"#,
            r#"{"expiration":"2026-12-01T00:00:00Z","conditions":[],"Expiration":"2036-12-01T00:00:00Z"}"#,
        ] {
            assert!(
                matches!(
                    PostPolicy::read(&BASE64.encode(json)),
                    Err(PostPolicyError::Malformed(_) | PostPolicyError::Json(_))
                ),
                "{json}"
            );
        }
        assert!(PostPolicy::read("%%%").is_err());
        assert!(matches!(
            PostPolicy::read(&BASE64.encode("{\n\"expiration”: 1}")),
            Err(PostPolicyError::Text(TextError::MixedQuotes { line: 2 }))
        ));
        let comma = PostPolicy::read(&BASE64.encode("{\n\"conditions\": [],\n}"));
        let said = comma.unwrap_err().to_string();
        assert!(said.contains("trailing comma at line 3"), "{said}");
        // Python's isoformat().
        let offset = r#"{"expiration":"2026-12-01T02:00:00+02:00","conditions":[]}"#;
        let read = PostPolicy::read(&BASE64.encode(offset)).unwrap();
        assert_eq!(read.expires_at, 1_796_083_200);
        // UTF-16 with a byte-order mark.
        let policy = r#"{"expiration":"2026-12-01T00:00:00Z","conditions":[]}"#;
        let marked = format!("\u{feff}{policy}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(PostPolicy::read(&BASE64.encode(wide)).is_ok());
        let loud = r#"{"EXPIRATION":"2026-12-01T00:00:00Z","CONDITIONS":[]}"#;
        assert!(
            PostPolicy::read(&BASE64.encode(loud)).is_ok(),
            "names are not case-sensitive"
        );
    }
}
