//! Copies a version within its shard. Both versions refer to the same data, and no data is moved.
//!
//! The command specifies the exact version that was read. Otherwise, after a concurrent write, it
//! could copy a version whose conditions were never checked. (rclone sets a file's time by copying
//! an object onto itself.)

use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported, written};
use super::apply_result::{Done, TryAgain};
use super::conditions;
use super::put::checked;
use super::version::VersionRef;

impl ApplyContext<'_> {
    pub fn copy(&mut self, copy: &wire::Copy) -> Result<Done, Stop> {
        let write_target = self.write_target(copy.target.as_ref())?;
        let source = self.source(&write_target, copy)?;
        let (source_row, mut from) = self.source_version(&source, copy.source_seq)?;
        if from.delete_marker {
            return Err(Refusal::NoSuchKey.into());
        }
        let current = self.current(&write_target)?;
        conditions::check(copy.conditions.as_ref(), current.version.as_ref())?;
        let new = checked(copy.version.as_ref())?;
        if new.size != from.size {
            return Err(Malformed("size of a copy").into());
        }

        let mut version = self.next_version(&write_target, &current)?;
        if let Some(content) = from.content.as_mut() {
            self.share(write_target.vshard, content)?;
        }
        version.content = from.content.clone();
        self.describe(&write_target, &mut version, new, new.lock)?;
        // The source is marked as shared from now on.
        self.put_back(&source, source_row, from)?;
        let answer = Done::Written(written(&write_target, &version));
        let current = self.current(&write_target)?;
        self.install(&write_target, current, version, new.ttl_ms)?;
        Ok(answer)
    }

    fn source(
        &mut self,
        write_target: &WriteTarget,
        copy: &wire::Copy,
    ) -> Result<WriteTarget, Stop> {
        let bucket = BucketId(copy.source_bucket);
        if VShard::of(bucket, &copy.source_key) != write_target.vshard {
            return Err(unsupported("sharing content between vshards"));
        }
        self.facts(bucket, copy.source_epoch)?;
        Ok(WriteTarget {
            bucket,
            key: copy.source_key.clone(),
            ..write_target.clone()
        })
    }

    fn source_version(
        &mut self,
        source: &WriteTarget,
        seq: u64,
    ) -> Result<(row::Current, row::Version), Stop> {
        let current = self.current(source)?;
        let found = self.find(source, &current, VersionRef::Seq(seq))?;
        Ok((current, found.ok_or(TryAgain::SourceChanged)?))
    }
}
