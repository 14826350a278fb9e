//! Stages that belong to no key until they are claimed.

use minikv_base::ids::{BucketId, StageId, VShard};
use minikv_base::types::{AccountId, Refusal, Versioning};
use minikv_proto::{entry as wire, row};

use super::golden::{V, check_row, stage_id};
use super::golden_cluster::check_bodies;
use super::quota_shares::{close_body, credit};
use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::command::open_spare_stage;
use crate::entry::{self, Body};
use crate::{keys, read};

const GONE: ApplyResult = ApplyResult::Refused(Refusal::StageGone);

/// A spare stage in the shard of the key "k".
fn with_spare() -> (World, BucketId, StageId) {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let Done::Stage(stage) = w.done(open_spare_stage(VShard::of(b, b"k"))) else {
        panic!("no stage was opened")
    };
    w.check();
    (w, b, stage)
}

#[test]
fn spare_stage_is_claimed_once_and_only_in_its_shard() {
    let (mut w, b, stage) = with_spare();
    assert_eq!(w.answer(w.claim_body(b, "elsewhere", stage, "e", 10)), GONE);
    w.done(w.claim_body(b, "k", stage, "e", 10));
    assert_eq!(w.answer(w.claim_body(b, "k", stage, "e", 10)), GONE);
    assert_eq!(read::bucket_usage(&w.rows, b).unwrap().bytes, 10);
    w.check();
}

#[test]
fn claim_of_a_spare_stage_needs_quota() {
    let (mut w, b, stage) = with_spare();
    let account = AccountId::Bucket(b);
    w.done(close_body(account, 1));
    w.done(credit(account, 1, 9, 1));
    let result = w.answer(w.claim_body(b, "k", stage, "e", 10));
    assert!(
        matches!(result, ApplyResult::TryAgain(TryAgain::NeedsAllowance(..))),
        "{result:?}"
    );
    w.done(w.claim_body(b, "k", stage, "e", 9));
    w.check();
}

#[test]
fn spare_stage_ends_when_it_is_abandoned_or_its_claim_is_rejected() {
    for is_abandoned in [true, false] {
        let (mut w, b, stage) = with_spare();
        if is_abandoned {
            w.done(entry::abandon(&[(VShard::of(b, b"k"), stage)]));
        } else {
            let result = w.answer(w.claim_body(b, "k", stage, &"e".repeat(999), 10));
            assert!(matches!(
                result,
                ApplyResult::Refused(Refusal::Unsupported(_))
            ));
        }
        assert_eq!(w.answer(w.claim_body(b, "k", stage, "e", 10)), GONE);
        w.check();
    }
}

#[test]
fn extension_binds_a_spare_stage_to_its_bucket() {
    let (mut w, b, stage) = with_spare();
    w.done(Body::ExtendStage(wire::ExtendStage {
        target: w.target(b, "k"),
        stage: Some(stage.to_row()),
        reserve: 7,
    }));
    assert_eq!(read::bucket_usage(&w.rows, b).unwrap().reserved, 7);
    w.check();
}

#[test]
fn golden_spare_stage() {
    check_bodies([("open_spare_stage", open_spare_stage(V))]);
    let stage = row::Stage {
        opened_ms: 6,
        ..row::Stage::default()
    };
    check_row("spare_stage", keys::stage(V, stage_id()), &stage);
}
