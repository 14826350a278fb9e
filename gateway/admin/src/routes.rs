//! The routes of the HTTP port. The router, the permission check, the gateway check and the OpenAPI
//! document all read this table.
//!
//! Always true: no module that this table names imports it.
//!
//! Elsewhere: the routes that the document omits (`console`, `demo`, `kv::default_bucket`), and
//! audit records, which are named after the request's method and path (`audit_record`).

use std::sync::LazyLock;

use axum::http::Method;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter};
use minikv_declared::apply::ApplyOptions;
use minikv_declared::{DeclaredSchedule, DeclaredState};
use minikv_model::auth::action::Action::{
    ManageCluster, ManagePolicies, ManageQuotas, ManageTenants, ManageUsers, ReadAudit, ReadStatus,
    ReadUsage,
};
use minikv_service::ops::bucket_snapshots::{ListedSnapshot, SnapshotList};
use minikv_service::ops::point_in_time::{PastFolder, RewindStep};
use minikv_service::ops::purge_tenant::{PurgePlan, PurgeRequest, PurgeStep};
use minikv_service::ops::replication::ReplicationChange;
use minikv_service::ops::{Explained, LimitChange};
use minikv_service::tenancy::audit::search::{AuditRecords, Search};
use minikv_service::tenancy::audit::verify::Verified;
use minikv_service::tenancy::identity::bucket_grants::BucketGrant;
use minikv_service::tenancy::identity::list::PolicyDocument;
use minikv_service::tenancy::metering::MeteringReport;
use serde_json::{Map, Value};

use super::actions::Permission::{
    self, AccessKeys, AnyKey, Bucket, Invite, Metrics, Policy, Public, Root,
};
use super::into_route::IntoRoute;
use super::openapi::headers::{OF_DOCUMENTS, OF_READS, OF_VALUES, OF_WRITES};
use super::openapi::{Operation, operation};
use super::paths::{
    BUCKET_ACCESS, DRIVES, GROUPS, KEYS, OPENAPI, POLICIES, SESSIONS, TENANTS, USERS,
};
use super::{
    HttpState, answer, audit, backup_history, backup_record, backups, bucket_grants,
    bucket_snapshots, buckets, clock, cluster, declared, drives, explain, gateways, groups, health,
    identity, kv, lists, maintenance, metering, metrics, openapi, point_in_time, providers, quotas,
    rate_limits, rebalance, recover, replication, requests, sites, standby_record, standbys,
    status, summary, targets, tenants, traffic, whoami,
};

/// The processes that serve a route.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServedBy {
    /// Nodes and gateways.
    All,
    /// Gateways reject the request.
    Nodes,
}

/// One method of one path.
pub struct Route {
    pub method: Method,
    /// The pattern, in axum's syntax.
    pub path: &'static str,
    pub permission: Permission,
    pub served_by: ServedBy,
    pub(super) handler: fn() -> MethodRouter<HttpState>,
    pub(super) operation: Operation,
}

macro_rules! routes {
    ($($method:ident $path:expr => $handler:expr, $permission:expr, $served_by:ident, $operation:expr;)*) => {
        &[$(Route {
            method: Method::$method,
            path: $path,
            permission: $permission,
            served_by: ServedBy::$served_by,
            handler: || $handler.route(MethodFilter::$method),
            operation: $operation,
        }),*]
    };
}

const BYTES: &str = "application/octet-stream";

/// Each row is `METHOD path => handler, permission, served by, OpenAPI entry;`.
pub static ROUTES: &[Route] = routes! {
    GET "/livez" => health::liveness, Public, All,
        operation("live", "Check that the process is alive");
    GET "/readyz" => health::ready, Public, All,
        operation("ready", "Check that the server can serve requests").or(&[503]);
    GET "/health/live" => health::liveness, Public, All,
        operation("healthLive", "Same as /livez");
    GET "/health/ready" => health::ready, Public, All,
        operation("healthReady", "Same as /readyz").or(&[503]);
    GET "/metrics" => metrics::serve, Metrics, All,
        operation("metrics", "Get Prometheus metrics").text("text/plain").or(&[403, 503]);

    POST "/kv/v1/_get" => kv::handlers::GET_MANY, Bucket, All,
        operation("getKeys", "Get the current values of multiple keys")
            .body::<kv::Keys>().answers::<kv::GetManyResponse>().or(&[404, 413, 500]);
    POST "/kv/v1/_txn" => kv::handlers::TRANSACT, Bucket, All,
        operation("transactKeys", "Write multiple keys atomically if all checks pass")
            .body::<kv::transact::Transaction>().answers::<kv::transact::Results>()
            .headers(OF_DOCUMENTS).or(&[404, 412, 413, 422, 501, 507]);
    POST "/kv/v1/_batch" => kv::handlers::BATCH, Bucket, All,
        operation("writeKeys", "Write multiple keys independently")
            .body::<kv::transact::Batch>().answers::<kv::transact::Results>()
            .headers(OF_DOCUMENTS).or(&[413, 422, 501]);
    GET "/kv/v1/{bucket}" => kv::handlers::RANGE, Bucket, All,
        operation("rangeKeys",
            "List the keys of a bucket in sorted order, or stream changes with `watch`")
            .query::<kv::Ranged>().answers::<kv::Items>().or_lines::<kv::watch::ValueLine>()
            .or(&[404, 410, 500]);
    GET "/kv/v1/{bucket}/{*key}" => kv::handlers::GET, Bucket, All,
        operation("getKey", "Get the value of a key, with its revision as the ETag")
            .text(BYTES).headers(OF_READS).returns(OF_VALUES).done(&[200, 206, 304])
            .or(&[404, 412, 416, 500]);
    PUT "/kv/v1/{bucket}/{*key}" => kv::handlers::PUT, Bucket, All,
        operation("putKey", "Write a key")
            .query::<kv::TtlParameters>().answers::<kv::Written>().headers(OF_WRITES).takes_bytes()
            .or(&[404, 412, 413, 422, 501, 507]);
    PATCH "/kv/v1/{bucket}/{*key}" => kv::handlers::RENEW, Bucket, All,
        operation("renewKey", "Reset the time to live of a key without changing its revision")
            .query::<kv::TtlParameters>().needs(&["ttl"]).answers::<kv::Written>().headers(OF_WRITES)
            .or(&[404, 412, 422, 501]);
    DELETE "/kv/v1/{bucket}/{*key}" => kv::handlers::DELETE, Bucket, All,
        operation("deleteKey", "Delete a key").headers(OF_WRITES).done(&[204]).or(&[404, 412, 422, 501]);

    GET OPENAPI => serve_openapi, AnyKey, All,
        operation("openapi", "Get this document").answers::<Value>().accepts_basic();

    GET "/admin/v1/status" => status::status, Policy(ReadStatus), All,
        operation("status", "Get the status of this node").answers::<status::Status>();
    GET "/admin/v1/summary" => summary::get, Policy(ReadStatus), All,
        operation("summary", "Get the store's health, usable space, failure tolerance and last backup")
            .query::<summary::SummaryQuery>().answers::<summary::StoreSummary>();
    GET "/admin/v1/traffic" => traffic::recent, Policy(ReadStatus), All,
        operation("traffic", "Get the rate, errors and latency of this server's recent S3 requests")
            .answers::<traffic::RecentTraffic>();
    GET "/admin/v1/whoami" => whoami::show, AnyKey, All,
        operation("whoami", "Get the caller's user, tenant and policies")
            .answers::<whoami::OwnIdentity>();

    GET "/admin/v1/upkeep/{task}" => maintenance::report, Policy(ReadStatus), Nodes,
        operation("upkeep", "Get the progress of a verification, repair or compaction on this node")
            .path_parameter::<maintenance::Task>("task").answers::<maintenance::Upkeep>().or(&[404, 409]);
    POST "/admin/v1/upkeep/{task}" => maintenance::begin, Policy(ManageCluster), Nodes,
        operation("beginUpkeep", "Start the task, unless it is already running")
            .path_parameter::<maintenance::Task>("task").answers::<maintenance::Upkeep>().or(&[404, 409]);

    GET backup_history::ROUTE => backup_history::show, Policy(ReadStatus), All,
        operation("backupHistory", "Get the last backup and verification of each destination")
            .answers::<backup_record::BackupStatus>();
    POST backup_history::ROUTE => backup_history::report, Root, Nodes,
        operation("reportBackup", "Record a backup, verification or schedule")
            .body::<backup_record::BackupReport>().answers::<backup_record::BackupStatus>()
            .or(&[409]);

    // A backup contains every object and every secret.
    POST backups::ROUTE => backup_history::begin_backup, Root, Nodes,
        operation("beginBackup", "Start a backup by pinning a snapshot of the whole store")
            .answers::<backups::BackupBegun>().or(&[409]);
    PUT "/admin/v1/backups/{backup}" => backups::keep, Root, Nodes,
        operation("keepBackup", "Keep the backup's snapshot for five more minutes")
            .path_parameter::<u64>("backup").done(&[204]).or(&[404, 409]);
    DELETE "/admin/v1/backups/{backup}" => backups::end, Root, Nodes,
        operation("endBackup", "Release the backup's snapshot")
            .path_parameter::<u64>("backup").done(&[204]).or(&[404, 409]);
    POST backups::READ_ROUTE => backups::read, Root, Nodes,
        operation("readBackup",
            "Read rows or data from a backup, using `Read` and `Answer` from backup.proto")
            .path_parameter::<u64>("backup").text(BYTES).takes_bytes().or(&[404, 409, 500]);
    POST backups::COMPARE_ROUTE => backups::compare, Root, Nodes,
        operation("compareBackup",
            "Read the rows that a standby lacks, using `Compare` and `Difference` from standby.proto")
            .text(BYTES).takes_bytes().or(&[400, 409, 500]);

    GET standbys::ROUTE => standbys::list, Policy(ReadStatus), All,
        operation("standbys", "Get the lag of each standby").answers::<standby_record::StandbyList>();
    POST standbys::ROUTE => standbys::report, Root, Nodes,
        operation("reportStandby", "Record a standby's lag, and check or advance its counter")
            .body::<standby_record::StandbyReport>().answers::<standby_record::StandbyCounter>()
            .or(&[409]);
    DELETE "/admin/v1/standbys/{standby}" => standbys::forget, Root, Nodes,
        operation("forgetStandby", "Stop monitoring a standby until it reports again")
            .path_parameter::<String>("standby").done(&[204]).or(&[404, 409]);

    GET "/admin/v1/cluster" => cluster::status, Policy(ReadStatus), All,
        operation("cluster", "Get the status of nodes and groups")
            .query::<cluster::StatusOptions>().answers::<cluster::ClusterStatus>().or(&[409]);
    GET "/admin/v1/cluster/rebalance" => rebalance::plan, Policy(ReadStatus), Nodes,
        operation("rebalancePlan", "Get the moves that would balance the cluster")
            .answers::<rebalance::Rebalance>().or(&[409]);
    POST "/admin/v1/cluster/rebalance" => rebalance::run, Policy(ManageCluster), Nodes,
        operation("rebalance", "Rebalance the cluster")
            .answers::<rebalance::Rebalance>().or(&[409]);
    POST "/admin/v1/cluster/replicas/{copies}" => cluster::replicas, Policy(ManageCluster), Nodes,
        operation("setReplicas", "Set the number of replicas")
            .path_parameter::<usize>("copies").answers::<cluster::Copies>().or(&[404, 409]);
    GET recover::PATH => recover::plan, Policy(ManageCluster), Nodes,
        operation("recoveryPlan", "Show the effect of giving up lost nodes")
            .query::<recover::RecoveryQuery>().answers::<recover::Recovery>().or(&[404, 409]);
    POST recover::PATH => recover::run, Policy(ManageCluster), Nodes,
        operation("recover", "Give up lost nodes permanently")
            .query::<recover::RecoveryQuery>().needs(&["incarnation"]).answers::<recover::Recovery>()
            .or(&[404, 409]);
    // A join token lets its holder add a machine that can read everything.
    POST "/admin/v1/cluster/token" => cluster::token, Invite, Nodes,
        operation("joinToken", "Create a join token for a node")
            .answers::<cluster::Invitation>().or(&[409]);
    POST cluster::INITIAL_NODES => cluster::introduce, Invite, Nodes,
        operation("introduce",
            "Admit a new node that has the root credentials (used between servers)")
            .body::<cluster::InitialQuestion>().answers::<cluster::Introduced>().or(&[409]);
    GET "/admin/v1/cluster/gateway-tokens" => gateways::tokens, Root, Nodes,
        operation("gatewayTokens", "List gateway tokens")
            .answers::<gateways::GatewayTokenList>().or(&[409]);
    POST "/admin/v1/cluster/gateway-tokens" => gateways::invite, Invite, Nodes,
        operation("gatewayToken", "Create a gateway token")
            .answers::<cluster::Invitation>().or(&[409]);
    DELETE "/admin/v1/cluster/gateway-tokens/{number}" => gateways::revoke, Root, Nodes,
        operation("revokeGatewayToken",
            "Revoke a token and reject the gateways that joined with it")
            .path_parameter::<u32>("number").answers::<gateways::Revoked>().or(&[404, 409]);
    POST "/admin/v1/cluster/upgrade" => cluster::upgrade, Policy(ManageCluster), Nodes,
        operation("upgrade", "Upgrade the cluster version to enable new features")
            .answers::<cluster::Upgraded>().or(&[409]);
    POST "/admin/v1/cluster/nodes/{node}/{what}" => cluster::change_named, Policy(ManageCluster), Nodes,
        operation("changeNode", "Drain, undrain or remove a node, or begin or end its maintenance")
            .path_parameter::<super::node_name::NodeName>("node")
            .path_parameter::<cluster::NodeChange>("what").query::<cluster::Forced>()
            .answers::<cluster::NodeChanged>().or(&[404, 409]);

    GET "/admin/v1/clock" => clock::status, Policy(ReadStatus), All,
        operation("clock", "Get the server's time, and whether it is trusted")
            .answers::<clock::ClockStatus>();
    // Confirming a wrong time releases COMPLIANCE retentions.
    POST "/admin/v1/clock/confirm" => clock::confirm, Root, Nodes,
        operation("confirmClock", "Confirm that the server's clock is right")
            .query::<clock::ConfirmClockQuery>().answers::<clock::ClockStatus>().or(&[409]);

    GET DRIVES => drives::list, Policy(ReadStatus), All,
        operation("drives", "List the drives of all nodes").answers::<drives::DriveListResponse>();
    // Adding a drive makes a node write to a directory that the caller chooses.
    POST DRIVES => drives::add, Root, Nodes,
        operation("addDrive", "Add a directory as a drive")
            .query::<drives::AddDriveQuery>().answers::<drives::DriveChanged>().or(&[404, 409]);
    POST "/admin/v1/drives/{drive}/drain" => drives::drain, Root, Nodes,
        operation("drainDrive", "Start moving all fragments off a drive")
            .path_parameter::<u64>("drive").answers::<drives::DriveChanged>().or(&[404, 409]);
    POST "/admin/v1/drives/{drive}/remove" => drives::remove, Root, Nodes,
        operation("removeDrive", "Stop using a drive, and rebuild the fragments that it holds")
            .path_parameter::<u64>("drive").query::<drives::RemoveDriveQuery>()
            .answers::<drives::DriveChanged>().or(&[404, 409]);
    POST "/admin/v1/drives/{drive}/replace" => drives::replace, Root, Nodes,
        operation("replaceDrive", "Add a drive in place of another, and start the rebuild")
            .path_parameter::<u64>("drive").query::<drives::ReplaceDriveQuery>()
            .answers::<drives::DriveChanged>().or(&[404, 409]);
    POST "/admin/v1/drives/flush" => drives::flush, Root, Nodes,
        operation("flushDrives", "Start or continue packing all loose data")
            .query::<drives::FlushQuery>().answers::<drives::FlushState>().or(&[409]);
    POST "/admin/v1/drives/purge" => drives::purge, Root, Nodes,
        operation("purgeDrives", "Delete the fragment files that were kept after a recovery or rollback")
            .answers::<drives::Purged>().or(&[409]);
    POST "/admin/v1/drives/snapshots" => drives::set_snapshots, Root, Nodes,
        operation("setSnapshots", "Configure the snapshots of a single node's data directory")
            .query::<drives::SnapshotsQuery>().answers::<drives::SnapshotsChanged>().or(&[409]);
    GET "/admin/v1/erasure" => drives::erasure, Policy(ReadStatus), All,
        operation("erasure", "Get the erasure coding scheme, the failure tolerance and all drives")
            .answers::<drives::ErasureResponse>();
    GET "/admin/v1/erasure/impact" => drives::impact::get, Policy(ReadStatus), All,
        operation("changeImpact", "Check whether a change would make existing objects less safe")
            .query::<drives::impact::ImpactQuery>().answers::<drives::impact::ChangeImpact>();
    POST "/admin/v1/erasure/scheme/{scheme}" => drives::set_scheme, Root, Nodes,
        operation("setScheme", "Set the scheme to `auto` or K+M, and convert existing packs")
            .answers::<drives::SchemeChanged>().or(&[404, 409]);

    GET "/admin/v1/audit" => audit::search, Policy(ReadAudit), All,
        operation("auditSearch", "Search the audit trail for changes and denied requests")
            .query::<Search>().answers::<AuditRecords>().or(&[409]);
    // The result covers the records of all tenants.
    GET "/admin/v1/audit/verify" => audit::verify, Policy(ManageTenants), All,
        operation("auditVerify", "Check the audit trail for missing records")
            .answers::<Verified>().paged().or(&[409]);

    GET "/admin/v1/requests/{request}" => requests::explain, Policy(ReadAudit), All,
        operation("explainRequest",
            "Get the outcome of a recent request to this server, and the duration of each step")
            .path_parameter_with("request", requests::id_schema)
            .answers::<requests::RequestExplained>().or(&[404]);

    // These span all tenants.
    GET "/admin/v1/buckets" => lists::buckets, Root, All,
        operation("buckets", "List all buckets").answers::<buckets::AllBuckets>().paged();
    DELETE "/admin/v1/buckets/{bucket}" => buckets::delete, Root, All,
        operation("forceDeleteBucket", "Delete a bucket's objects for about five seconds, and the bucket once it is empty")
            .query::<buckets::BucketDeletionStart>().answers::<buckets::BucketDeletion>().or(&[404, 409]);
    GET "/admin/v1/buckets/{bucket}/compression" => buckets::compression, Root, All,
        operation("compression", "Get a bucket's compression setting")
            .answers::<buckets::Compression>().or(&[404]);
    PUT "/admin/v1/buckets/{bucket}/compression" => buckets::set_compression, Root, All,
        operation("setCompression", "Set the compression of a bucket's new objects")
            .query::<buckets::BucketChange>().answers::<buckets::Compression>().or(&[404]);

    PUT BUCKET_ACCESS => bucket_grants::grant, Policy(ManagePolicies), Nodes,
        operation("grantBucket", "Give a user or group read-only or read-write access to a bucket")
            .query::<bucket_grants::GrantQuery>().answers::<BucketGrant>().or(&[404, 409]);
    DELETE BUCKET_ACCESS => bucket_grants::revoke, Policy(ManagePolicies), Nodes,
        operation("revokeBucket", "Revoke a user's or group's grant for a bucket")
            .query::<bucket_grants::GranteeQuery>().answers::<BucketGrant>().or(&[404, 409]);

    // The operations check the caller's S3 permissions.
    PUT "/admin/v1/buckets/{bucket}/replication" => replication::add, AnyKey, All,
        operation("addReplication", "Replicate a bucket to a site, and keep its other rules")
            .query::<replication::RuleQuery>().answers::<ReplicationChange>().or(&[404, 409]);
    DELETE "/admin/v1/buckets/{bucket}/replication" => replication::remove, AnyKey, All,
        operation("removeReplication", "Remove a bucket's replication rules for one destination")
            .query::<replication::RuleQuery>().answers::<ReplicationChange>().or(&[404, 409]);
    GET "/admin/v1/buckets/{bucket}/snapshot" => point_in_time::browse, AnyKey, All,
        operation("bucketSnapshot", "List a folder as it was at an earlier time")
            .query::<point_in_time::BrowseQuery>().answers::<PastFolder>().or(&[404, 409]);
    POST "/admin/v1/buckets/{bucket}/rewind" => point_in_time::rewind, AnyKey, All,
        operation("rewindBucket", "Restore up to 1,000 keys to their state at an earlier time")
            .query::<point_in_time::RewindQuery>().answers::<RewindStep>().or(&[404, 409]);

    // These check S3 permissions too. The POST comes first, because `AnyKey` covers every method.
    POST "/admin/v1/buckets/{bucket}/snapshots" => bucket_snapshots::create, Policy(ManagePolicies), All,
        operation("takeSnapshot", "Create a snapshot of a bucket, named after the time")
            .answers::<ListedSnapshot>().or(&[404, 409]);
    GET "/admin/v1/buckets/{bucket}/snapshots" => bucket_snapshots::list, AnyKey, All,
        operation("listSnapshots", "Get a bucket's snapshots and their schedule")
            .query::<bucket_snapshots::SnapshotListQuery>().answers::<SnapshotList>().or(&[404, 409]);
    PUT "/admin/v1/buckets/{bucket}/snapshots/{snapshot}" => bucket_snapshots::create, Policy(ManagePolicies), All,
        operation("createSnapshot", "Create a snapshot of a bucket")
            .answers::<ListedSnapshot>().or(&[404, 409]);
    DELETE "/admin/v1/buckets/{bucket}/snapshots/{snapshot}" => bucket_snapshots::delete, Policy(ManagePolicies), All,
        operation("deleteSnapshot", "Delete a snapshot, which ends the protection of its versions")
            .done(&[204]).or(&[404, 409]);
    GET "/admin/v1/buckets/{bucket}/snapshots/{snapshot}/objects" => point_in_time::browse_snapshot, AnyKey, All,
        operation("browseSnapshot", "List a folder of a snapshot")
            .query::<point_in_time::SnapshotBrowseQuery>().answers::<PastFolder>().or(&[404, 409]);
    POST "/admin/v1/buckets/{bucket}/snapshots/{snapshot}/rewind" => point_in_time::rewind_to_snapshot, AnyKey, All,
        operation("rewindToSnapshot", "Restore up to 1,000 keys to their state in a snapshot")
            .query::<point_in_time::SnapshotRewindQuery>().answers::<RewindStep>().or(&[404, 409]);
    PUT "/admin/v1/buckets/{bucket}/snapshot-schedule" => bucket_snapshots::schedule, Policy(ManagePolicies), All,
        operation("scheduleSnapshots", "Take snapshots of a bucket regularly, and delete the oldest")
            .query::<DeclaredSchedule>().needs(&["every", "keep"]).answers::<DeclaredSchedule>().or(&[404, 409]);
    DELETE "/admin/v1/buckets/{bucket}/snapshot-schedule" => bucket_snapshots::unschedule, Policy(ManagePolicies), All,
        operation("unscheduleSnapshots", "Remove a bucket's schedule, and keep its snapshots")
            .answers::<DeclaredSchedule>().or(&[404, 409]);

    // Defining a target or a site makes the server connect to an address.
    GET "/admin/v1/targets" => targets::list, Root, All,
        operation("targets", "List event targets and their delivery progress")
            .answers::<targets::TargetList>();
    PUT "/admin/v1/targets/{target}" => targets::put, Root, Nodes,
        operation("putTarget", "Create or replace a target")
            .body::<targets::PutTarget>().answers::<targets::TargetDone>();
    DELETE "/admin/v1/targets/{target}" => targets::delete, Root, Nodes,
        operation("deleteTarget", "Delete a target that no rule refers to")
            .query::<targets::DeleteTargetQuery>().answers::<targets::TargetDone>().or(&[404, 409]);
    POST "/admin/v1/targets/{target}/test" => targets::test, Root, Nodes,
        operation("testTarget", "Send a test event to a target")
            .answers::<targets::TargetDone>().or(&[404, 409]);

    GET "/admin/v1/sites" => sites::all, Root, All,
        operation("sites", "List the sites that buckets can be replicated to")
            .answers::<sites::Sites>();
    PUT "/admin/v1/sites/{site}" => sites::define, Root, Nodes,
        operation("putSite", "Create or replace a site")
            .body::<sites::SiteRequest>().answers::<sites::SiteDone>();
    DELETE "/admin/v1/sites/{site}" => sites::delete, Root, Nodes,
        operation("deleteSite", "Delete a site that no bucket is replicated to")
            .query::<sites::DeleteSiteQuery>().answers::<sites::SiteDone>().or(&[404, 409]);
    POST "/admin/v1/sites/{site}/test" => sites::test, Root, Nodes,
        operation("testSite", "Check that a site accepts the access key")
            .answers::<sites::SiteDone>().or(&[404, 409]);

    // These span all tenants.
    GET "/admin/v1/replication" => lists::replication, Root, All,
        operation("replication", "List replication destinations, backlogs and failures")
            .answers::<replication::Links>().paged();
    POST "/admin/v1/replication/{bucket}/resync" => replication::resync, Root, Nodes,
        operation("resync",
            "Copy everything that a bucket's destinations are missing, including existing objects")
            .answers::<replication::Begun>().or(&[404, 409]);
    POST "/admin/v1/replication/{bucket}/dismiss" => replication::dismiss, Root, Nodes,
        operation("dismissFailures", "Stop reporting versions that a bucket's destinations rejected")
            .query::<replication::DismissQuery>().answers::<replication::Dismissed>().or(&[404, 409]);

    GET "/admin/v1/usage" => lists::usage, Policy(ReadUsage), All,
        operation("usage", "Get the usage of tenants and buckets")
            .answers::<quotas::AllUsage>().paged();
    GET "/admin/v1/usage/history" => quotas::history, Policy(ReadUsage), All,
        operation("usageHistory", "Get the usage history of recent weeks")
            .query::<quotas::HistoryOf>().answers::<quotas::UsageHistory>().or(&[404]);
    GET metering::ROUTE => metering::report, Policy(ReadUsage), All,
        operation("metering", "Get the storage, traffic and requests of tenants in a month")
            .query::<metering::MeteringQuery>().answers::<MeteringReport>().or(&[404, 409]);

    GET "/admin/v1/quotas/{kind}/{name}" => quotas::get, Policy(ReadUsage), All,
        operation("quota", "Get the usage and quota of a tenant or bucket")
            .path_parameter::<quotas::Kind>("kind").answers::<quotas::Quota>().or(&[404, 409]);
    PUT "/admin/v1/quotas/{kind}/{name}" => quotas::set, Policy(ManageQuotas), All,
        operation("setQuota", "Replace all limits of a quota")
            .path_parameter::<quotas::Kind>("kind").query::<quotas::QuotaChange>()
            .answers::<quotas::Quota>().or(&[404, 409]);
    PATCH "/admin/v1/quotas/{kind}/{name}" => quotas::change, Policy(ManageQuotas), All,
        operation("changeQuota", "Set or remove some limits of a quota, and keep the others")
            .path_parameter::<quotas::Kind>("kind").query::<LimitChange>()
            .answers::<quotas::Quota>().or(&[404, 409]);
    DELETE "/admin/v1/quotas/{kind}/{name}" => quotas::unset, Policy(ManageQuotas), All,
        operation("unsetQuota", "Remove a quota")
            .path_parameter::<quotas::Kind>("kind").answers::<quotas::Quota>().or(&[404, 409]);

    GET "/admin/v1/rate-limits" => rate_limits::list, Policy(ReadUsage), All,
        operation("rateLimits", "List the request and bandwidth limits of tenants")
            .answers::<rate_limits::AllRateLimits>();
    PUT "/admin/v1/rate-limits/{tenant}" => rate_limits::set, Policy(ManageQuotas), Nodes,
        operation("setRateLimits", "Change the request and bandwidth limits of a tenant")
            .query::<rate_limits::RateLimitChange>()
            .answers::<rate_limits::TenantRateLimits>().or(&[404, 409]);

    GET TENANTS => lists::tenants, Policy(ManageUsers), All,
        operation("tenants", "List the tenants visible to the caller")
            .answers::<tenants::TenantList>().paged();
    POST TENANTS => identity::create_tenant, Policy(ManageTenants), Nodes,
        operation("createTenant", "Create a tenant")
            .body::<identity::TenantRequest>().answers::<identity::Done>().or(&[409]);
    DELETE "/admin/v1/tenants/{tenant}" => identity::delete_tenant, Policy(ManageTenants), Nodes,
        operation("deleteTenant", "Delete an empty tenant")
            .answers::<identity::Done>().or(&[404, 409]);
    PUT "/admin/v1/tenants/{tenant}/suspension" => tenants::suspend, Policy(ManageTenants), Nodes,
        operation("suspendTenant", "Deny all requests, or all writes, by a tenant and to its buckets")
            .optional_body::<tenants::SuspensionRequest>().answers::<tenants::TenantSuspension>()
            .or(&[404, 409]);
    DELETE "/admin/v1/tenants/{tenant}/suspension" => tenants::resume, Policy(ManageTenants), Nodes,
        operation("resumeTenant", "End a tenant's suspension")
            .answers::<tenants::TenantSuspension>().or(&[404, 409]);
    // Only root can delete the objects of another tenant.
    GET "/admin/v1/tenants/{tenant}/purge" => tenants::plan, Root, Nodes,
        operation("purgePlan", "Show what the purge of a suspended tenant would delete")
            .answers::<PurgePlan>().or(&[404, 409]);
    POST "/admin/v1/tenants/{tenant}/purge" => tenants::purge, Root, Nodes,
        operation("purgeTenant",
            "Delete a suspended tenant's data for about two seconds, and the tenant once it is empty")
            .body::<PurgeRequest>().answers::<PurgeStep>().or(&[404, 409]);

    GET USERS => lists::users, Policy(ManageUsers), All,
        operation("users", "List users, without their keys")
            .query::<identity::OfTenant>().answers::<identity::Users>().paged().or(&[404]);
    POST USERS => identity::create_user, Policy(ManageUsers), Nodes,
        operation("createUser", "Create a user")
            .body::<identity::UserRequest>().answers::<identity::Done>().or(&[404, 409]);
    DELETE "/admin/v1/users/{user}" => identity::delete_user, Policy(ManageUsers), Nodes,
        operation("deleteUser", "Delete a user and its keys. Its buckets are kept")
            .query::<identity::OfTenant>().answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/users/{user}/{what}" => identity::change_user, Policy(ManageUsers), Nodes,
        operation("changeUser", "Disable or enable a user and all of its keys")
            .path_parameter::<identity::Turn>("what").query::<identity::OfTenant>()
            .answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/users/{user}/self-service/{what}" => identity::change_self_service,
        Policy(ManageUsers), Nodes,
        operation("changeSelfService", "Enable or disable self-service access keys")
            .path_parameter::<identity::Turn>("what").query::<identity::OfTenant>()
            .answers::<identity::Done>().or(&[404, 409]);

    GET GROUPS => lists::groups, Policy(ManageUsers), All,
        operation("groups", "List groups of users, with their members and policies")
            .query::<identity::OfTenant>().answers::<groups::UserGroups>().paged().or(&[404]);
    POST GROUPS => groups::create, Policy(ManageUsers), Nodes,
        operation("createGroup", "Create a group")
            .body::<groups::GroupRequest>().answers::<identity::Done>().or(&[404, 409]);
    DELETE "/admin/v1/groups/{group}" => groups::delete, Policy(ManageUsers), Nodes,
        operation("deleteGroup", "Delete a group that has no members")
            .query::<identity::OfTenant>().answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/groups/{group}/{what}" => groups::change, Policy(ManageUsers), Nodes,
        operation("changeGroup", "Disable or enable the policies of a group")
            .path_parameter::<identity::Turn>("what").query::<identity::OfTenant>()
            .answers::<identity::Done>().or(&[404, 409]);
    PUT "/admin/v1/groups/{group}/members/{user}" => groups::add_member, Policy(ManageUsers), Nodes,
        operation("addGroupMember", "Add a user to a group")
            .query::<identity::OfTenant>().answers::<identity::Done>().or(&[404, 409]);
    DELETE "/admin/v1/groups/{group}/members/{user}" => groups::remove_member,
        Policy(ManageUsers), Nodes,
        operation("removeGroupMember", "Remove a user from a group")
            .query::<identity::OfTenant>().answers::<identity::Done>().or(&[404, 409]);

    GET "/admin/v1/state" => declared::export, Root, All,
        operation("exportState", "Export tenants, buckets, policies, groups, users, keys and targets")
            .answers::<DeclaredState>();
    POST "/admin/v1/state" => declared::apply, Root, Nodes,
        operation("applyState", "Create or update the items of a declared state")
            .query::<ApplyOptions>().optional_body::<DeclaredState>()
            .answers::<declared::AppliedChanges>().or(&[409]);

    // Defining a provider makes the server connect to an address, and trust what it says.
    GET "/admin/v1/identity-providers" => providers::list, Root, All,
        operation("identityProviders", "List identity providers, without secrets")
            .answers::<providers::IdentityProviders>();
    PUT "/admin/v1/identity-providers/{provider}" => providers::define, Root, Nodes,
        operation("putIdentityProvider", "Create or replace an identity provider")
            .body::<providers::ProviderRequest>().answers::<identity::Done>().or(&[404, 409]);
    DELETE "/admin/v1/identity-providers/{provider}" => providers::delete, Root, Nodes,
        operation("deleteIdentityProvider", "Delete a provider with its users, groups and keys")
            .answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/identity-providers/{provider}/test" => providers::test, Root, All,
        operation("testIdentityProvider", "Check that this server can use a provider")
            .query::<providers::ProviderTestQuery>().answers::<providers::ProviderFindings>()
            .or(&[404, 409]);
    GET SESSIONS => lists::sessions, Policy(ManageUsers), All,
        operation("sessions", "List the sessions of users of identity providers")
            .query::<identity::OfUser>().answers::<providers::SignInSessions>().paged().or(&[404]);
    DELETE "/admin/v1/sessions/{key}" => providers::revoke_session, Policy(ManageUsers), All,
        operation("revokeSession", "End a session, and the temporary credentials derived from it")
            .answers::<identity::Done>().or(&[404, 409]);

    GET KEYS => lists::access_keys, AccessKeys, All,
        operation("accessKeys", "List access keys, without secrets")
            .query::<identity::OfUser>().answers::<identity::AccessKeys>().paged().or(&[404]);
    POST KEYS => identity::create_access_key, AccessKeys, Nodes,
        operation("createAccessKey", "Create an access key")
            .optional_body::<identity::KeyRequest>().answers::<identity::KeyAnswer>().or(&[404, 409]);
    DELETE "/admin/v1/access-keys/{key}" => identity::delete_access_key, AccessKeys, Nodes,
        operation("deleteAccessKey", "Delete an access key")
            .answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/access-keys/{key}/rotate" => identity::rotate_access_key,
        AccessKeys, Nodes,
        operation("rotateAccessKey",
            "Rotate a key's secret. The old secret stops working immediately")
            .answers::<identity::KeyAnswer>().or(&[404, 409]);
    POST "/admin/v1/access-keys/{key}/edit" => identity::edit_access_key,
        AccessKeys, Nodes,
        operation("editAccessKey", "Change a key's secret, expiration or restricting policy")
            .optional_body::<identity::KeyEdit>().answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/access-keys/{key}/{what}" => identity::change_access_key,
        AccessKeys, Nodes,
        operation("changeAccessKey", "Disable or enable an access key")
            .path_parameter::<identity::Turn>("what").answers::<identity::Done>().or(&[404, 409]);

    GET "/admin/v1/explain" => explain::explain, Policy(ManageUsers), All,
        operation("explain",
            "Show whether a request would be allowed, why, and what would allow it")
            .query::<explain::Question>().answers::<Explained>().or(&[404, 409]);

    GET POLICIES => lists::policies, Policy(ManagePolicies), All,
        operation("policies", "List policies")
            .query::<identity::OfTenant>().answers::<identity::Policies>().paged().or(&[404]);
    GET "/admin/v1/policies/{policy}" => identity::policy, Policy(ManagePolicies), All,
        operation("policy", "Get a policy")
            .query::<identity::OfTenant>().answers::<PolicyDocument>().or(&[404]);
    PUT "/admin/v1/policies/{policy}" => identity::put_policy, Policy(ManagePolicies), Nodes,
        operation("putPolicy", "Create or replace a policy")
            .query::<identity::PolicyOptions>().body::<Map<String, Value>>()
            .answers::<identity::Done>().or(&[404, 409]);
    DELETE "/admin/v1/policies/{policy}" => identity::delete_policy, Policy(ManagePolicies), Nodes,
        operation("deletePolicy", "Delete a policy that is not in use")
            .query::<identity::OfTenant>().answers::<identity::Done>().or(&[404, 409]);
    POST "/admin/v1/policies/{policy}/{what}" => identity::change_policy,
        Policy(ManagePolicies), Nodes,
        operation("changePolicy", "Attach a policy to a user or group, or detach it")
            .path_parameter::<identity::Give>("what").query::<identity::ToUser>()
            .answers::<identity::Done>().or(&[404, 409]);
};

pub(crate) fn openapi_document() -> Value {
    openapi::document(ROUTES.iter().map(|route| {
        (
            &route.method,
            route.path,
            route.permission,
            &route.operation,
        )
    }))
}

pub(crate) async fn serve_openapi() -> Response {
    static DOCUMENT: LazyLock<Value> = LazyLock::new(openapi_document);
    answer(&*DOCUMENT)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use super::*;

    /// Each name becomes a type or function in generated clients.
    #[test]
    fn names_in_generated_clients_are_unique_and_readable() {
        let mut ids = BTreeSet::new();
        for Route { operation, .. } in ROUTES {
            assert!(ids.insert(operation.id), "{} is used twice", operation.id);
        }
        let document = openapi_document();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for name in schemas.keys() {
            // A name like `Group2` means that two types share a name. Rename one with
            // #[schemars(rename = "...")].
            assert!(!name.ends_with(|c: char| c.is_ascii_digit()), "{name}");
        }
    }
}
