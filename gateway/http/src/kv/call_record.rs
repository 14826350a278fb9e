//! The details of a call that the audit trail, access logs and metrics record.

use minikv_model::auth::caller::Caller;
use minikv_service::kv::{
    Check, GetManyError, KeyName, KvErrorKind, KvMutation, KvTransactionError, KvWriteResult, Write,
};
use minikv_service::ops::TransactItem;

/// The details of one call, stored as a response extension.
#[derive(Clone, Debug)]
pub struct KvCallRecord {
    /// The S3 operation name.
    pub api: &'static str,
    /// `None` if authentication failed.
    pub caller: Option<Caller>,
    /// The key that the call addresses, or `None` if it names several keys or none. An empty key
    /// means the bucket itself.
    pub name: Option<KeyName>,
    /// The error code.
    pub error: Option<&'static str>,
    /// The per-key results of a multi-key call.
    pub each: Vec<KvKeyRecord>,
}

/// The result for one key of a multi-key call.
#[derive(Clone, Debug)]
pub struct KvKeyRecord {
    pub api: &'static str,
    pub name: KeyName,
    pub error: Option<&'static str>,
}

impl KvCallRecord {
    pub fn new(api: &'static str, name: Option<KeyName>) -> KvCallRecord {
        KvCallRecord {
            api,
            caller: None,
            name,
            error: None,
            each: Vec::new(),
        }
    }
}

impl KvKeyRecord {
    /// One record per write, as if each were a separate call, plus one for a check that was denied.
    pub(crate) fn by_transaction(
        checks: &[Check],
        writes: &[Write],
        failed: Option<&KvTransactionError>,
    ) -> Vec<KvKeyRecord> {
        let error = failed.map(|failed| failed.refused.why.code());
        let each = writes
            .iter()
            .map(|write| KvKeyRecord::by_write(write, error));
        let denied = failed.and_then(|failed| match failed.item {
            Some(TransactItem::Check(number)) if failed.refused.why == KvErrorKind::Denied => {
                checks.get(number)
            }
            _ => None,
        });
        let denied = denied.map(|check| KvKeyRecord::denied(check.name.clone()));
        each.chain(denied).collect()
    }

    pub(crate) fn by_batch(writes: &[Write], outcomes: &[KvWriteResult]) -> Vec<KvKeyRecord> {
        let code =
            |outcome: &KvWriteResult| outcome.as_ref().err().map(|refused| refused.why.code());
        let each = writes.iter().zip(outcomes);
        each.map(|(write, outcome)| KvKeyRecord::by_write(write, code(outcome)))
            .collect()
    }

    pub(crate) fn by_reads(unread: &GetManyError) -> Vec<KvKeyRecord> {
        let is_denied = unread.refused.why == KvErrorKind::Denied;
        let denied = unread.name.iter().filter(|_| is_denied);
        denied.cloned().map(KvKeyRecord::denied).collect()
    }

    /// The record of a denied read. Other reads are not audited.
    fn denied(name: KeyName) -> KvKeyRecord {
        KvKeyRecord {
            api: "GetObject",
            name,
            error: Some(KvErrorKind::Denied.code()),
        }
    }

    fn by_write(write: &Write, error: Option<&'static str>) -> KvKeyRecord {
        KvKeyRecord {
            api: match write.change {
                KvMutation::Put { .. } => "PutObject",
                KvMutation::Delete => "DeleteObject",
                KvMutation::Renew(_) => "RenewObject",
            },
            name: write.name.clone(),
            error,
        }
    }
}
