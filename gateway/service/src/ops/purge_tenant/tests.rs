//! Tests the purge with the shortest possible steps, so that it is interrupted at every point.
#![allow(clippy::unwrap_used)]

use minikv_model::auth::principal::Principal;
use minikv_model::object::checksum::Algorithm;

use super::*;
use crate::ops::lookup_count_tests::{World, put};
use crate::ops::{self, bucket_snapshots};
use crate::store::{Lock, LockMode, Retention};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::identity::access_keys::NewKey;
use crate::tenancy::identity::change::UserRef;
use crate::tenancy::identity::users::NewUser;
use crate::tenancy::tenant::TenantSettings;

/// 2099-01-01.
const LATER: u64 = 4_070_908_800_000;
const MORE_THAN_A_PAGE: u64 = MAX_KEYS as u64 + 10;
const MAX_STEPS: usize = 200;

/// A tenant with one user, who has one key.
struct Customer<'a> {
    world: &'a World,
    name: &'a str,
    admin: Caller,
}

impl<'a> Customer<'a> {
    async fn create(world: &'a World, name: &'a str) -> Customer<'a> {
        let (identities, by) = (world.ctx.identities(), root(world));
        let created = identities.create_tenant(by, name, TenantSettings::default());
        let id = created.await.unwrap();
        let tenant = Some(name);
        let user = NewUser {
            tenant,
            name: "boss",
            policies: &[],
        };
        identities.create_user(by, user).await.unwrap();
        let user = UserRef {
            tenant,
            name: "boss",
        };
        let key = identities.create_key(by, user, NewKey::default());
        key.await.unwrap();
        let admin = Caller::alone(Principal::tenant_admin(name, id));
        Customer { world, name, admin }
    }

    async fn create_bucket(&self, name: &str, lock: bool) -> BucketRef {
        let call = ops::CreateBucketCall {
            name: name.to_owned(),
            lock,
            ..ops::CreateBucketCall::default()
        };
        let created = ops::create_bucket(&self.world.ctx, &self.admin, call);
        created.await.unwrap();
        BucketRef::named(name)
    }

    /// Writes the keys `PREFIX0000`, `PREFIX0001` and so on.
    async fn write(&self, bucket: &str, prefix: &str, count: u64, lock: Lock) {
        let writes = stream::iter(0..count).for_each_concurrent(100, |number| async move {
            let mut request = put(bucket, &format!("{prefix}{number:04}"), 1);
            request.lock = lock;
            request.payload.claims.checksum = Some((Algorithm::Crc32, Algorithm::Crc32.of(b"a")));
            let written = ops::put_object(&self.world.ctx, &self.admin, request, None);
            Box::pin(written).await.unwrap();
        });
        writes.await;
    }

    async fn start_upload(&self, bucket: &BucketRef) {
        let upload = ops::CreateMultipartUpload {
            bucket: bucket.clone(),
            key: "incomplete".to_owned(),
            ..ops::CreateMultipartUpload::default()
        };
        let conditions = Default::default();
        let started =
            ops::create_multipart_upload(&self.world.ctx, &self.admin, upload, &conditions);
        started.await.unwrap();
    }

    async fn suspend(&self) {
        let identities = self.world.ctx.identities();
        let suspended = identities.suspend_tenant(root(self.world), self.name, false);
        suspended.await.unwrap();
    }

    async fn plan(&self) -> Result<PurgePlan, ChangeError> {
        plan_purge(&self.world.ctx, &self.world.who, self.name).await
    }

    async fn step(&self, after: Option<String>) -> Result<PurgeStep, ChangeError> {
        let request = PurgeRequest {
            account: account_number(self.admin.tenant),
            after,
        };
        let World { ctx, who, .. } = self.world;
        purge_for(ctx, who, self.name, &request, Duration::ZERO).await
    }

    /// The sum of all steps. With `forgets`, no step knows where the previous one ended.
    async fn purge(&self, forgets: bool) -> PurgeStep {
        let (mut total, mut after) = (PurgeStep::default(), None);
        for _ in 0..MAX_STEPS {
            let step = self.step(after).await.unwrap();
            assert!(step.deleted_versions <= MAX_KEYS as u64, "{step:?}");
            total.done = step.done;
            total.deleted_versions += step.deleted_versions;
            total.deleted_buckets += step.deleted_buckets;
            for locked in step.locked {
                total.add_locked(locked);
            }
            if step.next.is_none() {
                return total;
            }
            after = step.next.filter(|_| !forgets);
        }
        panic!("the purge does not end: {total:?}");
    }
}

fn root(world: &World) -> Rights<'_> {
    Rights {
        principal: &world.who,
        all_tenants: true,
    }
}

/// Buckets, versions, uploads, users and keys.
fn counts(plan: Result<PurgePlan, ChangeError>) -> [u64; 5] {
    let plan = plan.unwrap();
    [
        plan.buckets,
        plan.versions,
        plan.uploads,
        plan.users,
        plan.access_keys,
    ]
}

#[track_caller]
fn assert_refused(result: Result<PurgeStep, ChangeError>, reason: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(reason), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_that_restarts_after_every_step_deletes_all_of_one_tenant() {
    let world = World::start().await;
    let (ctx, unlocked) = (&world.ctx, Lock::default());
    let acme = Customer::create(&world, "acme").await;
    let bolt = Customer::create(&world, "bolt").await;
    bolt.create_bucket("kept", false).await;
    bolt.write("kept", "k", 2, unlocked).await;
    bolt.suspend().await;

    let plain = acme.create_bucket("plain", false).await;
    acme.write("plain", "k", MORE_THAN_A_PAGE, unlocked).await;
    acme.start_upload(&plain).await;
    let history = acme.create_bucket("history", false).await;
    let enabled = ops::put_bucket_versioning(ctx, &acme.admin, &history, Versioning::Enabled);
    enabled.await.unwrap();
    acme.write("history", "k", 2, unlocked).await;
    let snapshot = bucket_snapshots::create(ctx, &world.who, &history, Some("monday"));
    snapshot.await.unwrap();
    acme.write("history", "k", 2, unlocked).await;
    let marker = ops::DeleteObject {
        bucket: history.clone(),
        key: "k0000".to_owned(),
        ..ops::DeleteObject::default()
    };
    ops::delete_object(ctx, &acme.admin, marker, None)
        .await
        .unwrap();
    let no_deletes = br#"{"Version":"2012-10-17","Statement":{"Effect":"Deny","Principal":"*","Action":"s3:Delete*","Resource":["arn:aws:s3:::history","arn:aws:s3:::history/*"]}}"#;
    let policy = ops::put_bucket_policy(ctx, &acme.admin, &history, no_deletes);
    policy.await.unwrap();
    acme.suspend().await;

    let versions = MORE_THAN_A_PAGE + 5;
    assert_eq!(counts(acme.plan().await), [2, versions, 1, 1, 1]);
    let total = acme.purge(true).await;
    assert!(total.done && total.locked.is_empty(), "{total:?}");
    assert_eq!(
        (total.deleted_buckets, total.deleted_versions),
        (2, versions)
    );
    assert!(acme.plan().await.is_err_and(|error| error.is_not_found()));
    assert_eq!(counts(bolt.plan().await), [1, 2, 0, 1, 1]);

    // The old account number does not purge a new tenant with the same name.
    let successor = Customer::create(&world, "acme").await;
    successor.create_bucket("plain", false).await;
    successor.suspend().await;
    assert_refused(acme.step(None).await, "not the one to be purged");
    assert_eq!(counts(successor.plan().await), [1, 0, 0, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_needs_root_and_stops_when_the_tenant_is_resumed() {
    let world = World::start().await;
    let acme = Customer::create(&world, "acme").await;
    for bucket in ["first", "second"] {
        acme.create_bucket(bucket, false).await;
        acme.write(bucket, "k", 1, Lock::default()).await;
    }
    assert_refused(acme.step(None).await, "is not suspended");
    acme.suspend().await;
    let bolt = Customer::create(&world, "bolt").await;
    let by_stranger = plan_purge(&world.ctx, &bolt.admin, "acme").await;
    assert!(matches!(by_stranger, Err(ChangeError::Denied(_))));
    assert_refused(acme.step(Some("?".to_owned())).await, "`after` must be");

    let mut step = acme.step(None).await.unwrap();
    while step.deleted_buckets == 0 {
        step = acme.step(step.next).await.unwrap();
    }
    let resumed = world.ctx.identities().resume_tenant(root(&world), "acme");
    resumed.await.unwrap();
    assert_refused(acme.step(step.next).await, "is not suspended");
    acme.suspend().await;
    assert_eq!(counts(acme.plan().await), [1, 1, 0, 1, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_keeps_and_names_locked_versions_and_deletes_the_rest() {
    let world = World::start().await;
    let acme = Customer::create(&world, "acme").await;
    let retained = Lock {
        retention: Some(Retention {
            mode: LockMode::Governance,
            until_ms: LATER,
        }),
        hold: None,
    };
    let held = Lock {
        retention: None,
        hold: Some(true),
    };
    let records = acme.create_bucket("records", true).await;
    acme.write("records", "a", MORE_THAN_A_PAGE, retained).await;
    acme.write("records", "b", 1, held).await;
    acme.write("records", "c", 2, Lock::default()).await;
    acme.start_upload(&records).await;
    acme.create_bucket("scratch", false).await;
    acme.write("scratch", "k", 1, Lock::default()).await;
    acme.suspend().await;

    let mut expected = LockedVersions {
        bucket: "records".to_owned(),
        versions: MORE_THAN_A_PAGE + 1,
        until: Some("2099-01-01T00:00:00.000Z".to_owned()),
        legal_holds: 1,
        keys: (0..5).map(|number| format!("a{number:04}")).collect(),
    };
    let total = acme.purge(false).await;
    assert_eq!(
        (total.done, total.deleted_buckets, total.deleted_versions),
        (false, 1, 3)
    );
    assert_eq!(total.locked, [expected.clone()]);
    assert_eq!(counts(acme.plan().await), [1, expected.versions, 0, 0, 0]);

    let version = ops::VersionRef {
        bucket: records,
        key: "b0000".into(),
        version: None,
    };
    let released = ops::put_object_legal_hold(&world.ctx, &world.who, version, false);
    released.await.unwrap();
    let total = acme.purge(false).await;
    (expected.versions, expected.legal_holds) = (MORE_THAN_A_PAGE, 0);
    assert_eq!((total.done, total.deleted_versions), (false, 1));
    assert_eq!(total.locked, [expected]);
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_that_are_purged_together_report_each_locked_version_once() {
    let world = World::start().await;
    let acme = Customer::create(&world, "acme").await;
    let held = Lock {
        retention: None,
        hold: Some(true),
    };
    // Bucket 2 exceeds its share of a page, in a round with the locked bucket after it.
    let counts = [1, 1, 300, 2, 1, 1, 1, 300, 1, 3];
    let is_locked = |number: usize| [3, 7, 9].contains(&number);
    for (number, count) in counts.into_iter().enumerate() {
        let (name, is_locked) = (format!("bucket-{number}"), is_locked(number));
        acme.create_bucket(&name, is_locked).await;
        let lock = if is_locked { held } else { Lock::default() };
        acme.write(&name, "k", count, lock).await;
    }
    acme.suspend().await;
    let step = acme.purge(false).await;
    assert_eq!(
        (step.done, step.deleted_buckets, step.deleted_versions),
        (false, 7, 306)
    );
    let locked = step.locked.iter().map(|one| (&*one.bucket, one.versions));
    assert_eq!(
        Vec::from_iter(locked),
        [("bucket-3", 2), ("bucket-7", 300), ("bucket-9", 3)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_that_outlasts_a_purge_is_private_and_keeps_its_denials() {
    let world = World::start().await;
    let (ctx, by) = (&world.ctx, root(&world));
    let acme = Customer::create(&world, "acme").await;
    let records = acme.create_bucket("records", true).await;
    let held = Lock {
        retention: None,
        hold: Some(true),
    };
    acme.write("records", "k", 1, held).await;
    let policy = br#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::records"},
        {"Effect":"Deny","Principal":"*","Action":"s3:ListBucketVersions","Resource":"arn:aws:s3:::records"}]}"#;
    let stored = ops::put_bucket_policy(ctx, &acme.admin, &records, policy);
    stored.await.unwrap();
    let anonymous = Caller::alone(Principal::clone(Principal::nobody()));
    let allowed = async || {
        let mut results = Vec::new();
        for (who, action) in [
            (&anonymous, Action::ListBucket),
            (&acme.admin, Action::ListBucket),
            (&acme.admin, Action::ListBucketVersions),
        ] {
            results.push(ops::head_bucket(ctx, who, action, &records).await.is_ok());
        }
        results
    };

    let suspended = ctx.identities().suspend_tenant(by, "acme", true);
    suspended.await.unwrap();
    assert_eq!(allowed().await, [true, true, false]);
    assert!(!acme.purge(false).await.done);
    assert_eq!(allowed().await, [false, false, false]);
    ctx.identities().resume_tenant(by, "acme").await.unwrap();
    assert_eq!(allowed().await, [false, true, false]);
}

#[tokio::test(flavor = "multi_thread")]
async fn purge_deletes_versions_in_shared_entries() {
    let world = World::start().await;
    let acme = Customer::create(&world, "acme").await;
    acme.create_bucket("history", true).await;
    acme.write("history", "k", 300, Lock::default()).await;
    acme.suspend().await;
    let entries = || -> u64 { world.node.replicas().iter().map(|one| one.applied).sum() };
    let before = entries();
    assert_eq!(acme.purge(false).await.deleted_versions, 300);
    let taken = entries() - before;
    assert!(taken < 150, "{taken} entries");
}
