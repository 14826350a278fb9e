//! Maps each `/admin/v1/` route to the action that the caller's policies must allow.
//!
//! Always true: a route that is not in this table requires the root key, so forgetting to add a new
//! route exposes nothing.

use http::Method;
use minikv_model::auth::action::Action;

/// Method, route pattern and action.
pub const ROUTES: &[(Method, &str, Action)] = &[
    (Method::GET, "/admin/v1/status", Action::ReadStatus),
    (Method::GET, "/admin/v1/upkeep/{task}", Action::ReadStatus),
    (
        Method::POST,
        "/admin/v1/upkeep/{task}",
        Action::ManageCluster,
    ),
    (Method::GET, "/admin/v1/cluster", Action::ReadStatus),
    (
        Method::GET,
        "/admin/v1/cluster/rebalance",
        Action::ReadStatus,
    ),
    (
        Method::POST,
        "/admin/v1/cluster/rebalance",
        Action::ManageCluster,
    ),
    (
        Method::POST,
        "/admin/v1/cluster/replicas/{copies}",
        Action::ManageCluster,
    ),
    (
        Method::GET,
        "/admin/v1/cluster/recover",
        Action::ManageCluster,
    ),
    (
        Method::POST,
        "/admin/v1/cluster/recover",
        Action::ManageCluster,
    ),
    (
        Method::POST,
        "/admin/v1/cluster/upgrade",
        Action::ManageCluster,
    ),
    (
        Method::POST,
        "/admin/v1/cluster/nodes/{node}/{what}",
        Action::ManageCluster,
    ),
    (Method::GET, "/admin/v1/audit", Action::ReadAudit),
    (
        Method::GET,
        "/admin/v1/requests/{request}",
        Action::ReadAudit,
    ),
    // The result covers the records of all tenants.
    (Method::GET, "/admin/v1/audit/verify", Action::ManageTenants),
    (Method::GET, "/admin/v1/usage", Action::ReadUsage),
    (Method::GET, "/admin/v1/usage/history", Action::ReadUsage),
    (
        Method::GET,
        "/admin/v1/quotas/{kind}/{name}",
        Action::ReadUsage,
    ),
    (
        Method::PUT,
        "/admin/v1/quotas/{kind}/{name}",
        Action::ManageQuotas,
    ),
    (
        Method::DELETE,
        "/admin/v1/quotas/{kind}/{name}",
        Action::ManageQuotas,
    ),
    (Method::GET, "/admin/v1/tenants", Action::ManageUsers),
    (Method::POST, "/admin/v1/tenants", Action::ManageTenants),
    (
        Method::DELETE,
        "/admin/v1/tenants/{tenant}",
        Action::ManageTenants,
    ),
    (Method::GET, "/admin/v1/users", Action::ManageUsers),
    (Method::POST, "/admin/v1/users", Action::ManageUsers),
    (
        Method::DELETE,
        "/admin/v1/users/{user}",
        Action::ManageUsers,
    ),
    (
        Method::POST,
        "/admin/v1/users/{user}/{what}",
        Action::ManageUsers,
    ),
    (Method::GET, "/admin/v1/access-keys", Action::ManageUsers),
    (Method::POST, "/admin/v1/access-keys", Action::ManageUsers),
    (
        Method::DELETE,
        "/admin/v1/access-keys/{key}",
        Action::ManageUsers,
    ),
    (
        Method::POST,
        "/admin/v1/access-keys/{key}/rotate",
        Action::ManageUsers,
    ),
    (
        Method::POST,
        "/admin/v1/access-keys/{key}/edit",
        Action::ManageUsers,
    ),
    (
        Method::POST,
        "/admin/v1/access-keys/{key}/{what}",
        Action::ManageUsers,
    ),
    (Method::GET, "/admin/v1/explain", Action::ManageUsers),
    (Method::GET, "/admin/v1/policies", Action::ManagePolicies),
    (
        Method::GET,
        "/admin/v1/policies/{policy}",
        Action::ManagePolicies,
    ),
    (
        Method::PUT,
        "/admin/v1/policies/{policy}",
        Action::ManagePolicies,
    ),
    (
        Method::DELETE,
        "/admin/v1/policies/{policy}",
        Action::ManagePolicies,
    ),
    (
        Method::POST,
        "/admin/v1/policies/{policy}/{what}",
        Action::ManagePolicies,
    ),
];

/// Routes open to any authenticated caller.
pub const OF_ALL: &[&str] = &["/admin/v1/openapi.json"];

/// Routes that require the root key.
pub const OF_ROOT: &[&str] = &[
    // A backup contains every object and every secret.
    "/admin/v1/backups",
    "/admin/v1/backups/{backup}",
    "/admin/v1/backups/{backup}/read",
    // A join token lets its holder add a machine that can read everything.
    "/admin/v1/cluster/token",
    "/admin/v1/cluster/initial-nodes",
    "/admin/v1/cluster/gateway-tokens",
    "/admin/v1/cluster/gateway-tokens/{number}",
    // These span all tenants.
    "/admin/v1/buckets",
    "/admin/v1/buckets/{bucket}/compression",
    // Defining a target makes the server connect to an address.
    "/admin/v1/targets",
    "/admin/v1/targets/{target}",
    "/admin/v1/targets/{target}/test",
    "/admin/v1/sites",
    "/admin/v1/sites/{site}",
    "/admin/v1/sites/{site}/test",
    // These span all tenants.
    "/admin/v1/replication",
    "/admin/v1/replication/{bucket}/resync",
];

/// `route`: the pattern that matched.
pub fn of_route(method: &Method, route: &str) -> Option<Action> {
    let mut routes = ROUTES.iter();
    let found = routes.find(|(of, path, _)| of == method && *path == route);
    found.map(|(_, _, action)| *action)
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

    /// Every new route must declare who may use it.
    #[test]
    fn every_route_has_an_action_or_is_for_root() {
        let source = include_str!("mod.rs");
        let routes = source.split(".route(").skip(1);
        let routes = routes.filter_map(|route| route.split('"').nth(1));
        for route in routes.filter(|route| route.starts_with("/admin/")) {
            let has_action = ROUTES.iter().any(|(_, path, _)| *path == route);
            let lists = [
                has_action,
                OF_ROOT.contains(&route),
                OF_ALL.contains(&route),
            ];
            let times = lists.into_iter().filter(|is_there| *is_there).count();
            assert_eq!(
                times, 1,
                "{route} must be in exactly one of the lists above"
            );
        }
    }
}
