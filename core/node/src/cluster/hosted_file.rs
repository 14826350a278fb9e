//! The `hosted` file: the groups that this node has replicas of. Stored in two copies.
//!
//! ```text
//!   (not listed) ── Hosted ─────────── Leaving, with its vote ─────────── Left ── Hosted
//!                     durable before the group writes anything      durable before its data is deleted
//! ```
//! A founder hosts all groups, and has no such file until that changes.
//!
//! Always true:
//! * every group with data in the log or an engine is listed, so that startup either opens it or
//!   finishes removing it;
//! * a group's owner mark is removed before the file says that it is leaving. A file that gives up a
//!   marked replica is therefore old or foreign, and stops the start. So does one that gives up a
//!   replica whose log has grown since;
//! * the position that a removed replica had acknowledged is kept forever. If the group returns to
//!   this node, the replica votes only after applying that much again; otherwise its vote could
//!   elect a candidate that lacks those entries.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use minikv_base::env::disk::Disk;
use minikv_base::ids::GroupId;
use prost::Message;

use crate::StartError;
use crate::boot::identity::stored_node;
use crate::owner_mark::DirectoryOwner;
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvHO";

/// Term and index of the latest entry that a replica may have acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct LogEnd {
    pub term: u64,
    pub index: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Hosting {
    Hosted {
        /// The replica does not vote until it has applied this entry; 0: it may vote.
        floor: u64,
        /// Acknowledged by earlier replicas on this node that have since been removed.
        acknowledged: LogEnd,
    },
    /// The replica's data is being deleted. Its vote is kept (as stored in the log; empty: none),
    /// because this node must not vote twice in a term if the group returns.
    Leaving { vote: Bytes, acknowledged: LogEnd },
    /// Only the vote is left, in the log.
    Left(LogEnd),
}

impl Hosting {
    /// The initial state on a founder.
    const FOUNDED: Hosting = Hosting::Hosted {
        floor: 0,
        acknowledged: LogEnd { term: 0, index: 0 },
    };
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct HostedGroups(pub BTreeMap<GroupId, Hosting>);

#[derive(Clone, PartialEq, Message)]
struct Row {
    #[prost(message, repeated, tag = "1")]
    groups: Vec<GroupRow>,
}

#[derive(Clone, PartialEq, Message)]
struct GroupRow {
    #[prost(uint32, tag = "1")]
    group: u32,
    #[prost(bool, tag = "2")]
    leaving: bool,
    #[prost(bytes = "bytes", tag = "3")]
    vote: Bytes,
    #[prost(uint64, tag = "4")]
    floor: u64,
    #[prost(uint64, tag = "5")]
    term: u64,
    #[prost(uint64, tag = "6")]
    index: u64,
    #[prost(bool, tag = "7")]
    left: bool,
}

impl HostedGroups {
    /// The initial list on a founder: all groups.
    pub(crate) fn of_founder(data_groups: u16) -> HostedGroups {
        let groups = (0..=data_groups).map(|group| (GroupId(group), Hosting::FOUNDED));
        HostedGroups(groups.collect())
    }

    pub(crate) fn is_hosted(&self, group: GroupId) -> bool {
        matches!(self.0.get(&group), Some(Hosting::Hosted { .. }))
    }

    /// Reads the `hosted` file. Returns `None` if it does not exist.
    pub(crate) async fn read(
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Option<HostedGroups>, StartError> {
        let file = MirroredFile::new(dir, "hosted", MAGIC);
        let found = file.read(disk);
        match found.map_err(StartError::io("read hosted groups", dir))? {
            MirroredRead::Absent => Ok(None),
            MirroredRead::Damaged(what) => Err(StartError::damaged(dir, "hosted", what)),
            MirroredRead::Intact {
                bodies,
                damage,
                one_missing,
            } => {
                // If the copies differ, the first is newer, because it is written first.
                let read = bodies.first().and_then(|body| decode(&body.bytes));
                let read = read
                    .ok_or_else(|| StartError::damaged(dir, "hosted", "unreadable".to_owned()))?;
                // Before the rewrite, because the other copy may be the right one.
                if let Some(stored) = stored_node(disk, dir)? {
                    let owner = DirectoryOwner {
                        cluster: stored.cluster,
                        node: stored.node,
                    };
                    let is_alone = !stored.has_peers && !stored.joined;
                    for group in (0..=stored.data_groups).map(GroupId) {
                        read.check_replica(disk, dir, owner, group, is_alone)?;
                    }
                }
                if damage.is_some() || one_missing || bodies.len() > 1 {
                    let written = read.write(disk, dir).await;
                    written.map_err(StartError::io("rewrite hosted groups", dir))?;
                }
                Ok(Some(read))
            }
        }
    }

    /// Fails if this list would discard a replica that the node has not given up. Changes nothing.
    fn check_replica(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        owner: DirectoryOwner,
        group: GroupId,
        is_alone: bool,
    ) -> Result<(), StartError> {
        if self.is_hosted(group) {
            return Ok(());
        }
        let replica = dir.join("groups").join(group.to_string());
        let names = match disk.names(&replica) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            names => names.map_err(StartError::io("list the files", &replica))?,
        };
        let mark = owner.mark_name(&replica);
        let is_marked = names
            .iter()
            .any(|name| name.to_str() == Some(mark.as_str()));
        let may_have_left = !is_alone && !is_marked && self.0.contains_key(&group);
        if names.is_empty() || may_have_left {
            return Ok(());
        }
        Err(outdated(dir, &replica, is_alone))
    }

    /// Fails if a replica has received entries since this list gave it up. Unlike `check_replica`,
    /// this needs no owner mark.
    pub(crate) fn check_logs(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        log_end: impl Fn(GroupId) -> Option<LogEnd>,
    ) -> Result<(), StartError> {
        for (group, hosting) in &self.0 {
            let (Hosting::Leaving { acknowledged, .. } | Hosting::Left(acknowledged)) = hosting
            else {
                continue;
            };
            // The first version of the file recorded no position.
            if *acknowledged == LogEnd::default() || log_end(*group) <= Some(*acknowledged) {
                continue;
            }
            let replica = dir.join("groups").join(group.to_string());
            match disk.names(&replica) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(StartError::io("list the files", &replica)(error)),
                Ok(_) => return Err(outdated(dir, &replica, false)),
            }
        }
        Ok(())
    }

    /// Removes the owner marks of the groups that are leaving. Call before `write`.
    pub(crate) async fn unmark_leaving(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        owner: DirectoryOwner,
    ) -> io::Result<()> {
        for (group, hosting) in &self.0 {
            if matches!(hosting, Hosting::Leaving { .. }) {
                let replica = dir.join("groups").join(group.to_string());
                owner.unmark(disk, &replica).await?;
            }
        }
        Ok(())
    }

    /// Writes the `hosted` file. Durable on return.
    pub(crate) async fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let file = MirroredFile::new(dir, "hosted", MAGIC);
        file.write(disk, FORMAT, &self.encode()).await
    }

    fn encode(&self) -> Vec<u8> {
        let row = |(group, hosting): (&GroupId, &Hosting)| {
            let mut row = GroupRow {
                group: u32::from(group.0),
                ..GroupRow::default()
            };
            let acknowledged = match hosting {
                Hosting::Hosted {
                    floor,
                    acknowledged,
                } => {
                    row.floor = *floor;
                    acknowledged
                }
                Hosting::Leaving { vote, acknowledged } => {
                    (row.leaving, row.vote) = (true, vote.clone());
                    acknowledged
                }
                Hosting::Left(acknowledged) => {
                    row.left = true;
                    acknowledged
                }
            };
            (row.term, row.index) = (acknowledged.term, acknowledged.index);
            row
        };
        let groups = self.0.iter().map(row).collect();
        Row { groups }.encode_to_vec()
    }
}

fn outdated(dir: &Path, replica: &Path, is_alone: bool) -> StartError {
    let remedy = if is_alone {
        "a single node needs no such file, so move `hosted` and `hosted.twin` aside"
    } else {
        "put this node's current `hosted` and `hosted.twin` back, or replace the node"
    };
    StartError::Io {
        what: format!(
            "{} is old or belongs to another node; {remedy}",
            dir.join("hosted").display()
        ),
        cause: io::Error::other(format!(
            "it would discard the replica in {}",
            replica.display()
        )),
    }
}

fn decode(bytes: &Bytes) -> Option<HostedGroups> {
    let row = Row::decode(bytes.clone()).ok()?;
    let group = |row: GroupRow| {
        let group = GroupId(u16::try_from(row.group).ok()?);
        let acknowledged = LogEnd {
            term: row.term,
            index: row.index,
        };
        let hosting = match (row.leaving, row.left) {
            (true, _) => Hosting::Leaving {
                vote: row.vote,
                acknowledged,
            },
            (false, true) => Hosting::Left(acknowledged),
            (false, false) => Hosting::Hosted {
                floor: row.floor,
                acknowledged,
            },
        };
        Some((group, hosting))
    };
    let groups: Option<BTreeMap<_, _>> = row.groups.into_iter().map(group).collect();
    groups.map(HostedGroups)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_sim::{SimDisk, run};

    use super::*;

    /// The bytes of docs/internals/formats/data-dir.md. A changed format gets a golden value of its own; this one stays readable.
    const GOLDEN: &str =
        "6d696e696b76484f00000001000000170a0208010a04080220290a0b08ac0210011a040807100248e348f0";

    fn hosted(floor: u64, acknowledged: LogEnd) -> Hosting {
        Hosting::Hosted {
            floor,
            acknowledged,
        }
    }

    fn leaving(vote: Bytes, acknowledged: LogEnd) -> Hosting {
        Hosting::Leaving { vote, acknowledged }
    }

    fn groups() -> HostedGroups {
        let vote = Bytes::from_static(b"\x08\x07\x10\x02");
        let groups = [
            (GroupId(1), Hosting::FOUNDED),
            (GroupId(2), hosted(41, LogEnd::default())),
            (GroupId(300), leaving(vote, LogEnd::default())),
        ];
        HostedGroups(groups.into())
    }

    #[test]
    fn removed_replica_log_end_is_written_and_read_byte_for_byte() {
        let vote = Bytes::from_static(b"\x08\x07\x10\x02");
        let end = LogEnd {
            term: 7,
            index: 300,
        };
        let groups = [
            (GroupId(1), Hosting::Left(end)),
            (GroupId(2), leaving(vote, end)),
            (GroupId(3), hosted(301, end)),
        ];
        let groups = HostedGroups(groups.into());
        let hex: String = groups.encode().iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(
            hex,
            "0a090801280730ac0238010a0f080210011a0408071002280730ac020a0a080320ad02280730ac02"
        );
        assert_eq!(decode(&groups.encode().into()), Some(groups));
    }

    #[test]
    fn version_1_hosted_groups_are_written_and_read_byte_for_byte() {
        let file = MirroredFile::new(Path::new("/data"), "hosted", MAGIC);
        let bytes = file.encode(FORMAT, &groups().encode());
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        let body = file.decode(&bytes).unwrap();
        assert_eq!(decode(&body.bytes), Some(groups()));
    }

    #[test]
    fn list_discards_only_a_replica_that_this_node_gave_up() {
        run(1, async {
            let (disk, dir) = (SimDisk::new(1), Path::new("/data"));
            let owner = DirectoryOwner {
                cluster: 7,
                node: 2,
            };
            let accepts = |list: &HostedGroups, disk: &SimDisk, is_alone: bool| {
                list.check_replica(disk, dir, owner, GroupId(1), is_alone)
                    .is_ok()
            };
            let list = |hosting: Hosting| HostedGroups([(GroupId(1), hosting)].into());
            let leaves = list(leaving(Bytes::new(), LogEnd::default()));
            let left = list(Hosting::Left(LogEnd::default()));
            let omits = HostedGroups::default();
            assert!(accepts(&omits, &disk, false));
            leaves.unmark_leaving(&disk, dir, owner).await.unwrap();

            // Earlier releases wrote no mark.
            disk.plant("/data/groups/g1/CURRENT", b"rows".as_slice())
                .unwrap();
            assert!(accepts(&leaves, &disk, false));
            assert!(!accepts(&leaves, &disk, true) && !accepts(&omits, &disk, false));

            owner.mark(&disk, &dir.join("groups/g1")).await.unwrap();
            assert!(accepts(&list(Hosting::FOUNDED), &disk, true));
            assert!(!accepts(&leaves, &disk, false) && !accepts(&left, &disk, false));

            leaves.unmark_leaving(&disk, dir, owner).await.unwrap();
            for choice in disk.power_cuts() {
                assert!(accepts(&leaves, &disk.after_power_cut(&choice), false));
            }
        });
    }

    #[test]
    fn power_cut_leaves_the_old_or_the_new_list() {
        run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/data").unwrap();
            let dir = Path::new("/data");
            let before = HostedGroups::of_founder(2);
            before.write(&*disk.env().disk, dir).await.unwrap();
            let changed = groups();
            changed.write(&*disk.env().disk, dir).await.unwrap();
            for choice in disk.power_cuts() {
                let after = disk.after_power_cut(&choice).env().disk;
                let read = HostedGroups::read(&*after, dir).await.unwrap();
                assert_eq!(read, Some(changed.clone()));
            }
        });
    }

    #[test]
    fn old_list_discards_no_unmarked_replica_that_has_returned() {
        run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/data/groups/g1").unwrap();
            let end = |index| LogEnd { term: 3, index };
            for hosting in [leaving(Bytes::new(), end(40)), Hosting::Left(end(40))] {
                let list = HostedGroups([(GroupId(1), hosting)].into());
                let accepted = [None, Some(end(40)), Some(end(41))]
                    .map(|last| list.check_logs(&disk, Path::new("/data"), |_| last).is_ok());
                assert_eq!(accepted, [true, true, false]);
            }
        });
    }
}
