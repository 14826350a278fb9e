//! Each route's summary, and its request and response types.

use axum::http::Method;
use minikv_service::ops::Explained;
use minikv_service::tenancy::audit::search::{Found, Search};
use minikv_service::tenancy::audit::verify::Verified;
use minikv_service::tenancy::identity::list::PolicyDocument;
use serde_json::{Map, Value};

use super::{Operation, operation};
use crate::http::backups::{self, BackupBegun};
use crate::http::explain::Question;
use crate::http::requests::RequestExplained;
use crate::http::{
    buckets, cluster, gateways, identity, maintenance, quotas, rebalance, recover, replication,
    sites, status, targets,
};

const GET: Method = Method::GET;
const POST: Method = Method::POST;
const PUT: Method = Method::PUT;
const DELETE: Method = Method::DELETE;

pub(super) fn all() -> Vec<Operation> {
    let all = [
        probes(),
        node(),
        of_backups(),
        of_cluster(),
        of_buckets(),
        of_targets(),
        of_replication(),
        of_identity(),
    ];
    all.into_iter().flatten().collect()
}

fn probes() -> Vec<Operation> {
    vec![
        operation("live", GET, "/livez", "Check that the process is alive"),
        operation(
            "ready",
            GET,
            "/readyz",
            "Check that the server can serve requests",
        )
        .or(&[503]),
        operation("healthLive", GET, "/health/live", "Same as /livez"),
        operation("healthReady", GET, "/health/ready", "Same as /readyz").or(&[503]),
        operation("metrics", GET, "/metrics", "Get Prometheus metrics")
            .text("text/plain")
            .or(&[403, 503]),
        operation(
            "openapi",
            GET,
            "/admin/v1/openapi.json",
            "Get this document",
        )
        .answers::<Value>(),
    ]
}

fn node() -> Vec<Operation> {
    use maintenance::{Task, Upkeep};
    vec![
        operation(
            "status",
            GET,
            "/admin/v1/status",
            "Get the status of this node",
        )
        .answers::<status::Status>(),
        operation(
            "upkeep",
            GET,
            "/admin/v1/upkeep/{task}",
            "Get the progress of a verification, repair or compaction on this node",
        )
        .place::<Task>("task")
        .answers::<Upkeep>()
        .or(&[404, 409]),
        operation(
            "beginUpkeep",
            POST,
            "/admin/v1/upkeep/{task}",
            "Start the task, unless it is already running",
        )
        .place::<Task>("task")
        .answers::<Upkeep>()
        .or(&[404, 409]),
        operation(
            "auditSearch",
            GET,
            "/admin/v1/audit",
            "Search the audit trail for changes and denied requests",
        )
        .query::<Search>()
        .answers::<Found>()
        .or(&[409]),
        operation(
            "auditVerify",
            GET,
            "/admin/v1/audit/verify",
            "Check the audit trail for missing records",
        )
        .answers::<Verified>()
        .or(&[409]),
        operation(
            "explainRequest",
            GET,
            "/admin/v1/requests/{request}",
            "Get the outcome of a recent request to this server, and the duration of each step",
        )
        .answers::<RequestExplained>()
        .or(&[404]),
    ]
}

fn of_backups() -> Vec<Operation> {
    let one = "/admin/v1/backups/{backup}";
    let of_one = |operation: Operation| Operation {
        done: &[204],
        ..operation.place::<u64>("backup").or(&[404, 409])
    };
    let read = "Read rows or data from a backup, using `Read` and `Answer` from backup.proto";
    vec![
        operation(
            "beginBackup",
            POST,
            backups::ROUTE,
            "Start a backup by pinning a snapshot of the whole store",
        )
        .answers::<BackupBegun>()
        .or(&[409]),
        Operation {
            takes_bytes: true,
            ..operation("readBackup", POST, backups::READ_ROUTE, read)
                .place::<u64>("backup")
                .text("application/octet-stream")
                .or(&[404, 409, 500])
        },
        of_one(operation(
            "keepBackup",
            PUT,
            one,
            "Keep the backup's snapshot for five more minutes",
        )),
        of_one(operation(
            "endBackup",
            DELETE,
            one,
            "Release the backup's snapshot",
        )),
    ]
}

fn of_cluster() -> Vec<Operation> {
    use cluster::{
        ClusterStatus, Copies, Forced, InitialQuestion, Introduced, Invitation, NodeChange,
        NodeChanged, Upgraded,
    };
    use gateways::{GatewayTokenList, Revoked};
    use rebalance::Rebalance;
    use recover::{Asked, Recovery};
    let tokens = "/admin/v1/cluster/gateway-tokens";
    vec![
        operation(
            "cluster",
            GET,
            "/admin/v1/cluster",
            "Get the status of nodes and groups",
        )
        .query::<cluster::StatusOptions>()
        .answers::<ClusterStatus>()
        .or(&[409]),
        operation(
            "rebalancePlan",
            GET,
            "/admin/v1/cluster/rebalance",
            "Get the moves that would balance the cluster",
        )
        .answers::<Rebalance>()
        .or(&[409]),
        operation(
            "rebalance",
            POST,
            "/admin/v1/cluster/rebalance",
            "Rebalance the cluster",
        )
        .answers::<Rebalance>()
        .or(&[409]),
        operation(
            "setReplicas",
            POST,
            "/admin/v1/cluster/replicas/{copies}",
            "Set the number of replicas",
        )
        .place::<usize>("copies")
        .answers::<Copies>()
        .or(&[404, 409]),
        operation(
            "recoveryPlan",
            GET,
            "/admin/v1/cluster/recover",
            "Show the effect of giving up lost nodes",
        )
        .query::<Asked>()
        .answers::<Recovery>()
        .or(&[404, 409]),
        operation(
            "recover",
            POST,
            "/admin/v1/cluster/recover",
            "Give up lost nodes permanently",
        )
        .query::<Asked>()
        .needs(&["incarnation"])
        .answers::<Recovery>()
        .or(&[404, 409]),
        operation(
            "joinToken",
            POST,
            "/admin/v1/cluster/token",
            "Create a join token for a node",
        )
        .answers::<Invitation>()
        .or(&[409]),
        operation("gatewayTokens", GET, tokens, "List gateway tokens")
            .answers::<GatewayTokenList>()
            .or(&[409]),
        operation("gatewayToken", POST, tokens, "Create a gateway token")
            .answers::<Invitation>()
            .or(&[409]),
        operation(
            "revokeGatewayToken",
            DELETE,
            "/admin/v1/cluster/gateway-tokens/{number}",
            "Revoke a token and reject the gateways that joined with it",
        )
        .place::<u32>("number")
        .answers::<Revoked>()
        .or(&[404, 409]),
        operation(
            "introduce",
            POST,
            "/admin/v1/cluster/initial-nodes",
            "Admit a new node that has the root credentials (used between servers)",
        )
        .body::<InitialQuestion>()
        .answers::<Introduced>()
        .or(&[409]),
        operation(
            "upgrade",
            POST,
            "/admin/v1/cluster/upgrade",
            "Upgrade the cluster version to enable new features",
        )
        .answers::<Upgraded>()
        .or(&[409]),
        operation(
            "changeNode",
            POST,
            "/admin/v1/cluster/nodes/{node}/{what}",
            "Drain, undrain or remove a node",
        )
        .place::<u64>("node")
        .place::<NodeChange>("what")
        .query::<Forced>()
        .answers::<NodeChanged>()
        .or(&[404, 409]),
    ]
}

fn of_buckets() -> Vec<Operation> {
    use buckets::{AllBuckets, Compression};
    use quotas::{AllUsage, HistoryOf, Kind, Quota, UsageHistory};
    let compression = "/admin/v1/buckets/{bucket}/compression";
    let quota = "/admin/v1/quotas/{kind}/{name}";
    vec![
        operation("buckets", GET, "/admin/v1/buckets", "List all buckets").answers::<AllBuckets>(),
        operation(
            "compression",
            GET,
            compression,
            "Get a bucket's compression setting",
        )
        .answers::<Compression>()
        .or(&[404]),
        operation(
            "setCompression",
            PUT,
            compression,
            "Set the compression of a bucket's new objects",
        )
        .query::<buckets::BucketChange>()
        .answers::<Compression>()
        .or(&[404]),
        operation(
            "usage",
            GET,
            "/admin/v1/usage",
            "Get the usage of tenants and buckets",
        )
        .answers::<AllUsage>(),
        operation(
            "usageHistory",
            GET,
            "/admin/v1/usage/history",
            "Get the usage history of recent weeks",
        )
        .query::<HistoryOf>()
        .answers::<UsageHistory>()
        .or(&[404]),
        operation(
            "quota",
            GET,
            quota,
            "Get the usage and quota of a tenant or bucket",
        )
        .place::<Kind>("kind")
        .answers::<Quota>()
        .or(&[404, 409]),
        operation("setQuota", PUT, quota, "Set a quota")
            .place::<Kind>("kind")
            .query::<quotas::QuotaChange>()
            .answers::<Quota>()
            .or(&[404, 409]),
        operation("unsetQuota", DELETE, quota, "Remove a quota")
            .place::<Kind>("kind")
            .answers::<Quota>()
            .or(&[404, 409]),
    ]
}

fn of_targets() -> Vec<Operation> {
    use targets::{DeleteTargetQuery, TargetDone, TargetRequest, Targets};
    let target = "/admin/v1/targets/{target}";
    vec![
        operation(
            "targets",
            GET,
            "/admin/v1/targets",
            "List event targets and their delivery progress",
        )
        .answers::<Targets>(),
        operation("putTarget", PUT, target, "Create or replace a target")
            .body::<TargetRequest>()
            .answers::<TargetDone>(),
        operation(
            "deleteTarget",
            DELETE,
            target,
            "Delete a target that no rule refers to",
        )
        .query::<DeleteTargetQuery>()
        .answers::<TargetDone>()
        .or(&[404, 409]),
        operation(
            "testTarget",
            POST,
            "/admin/v1/targets/{target}/test",
            "Send a test event to a target",
        )
        .answers::<TargetDone>()
        .or(&[404, 409]),
    ]
}

fn of_replication() -> Vec<Operation> {
    use replication::{Begun, Links};
    use sites::{SiteDone, SiteRequest, Sites};
    let site = "/admin/v1/sites/{site}";
    vec![
        operation(
            "sites",
            GET,
            "/admin/v1/sites",
            "List the sites that buckets can be replicated to",
        )
        .answers::<Sites>(),
        operation("putSite", PUT, site, "Create or replace a site")
            .body::<SiteRequest>()
            .answers::<SiteDone>(),
        operation(
            "deleteSite",
            DELETE,
            site,
            "Delete a site that no bucket is replicated to",
        )
        .query::<sites::DeleteSiteQuery>()
        .answers::<SiteDone>()
        .or(&[404, 409]),
        operation(
            "testSite",
            POST,
            "/admin/v1/sites/{site}/test",
            "Check that a site accepts the access key",
        )
        .answers::<SiteDone>()
        .or(&[404, 409]),
        operation(
            "replication",
            GET,
            "/admin/v1/replication",
            "List replication destinations, backlogs and failures",
        )
        .answers::<Links>(),
        operation(
            "resync",
            POST,
            "/admin/v1/replication/{bucket}/resync",
            "Copy everything that a bucket's destinations are missing, including existing objects",
        )
        .answers::<Begun>()
        .or(&[404, 409]),
    ]
}

fn of_identity() -> Vec<Operation> {
    use identity::{
        AccessKeys, Done, Give, KeyAnswer, KeyEdit, KeyRequest, OfTenant, OfUser, Policies,
        PolicyOptions, TenantRequest, Tenants, ToUser, Turn, UserRequest, Users,
    };
    let (tenants, users) = ("/admin/v1/tenants", "/admin/v1/users");
    let (keys, policy) = ("/admin/v1/access-keys", "/admin/v1/policies/{policy}");
    vec![
        operation(
            "tenants",
            GET,
            tenants,
            "List the tenants visible to the caller",
        )
        .answers::<Tenants>(),
        operation("createTenant", POST, tenants, "Create a tenant")
            .body::<TenantRequest>()
            .answers::<Done>()
            .or(&[409]),
        operation(
            "deleteTenant",
            DELETE,
            "/admin/v1/tenants/{tenant}",
            "Delete an empty tenant",
        )
        .answers::<Done>()
        .or(&[404, 409]),
        operation("users", GET, users, "List users, without their keys")
            .query::<OfTenant>()
            .answers::<Users>()
            .or(&[404]),
        operation("createUser", POST, users, "Create a user")
            .body::<UserRequest>()
            .answers::<Done>()
            .or(&[404, 409]),
        operation(
            "deleteUser",
            DELETE,
            "/admin/v1/users/{user}",
            "Delete a user and its keys. Its buckets are kept",
        )
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changeUser",
            POST,
            "/admin/v1/users/{user}/{what}",
            "Disable or enable a user and all of its keys",
        )
        .place::<Turn>("what")
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation("accessKeys", GET, keys, "List access keys, without secrets")
            .query::<OfUser>()
            .answers::<AccessKeys>()
            .or(&[404]),
        operation("createAccessKey", POST, keys, "Create an access key")
            .body::<KeyRequest>()
            .answers::<KeyAnswer>()
            .or(&[404, 409]),
        operation(
            "deleteAccessKey",
            DELETE,
            "/admin/v1/access-keys/{key}",
            "Delete an access key",
        )
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "rotateAccessKey",
            POST,
            "/admin/v1/access-keys/{key}/rotate",
            "Rotate a key's secret. The old secret stops working immediately",
        )
        .answers::<KeyAnswer>()
        .or(&[404, 409]),
        operation(
            "editAccessKey",
            POST,
            "/admin/v1/access-keys/{key}/edit",
            "Change a key's secret, expiration or restricting policy",
        )
        .body::<KeyEdit>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changeAccessKey",
            POST,
            "/admin/v1/access-keys/{key}/{what}",
            "Disable or enable an access key",
        )
        .place::<Turn>("what")
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "explain",
            GET,
            "/admin/v1/explain",
            "Show whether a request would be allowed, why, and what would allow it",
        )
        .query::<Question>()
        .answers::<Explained>()
        .or(&[404, 409]),
        operation("policies", GET, "/admin/v1/policies", "List policies")
            .query::<OfTenant>()
            .answers::<Policies>()
            .or(&[404]),
        operation("policy", GET, policy, "Get a policy")
            .query::<OfTenant>()
            .answers::<PolicyDocument>()
            .or(&[404]),
        operation("putPolicy", PUT, policy, "Create or replace a policy")
            .query::<PolicyOptions>()
            .body::<Map<String, Value>>()
            .answers::<Done>()
            .or(&[404, 409]),
        operation(
            "deletePolicy",
            DELETE,
            policy,
            "Delete a policy that is not attached to any user",
        )
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changePolicy",
            POST,
            "/admin/v1/policies/{policy}/{what}",
            "Attach a policy to a user, or detach it",
        )
        .place::<Give>("what")
        .query::<ToUser>()
        .answers::<Done>()
        .or(&[404, 409]),
    ]
}
