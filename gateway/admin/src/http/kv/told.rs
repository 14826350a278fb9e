//! The details of a call that the audit trail, access logs and metrics record.

use minikv_model::auth::caller::Caller;
use minikv_service::kv::{Change, Check, Failed, KeyName, Outcome, Unread, Why, Write};
use minikv_service::ops::Item;

/// Stored as a response extension.
#[derive(Clone, Debug)]
pub struct Told {
    /// The S3 operation name.
    pub api: &'static str,
    /// `None` if authentication failed.
    pub caller: Option<Caller>,
    /// `None` if the call names several keys or none. An empty key means the bucket itself.
    pub name: Option<KeyName>,
    /// The error code.
    pub error: Option<&'static str>,
    /// The per-key results of a multi-key call.
    pub each: Vec<Touched>,
}

/// The result for one key of a multi-key call.
#[derive(Clone, Debug)]
pub struct Touched {
    pub api: &'static str,
    pub name: KeyName,
    pub error: Option<&'static str>,
}

impl Told {
    pub fn new(api: &'static str, name: Option<KeyName>) -> Told {
        Told {
            api,
            caller: None,
            name,
            error: None,
            each: Vec::new(),
        }
    }
}

impl Touched {
    /// One record per write, as if each were a separate call, plus one for a check that was denied.
    pub fn by_transaction(
        checks: &[Check],
        writes: &[Write],
        failed: Option<&Failed>,
    ) -> Vec<Touched> {
        let error = failed.map(|failed| failed.refused.why.code());
        let each = writes.iter().map(|write| Touched::by_write(write, error));
        let denied = failed.and_then(|failed| match failed.item {
            Some(Item::Check(number)) if failed.refused.why == Why::Denied => checks.get(number),
            _ => None,
        });
        let denied = denied.map(|check| Touched::denied(check.name.clone()));
        each.chain(denied).collect()
    }

    pub fn by_batch(writes: &[Write], outcomes: &[Outcome]) -> Vec<Touched> {
        let code = |outcome: &Outcome| outcome.as_ref().err().map(|refused| refused.why.code());
        let each = writes.iter().zip(outcomes);
        each.map(|(write, outcome)| Touched::by_write(write, code(outcome)))
            .collect()
    }

    pub fn by_reads(unread: &Unread) -> Vec<Touched> {
        let is_denied = unread.refused.why == Why::Denied;
        let denied = unread.name.iter().filter(|_| is_denied);
        denied.cloned().map(Touched::denied).collect()
    }

    /// Reads are audited only if they are denied.
    fn denied(name: KeyName) -> Touched {
        Touched {
            api: "GetObject",
            name,
            error: Some(Why::Denied.code()),
        }
    }

    fn by_write(write: &Write, error: Option<&'static str>) -> Touched {
        Touched {
            api: match write.change {
                Change::Put { .. } => "PutObject",
                Change::Delete => "DeleteObject",
            },
            name: write.name.clone(),
            error,
        }
    }
}
