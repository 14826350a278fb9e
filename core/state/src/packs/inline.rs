//! Turns the inline content of a version or part into a run of a sealed pack.
//!
//! The run is like any other: it goes to the free list when its version is deleted, a backup's hold
//! covers it, and a repack moves it. Its stage has the index of the payload's entry. That entry opened
//! no stage, and only one row refers to its payload, so the name is unique.
//!
//! Always true:
//! * a row changes only if it still has the content that the packer read, and only its content does.
//!   The change feed and the usage are untouched;
//! * the entry that attaches the run drops the payload.
//!
//! Elsewhere: which rows qualify (`read::inline`), readers that miss the payload (`cluster::kv::get`).

use bytes::Bytes;
use minikv_base::ids::{PackId, VShard};
use minikv_base::types::content::{ChunkRun, Malformed, payload_of_row, vshard_of};
use minikv_proto::packs::{AttachInline, InlineRun};
use minikv_proto::row::{self, content::Kind};
use minikv_storage::drive::PackLayout;
use prost::Message;

use super::MAX_ATTACHED;
use crate::apply::Dropped;
use crate::apply_context::{ApplyContext, Stop};
use crate::apply_result::Done;
use crate::content::of_row;
use crate::write_set::decode;
use crate::{keys, read};

impl ApplyContext<'_> {
    /// Returns the number of runs that were attached.
    pub(super) fn attach_inline(&mut self, attach: &AttachInline) -> Result<Done, Stop> {
        let (vshard, id) = (
            vshard_of(attach.vshard)?,
            PackId::of_row(attach.pack.as_ref())?,
        );
        let mut pack = self.sealed_pack(vshard, id)?;
        let len = of_row(PackLayout::of_row(pack.row.layout.as_ref()))?.len;
        if attach.runs.len() > MAX_ATTACHED {
            return Err(Malformed("number of runs").into());
        }
        let mut attached = 0;
        for one in &attach.runs {
            let (content, run) = self.checked_run(vshard, one, len)?;
            let extent_key = keys::extent(vshard, run.stage);
            let payload = payload_of_row(&content)?;
            let Some(row) = self.ledger.get(&one.row)? else {
                continue;
            };
            if read::inline_of_row(&one.row, row.clone())? != Some(content)
                || self.ledger.get(&keys::share_of_payload(payload))?.is_some()
                || self.ledger.get(&extent_key)?.is_some()
            {
                continue;
            }
            self.ledger
                .put(one.row.clone(), with_run(&one.row, row, &run)?)?;
            let extent = row::Extent {
                run: one.run,
                pack: attach.pack,
                offset: one.offset,
            };
            self.ledger.put_row(extent_key, &extent)?;
            self.dropped.push(Dropped::Payload(payload));
            pack.row.live += run.len;
            attached += 1;
        }
        self.put_pack(&pack)?;
        Ok(Done::Number(attached))
    }

    fn checked_run(
        &mut self,
        vshard: VShard,
        one: &InlineRun,
        pack_len: u64,
    ) -> Result<(row::Payload, ChunkRun), Stop> {
        let content = one.content.ok_or(Malformed("no content"))?;
        let run = ChunkRun::of_row(&one.run.ok_or(Malformed("no run"))?)?;
        let (rows, incarnation) = (keys::object_rows(vshard), run.stage.incarnation);
        let end = one.offset.checked_add(run.len);
        let is_valid = (rows.from..rows.to).contains(&one.row)
            && (1..=self.stage_id()?.incarnation).contains(&incarnation)
            && run == read::run_of_inline(vshard, incarnation, &content)?
            && end.is_some_and(|end| end <= pack_len);
        if !is_valid {
            return Err(Malformed("inline content to attach").into());
        }
        Ok((content, run))
    }
}

/// The row of a version or part, with `run` as its content.
fn with_run(key: &Bytes, row: Bytes, run: &ChunkRun) -> Result<Bytes, Stop> {
    let content = Some(row::Content {
        kind: Some(Kind::Chunks(run.to_row())),
        shared: false,
    });
    let changed = if keys::parse_current(key).is_some() {
        let mut current: row::Current = decode(key, row)?;
        current.version = current
            .version
            .map(|version| row::Version { content, ..version });
        current.encode_to_vec()
    } else if keys::parse_older(key).is_some() {
        let version = decode(key, row)?;
        row::Version { content, ..version }.encode_to_vec()
    } else {
        let part = decode(key, row)?;
        row::Part { content, ..part }.encode_to_vec()
    };
    Ok(changed.into())
}
