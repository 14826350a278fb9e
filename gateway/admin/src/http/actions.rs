//! The permission that a request to the HTTP port requires.
//!
//! Always true: a method and path that `routes` does not list require the root key, unless the path
//! is open to any key.

use http::Method;
use minikv_model::auth::action::Action;

use super::routes;

/// Who may call a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Permission {
    /// Anyone, without authentication.
    Public,
    /// The callers that `access::local_or_signed` admits.
    Metrics,
    /// The callers that the bucket allows. The handler checks this.
    Bucket,
    /// Any authenticated caller. This covers every method of the path.
    AnyKey,
    /// A caller whose policies allow the action.
    Policy(Action),
    /// A caller who may manage users, or a user who may manage only its own access keys.
    AccessKeys,
    /// The root key, or a token for it. Backup routes reject tokens (`access`).
    Root,
    /// The root key, but not a token: the route adds a machine whose access would outlive the token.
    Invite,
}

impl Permission {
    /// The permission that a route requires. `path` is the route pattern that matched.
    pub(super) fn of(method: &Method, path: &str) -> Permission {
        let found = routes::ROUTES.iter().find(|route| {
            route.path == path && (route.method == method || route.permission == Permission::AnyKey)
        });
        found.map_or(Permission::Root, |route| route.permission)
    }

    pub(super) fn action(self) -> Option<Action> {
        match self {
            Permission::Policy(action) => Some(action),
            Permission::AccessKeys => Some(Action::ManageUsers),
            _ => None,
        }
    }
}

/// The policy action that a route requires, if any. `route` is the pattern that matched.
pub fn of_route(method: &Method, route: &str) -> Option<Action> {
    Permission::of(method, route).action()
}

/// The additional action that extends a caller's access from its own tenant to all tenants.
pub fn of_all_tenants(action: Option<Action>) -> Action {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_method_or_path_requires_the_root_key() {
        for (method, path) in [
            (Method::GET, "/admin/v1/unknown"),
            (Method::PATCH, "/admin/v1/users"),
            (Method::HEAD, "/admin/v1/status"),
        ] {
            assert_eq!(Permission::of(&method, path), Permission::Root, "{path}");
        }
    }

    #[test]
    fn no_route_gets_the_permission_of_another() {
        for route in routes::ROUTES {
            let found = Permission::of(&route.method, route.path);
            assert_eq!(found, route.permission, "{} {}", route.method, route.path);
        }
    }

    /// The other permissions would bypass the signature check and the audit trail.
    #[test]
    fn every_admin_route_is_authenticated() {
        use Permission::{Bucket, Metrics, Public};
        for route in routes::ROUTES {
            let is_signed = !matches!(route.permission, Public | Metrics | Bucket);
            let path = route.path;
            assert_eq!(is_signed, path.starts_with("/admin/"), "{path}");
        }
    }
}
