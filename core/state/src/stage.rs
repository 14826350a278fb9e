//! Stages: quota is reserved and chunks may be written, but nothing is visible yet. Claims are in
//! `claim`.
//!
//! A *spare* stage is opened before its upload is known. It has no bucket or key and reserves no
//! quota, until a claim or an extension binds it to a key of its shard.
//!
//! Always true:
//! * A claim applies only to an open stage, so a late one changes nothing and no tombstone is needed.
//! * A stage ends with its claim, with the final rejection of its claim, or by being abandoned.

use minikv_base::ids::{StageId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::{upload_name, vshard_of};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::{Done, TryAgain};
use super::claim::{is_spare, stage_room};
use super::put::MAX_SIZE;
use super::usage::Delta;
use super::{conditions, keys};

/// Stages that one entry may abandon.
const MAX_ABANDONED: usize = 100;
/// The maximum size of a stage's principal, in bytes.
const MAX_PRINCIPAL: usize = 1024;

impl ApplyContext<'_> {
    pub fn open_stage(&mut self, open: &wire::OpenStage) -> Result<Done, Stop> {
        let write_target = self.write_target(open.target.as_ref())?;
        if open.principal.len() > MAX_PRINCIPAL || open.reserve > MAX_SIZE {
            return Err(unsupported("a stage of this size"));
        }
        if open.upload.is_empty() {
            // This is only an early check; the claim makes the final one. Skip it if the key has an
            // intent, which may be gone by the time of the claim.
            let current = self.current_row(&write_target)?;
            if current.intent.is_none() {
                conditions::check(open.conditions.as_ref(), current.version.as_ref())?;
            }
        } else {
            self.open_upload(&write_target, &upload_name(&open.upload)?)?;
        }
        let id = self.stage_id()?;
        let stage = row::Stage {
            bucket: write_target.bucket.0,
            key: write_target.key.clone(),
            principal: open.principal.clone(),
            reserved: open.reserve,
            upload: open.upload.clone(),
            opened_ms: self.now_ms,
            held_by: None,
        };
        self.charge(write_target.bucket, stage_room(&stage, 1))?;
        self.ledger
            .put_new_row(keys::stage(write_target.vshard, id), &stage)?;
        Ok(Done::Stage(id))
    }

    pub fn open_spare_stage(&mut self, vshard: VShard) -> Result<Done, Stop> {
        self.vshard_row(vshard)?.ok_or(TryAgain::Moved(0))?;
        let id = self.stage_id()?;
        let stage = row::Stage {
            opened_ms: self.now_ms,
            ..row::Stage::default()
        };
        self.ledger.put_new_row(keys::stage(vshard, id), &stage)?;
        Ok(Done::Stage(id))
    }

    /// Increases the reservation of a stage without a declared length. Never decreases it.
    pub(crate) fn extend_stage(&mut self, extend: &wire::ExtendStage) -> Result<Done, Stop> {
        let write_target = self.write_target(extend.target.as_ref())?;
        let id = StageId::of_row(extend.stage.as_ref())?;
        let key = keys::stage(write_target.vshard, id);
        let stage: Option<row::Stage> = self.ledger.row(&key)?;
        let mut stage = self.bind_if_spare(&write_target, id, stage.ok_or(Refusal::StageGone)?)?;
        if stage.bucket != write_target.bucket.0
            || stage.key != write_target.key
            || extend.reserve > MAX_SIZE
        {
            return Err(Refusal::StageGone.into());
        }
        if extend.reserve > stage.reserved {
            self.charge(
                write_target.bucket,
                Delta::reserve((extend.reserve - stage.reserved) as i64, 0),
            )?;
            stage.reserved = extend.reserve;
            self.ledger.put_row(key, &stage)?;
        }
        Ok(Done::Nothing)
    }

    pub fn abandon(&mut self, abandon: &wire::Abandon) -> Result<Done, Stop> {
        if abandon.stages.len() > MAX_ABANDONED {
            return Err(unsupported("more than 100 stages in one entry"));
        }
        for at in &abandon.stages {
            let (vshard, id) = (vshard_of(at.vshard)?, StageId::of_row(at.stage.as_ref())?);
            let stage: Option<row::Stage> = self.ledger.row(&keys::stage(vshard, id))?;
            // A stage that a prepared transaction holds ends with that transaction's decision.
            if let Some(stage) = stage.filter(|stage| stage.held_by.is_none()) {
                self.end_stage((vshard, id), &stage)?;
            }
        }
        Ok(Done::Nothing)
    }

    /// Ends the stage of a claim that was finally rejected, if the stage is spare or belongs to this key.
    pub(crate) fn end_refused_stage(
        &mut self,
        target: Option<&wire::Target>,
        content: Option<&wire::NewContent>,
    ) -> Result<(), Stop> {
        use wire::new_content::Kind;
        let (Some(target), Some(Kind::Staged(staged))) =
            (target, content.and_then(|c| c.kind.as_ref()))
        else {
            return Ok(());
        };
        let Ok(id) = StageId::of_row(staged.stage.as_ref()) else {
            return Ok(());
        };
        let vshard = match self.locate(target) {
            Ok(vshard) => vshard,
            Err(Stop::Engine(error)) => return Err(error.into()),
            Err(_) => return Ok(()),
        };
        let stage: Option<row::Stage> = self.ledger.row(&keys::stage(vshard, id))?;
        let ours = |stage: &row::Stage| {
            is_spare(stage)
                || (stage.bucket == target.bucket
                    && stage.key == target.key
                    && stage.held_by.is_none())
        };
        match stage.filter(ours) {
            Some(stage) => self.end_stage((vshard, id), &stage),
            None => Ok(()),
        }
    }
}
