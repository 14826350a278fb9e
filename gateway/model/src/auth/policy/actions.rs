//! The `Action` and `NotAction` elements of a statement.
//!
//! Always true: a policy with an action unknown to both minikv and AWS is rejected, because a
//! misspelled Deny would deny nothing.

use std::sync::LazyLock;

use super::error::{PolicySyntaxError, quoted, refusal};
use super::json::Value;
use super::minio_actions::MinioAction;
use super::pattern::Pattern;
use super::statement::Effect;
use super::{PolicyKind, Syntax, minio_actions};
use crate::auth::action::{Action, ActionScope};
use crate::object::nearest::nearest;

/// A bit set of actions, so that irrelevant statements are cheap to skip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Actions(u128);

const _: () = assert!(Action::ALL.len() <= 128);

/// One entry of the list, and the kinds of resources it applies to.
pub(super) struct ActionEntry {
    pub at: usize,
    pub text: String,
    pub actions: Actions,
    pub scopes: Vec<ActionScope>,
}

/// The value of `Action` or `NotAction`.
pub(super) struct ActionList {
    pub actions: Actions,
    /// The actions that its `admin:` entries map to.
    pub admin_actions: Actions,
    /// The counterparts of the `MinioAction`s that it matches.
    pub counterparts: Actions,
    /// Its `s3:` and `minikv:` entries.
    pub named: Vec<ActionEntry>,
}

/// S3 actions that MinIO has and AWS lacks.
const ONLY_IN_MINIO: [&str; 2] = ["s3:headbucket", DELETE_CORS];
const DELETE_CORS: &str = MinioAction::DeleteBucketCors.lowercase_name();

const INVALID: &str = "Policy has invalid action";
const WRITE: &str = "write an action like \"s3:GetObject\", or a list of them";

impl Actions {
    pub const NONE: Actions = Actions(0);

    pub fn with(self, action: Action) -> Actions {
        self.union(Actions(1 << action as u32))
    }

    pub fn union(self, other: Actions) -> Actions {
        Actions(self.0 | other.0)
    }

    pub fn without(self, other: Actions) -> Actions {
        Actions(self.0 & !other.0)
    }

    pub fn matching(is_included: impl Fn(Action) -> bool) -> Actions {
        let included = Action::ALL.iter().copied().filter(|one| is_included(*one));
        included.fold(Actions::NONE, Actions::with)
    }

    pub fn has(self, action: Action) -> bool {
        self.0 & (1 << action as u32) != 0
    }

    /// The complement, for `NotAction`. A bucket policy never covers admin port actions.
    pub(crate) fn all_but(self, kind: PolicyKind<'_>) -> Actions {
        let is_of_kind =
            |action: &&Action| kind == PolicyKind::User || action.name().starts_with("s3:");
        let all = Action::ALL.iter().filter(is_of_kind);
        Actions(all.fold(0, |bits, action| bits | 1 << *action as u32) & !self.0)
    }
}

impl ActionList {
    /// `effect`: what the statement does to the listed actions.
    pub fn read(
        value: &Value,
        kind: PolicyKind<'_>,
        syntax: Syntax,
        effect: Effect,
    ) -> Result<ActionList, PolicySyntaxError> {
        let mut list = ActionList {
            actions: Actions::NONE,
            admin_actions: Actions::NONE,
            counterparts: Actions::NONE,
            named: Vec::new(),
        };
        for (at, text) in value.texts(INVALID, WRITE)? {
            let pattern = Pattern::read(text, 0, Syntax::Plain);
            let pattern = pattern.map_err(|_| refusal(at, INVALID, WRITE))?;
            let pattern = pattern.ignoring_case();
            if syntax == Syntax::Minio && minio_actions::is_of_minio(text) {
                let mapped = minio_actions::of_admin(&pattern, effect);
                list.admin_actions = list.admin_actions.union(mapped);
                continue;
            }
            let (mut actions, mut scopes) = known(&pattern, kind);
            if scopes.is_empty() {
                if !ONLY_IN_MINIO.iter().any(|name| pattern.matches_text(name)) {
                    return Err(refusal(at, INVALID, unknown(text, kind)));
                }
                scopes.push(Bucket);
                // In AWS's dialect, deleting CORS rules is authorized by the action that puts them.
                if syntax != Syntax::Minio
                    && effect == Effect::Deny
                    && pattern.matches_text(DELETE_CORS)
                {
                    actions = actions.with(Action::PutBucketCors);
                }
            }
            for of_minio in MinioAction::ALL {
                if pattern.matches_text(of_minio.lowercase_name()) {
                    list.counterparts = list.counterparts.with(of_minio.counterpart());
                }
            }
            list.actions = list.actions.union(actions);
            list.named.push(ActionEntry {
                at,
                text: text.to_owned(),
                actions,
                scopes,
            });
        }
        if syntax == Syntax::Minio {
            list.actions = minio_actions::with_implied(list.actions, effect);
        }
        Ok(list)
    }
}

/// Every known action name, in lowercase.
static NAMES: LazyLock<Vec<(String, Option<Action>, ActionScope)>> = LazyLock::new(|| {
    let ours = Action::ALL.iter();
    let ours = ours.map(|action| (action.name(), Some(*action), action.scope()));
    let others = OTHERS.iter().map(|(name, scope)| (*name, None, *scope));
    let all = ours.chain(others);
    all.map(|(name, action, scope)| (name.to_ascii_lowercase(), action, scope))
        .collect()
});

/// The actions that a pattern matches, and the scope of each match.
fn known(pattern: &Pattern, kind: PolicyKind<'_>) -> (Actions, Vec<ActionScope>) {
    let (mut actions, mut scopes) = (Actions(0), Vec::new());
    for (name, action, scope) in NAMES.iter() {
        let is_of_kind = kind == PolicyKind::User || name.starts_with("s3:");
        if !is_of_kind || !pattern.matches_text(name) {
            continue;
        }
        actions.0 |= action.map_or(0, |action| 1 << action as u32);
        scopes.push(*scope);
    }
    (actions, scopes)
}

fn unknown(text: &str, kind: PolicyKind<'_>) -> String {
    let text_shown = quoted(text);
    let service = text.split(':').next().unwrap_or_default();
    let is_bucket = kind != PolicyKind::User;
    match service.to_ascii_lowercase().as_str() {
        "minikv" if is_bucket => {
            return format!("{text_shown} does not apply to buckets; put it in a user policy");
        }
        _ if minio_actions::is_of_minio(text) && !is_bucket => {
            return format!(
                "{text_shown} is accepted only in MinIO's dialect (minikv policy put --dialect minio); administrative actions here are \
                 minikv:ReadStatus, minikv:ManageUsers and others (docs/guides/access.md)"
            );
        }
        "s3" | "minikv" => {}
        _ if text.contains(':') => {
            return format!(
                "{text_shown} belongs to a service that minikv does not have; remove it, since actions must begin with s3: or minikv:"
            );
        }
        _ => {}
    }
    let ours = Action::ALL.iter().map(|action| action.name());
    let names = ours.chain(OTHERS.iter().map(|(name, _)| *name));
    match nearest(text, names) {
        Some(near) => format!("{text_shown} is unknown; did you mean {near}?"),
        None => format!("{text_shown} is unknown; {WRITE}"),
    }
}

use ActionScope::{Bucket, Object, Service};

/// AWS actions that no minikv operation uses, followed by some MinIO ones. Policies may still list
/// them.
pub(super) const OTHERS: &[(&str, ActionScope)] = &[
    ("s3:AssociateAccessGrantsIdentityCenter", Service),
    ("s3:CreateAccessGrant", Service),
    ("s3:CreateAccessGrantsInstance", Service),
    ("s3:CreateAccessGrantsLocation", Service),
    ("s3:CreateAccessPoint", Service),
    ("s3:CreateAccessPointForObjectLambda", Service),
    ("s3:CreateBucketMetadataTableConfiguration", Bucket),
    ("s3:CreateJob", Service),
    ("s3:CreateMultiRegionAccessPoint", Service),
    ("s3:CreateStorageLensGroup", Service),
    ("s3:DeleteAccessGrant", Service),
    ("s3:DeleteAccessGrantsInstance", Service),
    ("s3:DeleteAccessGrantsInstanceResourcePolicy", Service),
    ("s3:DeleteAccessGrantsLocation", Service),
    ("s3:DeleteAccessPoint", Service),
    ("s3:DeleteAccessPointForObjectLambda", Service),
    ("s3:DeleteAccessPointPolicy", Service),
    ("s3:DeleteAccessPointPolicyForObjectLambda", Service),
    ("s3:DeleteBucketMetadataTableConfiguration", Bucket),
    ("s3:DeleteJobTagging", Service),
    ("s3:DeleteMultiRegionAccessPoint", Service),
    ("s3:DeleteStorageLensConfiguration", Service),
    ("s3:DeleteStorageLensConfigurationTagging", Service),
    ("s3:DeleteStorageLensGroup", Service),
    ("s3:DescribeJob", Service),
    ("s3:DescribeMultiRegionAccessPointOperation", Service),
    ("s3:DissociateAccessGrantsIdentityCenter", Service),
    ("s3:GetAccessGrant", Service),
    ("s3:GetAccessGrantsInstance", Service),
    ("s3:GetAccessGrantsInstanceForPrefix", Service),
    ("s3:GetAccessGrantsInstanceResourcePolicy", Service),
    ("s3:GetAccessGrantsLocation", Service),
    ("s3:GetAccessPoint", Service),
    ("s3:GetAccessPointConfigurationForObjectLambda", Service),
    ("s3:GetAccessPointForObjectLambda", Service),
    ("s3:GetAccessPointPolicy", Service),
    ("s3:GetAccessPointPolicyForObjectLambda", Service),
    ("s3:GetAccessPointPolicyStatus", Service),
    ("s3:GetAccessPointPolicyStatusForObjectLambda", Service),
    ("s3:GetAccountPublicAccessBlock", Service),
    ("s3:GetBucketAbac", Bucket),
    ("s3:GetBucketMetadataTableConfiguration", Bucket),
    ("s3:GetDataAccess", Service),
    ("s3:GetJobTagging", Service),
    ("s3:GetMultiRegionAccessPoint", Service),
    ("s3:GetMultiRegionAccessPointPolicy", Service),
    ("s3:GetMultiRegionAccessPointPolicyStatus", Service),
    ("s3:GetMultiRegionAccessPointRoutes", Service),
    ("s3:GetObjectTorrent", Object),
    ("s3:GetObjectVersionForReplication", Object),
    ("s3:GetObjectVersionTorrent", Object),
    ("s3:GetStorageLensConfiguration", Service),
    ("s3:GetStorageLensConfigurationTagging", Service),
    ("s3:GetStorageLensDashboard", Service),
    ("s3:GetStorageLensGroup", Service),
    ("s3:InitiateReplication", Object),
    ("s3:ListAccessGrants", Service),
    ("s3:ListAccessGrantsInstances", Service),
    ("s3:ListAccessGrantsLocations", Service),
    ("s3:ListAccessPoints", Service),
    ("s3:ListAccessPointsForObjectLambda", Service),
    ("s3:ListCallerAccessGrants", Service),
    ("s3:ListJobs", Service),
    ("s3:ListMultiRegionAccessPoints", Service),
    ("s3:ListStorageLensConfigurations", Service),
    ("s3:ListStorageLensGroups", Service),
    ("s3:ListTagsForResource", Bucket),
    ("s3:ObjectOwnerOverrideToBucketOwner", Object),
    ("s3:PauseReplication", Bucket),
    ("s3:PutAccessGrantsInstanceResourcePolicy", Service),
    ("s3:PutAccessPointConfigurationForObjectLambda", Service),
    ("s3:PutAccessPointPolicy", Service),
    ("s3:PutAccessPointPolicyForObjectLambda", Service),
    ("s3:PutAccessPointPublicAccessBlock", Service),
    ("s3:PutAccountPublicAccessBlock", Service),
    ("s3:PutBucketAbac", Bucket),
    ("s3:PutJobTagging", Service),
    ("s3:PutMultiRegionAccessPointPolicy", Service),
    ("s3:PutStorageLensConfiguration", Service),
    ("s3:PutStorageLensConfigurationTagging", Service),
    ("s3:ReplicateDelete", Object),
    ("s3:ReplicateObject", Object),
    ("s3:ReplicateTags", Object),
    ("s3:SubmitMultiRegionAccessPointRoutes", Service),
    ("s3:TagResource", Bucket),
    ("s3:UntagResource", Bucket),
    ("s3:UpdateAccessGrantsLocation", Service),
    ("s3:UpdateBucketMetadataInventoryTableConfiguration", Bucket),
    ("s3:UpdateBucketMetadataJournalTableConfiguration", Bucket),
    ("s3:UpdateJobPriority", Service),
    ("s3:UpdateJobStatus", Service),
    ("s3:UpdateStorageLensGroup", Service),
    ("s3:ForceDeleteBucket", Bucket),
    ("s3:ListenBucketNotification", Bucket),
    ("s3:ListenNotification", Service),
    ("s3:PutObjectFanOut", Object),
    ("s3:ResetBucketReplicationState", Bucket),
];
