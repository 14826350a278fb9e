//! What action names mean in MinIO's dialect.
//!
//! minikv has fewer and broader administrative actions than MinIO. Always true:
//! * an Allow grants a minikv action only through a MinIO action of similar power, so
//!   `admin:ListUsers` does not allow creating users;
//! * a Deny of any related MinIO action denies the minikv action.
//!
//! minikv also has S3 actions that MinIO lacks, such as those for ACLs. Each *follows* a bucket
//! action of MinIO (`followed`), so a user who may not put a bucket's policy cannot publish by
//! other means.

use super::actions::{ActionEntry, Actions};
use super::pattern::Pattern;
use super::statement::Effect;
use crate::auth::action::Action;

/// Services that only MinIO's dialect has. Their statements need no resource.
const SERVICES: [&str; 3] = ["admin", "kms", "sts"];

/// One of our actions, the `admin:` actions that grant it, and those that can only deny it.
const ADMIN: [(Action, &[&str], &[&str]); 8] = [
    (
        Action::ReadStatus,
        &["ServerInfo", "StorageInfo", "OBDInfo", "Prometheus"],
        &[],
    ),
    (Action::ReadUsage, &["DataUsageInfo", "GetBucketQuota"], &[]),
    (Action::ReadAudit, &["ServerTrace"], &[]),
    (Action::ManageQuotas, &["SetBucketQuota"], &[]),
    (
        Action::ManageUsers,
        &["CreateUser"],
        &[
            "DeleteUser",
            "EnableUser",
            "DisableUser",
            "GetUser",
            "ListUsers",
            "CreateServiceAccount",
            "UpdateServiceAccount",
            "RemoveServiceAccount",
            "ListServiceAccounts",
            "ListTemporaryAccounts",
            "AddUserToGroup",
            "RemoveUserFromGroup",
            "GetGroup",
            "ListGroups",
            "EnableGroup",
            "DisableGroup",
        ],
    ),
    (
        Action::ManagePolicies,
        &[
            "CreatePolicy",
            "AttachUserOrGroupPolicy",
            "UpdatePolicyAssociation",
        ],
        &["DeletePolicy", "GetPolicy", "ListUserPolicies"],
    ),
    (
        Action::ManageCluster,
        &["ConfigUpdate"],
        &["Decommission", "Rebalance", "Heal", "SetBucketTarget"],
    ),
    // MinIO has no tenants.
    (Action::ManageTenants, &[], &["ImportIAM"]),
];

/// The `admin:` actions for calls that minikv lacks, or reserves for the root key.
const ADMIN_WITHOUT_CALL: &str = "BandwidthMonitor CancelBatchJob ConsoleLog DescribeBatchJob \
    ExportBucketMetadata ExportIAM ForceUnlock GetBucketTarget ImportBucketMetadata InspectData \
    KMSCreateKey KMSKeyStatus LicenseInfo ListBatchJobs ListTier Profiling ReplicationDiff \
    ServerUpdate ServiceFreeze ServiceRestart ServiceStop SetTier SiteReplicationAdd \
    SiteReplicationDisable SiteReplicationInfo SiteReplicationOperation SiteReplicationRemove \
    SiteReplicationResync StartBatchJob TopLocksInfo";

/// Pairs of an action and the action that it implies. MinIO authorizes a request for a version with
/// the corresponding object action.
pub(super) const IMPLIED: [(Action, Action); 6] = [
    (Action::GetObject, Action::GetObjectVersion),
    (Action::GetObjectVersion, Action::GetObject),
    (Action::DeleteObject, Action::DeleteObjectVersion),
    (Action::GetObjectTagging, Action::GetObjectVersionTagging),
    (Action::PutObjectTagging, Action::PutObjectVersionTagging),
    (
        Action::DeleteObjectTagging,
        Action::DeleteObjectVersionTagging,
    ),
];

/// An action that only MinIO has. In AWS's dialect, its operation needs `counterpart`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MinioAction {
    DeleteBucketCors,
    ListenBucketNotification,
    ListenNotification,
}

impl MinioAction {
    pub(super) const ALL: [MinioAction; 3] = [
        MinioAction::DeleteBucketCors,
        MinioAction::ListenBucketNotification,
        MinioAction::ListenNotification,
    ];

    pub(super) const fn lowercase_name(self) -> &'static str {
        match self {
            MinioAction::DeleteBucketCors => "s3:deletebucketcors",
            MinioAction::ListenBucketNotification => "s3:listenbucketnotification",
            MinioAction::ListenNotification => "s3:listennotification",
        }
    }

    pub(super) fn counterpart(self) -> Action {
        match self {
            MinioAction::DeleteBucketCors => Action::PutBucketCors,
            MinioAction::ListenBucketNotification => Action::ListBucket,
            MinioAction::ListenNotification => Action::ListAllMyBuckets,
        }
    }
}

/// For an action that MinIO lacks, the one that MinIO checks on the bucket instead, or else the
/// nearest one. MinIO's placeholders for ACLs, websites and logging check the policy actions.
pub(super) fn followed(action: Action) -> Option<Action> {
    match action {
        Action::GetBucketAcl
        | Action::GetObjectAcl
        | Action::GetObjectVersionAcl
        | Action::GetBucketOwnershipControls
        | Action::GetBucketPublicAccessBlock
        | Action::GetBucketWebsite
        | Action::GetBucketLogging
        | Action::GetAccelerateConfiguration
        | Action::GetBucketRequestPayment
        | Action::GetAnalyticsConfiguration
        | Action::GetInventoryConfiguration
        | Action::GetMetricsConfiguration
        | Action::GetIntelligentTieringConfiguration => Some(Action::GetBucketPolicy),
        Action::PutBucketAcl
        | Action::PutObjectAcl
        | Action::PutObjectVersionAcl
        | Action::PutBucketOwnershipControls
        | Action::PutBucketPublicAccessBlock
        | Action::PutBucketWebsite
        | Action::DeleteBucketWebsite
        | Action::PutBucketLogging
        | Action::PutAccelerateConfiguration
        | Action::PutBucketRequestPayment
        | Action::PutAnalyticsConfiguration
        | Action::PutInventoryConfiguration
        | Action::PutMetricsConfiguration
        | Action::PutIntelligentTieringConfiguration => Some(Action::PutBucketPolicy),
        Action::GetBucketCompression => Some(Action::GetEncryptionConfiguration),
        Action::PutBucketCompression => Some(Action::PutEncryptionConfiguration),
        _ => None,
    }
}

/// The actions that follow one of these.
pub(super) fn followers(actions: Actions) -> Actions {
    Actions::matching(|action| followed(action).is_some_and(|leader| actions.has(leader)))
}

/// Splits the actions that a statement covers into those that apply to a request's own resource,
/// and the followers, which apply to its bucket. `is_negated`: whether `entries` are in `NotAction`.
///
/// A wildcard such as `s3:PutObject*` must not allow more than it does in MinIO. An entry that
/// matches none of MinIO's actions was written for minikv, so it keeps its meaning.
pub(super) fn split(
    covered: Actions,
    entries: &[ActionEntry],
    effect: Effect,
    is_negated: bool,
) -> (Actions, Actions) {
    let lacking = Actions::matching(|action| followed(action).is_some());
    let explicit = entries
        .iter()
        .filter(|entry| entry.actions.without(lacking) == Actions::NONE)
        .fold(Actions::NONE, |all, entry| all.union(entry.actions));
    let excluded = if is_negated { explicit } else { Actions::NONE };
    let following = followers(covered).without(excluded);
    let kept = match (effect, is_negated) {
        (Effect::Allow, false) => explicit,
        (Effect::Allow, true) => Actions::NONE,
        (Effect::Deny, false) => lacking,
        (Effect::Deny, true) => following,
    };
    (covered.without(lacking.without(kept)), following)
}

/// Whether an entry of `Action` belongs to a service that only MinIO's dialect has.
pub(super) fn is_of_minio(text: &str) -> bool {
    let service = text.split_once(':').map_or("", |(service, _)| service);
    SERVICES.iter().any(|one| one.eq_ignore_ascii_case(service))
}

/// Whether any of MinIO's `admin:` actions `matches`.
pub(super) fn is_known(matches: impl Fn(&str) -> bool) -> bool {
    let mapped = ADMIN
        .iter()
        .flat_map(|(_, grants, denies)| grants.iter().chain(*denies).copied());
    mapped
        .chain(ADMIN_WITHOUT_CALL.split(' '))
        .any(|name| matches(&format!("admin:{name}")))
}

/// The minikv actions that an `admin:` pattern allows or denies. Matching ignores case. The result
/// is empty for an unknown pattern.
pub(super) fn of_admin(pattern: &Pattern, effect: Effect) -> Actions {
    let matches = |name: &&str| pattern.matches_text(&format!("admin:{name}").to_lowercase());
    let rows = ADMIN.iter().filter(|(_, grants, denies)| {
        grants.iter().any(matches) || (effect == Effect::Deny && denies.iter().any(matches))
    });
    rows.fold(Actions::NONE, |all, (action, ..)| all.with(*action))
}

/// Adds the actions that MinIO allows or denies together with these.
pub(super) fn with_implied(actions: Actions, effect: Effect) -> Actions {
    let listing = (Action::ListBucket, Action::ListBucketVersions);
    let pairs = IMPLIED.into_iter();
    let pairs = pairs.chain((effect == Effect::Allow).then_some(listing));
    let pairs = pairs.filter(|(named, _)| actions.has(*named));
    pairs.fold(actions, |all, (_, implied)| all.with(implied))
}
