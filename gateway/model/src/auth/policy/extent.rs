//! Bounds on what a policy can allow or deny for any request. They determine who may delegate it
//! (`tenancy::identity::rights`).
//!
//! Always true: when in doubt, `can_allow` and `can_deny` return true, and `always_allows` returns
//! false.

use super::principals::Reach;
use super::request::Request;
use super::statement::{Effect, Statement};
use super::{Policy, PolicyQuery};
use crate::auth::action::Action;

impl Policy {
    /// Whether the policy may allow this action for some request.
    pub fn can_allow(&self, action: Action) -> bool {
        self.about(action).any(|one| one.effect == Effect::Allow)
    }

    /// Whether a bucket policy by itself may allow the query's action to its caller, on any resource.
    pub fn can_allow_caller(&self, query: &PolicyQuery<'_>) -> bool {
        let request = Request::new(query, self.dialect);
        self.about(query.action)
            .filter(|one| one.effect == Effect::Allow)
            .filter_map(|one| one.principals.as_ref())
            .any(|principals| principals.reach(&request) == Reach::Yes)
    }

    /// Whether the policy may deny this action for some request.
    pub fn can_deny(&self, action: Action) -> bool {
        self.about(action).any(|one| one.effect == Effect::Deny)
    }

    /// Whether the policy allows this action for every request, unless a Deny applies.
    pub fn always_allows(&self, action: Action) -> bool {
        self.about(action).any(|one| {
            one.effect == Effect::Allow
                && one.principals.is_none()
                && one.conditions.is_empty()
                && (one.admin_actions.has(action)
                    || (one.actions.union(one.followers).has(action)
                        && !one.is_elsewhere
                        && one.resources.are_all(action, self.dialect)))
        })
    }

    fn about(&self, action: Action) -> impl Iterator<Item = &Statement> {
        let statements = self.statements.iter();
        statements.filter(move |one| {
            [
                one.actions,
                one.followers,
                one.counterparts,
                one.admin_actions,
            ]
            .iter()
            .any(|actions| actions.has(action))
        })
    }
}
