//! Extracts access rules from a bucket's settings and makes authorization decisions with them.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use minikv_base::ids::BucketId;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{
    AccessTarget, Action, BucketRules, Decision, Reason, decide, note_refusal,
};
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::auth::request_buckets::LoggedBucket;
use minikv_model::auth::suspension::AccessKind;
use minikv_model::object::bucket_logging::BucketLogging;
use minikv_model::object::bucket_settings::AccessSettings;
use minikv_model::object::moving::MovePhase;
use parking_lot::RwLock;

use crate::ops::OpError;
use crate::store::Bucket;
use crate::tenancy::audit;
use crate::tenancy::tenant::own_name;

/// Cached rules for buckets that have settings, with the epoch at which they were read.
#[derive(Default)]
pub(crate) struct BucketRulesCache(RwLock<BTreeMap<BucketId, (u64, Arc<BucketRules>)>>);

/// The maximum number of cached buckets. The cache is cleared when it is full.
const REMEMBERED: usize = 1024;

static NO_RULES: LazyLock<Arc<BucketRules>> = LazyLock::new(Arc::default);

impl BucketRulesCache {
    /// Returns a bucket's rules. They are never stale: cache entries are checked against the
    /// bucket's epoch, which every change increments.
    pub fn of(&self, bucket: &Bucket) -> Arc<BucketRules> {
        if bucket.settings.is_empty() {
            return NO_RULES.clone();
        }
        if let Some((epoch, rules)) = self.0.read().get(&bucket.id)
            && *epoch == bucket.epoch
        {
            return rules.clone();
        }
        let rules = Arc::new(read(bucket));
        let mut all = self.0.write();
        if all.len() >= REMEMBERED {
            all.clear();
        }
        all.insert(bucket.id, (bucket.epoch, rules.clone()));
        rules
    }
}

pub fn read(bucket: &Bucket) -> BucketRules {
    let unreadable = |what: String| BucketRules {
        unreadable: Some(what),
        ..BucketRules::default()
    };
    let settings = match AccessSettings::decode(&bucket.settings) {
        Ok(settings) => settings,
        Err(error) => return unreadable(error.to_string()),
    };
    let is_moving = settings.move_phase == MovePhase::Moving;
    let kind = PolicyKind::Bucket(own_name(&bucket.name));
    let policy = settings.policy.as_ref();
    let policy = policy.map(|text| Policy::parse(text.as_bytes(), kind));
    match policy.transpose() {
        Ok(policy) => BucketRules {
            policy,
            block: settings.public_access_block,
            ownership: settings.ownership,
            acl: settings.acl,
            unreadable: None,
            is_moving,
            has_listeners: settings.has_listeners,
            logged: settings.logging.map(|logging| logged(bucket, logging)),
        },
        Err(error) => BucketRules {
            block: settings.public_access_block,
            is_moving,
            ..unreadable(format!("its policy: {error}"))
        },
    }
}

fn logged(bucket: &Bucket, logging: BucketLogging) -> Arc<LoggedBucket> {
    let tenant = bucket.name.split_once('/').map(|(tenant, _)| tenant);
    Arc::new(LoggedBucket {
        name: own_name(&bucket.name).to_owned(),
        owner: bucket.owner.clone(),
        tenant: bucket.tenant,
        own_names: tenant.map(str::to_owned),
        logging,
    })
}

/// The actions of one call: its main action, plus those that its options require.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Actions([Option<Action>; 6]);

impl From<Action> for Actions {
    fn from(action: Action) -> Actions {
        Actions([Some(action), None, None, None, None, None])
    }
}

impl Actions {
    pub(crate) fn and_if(mut self, is_needed: bool, action: Action) -> Actions {
        if is_needed {
            let free = self.0.iter_mut().find(|slot| slot.is_none());
            *free.expect("no call needs more than six actions") = Some(action);
        }
        self
    }

    pub fn iter(self) -> impl Iterator<Item = Action> {
        self.0.into_iter().flatten()
    }

    pub(crate) fn has_write(self) -> bool {
        self.iter()
            .any(|action| AccessKind::from(action) == AccessKind::Write)
    }

    pub fn kind(self) -> AccessKind {
        if self.has_write() {
            AccessKind::Write
        } else {
            AccessKind::Read
        }
    }
}

/// Whether the caller may do this, and why.
pub fn decision(
    caller: &Caller,
    action: Action,
    (bucket, rules): (&Bucket, &BucketRules),
    key: Option<&str>,
    tags: ObjectContext<'_>,
) -> Decision {
    if bucket.name == audit::BUCKET {
        return Decision::Denied(Reason::Nothing);
    }
    let target = AccessTarget::Bucket {
        name: own_name(&bucket.name),
        tenant: bucket.tenant,
        owner: &bucket.owner,
        rules,
        key,
    };
    decide(caller, action, &target, tags)
}

/// Checks that the caller may perform all of the actions.
pub fn judge(
    caller: &Caller,
    actions: Actions,
    bucket: (&Bucket, &BucketRules),
    key: Option<&str>,
    tags: ObjectContext<'_>,
) -> Result<(), OpError> {
    for action in actions.iter() {
        match decision(caller, action, bucket, key, tags) {
            Decision::Allowed(_) => {}
            Decision::Denied(Reason::Unreadable) => {
                let what = bucket.1.unreadable.as_deref();
                return Err(damaged_settings(bucket.0, what.unwrap_or_default()));
            }
            Decision::Denied(reason) => {
                note_refusal(action, &reason);
                return Err(OpError::Denied);
            }
        }
    }
    if tags.opens && bucket.1.block.is_some_and(|block| block.block_public_acls) {
        return Err(OpError::PublicAclBlocked);
    }
    Ok(())
}

/// Reports unreadable settings as corrupt data.
pub(crate) fn damaged_settings(bucket: &Bucket, what: impl ToString) -> OpError {
    OpError::Damaged {
        object: format!("the settings of bucket {}", bucket.name),
        what: what.to_string(),
    }
}
