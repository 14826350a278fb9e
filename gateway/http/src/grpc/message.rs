//! Converts between protobuf messages and the key-value API's own types.
//!
//! Always true: an empty condition or write is rejected, because a newer client may have sent a
//! variant that this server does not know.

use std::time::Duration;

use minikv_model::object::record::ContentHeaders;
use minikv_proto::kv as wire;
use minikv_proto::kv::condition::Must;
use minikv_proto::kv::renew_request::Lasts;
use minikv_proto::kv::write::{self, Change};
use minikv_service::kv::{self, KeyName, KvCallError, Revision, WritePrecondition};
use minikv_service::ops::KeyMust;

use super::status::{code_of, words};
use crate::kv::KvErrorResponse;

pub fn revision(revision: Option<Revision>) -> String {
    revision.map_or_else(String::new, |revision| revision.to_string())
}

fn must(condition: wire::Condition) -> Result<KeyMust, KvCallError> {
    match condition.must {
        Some(Must::HaveRevision(text)) => {
            let revision = Revision::parse(&text).ok_or_else(|| {
                KvCallError::invalid(
                    "`have_revision` must be 16 hex digits, as returned in responses",
                )
            })?;
            Ok(KeyMust::HaveRevision(revision))
        }
        Some(Must::BePresent(true)) => Ok(KeyMust::BePresent),
        Some(Must::BePresent(false)) => Ok(KeyMust::BeAbsent),
        None => Err(KvCallError::invalid(
            "a condition must have `have_revision` or `be_present`",
        )),
    }
}

/// The condition of a write.
pub fn replaces(condition: Option<wire::Condition>) -> Result<WritePrecondition, KvCallError> {
    let Some(condition) = condition else {
        return Ok(WritePrecondition::Anything);
    };
    Ok(must(condition)?.into())
}

pub fn headers(content_type: String) -> Result<ContentHeaders, KvCallError> {
    kv::content_headers(Some(content_type).filter(|kind| !kind.is_empty()))
}

pub fn ttl(ms: Option<u64>) -> Result<Option<Duration>, KvCallError> {
    ms.map(kv::ttl_of_ms).transpose()
}

/// The TTL of a renewal.
pub fn renewed_ttl(lasts: Option<Lasts>) -> Result<Option<Duration>, KvCallError> {
    match lasts {
        Some(Lasts::TtlMs(ms)) => ttl(Some(ms)),
        Some(Lasts::ForEver(true)) => Ok(None),
        _ => {
            Err(KvCallError::invalid("a renewal must specify a duration")
                .fix("set ttl_ms or for_ever"))
        }
    }
}

pub fn checks(checks: Vec<wire::Check>) -> Result<Vec<kv::Check>, KvErrorResponse> {
    let check = |check: wire::Check| {
        Ok(kv::Check {
            name: KeyName::parse(&check.key)?,
            must: must(check.condition.unwrap_or_default())?,
        })
    };
    each("checks", checks, check)
}

pub fn writes(writes: Vec<wire::Write>) -> Result<Vec<kv::Write>, KvErrorResponse> {
    let write = |write: wire::Write| match write.change {
        Some(Change::Put(put)) => Ok(kv::Write {
            name: KeyName::parse(&put.key)?,
            change: kv::KvMutation::Put {
                value: put.value,
                headers: headers(put.content_type)?,
                ttl: ttl(put.ttl_ms)?,
            },
        }),
        Some(Change::Delete(write::Delete { key })) => Ok(kv::Write {
            name: KeyName::parse(&key)?,
            change: kv::KvMutation::Delete,
        }),
        Some(Change::Renew(renew)) if renew.condition.is_some() => Err(KvCallError::invalid(
            "a renewal of several keys takes no condition; use a transaction's checks",
        )),
        Some(Change::Renew(renew)) => Ok(kv::Write {
            name: KeyName::parse(&renew.key)?,
            change: kv::KvMutation::Renew(renewed_ttl(renew.lasts)?),
        }),
        None => Err(KvCallError::invalid(
            "a write must have `put`, `delete` or `renew`",
        )),
    };
    each("writes", writes, write)
}

/// Converts each item. The error names the invalid one.
fn each<T, U>(
    list: &str,
    items: Vec<T>,
    read: impl Fn(T) -> Result<U, KvCallError>,
) -> Result<Vec<U>, KvErrorResponse> {
    let items = items.into_iter().enumerate();
    items
        .map(|(number, item)| {
            read(item)
                .map_err(|refused| KvErrorResponse::from(refused).at(format!("{list}[{number}]")))
        })
        .collect()
}

/// `is_known`: whether the caller is authenticated.
pub fn outcome(outcome: kv::KvWriteResult, is_known: bool) -> wire::Outcome {
    match outcome {
        Ok(made) => wire::Outcome {
            revision: revision(made),
            failure: None,
        },
        Err(refused) => {
            let refusal = KvErrorResponse::from(refused);
            let status = code_of(&refusal, is_known) as i32;
            let said = refusal.said();
            let failure = wire::Failure {
                status,
                message: words(&said.message, said.fix.as_deref()),
                code: said.code,
            };
            wire::Outcome {
                revision: String::new(),
                failure: Some(failure),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn content_type_must_be_a_valid_header_value() {
        for valid in ["", "text/x;\tname=ä"] {
            assert!(headers(valid.to_owned()).is_ok(), "{valid:?}");
        }
        for invalid in ["a\r\nb", "a\0", "a\x7f"] {
            let error = headers(invalid.to_owned()).unwrap_err();
            assert!(error.message.contains("content_type"), "{invalid:?}");
        }
    }

    #[test]
    fn empty_condition_is_rejected() {
        let of = |must| replaces(Some(wire::Condition { must }));
        let revision = "00000000002a1000";
        assert_eq!(
            of(Some(Must::HaveRevision(revision.to_owned()))),
            Ok(WritePrecondition::Revision(
                Revision::parse(revision).unwrap()
            ))
        );
        assert_eq!(
            of(Some(Must::BePresent(true))),
            Ok(WritePrecondition::Something)
        );
        assert_eq!(
            of(Some(Must::BePresent(false))),
            Ok(WritePrecondition::Nothing)
        );
        assert!(of(Some(Must::HaveRevision(String::new()))).is_err());
        assert!(of(None).is_err());
        assert_eq!(replaces(None), Ok(WritePrecondition::Anything));
        let check = wire::Check {
            key: "kv/a".to_owned(),
            condition: None,
        };
        assert!(checks(vec![check]).is_err());
        let refused = writes(vec![wire::Write::default()]).unwrap_err();
        assert_eq!(refused.said().at.unwrap(), "writes[0]");
    }
}
