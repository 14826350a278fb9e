//! The journal: a mirrored file with all row changes of one round, of one step of the first copy, or
//! of the promotion.
//!
//! ```text
//!   append records ─ fsync ─ the marker gets its length (the commit) ─ apply ─ checkpoint ─ the marker drops the length
//! ```
//! Always true:
//! * no row changes before the commit, and the commit of a round follows all of its data;
//! * a record sets rows whatever their old values, so it can be applied again;
//! * only one record is in memory at a time.

use std::io;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use minikv_base::env::disk::{File, Open};
use minikv_proto::standby::{Change, JournalRecord, Promotion, Round};
use minikv_state::entry::crc64;
use minikv_storage::engine::{Engine, EngineBatch};
use prost::Message;

use super::directory::remove_if_present;
use super::{PrimaryError, Standby, StandbyError};
use crate::backup::RestoreError;

const FILE: &str = "minikv-standby.journal";
pub(super) const COPIES: [&str; 2] = [FILE, "minikv-standby.journal.twin"];
const HEADER_LEN: usize = 12;
/// A longer record is damaged.
const MAX_RECORD_LEN: usize = 16 << 20;
/// Writers end a record at this many changes.
pub(super) const RECORD_CHANGES: usize = 2048;

pub(super) struct Journal {
    copies: Vec<Arc<dyn File>>,
    /// Lowering it discards the later records.
    pub len: u64,
    /// Its length after the last complete page of rows. Later records may split a row from its
    /// references.
    pub page_end: u64,
}

impl Journal {
    /// Reads the record at `offset`, and moves `offset` past it.
    pub fn read(&self, offset: &mut u64) -> Result<Option<JournalRecord>, StandbyError> {
        if *offset >= self.len {
            return Ok(None);
        }
        let mut why = "the file is missing".to_owned();
        for file in &self.copies {
            match read_record(&**file, offset) {
                Ok(record) => return Ok(Some(record)),
                Err(error) => why = error.to_string(),
            }
        }
        Err(StandbyError::Damaged(format!(
            "cannot read {FILE} at byte {offset}: {why}"
        )))
    }
}

fn read_record(file: &dyn File, offset: &mut u64) -> io::Result<JournalRecord> {
    let mut header = [0; HEADER_LEN];
    file.read_at(&mut header, *offset)?;
    let mut header = &header[..];
    let (len, checksum) = (header.get_u32() as usize, header.get_u64());
    let mut body = vec![0; len.min(MAX_RECORD_LEN)];
    let read = file.read_at(&mut body, *offset + HEADER_LEN as u64)?;
    if len == 0 || read != len || crc64(&body) != checksum {
        return Err(io::Error::other("checksum mismatch"));
    }
    let record = JournalRecord::decode(Bytes::from(body)).map_err(io::Error::other)?;
    *offset += (HEADER_LEN + len) as u64;
    Ok(record)
}

fn encode(record: &JournalRecord) -> Result<[Bytes; 2], PrimaryError> {
    let (mut header, body) = (Vec::new(), record.encode_to_vec());
    if body.len() > MAX_RECORD_LEN {
        let what = "the primary's rows are too large for a journal record";
        return Err(PrimaryError(what.to_owned()));
    }
    header.put_u32(body.len() as u32);
    header.put_u64(crc64(&body));
    Ok([header.into(), body.into()])
}

pub(super) fn batch_of(changes: Vec<Change>) -> EngineBatch {
    EngineBatch {
        changes: changes.into_iter().map(|it| (it.key, it.row)).collect(),
        ..EngineBatch::default()
    }
}

impl Standby {
    pub(super) fn begin_journal(&self) -> Result<Journal, StandbyError> {
        self.remove_unneeded_journal()?;
        let create = |name| {
            self.storage
                .disk
                .open(&self.dir().join(name), Open::CreateNew)
        };
        let copies = COPIES.into_iter().map(create).collect::<Result<_, _>>()?;
        Ok(Journal {
            copies,
            len: 0,
            page_end: 0,
        })
    }

    pub(super) fn remove_unneeded_journal(&self) -> Result<(), StandbyError> {
        if self.marker.journal_len.is_none() {
            for name in COPIES {
                remove_if_present(&*self.storage.disk, &self.dir().join(name))?;
            }
        }
        Ok(())
    }

    /// Moves the changes of `record` to the journal.
    pub(super) async fn append(
        &self,
        journal: &mut Journal,
        record: &mut JournalRecord,
    ) -> Result<(), StandbyError> {
        if !record.rows.is_empty() || !record.references.is_empty() {
            let parts = encode(record)?;
            let end = journal.len + (HEADER_LEN + parts[1].len()) as u64;
            self.check_space_to_apply(end)?;
            for file in &journal.copies {
                file.write_at(&parts, journal.len).await?;
            }
            journal.len = end;
            record.rows.clear();
            record.references.clear();
        }
        self.end_page().await
    }

    /// Rows are stored twice, and merged. They may use the space that data must leave free, so that
    /// a full standby can be promoted, and can apply a round that adds no data.
    fn check_space_to_apply(&self, journal_len: u64) -> Result<(), RestoreError> {
        let space = self.storage.log.measure_room()?;
        match (3 * journal_len).saturating_sub(space.free) {
            0 => Ok(()),
            needed => Err(RestoreError::NoRoom {
                dir: self.dir().to_owned(),
                needed_mib: needed.div_ceil(1 << 20),
            }),
        }
    }

    /// Commits and applies the journal. `round` describes the resulting rows, unless they are part
    /// of the first copy.
    pub(super) async fn commit(
        &mut self,
        journal: &Journal,
        round: Option<Round>,
        promotion: Option<Promotion>,
    ) -> Result<(), StandbyError> {
        self.storage.store.checkpoint_places().await?;
        for file in &journal.copies {
            file.sync_data().await?;
        }
        self.storage.disk.sync_dir(self.dir()).await?;
        self.check_space_to_apply(journal.len)?;
        self.marker.journal_len = Some(journal.len);
        (self.marker.round, self.marker.promotion) = (round, promotion);
        self.apply_journal().await
    }

    /// Applies the journal that the marker names, if any.
    pub(super) async fn apply_journal(&mut self) -> Result<(), StandbyError> {
        let Some(len) = self.marker.journal_len else {
            return Ok(());
        };
        // The commit. It is repeated, because an earlier attempt may have failed.
        self.save().await?;
        let mut copies = Vec::new();
        for name in COPIES {
            match self.storage.disk.open(&self.dir().join(name), Open::Read) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => copies.push(opened?),
            }
        }
        let (journal, mut offset) = (
            Journal {
                copies,
                len,
                page_end: len,
            },
            0,
        );
        while let Some(record) = journal.read(&mut offset)? {
            let unknown = || StandbyError::Damaged(format!("{FILE} names an unknown group"));
            let rows = self.groups.get(record.group as usize).ok_or_else(unknown)?;
            if !record
                .references
                .iter()
                .all(|it| self.is_index_key(&it.key))
            {
                let what = format!("{FILE} has an invalid reference");
                return Err(StandbyError::Damaged(what));
            }
            rows.write(batch_of(record.rows))?;
            self.references.0.write(batch_of(record.references))?;
            self.end_page().await?;
        }
        self.references.set_round(self.status().rounds)?;
        self.check_rows()?;
        self.checkpoint().await?;
        self.count_missing()?;
        self.marker.journal_len = None;
        // The journal must stay while either copy of the marker may name it.
        self.save()
            .await
            .inspect_err(|_| self.marker.journal_len = Some(len))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::disk::Disk;
    use minikv_base::ids::{GroupId, PayloadId};
    use minikv_storage::log::LogItem;

    use super::super::references::{missing, reference};
    use super::*;

    const GOLDEN: &[u8] = include_bytes!("golden/journal_v1");

    fn read(bytes: &[u8]) -> Result<Option<JournalRecord>, StandbyError> {
        let disk = minikv_sim::SimDisk::new(1);
        disk.plant("/journal", bytes).unwrap();
        let file = disk.open("/journal".as_ref(), Open::Read).unwrap();
        Journal {
            copies: vec![file],
            len: GOLDEN.len() as u64,
            page_end: 0,
        }
        .read(&mut 0)
    }

    #[test]
    fn format_1_is_written_and_read_byte_for_byte() {
        let item = LogItem::Payload(PayloadId {
            group: GroupId(1),
            index: 2,
            term: 3,
        });
        let record = JournalRecord {
            group: 1,
            rows: vec![Change {
                key: "key".into(),
                row: Some("row".into()),
            }],
            references: vec![reference(&item, b"key", false), missing(&item, true)],
        };
        assert_eq!(encode(&record).unwrap().concat(), GOLDEN);
        assert_eq!(read(GOLDEN).unwrap(), Some(record));
    }

    #[test]
    fn truncated_or_corrupt_record_is_an_error() {
        for at in 0..GOLDEN.len() {
            let mut flipped = GOLDEN.to_vec();
            flipped[at] ^= 1;
            assert!(
                read(&flipped).is_err() && read(&GOLDEN[..at]).is_err(),
                "byte {at}"
            );
        }
    }

    #[test]
    fn record_that_could_not_be_read_back_is_an_error() {
        let row = Change {
            key: "key".into(),
            row: Some(vec![0; MAX_RECORD_LEN].into()),
        };
        let record = JournalRecord {
            rows: vec![row],
            ..JournalRecord::default()
        };
        assert!(encode(&record).is_err());
    }
}
