//! Decides whether the response for a missing key is 404 or 403.
//!
//! ```text
//!                            AWS's dialect              MinIO's dialect
//!   may read and list        404                        404
//!   may only read            403                        404
//!   may only list            404 if no Deny applies     403
//! ```
//! Always true: a 404 reveals nothing that the caller could not learn by listing or reading.

use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{Action, Decision, Reason, note_refusal};
use minikv_model::auth::policy::Dialect;

use super::rules::decision;
use super::{Actions, AuthorizedBucket, ResolvedBucket};
use crate::ops::OpError;

impl ResolvedBucket<'_> {
    /// The error for a caller that would be authorized if the key or version existed.
    pub fn absent(&self, key: &str, error: OpError) -> OpError {
        if self.follows_minio() {
            return error;
        }
        match self.decide_listing(key) {
            Decision::Allowed(_) => error,
            Decision::Denied(reason) => {
                note_refusal(Action::ListBucket, &reason);
                OpError::Denied
            }
        }
    }

    /// Whether `absent` returns its error.
    pub(crate) fn may_learn_absence(&self, key: &str) -> bool {
        self.follows_minio() || matches!(self.decide_listing(key), Decision::Allowed(_))
    }

    /// Whether the request is a read that nothing allows or denies, of a key that the caller may list.
    pub(super) fn may_only_list(&self, actions: Actions, key: &str) -> bool {
        let is_ungranted_read = |action: Action| {
            matches!(action, Action::GetObject | Action::GetObjectAttributes)
                && self.is_ungranted(action, key)
        };
        actions.iter().all(is_ungranted_read)
            && !self.follows_minio()
            && self.suspended(Action::ListBucket).is_none()
            && matches!(self.decide_listing(key), Decision::Allowed(_))
    }

    /// Only attached policies count, and only in their own tenant: a caller can choose the others.
    fn follows_minio(&self) -> bool {
        let mut attached = self.caller.member.iter().flat_map(|user| &user.policies);
        self.caller.tenant == self.facts.tenant
            && attached.any(|attached| attached.policy.dialect() == Dialect::Minio)
    }

    /// Tries the listings that would show the key: of the bucket, of the key, and of its folder.
    fn decide_listing(&self, key: &str) -> Decision {
        let list = |prefix: Option<&str>, delimiter: Option<&str>| {
            let caller = self.caller.overriding([
                ("prefix", prefix.map(str::to_owned)),
                ("delimiter", delimiter.map(str::to_owned)),
            ]);
            let bucket = (&self.facts, &*self.rules);
            decision(
                &caller,
                Action::ListBucket,
                bucket,
                None,
                ObjectContext::default(),
            )
        };
        let of_bucket = list(None, None);
        if matches!(of_bucket, Decision::Allowed(_)) {
            return of_bucket;
        }
        let folder = key.rfind('/').map_or("", |slash| &key[..=slash]);
        [(key, None), (folder, Some("/"))]
            .into_iter()
            .map(|(prefix, delimiter)| list(Some(prefix), delimiter))
            .find(|decided| matches!(decided, Decision::Allowed(_)))
            .unwrap_or(of_bucket)
    }

    /// Whether the action is denied only because nothing allows it.
    pub(super) fn is_ungranted(&self, action: Action, key: &str) -> bool {
        let bucket = (&self.facts, &*self.rules);
        decision(
            &self.caller,
            action,
            bucket,
            Some(key),
            ObjectContext::default(),
        ) == Decision::Denied(Reason::Nothing)
    }
}

impl AuthorizedBucket<'_> {
    /// Whether the caller may learn that the key is missing, although `settle` would deny the read.
    pub(crate) fn reveals_only_absence(&self, key: &str) -> bool {
        self.late
            .as_ref()
            .is_some_and(|late| self.may_only_list(late.actions, key))
    }
}
