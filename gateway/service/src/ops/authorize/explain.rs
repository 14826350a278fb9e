//! Returns an authorization decision and its reason, without granting access to the store.
//!
//! Always true: the decision comes from the function that authorizes real requests
//! (`rules::decision`).

use minikv_model::auth::action::ActionScope;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{Action, Decision};

use super::rules::decision;
use super::{ResolvedBucket, VersionAccessFacts};
use crate::ops::OpError;
use crate::store::VersionSelector;

/// Actions that do not depend on the existing version.
const BLIND: [Action; 7] = [
    Action::PutObject,
    Action::DeleteObject,
    Action::DeleteObjectVersion,
    Action::RestoreObject,
    Action::BypassGovernanceRetention,
    Action::AbortMultipartUpload,
    Action::ListMultipartUploadParts,
];

impl ResolvedBucket<'_> {
    /// The caller, with its current permissions.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The tags and ACL of the object's newest version, if they can affect the decision.
    pub(crate) async fn facts_that_count(
        &self,
        action: Action,
        key: Option<&str>,
    ) -> Result<VersionAccessFacts, OpError> {
        let is_about_object = action.scope() == ActionScope::Object && !BLIND.contains(&action);
        let Some(key) = key.filter(|_| is_about_object && self.asks_version(action.into())) else {
            return Ok(VersionAccessFacts::default());
        };
        let which = VersionSelector::Current;
        let store = &self.vault.store;
        let found = store.version(&self.facts, key.as_bytes(), &which).await;
        let found = found.map_err(|error| OpError::kv(error, &self.name, key))?;
        self.facts_of(found.as_ref())
    }

    /// The decision for `who`, which need not be this request's caller.
    pub(crate) fn decision_for(
        &self,
        who: &Caller,
        action: Action,
        key: Option<&str>,
        found: &VersionAccessFacts,
    ) -> Decision {
        let tags = ObjectContext {
            of_object: found.tags.as_ref(),
            acl: found.acl.as_ref(),
            ..ObjectContext::default()
        };
        decision(who, action, (&self.facts, &self.rules), key, tags)
    }
}
