//! The permission that a request to the HTTP port requires.

use minikv_model::auth::action::Action;

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Permission {
    /// Anyone, without authentication.
    Public,
    /// The callers that `guard::local_or_signed` admits.
    Metrics,
    /// The callers that the bucket allows. The handler checks this.
    Bucket,
    /// Any authenticated caller. This covers every method of the path.
    AnyKey,
    /// A caller whose policies allow the action.
    Policy(Action),
    /// A caller who may manage users, or a user who may manage only its own access keys.
    AccessKeys,
    /// The root key, or a token for it. Backup routes reject tokens (`guard`).
    Root,
    /// The root key, but not a token: the route adds a machine whose access would outlive the token.
    Invite,
}

impl Permission {
    pub(super) fn action(self) -> Option<Action> {
        match self {
            Permission::Policy(action) => Some(action),
            Permission::AccessKeys => Some(Action::ManageUsers),
            _ => None,
        }
    }
}

/// The additional action that extends a caller's access from its own tenant to all tenants.
pub(crate) fn of_all_tenants(action: Option<Action>) -> Action {
    match action {
        Some(Action::ReadUsage) => Action::ManageQuotas,
        _ => Action::ManageTenants,
    }
}

/// Whether the action affects only the caller's tenant, if the caller is limited to it.
pub fn is_of_tenant(action: Action) -> bool {
    matches!(
        action,
        Action::ManageUsers | Action::ManagePolicies | Action::ReadUsage | Action::ReadAudit
    )
}
