//! The versions of a key: the newest and the null version, and how writes replace and deletes
//! expose versions.
//!
//! ```text
//!   current row   newest version, null_seq, intent
//!   older rows    the other versions, newest first
//! ```
//! Always true:
//! * Sequence numbers decrease along the older rows, and the newest version has the highest.
//! * A key has at most one null version. It is either the newest version or the older one at
//!   `null_seq`.
//! * Last-Modified never decreases from one version of a key to the next, unless a wrong clock had
//!   put it in the future (`group_time`), or both versions were imported (`preserved`).

use minikv_base::types::Refusal;
use minikv_proto::row;

use super::apply_context::{ApplyContext, Stop, WriteTarget};
use super::keys;
use super::usage::Delta;
use super::write_set::{damaged, decode};

/// Identifies a version of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum VersionRef {
    Null,
    Seq(u64),
}

impl VersionRef {
    fn matches(self, version: &row::Version) -> bool {
        match self {
            VersionRef::Null => version.null,
            VersionRef::Seq(seq) => version.seq == seq,
        }
    }
}

impl ApplyContext<'_> {
    /// A version that will follow `current`, still without content.
    pub fn next_version(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
    ) -> Result<row::Version, Stop> {
        let previous_ms = current
            .version
            .as_ref()
            .map_or(0, |version| version.modified_ms);
        Ok(row::Version {
            seq: self.next_seq(write_target.vshard)?,
            null: write_target.versioning != row::Versioning::Enabled,
            modified_ms: self.time_after(previous_ms)?,
            ..row::Version::default()
        })
    }

    pub fn delete_marker(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
    ) -> Result<row::Version, Stop> {
        Ok(row::Version {
            delete_marker: true,
            ..self.next_version(write_target, current)?
        })
    }

    /// Makes `new` the newest version, with a TTL of `ttl_ms` (0 for none). A null version replaces
    /// the existing null version; all other versions are kept.
    pub fn install(
        &mut self,
        write_target: &WriteTarget,
        mut current: row::Current,
        new: row::Version,
        ttl_ms: u64,
    ) -> Result<(), Stop> {
        self.note_written(write_target, current.version.as_ref(), &new)?;
        self.replace_timer(write_target, &mut current, ttl_ms)?;
        self.charge(
            write_target.bucket,
            Delta::version(&new, 1)
                + Delta::newest(current.version.as_ref(), Some(&new))
                + Delta::hiding(current.version.as_ref(), &new),
        )?;
        if new.null && current.null_seq != 0 {
            let replaced = self.take_older(write_target, current.null_seq)?;
            self.drop_version(write_target, replaced)?;
            current.null_seq = 0;
        }
        match current.version.take() {
            Some(replaced) if new.null && replaced.null => {
                self.drop_version(write_target, replaced)?
            }
            Some(former) => {
                assert!(
                    former.seq < new.seq,
                    "versions of a key must be installed in sequence order"
                );
                if former.null {
                    current.null_seq = former.seq;
                }
                self.ledger.put_row(
                    keys::older(
                        write_target.vshard,
                        write_target.bucket,
                        &write_target.key,
                        former.seq,
                    ),
                    &former,
                )?;
            }
            None => {}
        }
        current.version = Some(new);
        self.put_current(write_target, &current)
    }

    pub fn find(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
        which: VersionRef,
    ) -> Result<Option<row::Version>, Stop> {
        if let Some(version) = current
            .version
            .as_ref()
            .filter(|version| which.matches(version))
        {
            return Ok(Some(version.clone()));
        }
        let seq = match which {
            VersionRef::Null if current.null_seq == 0 => return Ok(None),
            VersionRef::Null => current.null_seq,
            VersionRef::Seq(seq) => seq,
        };
        Ok(self.ledger.row(&keys::older(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            seq,
        ))?)
    }

    /// Finds the object that a command modifies: the newest version, or the specified one. A delete
    /// marker is rejected; the gateway then reads the key again to give its client the details.
    pub(crate) fn find_object(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
        which: Option<VersionRef>,
    ) -> Result<row::Version, Stop> {
        let found = match which {
            None => current.version.clone().ok_or(Refusal::NoSuchKey)?,
            Some(which) => self
                .find_named(write_target, current, which)?
                .ok_or(Refusal::NoSuchVersion)?,
        };
        if found.delete_marker {
            return Err(Refusal::NoSuchVersion.into());
        }
        Ok(found)
    }

    /// Removes a version returned by `find`. If it was the newest, the next older version becomes
    /// the newest.
    pub fn remove(
        &mut self,
        write_target: &WriteTarget,
        mut current: row::Current,
        gone: row::Version,
    ) -> Result<(), Stop> {
        let before = current.version.as_ref().map(|version| version.seq);
        let was_newest = current
            .version
            .as_ref()
            .is_some_and(|version| version.seq == gone.seq);
        if was_newest {
            self.replace_timer(write_target, &mut current, 0)?;
            current.version = self.newest_older(write_target, gone.seq)?;
            if let Some(uncovered) = &current.version {
                self.ledger.delete(keys::older(
                    write_target.vshard,
                    write_target.bucket,
                    &write_target.key,
                    uncovered.seq,
                ))?;
                if uncovered.null {
                    current.null_seq = 0;
                }
            }
            self.charge(
                write_target.bucket,
                Delta::newest(Some(&gone), current.version.as_ref()),
            )?;
            self.put_current(write_target, &current)?;
        } else {
            self.ledger.delete(keys::older(
                write_target.vshard,
                write_target.bucket,
                &write_target.key,
                gone.seq,
            ))?;
            if gone.null {
                current.null_seq = 0;
                self.put_current(write_target, &current)?;
            }
        }
        self.note_removed(write_target, before, current.version.as_ref(), &gone)?;
        self.drop_version(write_target, gone)
    }

    /// Starts at the newest version's sequence number, past the tombstones of all higher ones.
    fn newest_older(
        &mut self,
        write_target: &WriteTarget,
        newest_seq: u64,
    ) -> Result<Option<row::Version>, Stop> {
        let range =
            keys::olders_of_key(write_target.vshard, write_target.bucket, &write_target.key);
        let first = keys::older(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            newest_seq,
        );
        match self.ledger.scan_from(&range, &first, 1)?.pop() {
            Some((key, row)) => Ok(Some(decode(&key, row)?)),
            None => Ok(None),
        }
    }

    fn take_older(&mut self, write_target: &WriteTarget, seq: u64) -> Result<row::Version, Stop> {
        let key = keys::older(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            seq,
        );
        let version = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the null version is missing"))?;
        self.ledger.delete(key)?;
        Ok(version)
    }

    /// Releases the content and usage of a version that is no longer in any row. Every removed
    /// version passes through here, so this is where object lock and snapshots protect it.
    fn drop_version(&mut self, write_target: &WriteTarget, gone: row::Version) -> Result<(), Stop> {
        self.check_lock(&gone)?;
        self.check_snapshots(write_target, &gone)?;
        self.drop_alias(write_target, &gone)?;
        self.charge(write_target.bucket, Delta::version(&gone, -1))?;
        self.drop_content(write_target.vshard, gone.content)
    }
}
