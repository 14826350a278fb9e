//! Plans declared buckets, with the same checks as the S3 operations.

use minikv_cluster::kv::snapshots::SnapshotSchedule;
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::auth::principal::{account_number, owner_id};
use minikv_model::object::acl::Ownership;
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::compression::Codec;
use minikv_model::object::encryption::{BucketDefault, DefaultMethod};
use minikv_model::object::name::check_bucket_name;
use minikv_model::object::tags::{Tagged, Tags};
use minikv_model::object::website::Website;
use minikv_model::object::{cors, lifecycle};

use super::diff::AppliedChange;
use super::export::describe_bucket;
use super::plan::{Checked, Planner, Step, Write, check_size, damaged, invalid};
use crate::{
    AnonymousAccess, DeclaredBucket, DeclaredCorsRule, DeclaredQuota, DeclaredSchedule,
    DeclaredVersioning,
};
use minikv_service::ops::OpError;
use minikv_service::ops::bucket_settings::{check_master_key, settings_of};
use minikv_service::ops::bucket_snapshots::describe_obstacle;
use minikv_service::ops::bucket_website::check_website;
use minikv_service::ops::lifecycle::check_rules_size;
use minikv_service::store::{Bucket, BucketId, Limit, TenantId, Versioning};

impl Planner<'_> {
    pub(crate) fn plan_bucket(
        &mut self,
        mut change: AppliedChange,
        wanted: &DeclaredBucket,
    ) -> Checked {
        check_bucket_name(&wanted.name).map_err(invalid)?;
        let (tenant, of_tenant) = self.tenant(&wanted.tenant.0)?;
        let name = if of_tenant.own_names {
            format!("{}/{}", wanted.tenant.0, wanted.name)
        } else {
            wanted.name.clone()
        };
        let stored = self.snapshot.buckets.get(&name).cloned();
        change.created = stored.is_none();
        let (old, old_limit) =
            stored.unwrap_or_else(|| (self.new_bucket(&name, tenant), Limit::NONE));
        if old.tenant != tenant {
            return Err(invalid("another tenant has a bucket with this name"));
        }
        let (mut new, mut settings) = (old.clone(), settings_of(&old).map_err(damaged)?);
        set_versioning(&mut new, &settings, wanted)?;
        set_rules(&mut settings, wanted)?;
        self.set_storage(&mut settings, wanted)?;
        self.set_policy(&mut settings, wanted, of_tenant.own_names.then_some(tenant))?;
        match &wanted.website {
            None => {}
            Some(website) if *website == Website::default() => settings.website = None,
            Some(website) => {
                check_website(website, of_tenant.own_names).map_err(invalid)?;
                settings.website = Some(website.clone());
            }
        }
        new.settings = check_size(settings.encode())?;
        let limit = wanted.quota.map_or(old_limit, DeclaredQuota::limit);
        let [old_schedule, schedule] = self.plan_schedule(&old, &new, wanted)?;
        change.compare(
            &describe_bucket(&old, old_limit, old_schedule)?,
            &describe_bucket(&new, limit, schedule)?,
        );
        self.add(Step {
            change,
            write: Write::Bucket(new.clone(), (schedule != old_schedule).then_some(schedule)),
            quota: (limit != old_limit).then_some(limit),
            is_interim: false,
        })?;
        self.snapshot.buckets.insert(name, (new, limit));
        Ok(())
    }

    /// Returns the old and the new snapshot schedule.
    fn plan_schedule(
        &mut self,
        old: &Bucket,
        new: &Bucket,
        wanted: &DeclaredBucket,
    ) -> Checked<[Option<SnapshotSchedule>; 2]> {
        let stored = self.snapshot.bucket_snapshots.get(&old.name);
        let is_versioned = new.versioning == Versioning::Enabled;
        if !is_versioned
            && old.versioning == Versioning::Enabled
            && let Some(why) = stored.and_then(|stored| describe_obstacle(&wanted.name, stored))
        {
            return Err(invalid(format!(
                "versioning cannot be suspended, because {why}"
            )));
        }
        let old_schedule = stored.and_then(|stored| stored.schedule);
        let schedule = match &wanted.snapshots {
            None => old_schedule,
            Some(empty) if *empty == DeclaredSchedule::default() => None,
            Some(schedule) => Some(schedule.stored().map_err(invalid)?),
        };
        if schedule.is_some() && schedule != old_schedule && !is_versioned {
            return Err(invalid("snapshots require versioning = \"enabled\""));
        }
        Ok([old_schedule, schedule])
    }

    fn new_bucket(&self, name: &str, tenant: TenantId) -> Bucket {
        let ownership = Some(self.ctx.default_ownership()).filter(|ownership| ownership.has_acls());
        Bucket {
            id: BucketId(0),
            name: name.to_owned(),
            tenant,
            owner: owner_id(tenant),
            created_ms: 0,
            versioning: Versioning::Off,
            lock: None,
            epoch: 0,
            settings: BucketSettings {
                ownership,
                ..BucketSettings::default()
            }
            .encode(),
        }
    }

    fn set_storage(&self, settings: &mut BucketSettings, wanted: &DeclaredBucket) -> Checked {
        settings.compression = match wanted.compression.as_deref() {
            None => settings.compression,
            Some("off") => None,
            Some(codec) => Some(codec.parse::<Codec>().map_err(invalid)?),
        };
        let method = match wanted.encryption.as_deref() {
            None => return Ok(()),
            Some("off") => None,
            Some("sse-s3") => Some(DefaultMethod::S3),
            Some("sse-kms") => Some(DefaultMethod::Kms(None)),
            Some(other) => {
                let key = other.strip_prefix("sse-kms:").ok_or_else(|| {
                    invalid("encryption must be sse-s3, sse-kms, sse-kms:KEY or off")
                })?;
                Some(DefaultMethod::Kms(Some(key.to_owned())))
            }
        };
        if settings.encryption.as_ref().map(|old| &old.method) != method.as_ref() {
            settings.encryption = method.map(|method| BucketDefault {
                method,
                bucket_key: None,
            });
            check_master_key(self.ctx, settings.encryption.as_ref()).map_err(invalid)?;
        }
        Ok(())
    }

    /// `namespace`: the bucket's tenant, if it has its own bucket namespace.
    fn set_policy(
        &mut self,
        settings: &mut BucketSettings,
        wanted: &DeclaredBucket,
        namespace: Option<TenantId>,
    ) -> Checked {
        // A new block applies after the policy, so that an export of a closed bucket is valid.
        let blocks_policy = |settings: &BucketSettings| {
            settings
                .public_access_block
                .is_some_and(|block| block.block_public_policy)
        };
        let was_blocked = blocks_policy(settings);
        set_public_access_block(settings, wanted);
        let text = match (&wanted.policy, wanted.anonymous) {
            (None, None) => return Ok(()),
            (Some(text), None) => text.clone(),
            (None, Some(access)) => access
                .policy(&wanted.name, settings.policy.as_deref())
                .map_err(damaged)?,
            (Some(_), Some(_)) => return Err(invalid("specify either policy or anonymous")),
        };
        if text.is_empty() {
            settings.policy = None;
            return Ok(());
        }
        let policy =
            Policy::parse(text.as_bytes(), PolicyKind::Bucket(&wanted.name)).map_err(invalid)?;
        if settings.policy.as_deref() == Some(policy.text()) {
            return Ok(());
        }
        policy.check_denials().map_err(invalid)?;
        if was_blocked && blocks_policy(settings) && policy.is_public() {
            return Err(invalid(OpError::PublicPolicyBlocked));
        }
        if let Some(tenant) = namespace {
            policy
                .stays_within(&account_number(tenant))
                .map_err(invalid)?;
        }
        settings.policy = Some(policy.text().to_owned());
        Ok(())
    }
}

fn set_public_access_block(settings: &mut BucketSettings, wanted: &DeclaredBucket) {
    if let Some(block) = wanted.public_access_block {
        settings.public_access_block = block.stored();
    }
    // Otherwise an ACL could grant more than the declared level.
    if wanted
        .anonymous
        .is_some_and(|access| access != AnonymousAccess::Public)
        && settings.ownership.is_some_and(Ownership::has_acls)
    {
        settings
            .public_access_block
            .get_or_insert_default()
            .ignore_public_acls = true;
    }
}

fn set_versioning(
    bucket: &mut Bucket,
    settings: &BucketSettings,
    wanted: &DeclaredBucket,
) -> Checked {
    match wanted.object_lock {
        Some(true) => _ = bucket.lock.get_or_insert_default(),
        Some(false) if bucket.lock.is_some() => {
            return Err(invalid("object lock cannot be turned off"));
        }
        _ => {}
    }
    bucket.versioning = match wanted.versioning {
        None if bucket.lock.is_some() => Versioning::Enabled,
        None => bucket.versioning,
        Some(DeclaredVersioning::Enabled) => Versioning::Enabled,
        Some(_) if bucket.lock.is_some() || settings.replication.is_some() => {
            return Err(invalid(
                "object lock and replication require versioning to be enabled",
            ));
        }
        Some(DeclaredVersioning::Suspended) => Versioning::Suspended,
        Some(DeclaredVersioning::Off) if bucket.versioning == Versioning::Off => Versioning::Off,
        Some(DeclaredVersioning::Off) => {
            return Err(invalid(
                "versioning cannot be turned off again; use \"suspended\"",
            ));
        }
    };
    if let Some(retention) = &wanted.retention {
        match (&mut bucket.lock, retention.stored().map_err(invalid)?) {
            (Some(lock), retention) => lock.default = retention,
            (None, Some(_)) => return Err(invalid("retention requires object-lock = true")),
            (None, None) => {}
        }
    }
    Ok(())
}

fn set_rules(settings: &mut BucketSettings, wanted: &DeclaredBucket) -> Checked {
    if let Some(tags) = wanted.tags.clone() {
        settings.tags = Tags::new(Tagged::Bucket, tags.into_iter().collect()).map_err(invalid)?;
    }
    if let Some(rules) = wanted.cors.clone() {
        if rules.len() > cors::MAX_RULES {
            return Err(invalid(format!(
                "a bucket can have at most {} CORS rules",
                cors::MAX_RULES
            )));
        }
        settings.cors = rules
            .into_iter()
            .map(DeclaredCorsRule::stored)
            .collect::<Result<_, _>>()
            .map_err(invalid)?;
        if !settings.cors.is_empty() {
            cors::check(&settings.cors).map_err(invalid)?;
        }
    }
    if let Some(rules) = wanted.lifecycle.clone() {
        let drafts = rules
            .into_iter()
            .zip(1..)
            .map(|(rule, number)| rule.draft(number));
        let drafts = drafts.collect::<Result<Vec<_>, _>>().map_err(invalid)?;
        let minimum_varies = settings
            .lifecycle
            .take()
            .is_some_and(|old| old.minimum_varies);
        if !drafts.is_empty() {
            settings.lifecycle = Some(
                lifecycle::check::check(drafts, minimum_varies, String::new).map_err(invalid)?,
            );
        }
        check_rules_size(settings.lifecycle.as_ref()).map_err(invalid)?;
    }
    Ok(())
}
