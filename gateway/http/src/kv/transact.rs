//! `_txn` and `_batch`: several keys in one call.
//!
//! Always true:
//! * a document with an unknown or duplicate field is rejected as a whole, and the error gives the
//!   position;
//! * the audit trail gets one record per key, as if each key had been written separately.

use std::fmt;
use std::marker::PhantomData;

use axum::extract::{Request, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use minikv_service::kv::{self, KeyName, KvMutation, KvTransactionError, Revision};
use minikv_service::ops::{KeyMust, MAX_ITEMS, TransactItem};
use schemars::JsonSchema;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use super::call_record::{KvCallRecord, KvKeyRecord};
use super::response::json;
use super::schema_rules;
use super::{KvErrorResponse, KvHttpCall, answered};
use crate::error_body::Why as Said;
use crate::state::HttpState;

/// Size limit for the document, including its values.
pub const MAX_VALUES: usize = 16 << 20;

/// The document of `_txn`. Up to 64 checks and writes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transaction {
    /// All checks must pass, or nothing is written.
    #[serde(rename = "if", default, deserialize_with = "few")]
    #[schemars(with = "Vec<SaidCheck>", length(max = MAX_ITEMS))]
    checks: Vec<Check>,
    /// At most one for each key.
    #[serde(rename = "do", default, deserialize_with = "few")]
    #[schemars(with = "Vec<SaidWrite>", length(max = MAX_ITEMS))]
    writes: Vec<Write>,
}

/// The document of `_batch`. Up to 1000 writes.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    /// Each write is applied independently.
    #[serde(rename = "do", deserialize_with = "some")]
    #[schemars(with = "Vec<SaidWrite>", length(max = kv::MAX_BATCH))]
    writes: Vec<Write>,
}

fn few<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(UpTo(MAX_ITEMS, PhantomData))
}

fn some<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(UpTo(kv::MAX_BATCH, PhantomData))
}

/// Keeps one item more than the limit, so that the call is rejected, and skips the rest. A small
/// document can contain a million items.
struct UpTo<T>(usize, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for UpTo<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
        let mut items = Vec::new();
        while items.len() <= self.0 {
            match list.next_element()? {
                Some(item) => items.push(item),
                None => return Ok(items),
            }
        }
        while list.next_element::<IgnoredAny>()?.is_some() {}
        Ok(items)
    }
}

#[derive(Deserialize)]
#[serde(try_from = "SaidCheck")]
struct Check(kv::Check);

/// Specifies either `revision` or `present`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyCheck", extend("oneOf" = schema_rules::one_of(&["revision", "present"])))]
struct SaidCheck {
    /// `BUCKET/KEY`.
    #[schemars(regex(pattern = schema_rules::KEY))]
    key: String,
    /// The revision that the key must have.
    #[schemars(regex(pattern = schema_rules::REVISION), extend("type" = "string"))]
    revision: Option<String>,
    /// Whether the key must exist (true) or must not exist (false).
    #[schemars(extend("type" = "boolean"))]
    present: Option<bool>,
}

#[derive(Deserialize)]
#[serde(try_from = "SaidWrite")]
struct Write(kv::Write);

/// Specifies `put` with a value, `delete`, or `renew` with a `ttl`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "KeyWrite", extend("oneOf" = schema_rules::kinds_of_write()))]
struct SaidWrite {
    /// `BUCKET/KEY` to write.
    #[schemars(regex(pattern = schema_rules::KEY), extend("type" = "string"))]
    put: Option<String>,
    /// `BUCKET/KEY` to delete.
    #[schemars(regex(pattern = schema_rules::KEY), extend("type" = "string"))]
    delete: Option<String>,
    /// `BUCKET/KEY` whose time to live is restarted. Its revision does not change.
    #[schemars(regex(pattern = schema_rules::KEY), extend("type" = "string"))]
    renew: Option<String>,
    /// The value as text.
    #[schemars(extend("type" = "string"))]
    value: Option<String>,
    /// The value as base64, for arbitrary bytes.
    #[schemars(regex(pattern = schema_rules::BASE64), extend("type" = "string"))]
    value64: Option<String>,
    /// Stored with the value.
    #[schemars(regex(pattern = schema_rules::CONTENT_TYPE))]
    content_type: Option<String>,
    /// Time to live: `30s`, `5m`, `12h`, `7d`, or `never`.
    #[schemars(regex(pattern = schema_rules::TTL), extend("type" = "string"))]
    ttl: Option<String>,
}

impl TryFrom<SaidCheck> for Check {
    type Error = String;

    fn try_from(said: SaidCheck) -> Result<Check, String> {
        let must = match (said.revision, said.present) {
            (Some(revision), None) => KeyMust::HaveRevision(
                Revision::parse(&revision)
                    .ok_or("`revision` must be 16 hex digits, as returned in responses")?,
            ),
            (None, Some(true)) => KeyMust::BePresent,
            (None, Some(false)) => KeyMust::BeAbsent,
            _ => return Err("a check must have either `revision` or `present`".to_owned()),
        };
        let name = name(&said.key)?;
        Ok(Check(kv::Check { name, must }))
    }
}

impl TryFrom<SaidWrite> for Write {
    type Error = String;

    fn try_from(said: SaidWrite) -> Result<Write, String> {
        let key = match (&said.put, &said.delete, &said.renew) {
            (Some(key), None, None) | (None, Some(key), None) | (None, None, Some(key)) => key,
            _ => return Err("a write must have one of `put`, `delete` and `renew`".to_owned()),
        };
        let value = match (said.value, said.value64) {
            (Some(text), None) => Some(Bytes::from(text)),
            (None, Some(coded)) => {
                let bytes = BASE64.decode(coded);
                Some(bytes.map_err(|_| "`value64` is not base64")?.into())
            }
            (None, None) => None,
            (Some(_), Some(_)) => {
                return Err("a write must have either `value` or `value64`, not both".to_owned());
            }
        };
        let has_content = value.is_some() || said.content_type.is_some();
        let ttl = said.ttl.map(|ttl| kv::parse_ttl(&ttl)).transpose();
        let ttl = ttl.map_err(|refused| refused.message)?;
        let change = match (&said.put, &said.renew, ttl) {
            (Some(_), ..) => KvMutation::Put {
                value: value.ok_or("`put` needs `value` or `value64`")?,
                headers: kv::content_headers(said.content_type).map_err(|error| error.message)?,
                ttl: ttl.flatten(),
            },
            (_, Some(_), Some(ttl)) if !has_content => KvMutation::Renew(ttl),
            (_, Some(_), _) => return Err("`renew` takes a `ttl` and nothing else".to_owned()),
            (_, _, None) if !has_content => KvMutation::Delete,
            _ => return Err("`delete` takes a key and nothing else".to_owned()),
        };
        let name = name(key)?;
        Ok(Write(kv::Write { name, change }))
    }
}

fn name(key: &str) -> Result<KeyName, String> {
    KeyName::parse(key).map_err(|refused| refused.message)
}

/// In the order of the writes.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Results {
    pub results: Vec<Outcome>,
}

/// The result of one write.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WriteResult")]
pub struct Outcome {
    /// Absent if the key was deleted without leaving a delete marker, or if `error` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Set only in a batch, whose other writes may have been applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Said>,
}

impl Outcome {
    fn of(revision: Option<Revision>) -> Outcome {
        Outcome {
            revision: revision.map(|revision| revision.to_string()),
            error: None,
        }
    }
}

pub async fn transact(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "PutObjects", |call| async move {
        call.asked.allow_parameters(&[])?;
        let Transaction { checks, writes } = call.document_of(MAX_VALUES).await?;
        let checks: Vec<kv::Check> = checks.into_iter().map(|check| check.0).collect();
        let writes: Vec<kv::Write> = writes.into_iter().map(|write| write.0).collect();
        let done = kv::transact(call.ops(), &call.asker.caller, &checks, &writes).await;
        let each = KvKeyRecord::by_transaction(&checks, &writes, done.as_ref().err());
        let (mut response, error) = match done {
            Ok(revisions) => {
                let results = revisions.into_iter().map(Outcome::of).collect();
                (json(&Results { results })?, None)
            }
            Err(failed) => {
                let refusal = KvErrorResponse::from(failed).naming_suspension(&call.asker.caller);
                let code = refusal.code;
                (refusal.response(), Some(code))
            }
        };
        response
            .extensions_mut()
            .insert(call_record(&call, error, each));
        Ok(response)
    })
    .await
}

pub async fn batch(State(state): State<HttpState>, request: Request) -> Response {
    answered(state, request, "PutObjects", |call| async move {
        call.asked.allow_parameters(&[])?;
        let Batch { writes } = call.document_of(MAX_VALUES).await?;
        let writes: Vec<kv::Write> = writes.into_iter().map(|write| write.0).collect();
        let outcomes = kv::batch(call.ops(), &call.asker.caller, &writes).await?;
        let each = KvKeyRecord::by_batch(&writes, &outcomes);
        let results = outcomes.into_iter().map(|outcome| match outcome {
            Ok(revision) => Outcome::of(revision),
            Err(refused) => Outcome {
                revision: None,
                error: Some(KvErrorResponse::from(refused).said()),
            },
        });
        let results = results.collect();
        let mut response = json(&Results { results })?;
        response
            .extensions_mut()
            .insert(call_record(&call, None, each));
        Ok(response)
    })
    .await
}

fn call_record(
    call: &KvHttpCall,
    error: Option<&'static str>,
    each: Vec<KvKeyRecord>,
) -> KvCallRecord {
    KvCallRecord {
        caller: Some(call.asker.caller.clone()),
        error,
        each,
        ..KvCallRecord::new("PutObjects", None)
    }
}

impl From<KvTransactionError> for KvErrorResponse {
    fn from(failed: KvTransactionError) -> KvErrorResponse {
        let refusal = KvErrorResponse::from(failed.refused);
        match failed.item {
            None => refusal,
            Some(TransactItem::Check(number)) => refusal.at(format!("if[{number}]")),
            Some(TransactItem::Write(number)) => refusal.at(format!("do[{number}]")),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn read(text: &str) -> Result<Transaction, serde_json::Error> {
        serde_json::from_str(text)
    }

    #[test]
    fn document_is_parsed_into_checks_and_writes() {
        let read = read(
            r#"{"if": [{"key": "kv/a", "revision": "00000000002a1000"}, {"key": "kv/b/c", "present": false}],
                "do": [{"put": "kv/a", "value": "ä"}, {"put": "photos/b", "value64": "/wA=", "content_type": "image/x"}, {"delete": "kv/d"}]}"#,
        )
        .unwrap();
        let must: Vec<KeyMust> = read.checks.iter().map(|check| check.0.must).collect();
        let revision = Revision::parse("00000000002a1000").unwrap();
        assert_eq!(must, [KeyMust::HaveRevision(revision), KeyMust::BeAbsent]);
        let value = |number: usize| match &read.writes[number].0.change {
            KvMutation::Put { value, .. } => Some(value.clone()),
            _ => None,
        };
        assert_eq!(value(0).unwrap(), "ä");
        assert_eq!(value(1).unwrap(), &[0xff, 0][..]);
        assert_eq!(value(2), None);
    }

    /// A typo must not turn into a different transaction.
    #[test]
    fn ambiguous_document_is_rejected_with_the_position() {
        for (text, why) in [
            (r#"{"fi": []}"#, "unknown field `fi`"),
            (r#"{"do": [], "do": []}"#, "duplicate field `do`"),
            (
                r#"{"if": [{"key": "kv/a"}]}"#,
                "either `revision` or `present`",
            ),
            (
                r#"{"if": [{"key": "kv/a", "revision": "1", "present": true}]}"#,
                "either `revision` or `present`",
            ),
            (
                r#"{"if": [{"key": "kv/a", "revision": "1"}]}"#,
                "16 hex digits",
            ),
            (r#"{"if": [{"key": "a", "present": true}]}"#, "BUCKET/KEY"),
            (
                r#"{"do": [{"put": "kv/a", "value": "1", "value64": "MQ=="}]}"#,
                "either `value` or `value64`",
            ),
            (
                r#"{"do": [{"put": "kv/a", "value": "1", "value": "2"}]}"#,
                "duplicate field `value`",
            ),
            (
                r#"{"do": [{"put": "kv/a", "vlaue": "1"}]}"#,
                "unknown field `vlaue`",
            ),
            (r#"{"do": [{"put": "kv/a"}]}"#, "needs `value`"),
            (
                r#"{"do": [{"put": "kv/a", "value": "", "content_type": "a\nb"}]}"#,
                "control characters",
            ),
            (
                r#"{"do": [{"put": "kv/a", "value": "", "ttl": "30"}]}"#,
                "not a valid time to live",
            ),
            (r#"{"do": [{"put": "kv/a", "value64": "?"}]}"#, "not base64"),
            (
                r#"{"do": [{"delete": "kv/a", "value": "1"}]}"#,
                "nothing else",
            ),
            (
                r#"{"do": [{"put": "kv/a", "delete": "kv/a", "value": "1"}]}"#,
                "one of `put`, `delete` and `renew`",
            ),
            (
                r#"{"do": [{"value": "1"}]}"#,
                "one of `put`, `delete` and `renew`",
            ),
            (r#"{"do": [{"renew": "kv/a"}]}"#, "takes a `ttl`"),
            (
                r#"{"do": [{"renew": "kv/a", "ttl": "1s", "value": "1"}]}"#,
                "takes a `ttl`",
            ),
            (r#"{"do": []} {}"#, "trailing characters"),
        ] {
            let Err(error) = read(text) else {
                panic!("{text} was accepted");
            };
            assert!(error.to_string().contains(why), "{text}: {error}");
            assert!(error.line() == 1 && error.column() > 0, "{text}: {error}");
        }
    }
}
