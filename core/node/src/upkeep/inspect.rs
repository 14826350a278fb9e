//! `minikv verify`: finds all damaged or missing data on this node, and reports the affected
//! objects.
//!
//! ```text
//!   known damage ──┐
//!   --deep: a pass of the scrubber ──> damaged files, entries, items ──> every row: does it reference one of these, or data with
//!                                                                        no location here? ──> the object's name
//! ```
//! Always true:
//! * data counts as missing only if a row still references it after the location lookup failed;
//! * damaged data that no row references is harmless, and is not reported;
//! * data on the list of missing copies is being fetched, and does not count as damage.
//!
//! Elsewhere: drives, and the objects that are packed on them (`drives`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::task;
use minikv_base::ids::{BucketId, GroupId, VShard};
use minikv_base::types::KvError;
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::store::repair_queue::ReferencedData;
use minikv_cluster::store::{LocalStore, ReadItemError, items_of};
use minikv_drives::DamagedFragment;
use minikv_drives::plan::topology::Topology;
use minikv_state::keys;
use minikv_state::read::{self, PackedRun};
use minikv_storage::engine::{EngineError, View};
use minikv_storage::log::{LogItem, Stream};

use super::{DamageReport, MAX_REPORTED, Phase, UpkeepProgress, drives};
use crate::background::ScrubFinding;
use crate::{Node, object_counts};

/// The maximum number of rows scanned without yielding.
const MAX_ROWS: usize = 1024;

/// Something that is damaged or missing.
pub(super) struct DamageFinding {
    pub subject: DamageSubject,
    pub what: String,
    pub object: Option<String>,
}

pub(super) enum DamageSubject {
    /// A file, an entry, or an item of a group whose rows could not be scanned.
    Damaged(ScrubFinding),
    /// Data that this row references.
    Content {
        group: GroupId,
        row: Bytes,
        vshard: VShard,
        named: ReferencedData,
    },
    /// A log position whose former content is unknown.
    Spot,
    /// A log segment that is missing or truncated.
    Segment(Stream, u32),
    /// Another missing file of the data directory. Holds the line that reports it.
    File(String),
    /// The group does not serve here.
    Group(GroupId),
    /// The drive with this number is offline.
    Drive(u64),
    Fragment(DamagedFragment),
    /// Packed data that could not be checked.
    Unchecked,
}

/// The findings up to the report limit, and the number of further ones.
#[derive(Default)]
pub(super) struct InspectionResult {
    pub found: Vec<DamageFinding>,
    pub more: u64,
    waits: Vec<String>,
}

/// What the rows are compared with.
struct KnownDamage {
    /// Items that do not verify, with the reason.
    items: BTreeMap<LogItem, String>,
    /// Without it, packed runs are skipped.
    topology: Option<Arc<Topology>>,
}

/// A row that references damaged or missing data.
struct Suspect {
    row: Bytes,
    named: ReferencedData,
    what: String,
}

struct Page {
    objects: u64,
    suspects: Vec<Suspect>,
    /// Where the scan continues; `None` if these were the last rows.
    next: Option<Bytes>,
}

impl InspectionResult {
    fn add(&mut self, found: DamageFinding) {
        match self.found.len() < MAX_REPORTED {
            true => self.found.push(found),
            false => self.more += 1,
        }
    }
}

impl Node {
    pub(super) async fn verify(&self, run: &UpkeepProgress, deep: bool) -> Result<(), KvError> {
        let inspected = self.inspect(run, deep).await?;
        let may_return = !inspected.found.is_empty() && self.may_have_offline_drive().await;
        let mut damage = Vec::new();
        for found in inspected.found {
            // Background work may have repaired it by now.
            let repaired = self.is_repaired(&found.subject).await;
            // Reads have already tried mirror copies and parity, so only another node could help.
            let is_data = matches!(
                found.subject,
                DamageSubject::Content { .. } | DamageSubject::Segment(..)
            );
            let is_beyond_repair = is_data && !repaired && self.transport.is_none();
            damage.push(DamageReport {
                what: found.what,
                object: found.object,
                repaired,
                fix: is_beyond_repair.then(|| self.advice(&found.subject, may_return)),
            });
        }
        run.note(|report| report.damage = damage);
        Ok(())
    }

    pub(super) async fn inspect(
        &self,
        run: &UpkeepProgress,
        deep: bool,
    ) -> Result<InspectionResult, KvError> {
        let mut inspected = InspectionResult::default();
        self.check_files(usize::MAX).await?;
        for ((stream, number), what) in self.store.damage.segment_lines() {
            inspected.add(DamageFinding {
                subject: DamageSubject::Segment(stream, number),
                what,
                object: None,
            });
        }
        for what in self.missing_files() {
            inspected.add(DamageFinding {
                subject: DamageSubject::File(what.clone()),
                what,
                object: None,
            });
        }
        let mut damaged = match deep {
            true => {
                let progress = |done, total| {
                    run.progress(Phase::Reading, done, total);
                    run.note(|report| report.read_bytes = done);
                };
                self.scrub_now(progress).await?
            }
            false => BTreeMap::new(),
        };
        for group in self.router.groups.all() {
            for bad in group.replica.engine.damage() {
                let file = ScrubFinding::File(Some(group.id), bad.file);
                damaged.entry(file).or_insert(bad.what);
            }
            if let MemberStatus::ReadOnly(why)
            | MemberStatus::OutOfService(why)
            | MemberStatus::Refused(why) = group.status()
            {
                inspected.add(DamageFinding {
                    subject: DamageSubject::Group(group.id),
                    what: format!("{}: {why}", group.id),
                    object: None,
                });
            }
        }
        for bad in self.store.locations.damage() {
            let file = ScrubFinding::File(None, bad.file);
            damaged.entry(file).or_insert(bad.what);
        }
        for (item, what) in self.store.damage.known() {
            match item {
                Some(item) => _ = damaged.entry(ScrubFinding::Item(item)).or_insert(what),
                None => inspected.add(DamageFinding {
                    subject: DamageSubject::Spot,
                    what,
                    object: None,
                }),
            }
        }
        let mut items = BTreeMap::new();
        for (subject, why) in damaged {
            let what = match &subject {
                ScrubFinding::File(Some(group), file) => format!("groups/{group}/{file}: {why}"),
                ScrubFinding::File(None, file) => format!("places/{file}: {why}"),
                ScrubFinding::Entry(group, index) => {
                    format!("entry {index} of {group}'s log: {why}")
                }
                ScrubFinding::Item(item) => {
                    items.insert(*item, why);
                    continue;
                }
            };
            inspected.add(DamageFinding {
                subject: DamageSubject::Damaged(subject),
                what,
                object: None,
            });
        }
        let mut on_drives = self.inspect_drives(run, deep).await;
        inspected.waits.append(&mut on_drives.waits);
        on_drives
            .drives
            .into_iter()
            .for_each(|found| inspected.add(found));
        let topology = on_drives.topology;
        self.compare(
            run,
            Arc::new(KnownDamage { items, topology }),
            &mut inspected,
        )
        .await;
        // Last, so that files that are rebuilt anyway do not crowd unreadable objects out of the report.
        on_drives
            .fragments
            .into_iter()
            .for_each(|found| inspected.add(found));
        let (more, waits) = (inspected.more, std::mem::take(&mut inspected.waits));
        run.note(|report| (report.more_damage, report.waits) = (more, waits));
        Ok(inspected)
    }

    /// Scans all rows for references to damaged or missing data.
    async fn compare(
        &self,
        run: &UpkeepProgress,
        known: Arc<KnownDamage>,
        inspected: &mut InspectionResult,
    ) {
        let audit = self.audit_tenant().await;
        // Unreadable rows are reported below.
        let versions = |group: &Group| {
            object_counts::of_replica(group, audit).map_or(0, |usage| usage.versions)
        };
        let total = self
            .router
            .groups
            .data()
            .map(|group| versions(&group))
            .sum();
        let mut objects = 0;
        run.progress(Phase::Comparing, objects, total);
        for group in self.router.groups.data() {
            // The rows with data only show the progress: they include parts and audit records.
            let end = objects + versions(&group);
            let mut seen = |rows: u64| {
                objects = end.min(objects.saturating_add(rows));
                run.progress(Phase::Comparing, objects, total);
                run.note(|report| report.objects = objects);
            };
            let compared = self.compare_group(&group, &known, inspected, &mut seen);
            let Err(error) = compared.await else { continue };
            // The damaged file is already reported. Without its rows, damaged items cannot be
            // mapped to objects.
            tracing::warn!(group = %group.id, %error, "could not check rows against the stored data");
            for (item, why) in known
                .items
                .iter()
                .filter(|(item, _)| item.group() == group.id)
            {
                inspected.add(DamageFinding {
                    subject: DamageSubject::Damaged(ScrubFinding::Item(*item)),
                    what: why.clone(),
                    object: None,
                });
            }
        }
    }

    async fn compare_group(
        &self,
        group: &Arc<Group>,
        known: &Arc<KnownDamage>,
        inspected: &mut InspectionResult,
        seen: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(), EngineError> {
        let replica = &group.replica;
        if !is_full_member(group)? {
            let what = format!("{}: this node's copy is not complete yet", group.id);
            inspected.waits.push(what);
            return Ok(());
        }
        let awaited = read::missing_count(&*replica.view(), replica.node.0)?;
        if awaited > 0 {
            let what = format!("{}: {awaited} copies are being fetched", group.id);
            inspected.waits.push(what);
        }
        let owned = read::vshards(&*replica.view())?;
        for vshard in owned.into_iter().map(|owned| owned.vshard) {
            let view: Arc<dyn View> = replica.view().into();
            let mut next = Some(keys::all_of_vshard(vshard).from);
            while let Some(from) = next {
                let (view, store, bad) = (view.clone(), replica.store.clone(), known.clone());
                let this = replica.node.0;
                let page = task::blocking(move || look(&*view, &store, this, vshard, from, &bad));
                let page = page.await?;
                seen(page.objects);
                for suspect in page.suspects {
                    if let Some(found) = self.confirm(group, vshard, suspect, known).await? {
                        inspected.add(found);
                    }
                }
                next = page.next;
                task::yield_now().await;
            }
        }
        // All the rest: empty objects have no data.
        seen(u64::MAX);
        Ok(())
    }

    /// Checks a suspect row again, because the object may have been overwritten or deleted during
    /// the lookup.
    async fn confirm(
        &self,
        group: &Arc<Group>,
        vshard: VShard,
        suspect: Suspect,
        known: &KnownDamage,
    ) -> Result<Option<DamageFinding>, EngineError> {
        let Suspect { row, named, what } = suspect;
        let view = group.replica.view();
        if !names(&*view, vshard, &row, &named)?
            || faults(
                &*view,
                &group.replica.store,
                group.replica.node.0,
                &named,
                known,
            )?
            .is_none()
        {
            return Ok(None);
        }
        let Some((bucket, key)) = read::object_of_row(&*view, vshard, &row)? else {
            return Ok(None);
        };
        let packed = packed_run(&*view, &named)?;
        drop(view);
        if let (Some(at), Some(topology)) = (packed, &known.topology)
            && self.can_read_packed(group, &at, topology).await
        {
            return Ok(None);
        }
        let object = Some(self.name_of(bucket, &key).await);
        let group = group.id;
        let subject = DamageSubject::Content {
            group,
            row,
            vshard,
            named,
        };
        Ok(Some(DamageFinding {
            subject,
            what,
            object,
        }))
    }

    /// The object's name, as `BUCKET/KEY`.
    async fn name_of(&self, bucket: BucketId, key: &[u8]) -> String {
        let key = String::from_utf8_lossy(key);
        match self.router.bucket_by_id(bucket).await {
            Ok(Some(bucket)) => format!("{}/{key}", bucket.name),
            _ => format!("{key} in bucket number {}", bucket.0),
        }
    }

    /// Whether the subject is now intact or no longer needed.
    pub(super) async fn is_repaired(&self, subject: &DamageSubject) -> bool {
        match subject {
            DamageSubject::Damaged(ScrubFinding::File(group, file)) => {
                let damage = match group.map(|group| self.router.groups.find(group)) {
                    Some(Some(group)) => group.replica.engine.damage(),
                    Some(None) => return true,
                    None => self.store.locations.damage(),
                };
                !damage.iter().any(|bad| bad.file == *file)
            }
            DamageSubject::Damaged(ScrubFinding::Entry(group, index)) => {
                let purged = self.log.log_state(*group).purged;
                purged.is_some_and(|at| at.index >= *index)
            }
            DamageSubject::Damaged(ScrubFinding::Item(item)) => self.reads(*item, true).await,
            DamageSubject::Spot => !self
                .store
                .damage
                .known()
                .iter()
                .any(|(item, _)| item.is_none()),
            DamageSubject::Segment(stream, number) => {
                let lost = self.store.damage.segments();
                !lost.iter().any(|(id, _)| *id == (*stream, *number))
            }
            DamageSubject::File(what) => !self.missing_files().contains(what),
            DamageSubject::Group(group) => match self.router.groups.find(*group) {
                Some(group) => matches!(group.status(), MemberStatus::Serving { .. }),
                None => true,
            },
            DamageSubject::Drive(number) => {
                let local = self.drives.metrics().drives;
                local
                    .iter()
                    .any(|(of, report)| *of == Some(*number) && report.offline.is_empty())
            }
            DamageSubject::Fragment(fragment) => {
                matches!(self.drives.is_replaced(fragment).await, Ok(true))
            }
            DamageSubject::Unchecked => false,
            DamageSubject::Content {
                group,
                row,
                vshard,
                named,
            } => {
                let Some(group) = self.router.groups.find(*group) else {
                    return true;
                };
                match names(&*group.replica.view(), *vshard, row, named) {
                    Ok(true) => {}
                    Ok(false) => return true,
                    Err(_) => return false,
                }
                let Ok(packed) = packed_run(&*group.replica.view(), named) else {
                    return false;
                };
                if let Some(at) = packed {
                    let Ok(Some(topology)) = self.drive_topology().await else {
                        return false;
                    };
                    return self.can_read_packed(&group, &at, &topology).await;
                }
                for item in items_of_named(named) {
                    if !self.reads(item, false).await {
                        return false;
                    }
                }
                true
            }
        }
    }

    async fn reads(&self, item: LogItem, may_be_absent: bool) -> bool {
        match self.store.read_item(item).await {
            Ok(_) => {
                self.store.damage.note_intact(item);
                true
            }
            Err(ReadItemError::Absent(_)) => may_be_absent,
            Err(ReadItemError::Other(_)) => false,
        }
    }
}

/// Whether this replica must have all data that its rows reference.
fn is_full_member(group: &Group) -> Result<bool, EngineError> {
    if group.peers.is_none() {
        return Ok(true);
    }
    let members = read::members(&*group.replica.view())?;
    let this = |member: &minikv_proto::row::Member| {
        member.node == group.replica.node.0
            && member.role != minikv_proto::row::MemberRole::Learner as i32
    };
    Ok(group.floor() == 0 && members.iter().any(this))
}

/// Scans the next rows of a shard.
fn look(
    view: &dyn View,
    store: &LocalStore,
    this: u64,
    vshard: VShard,
    from: Bytes,
    known: &KnownDamage,
) -> Result<Page, EngineError> {
    let (mut objects, mut suspects) = (0, Vec::new());
    for (rows, found) in view.scan(&from, &keys::object_rows(vshard).to).enumerate() {
        let (key, row) = found?;
        let named = ReferencedData::by_row(vshard, &key, row)?;
        objects += u64::from(!named.is_empty());
        for named in named {
            if let Some(what) = faults(view, store, this, &named, known)? {
                let row = key.clone();
                suspects.push(Suspect { row, named, what });
            }
        }
        if rows + 1 == MAX_ROWS {
            let next = Some(keys::just_after(&key));
            return Ok(Page {
                objects,
                suspects,
                next,
            });
        }
    }
    Ok(Page {
        objects,
        suspects,
        next: None,
    })
}

fn names(
    view: &dyn View,
    vshard: VShard,
    key: &Bytes,
    what: &ReferencedData,
) -> Result<bool, EngineError> {
    match view.get(key)? {
        Some(row) => Ok(ReferencedData::by_row(vshard, key, row)?.contains(what)),
        None => Ok(false),
    }
}

pub(super) fn packed_run(
    view: &dyn View,
    named: &ReferencedData,
) -> Result<Option<PackedRun>, EngineError> {
    match named {
        ReferencedData::Run(run) => read::packed_run(view, run.vshard, run.stage),
        ReferencedData::Payload(_) => Ok(None),
    }
}

fn items_of_named(named: &ReferencedData) -> Vec<LogItem> {
    match named {
        ReferencedData::Payload(payload) => vec![LogItem::Payload(*payload)],
        ReferencedData::Run(run) => items_of(run).collect(),
    }
}

/// Describes the first fault in this data, if any, and the number of further ones.
fn faults(
    view: &dyn View,
    store: &LocalStore,
    this: u64,
    named: &ReferencedData,
    known: &KnownDamage,
) -> Result<Option<String>, EngineError> {
    if let Some(at) = packed_run(view, named)? {
        let topology = known.topology.as_ref();
        return Ok(topology.and_then(|topology| drives::suspicion(&at, topology)));
    }
    let (mut first, mut more) = (None, 0);
    // The chunks that are being fetched. This list is loaded only if an item is missing.
    let mut awaited = None;
    for item in items_of_named(named) {
        let what = match (known.items.get(&item), store.locate(&item)?) {
            (Some(why), _) => why.clone(),
            (None, Some((_, None))) => continue,
            (None, Some((_, Some(lost)))) => format!("{item}: {lost}"),
            (None, None) => {
                if let (LogItem::Frame { chunk, .. }, ReferencedData::Run(run)) = (&item, named) {
                    let awaited = match &mut awaited {
                        Some(awaited) => awaited,
                        none => none.insert(read::chunks_missing_on(view, run.stage, this)?),
                    };
                    if awaited.iter().any(|range| range.contains(&chunk.ordinal)) {
                        continue;
                    }
                }
                format!("{item} is missing")
            }
        };
        match first {
            None => first = Some(what),
            Some(_) => more += 1,
        }
    }
    Ok(first.map(|first| match more {
        0 => first,
        more => format!("{first}, and {more} more pieces"),
    }))
}
