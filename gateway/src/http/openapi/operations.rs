//! What each route is for, and the types that it reads and writes.

use axum::http::Method;
use serde_json::{Map, Value};

use super::{Operation, operation};
use crate::http::backups::{self, BackupBegun};
use crate::http::explain::Question;
use crate::http::requests::RequestExplained;
use crate::http::{
    admin, buckets, cluster, gateways, identity, quotas, rebalance, recover, replication, sites,
    targets, upkeep,
};
use crate::ops::Explained;
use crate::tenancy::audit::search::{Found, Search};
use crate::tenancy::audit::verify::Verified;
use crate::tenancy::identity::list::PolicyDocument;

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
        operation("live", GET, "/livez", "Whether the process is alive"),
        operation("ready", GET, "/readyz", "Whether it can serve requests").or(&[503]),
        operation("healthLive", GET, "/health/live", "As /livez"),
        operation("healthReady", GET, "/health/ready", "As /readyz").or(&[503]),
        operation("metrics", GET, "/metrics", "Metrics for Prometheus")
            .text("text/plain")
            .or(&[403, 503]),
        operation("openapi", GET, "/admin/v1/openapi.json", "This document").answers::<Value>(),
    ]
}

fn node() -> Vec<Operation> {
    use upkeep::{Task, Upkeep};
    vec![
        operation("status", GET, "/admin/v1/status", "The state of this node")
            .answers::<admin::Status>(),
        operation(
            "upkeep",
            GET,
            "/admin/v1/upkeep/{task}",
            "How far a check, repair or compaction of this node is",
        )
        .place::<Task>("task")
        .answers::<Upkeep>()
        .or(&[404, 409]),
        operation(
            "beginUpkeep",
            POST,
            "/admin/v1/upkeep/{task}",
            "Begin it, unless it is under way",
        )
        .place::<Task>("task")
        .answers::<Upkeep>()
        .or(&[404, 409]),
        operation(
            "auditSearch",
            GET,
            "/admin/v1/audit",
            "Who changed what, and who was refused",
        )
        .query::<Search>()
        .answers::<Found>()
        .or(&[409]),
        operation(
            "auditVerify",
            GET,
            "/admin/v1/audit/verify",
            "Whether records of the audit trail are missing",
        )
        .answers::<Verified>()
        .or(&[409]),
        operation(
            "explainRequest",
            GET,
            "/admin/v1/requests/{request}",
            "What became of one of the last requests to this server, and how long each of its steps took",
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
    let read = "Rows or bytes of it: `Read` and `Answer` of backup.proto";
    vec![
        operation(
            "beginBackup",
            POST,
            backups::ROUTE,
            "Hold the whole store as it is now",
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
            "Hold it for five more minutes",
        )),
        of_one(operation("endBackup", DELETE, one, "Let go of it")),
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
        operation("cluster", GET, "/admin/v1/cluster", "Nodes and groups")
            .query::<cluster::StatusOptions>()
            .answers::<ClusterStatus>()
            .or(&[409]),
        operation(
            "rebalancePlan",
            GET,
            "/admin/v1/cluster/rebalance",
            "What is uneven, and how it could be evened out",
        )
        .answers::<Rebalance>()
        .or(&[409]),
        operation("rebalance", POST, "/admin/v1/cluster/rebalance", "Do it")
            .answers::<Rebalance>()
            .or(&[409]),
        operation(
            "setReplicas",
            POST,
            "/admin/v1/cluster/replicas/{copies}",
            "Keep so many copies of everything",
        )
        .place::<usize>("copies")
        .answers::<Copies>()
        .or(&[404, 409]),
        operation(
            "recoveryPlan",
            GET,
            "/admin/v1/cluster/recover",
            "What it means to give nodes up",
        )
        .query::<Asked>()
        .answers::<Recovery>()
        .or(&[404, 409]),
        operation("recover", POST, "/admin/v1/cluster/recover", "Give them up")
            .query::<Asked>()
            .needs(&["incarnation"])
            .answers::<Recovery>()
            .or(&[404, 409]),
        operation(
            "joinToken",
            POST,
            "/admin/v1/cluster/token",
            "A token with which a node joins",
        )
        .answers::<Invitation>()
        .or(&[409]),
        operation("gatewayTokens", GET, tokens, "Tokens of gateways")
            .answers::<GatewayTokenList>()
            .or(&[409]),
        operation("gatewayToken", POST, tokens, "A token for a gateway")
            .answers::<Invitation>()
            .or(&[409]),
        operation(
            "revokeGatewayToken",
            DELETE,
            "/admin/v1/cluster/gateway-tokens/{number}",
            "Refuse the gateways that joined with it",
        )
        .place::<u32>("number")
        .answers::<Revoked>()
        .or(&[404, 409]),
        operation(
            "introduce",
            POST,
            "/admin/v1/cluster/initial-nodes",
            "Let a new node in that knows the root credentials (servers ask each other)",
        )
        .body::<InitialQuestion>()
        .answers::<Introduced>()
        .or(&[409]),
        operation(
            "upgrade",
            POST,
            "/admin/v1/cluster/upgrade",
            "Use what only the new version has",
        )
        .answers::<Upgraded>()
        .or(&[409]),
        operation(
            "changeNode",
            POST,
            "/admin/v1/cluster/nodes/{node}/{what}",
            "Drain a node, take that back, or remove it",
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
        operation("buckets", GET, "/admin/v1/buckets", "All buckets").answers::<AllBuckets>(),
        operation(
            "compression",
            GET,
            compression,
            "How a bucket is compressed",
        )
        .answers::<Compression>()
        .or(&[404]),
        operation(
            "setCompression",
            PUT,
            compression,
            "Compress what is written from now on",
        )
        .query::<buckets::Change>()
        .answers::<Compression>()
        .or(&[404]),
        operation(
            "usage",
            GET,
            "/admin/v1/usage",
            "What tenants and buckets store",
        )
        .answers::<AllUsage>(),
        operation(
            "usageHistory",
            GET,
            "/admin/v1/usage/history",
            "What was stored over the last weeks",
        )
        .query::<HistoryOf>()
        .answers::<UsageHistory>()
        .or(&[404]),
        operation("quota", GET, quota, "Usage and limit of a tenant or bucket")
            .place::<Kind>("kind")
            .answers::<Quota>()
            .or(&[404, 409]),
        operation("setQuota", PUT, quota, "Limit it")
            .place::<Kind>("kind")
            .query::<quotas::Change>()
            .answers::<Quota>()
            .or(&[404, 409]),
        operation("unsetQuota", DELETE, quota, "Remove the limit")
            .place::<Kind>("kind")
            .answers::<Quota>()
            .or(&[404, 409]),
    ]
}

fn of_targets() -> Vec<Operation> {
    use targets::{Deleting, TargetDone, TargetRequest, Targets};
    let target = "/admin/v1/targets/{target}";
    vec![
        operation(
            "targets",
            GET,
            "/admin/v1/targets",
            "Where events are sent to, and how far they are",
        )
        .answers::<Targets>(),
        operation("putTarget", PUT, target, "Define a target, or replace it")
            .body::<TargetRequest>()
            .answers::<TargetDone>(),
        operation(
            "deleteTarget",
            DELETE,
            target,
            "Delete a target that no rule names",
        )
        .query::<Deleting>()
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
            "Stores elsewhere to which buckets may be replicated",
        )
        .answers::<Sites>(),
        operation("putSite", PUT, site, "Define a site, or replace it")
            .body::<SiteRequest>()
            .answers::<SiteDone>(),
        operation(
            "deleteSite",
            DELETE,
            site,
            "Delete a site to which nothing is replicated",
        )
        .query::<sites::Deleting>()
        .answers::<SiteDone>()
        .or(&[404, 409]),
        operation(
            "testSite",
            POST,
            "/admin/v1/sites/{site}/test",
            "Ask a site whether it takes the access key",
        )
        .answers::<SiteDone>()
        .or(&[404, 409]),
        operation(
            "replication",
            GET,
            "/admin/v1/replication",
            "What is replicated where, what waits and what failed",
        )
        .answers::<Links>(),
        operation(
            "resync",
            POST,
            "/admin/v1/replication/{bucket}/resync",
            "Copy what the destinations of a bucket lack, existing objects too",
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
        operation("tenants", GET, tenants, "Tenants that the caller sees").answers::<Tenants>(),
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
        operation("users", GET, users, "Users, without their keys")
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
            "Delete a user and its keys. Its buckets stay",
        )
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changeUser",
            POST,
            "/admin/v1/users/{user}/{what}",
            "Refuse all keys of a user, or accept them again",
        )
        .place::<Turn>("what")
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation("accessKeys", GET, keys, "Access keys, without secrets")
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
            "Give a key another secret. The old one is refused at once",
        )
        .answers::<KeyAnswer>()
        .or(&[404, 409]),
        operation(
            "editAccessKey",
            POST,
            "/admin/v1/access-keys/{key}/edit",
            "Give a key a secret of your choice, another end, or another policy that narrows it",
        )
        .body::<KeyEdit>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changeAccessKey",
            POST,
            "/admin/v1/access-keys/{key}/{what}",
            "Refuse a key, or accept it again",
        )
        .place::<Turn>("what")
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "explain",
            GET,
            "/admin/v1/explain",
            "Whether somebody may do something, why, and what would allow it",
        )
        .query::<Question>()
        .answers::<Explained>()
        .or(&[404, 409]),
        operation("policies", GET, "/admin/v1/policies", "Names of policies")
            .query::<OfTenant>()
            .answers::<Policies>()
            .or(&[404]),
        operation("policy", GET, policy, "The text of a policy")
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
            "Delete a policy that no user has",
        )
        .query::<OfTenant>()
        .answers::<Done>()
        .or(&[404, 409]),
        operation(
            "changePolicy",
            POST,
            "/admin/v1/policies/{policy}/{what}",
            "Give a policy to a user, or take it away",
        )
        .place::<Give>("what")
        .query::<ToUser>()
        .answers::<Done>()
        .or(&[404, 409]),
    ]
}
