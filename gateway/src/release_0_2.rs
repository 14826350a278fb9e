//! The route lists of version 0.2, which the server no longer uses. They keep programs written
//! against that version compiling, and list only its routes.

use http::Method;
use minikv_model::auth::action::Action;

/// Method, route pattern and action.
#[deprecated(note = "use `http::routes::ROUTES`")]
#[rustfmt::skip]
pub const ROUTES: &[(Method, &str, Action)] = &[
    (Method::GET, "/admin/v1/status", Action::ReadStatus),
    (Method::GET, "/admin/v1/upkeep/{task}", Action::ReadStatus),
    (Method::POST, "/admin/v1/upkeep/{task}", Action::ManageCluster),
    (Method::GET, "/admin/v1/cluster", Action::ReadStatus),
    (Method::GET, "/admin/v1/cluster/rebalance", Action::ReadStatus),
    (Method::POST, "/admin/v1/cluster/rebalance", Action::ManageCluster),
    (Method::POST, "/admin/v1/cluster/replicas/{copies}", Action::ManageCluster),
    (Method::GET, "/admin/v1/cluster/recover", Action::ManageCluster),
    (Method::POST, "/admin/v1/cluster/recover", Action::ManageCluster),
    (Method::POST, "/admin/v1/cluster/upgrade", Action::ManageCluster),
    (Method::POST, "/admin/v1/cluster/nodes/{node}/{what}", Action::ManageCluster),
    (Method::GET, "/admin/v1/audit", Action::ReadAudit),
    (Method::GET, "/admin/v1/requests/{request}", Action::ReadAudit),
    (Method::GET, "/admin/v1/audit/verify", Action::ManageTenants),
    (Method::GET, "/admin/v1/usage", Action::ReadUsage),
    (Method::GET, "/admin/v1/usage/history", Action::ReadUsage),
    (Method::GET, "/admin/v1/quotas/{kind}/{name}", Action::ReadUsage),
    (Method::PUT, "/admin/v1/quotas/{kind}/{name}", Action::ManageQuotas),
    (Method::DELETE, "/admin/v1/quotas/{kind}/{name}", Action::ManageQuotas),
    (Method::GET, "/admin/v1/tenants", Action::ManageUsers),
    (Method::POST, "/admin/v1/tenants", Action::ManageTenants),
    (Method::DELETE, "/admin/v1/tenants/{tenant}", Action::ManageTenants),
    (Method::GET, "/admin/v1/users", Action::ManageUsers),
    (Method::POST, "/admin/v1/users", Action::ManageUsers),
    (Method::DELETE, "/admin/v1/users/{user}", Action::ManageUsers),
    (Method::POST, "/admin/v1/users/{user}/{what}", Action::ManageUsers),
    (Method::GET, "/admin/v1/access-keys", Action::ManageUsers),
    (Method::POST, "/admin/v1/access-keys", Action::ManageUsers),
    (Method::DELETE, "/admin/v1/access-keys/{key}", Action::ManageUsers),
    (Method::POST, "/admin/v1/access-keys/{key}/rotate", Action::ManageUsers),
    (Method::POST, "/admin/v1/access-keys/{key}/edit", Action::ManageUsers),
    (Method::POST, "/admin/v1/access-keys/{key}/{what}", Action::ManageUsers),
    (Method::GET, "/admin/v1/explain", Action::ManageUsers),
    (Method::GET, "/admin/v1/policies", Action::ManagePolicies),
    (Method::GET, "/admin/v1/policies/{policy}", Action::ManagePolicies),
    (Method::PUT, "/admin/v1/policies/{policy}", Action::ManagePolicies),
    (Method::DELETE, "/admin/v1/policies/{policy}", Action::ManagePolicies),
    (Method::POST, "/admin/v1/policies/{policy}/{what}", Action::ManagePolicies),
];

/// Routes open to any authenticated caller.
#[deprecated(note = "use `http::routes::ROUTES`")]
pub const OF_ALL: &[&str] = &["/admin/v1/openapi.json"];

/// Routes that require the root key.
#[deprecated(note = "use `http::routes::ROUTES`")]
pub const OF_ROOT: &[&str] = &[
    "/admin/v1/backups",
    "/admin/v1/backups/{backup}",
    "/admin/v1/backups/{backup}/read",
    "/admin/v1/cluster/token",
    "/admin/v1/cluster/initial-nodes",
    "/admin/v1/cluster/gateway-tokens",
    "/admin/v1/cluster/gateway-tokens/{number}",
    "/admin/v1/buckets",
    "/admin/v1/buckets/{bucket}/compression",
    "/admin/v1/targets",
    "/admin/v1/targets/{target}",
    "/admin/v1/targets/{target}/test",
    "/admin/v1/sites",
    "/admin/v1/sites/{site}",
    "/admin/v1/sites/{site}/test",
    "/admin/v1/replication",
    "/admin/v1/replication/{bucket}/resync",
];
