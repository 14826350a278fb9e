//! How much a policy can ever say, whatever the request. Who may pass it on is decided by that (`tenancy::identity::rights`).
//!
//! Always true: `can_allow` and `can_deny` are rather true than false, `always_allows` rather false than true.

use super::Policy;
use super::statement::{Effect, Statement};
use crate::auth::action::Action;

impl Policy {
    /// Whether some request may be allowed this.
    pub fn can_allow(&self, action: Action) -> bool {
        self.about(action).any(|one| one.effect == Effect::Allow)
    }

    /// Whether some request may be denied this.
    pub fn can_deny(&self, action: Action) -> bool {
        self.about(action).any(|one| one.effect == Effect::Deny)
    }

    /// Whether every request is allowed this, unless something denies it.
    pub fn always_allows(&self, action: Action) -> bool {
        self.about(action).any(|one| {
            one.effect == Effect::Allow
                && one.principals.is_none()
                && one.conditions.is_empty()
                && (one.admin_actions.has(action)
                    || (!one.is_elsewhere && one.resources.are_all(action, self.dialect)))
        })
    }

    fn about(&self, action: Action) -> impl Iterator<Item = &Statement> {
        let statements = self.statements.iter();
        statements.filter(move |one| one.actions.has(action) || one.admin_actions.has(action))
    }
}
