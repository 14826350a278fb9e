//! One group's state under test. Every entry is applied twice to check determinism, every change is
//! checked against the invariants of all entries, and the world tracks payloads and chunks
//! independently.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, NodeId, PayloadId, StageId, UploadId, VShard};
use minikv_base::types::content::{ChunkRun, Copies};
use minikv_base::types::{
    Bucket, Conditions, ListItem, ListPage, ListRequest, Lock, NewVersion, Staged, Version,
    VersionSelector, Versioning, Written,
};
use minikv_proto::entry as wire;
use minikv_proto::row;
use minikv_storage::engine::{EngineError, RowIter, View, digest};
use prost::Message;

use crate::apply::{Applied, Dropped, GroupContext, MAX_OPERATIONS, apply};
use crate::apply_result::{ApplyResult, Completed, Done, versioning_to_row};
use crate::entry::{self, Body, Entry};
use crate::read::{self, Decisions, Lookup, Reference};
use crate::transact::MAX_ITEMS;
use crate::{key_index, keys, list_versions, usage};

/// Rows in memory.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Rows(pub BTreeMap<Bytes, Bytes>);

impl View for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let up_to = Bytes::copy_from_slice(to);
        let from_on = self.0.range(Bytes::copy_from_slice(from)..);
        let rows = from_on.take_while(move |(key, _)| up_to.is_empty() || **key < up_to);
        Box::new(rows.map(|(key, row)| Ok((key.clone(), row.clone()))))
    }
}

pub const GROUP: GroupId = GroupId(1);
pub const NODE: NodeId = NodeId(1);
pub const TENANT: u64 = 1;
/// The index of the entry that forms the group. The founder is a member from this index on.
const FORMED: u64 = 1;

/// A group with all vshards, one member, one session.
#[derive(Clone)]
pub struct World {
    pub rows: Rows,
    pub group: GroupId,
    pub index: u64,
    pub now_ms: u64,
    pub digest: u128,
    /// The data that this node holds as a result of the applied entries.
    payloads: BTreeSet<PayloadId>,
    runs: BTreeSet<StageId>,
    /// The runs that were ever attached to a pack. Their frames go at the first of two releases.
    packed: BTreeSet<StageId>,
    pub facts: BTreeMap<BucketId, row::Facts>,
    /// Whether every entry is applied twice.
    pub twice: bool,
    /// If set, records each applied entry: index, entry, and the resulting digest.
    pub log: Option<Vec<(u64, Entry, u128)>>,
}

impl Default for World {
    fn default() -> World {
        World::new()
    }
}

impl World {
    pub fn new() -> World {
        World::of(GROUP, (0..=255).collect())
    }

    pub fn of(group: GroupId, vshards: Vec<u32>) -> World {
        let mut world = World {
            rows: Rows::default(),
            group,
            index: 0,
            now_ms: 1_000_000,
            digest: 0,
            payloads: BTreeSet::new(),
            runs: BTreeSet::new(),
            packed: BTreeSet::new(),
            facts: BTreeMap::new(),
            twice: true,
            log: None,
        };
        let form = wire::FormGroup {
            members: vec![NODE.0],
            vshards,
            vshard_epoch: 1,
            incarnation: 1,
        };
        world.done(Body::FormGroup(form));
        world
    }

    // ---- applying ----

    pub fn apply(&mut self, entry: &Entry) -> Applied {
        self.index += 1;
        self.apply_at(self.index, entry)
    }

    pub fn apply_at(&mut self, index: u64, entry: &Entry) -> Applied {
        let context = GroupContext {
            id: self.group,
            index,
            term: 7,
        };
        let applied = apply(&self.rows, &context, entry).unwrap();
        if self.twice {
            let again = apply(&self.rows, &context, entry).unwrap();
            assert_eq!(
                applied, again,
                "the same entry produced a different outcome"
            );
        }
        let is_long = match &entry.body {
            Some(Body::Transact(wire::Transact { part: Some(part) })) => {
                part.writes.len() > MAX_ITEMS
            }
            Some(Body::ExpireBatch(batch)) => batch.items.iter().any(|item| item.newer > 0),
            Some(Body::DeleteVersions(_)) => true,
            _ => false,
        };
        assert!(
            applied.operations <= MAX_OPERATIONS * if is_long { 3 } else { 1 },
            "{} operations: {:?}",
            applied.operations,
            entry.body
        );
        if matches!(applied.answer, ApplyResult::TryAgain(_)) {
            assert!(
                applied.changes.is_empty(),
                "a retryable result changed the state: {:?}",
                applied.answer
            );
            assert!(applied.claimed.is_empty());
        }
        if entry.payload_len > 0 {
            self.payloads.insert(PayloadId {
                group: self.group,
                index,
                term: 7,
            });
        }
        for (key, row) in &applied.changes {
            match row {
                Some(row) => {
                    assert_ne!(
                        self.rows.0.get(key),
                        Some(row),
                        "a change that changes nothing"
                    );
                    self.rows.0.insert(key.clone(), row.clone());
                }
                None => assert!(
                    self.rows.0.remove(key).is_some(),
                    "deleted a row that does not exist"
                ),
            }
        }
        self.digest = self.digest.wrapping_add(applied.digest);
        if let Some(log) = &mut self.log {
            log.push((index, entry.clone(), self.digest));
        }
        for run in &applied.claimed {
            self.runs.insert(run.stage);
        }
        let extents = applied.changes.iter().filter_map(|(key, row)| {
            let extent = row::Extent::decode(row.clone()?).ok()?;
            let run = ChunkRun::of_row(&extent.run?).ok()?;
            (*key == keys::extent(run.vshard, run.stage)).then_some(run.stage)
        });
        self.packed.extend(extents);
        for dropped in &applied.dropped {
            match dropped {
                Dropped::Payload(id) => assert!(self.payloads.remove(id), "{id:?} dropped twice"),
                Dropped::Chunks(run) => {
                    let is_known = self.runs.remove(&run.stage) || self.packed.contains(&run.stage);
                    assert!(is_known, "{run:?} dropped twice")
                }
                Dropped::Stage(_, id) => {
                    self.runs.remove(id);
                }
            }
        }
        applied
    }

    pub fn entry(&mut self, body: Body, payload: &[u8]) -> Entry {
        self.now_ms += 10;
        Entry {
            now_ms: self.now_ms,
            command: None,
            payload_len: payload.len() as u32,
            body: Some(body),
        }
    }

    pub fn propose(&mut self, body: Body, payload: &[u8]) -> ApplyResult {
        let entry = self.entry(body, payload);
        self.apply(&entry).answer
    }

    pub fn answer(&mut self, body: Body) -> ApplyResult {
        self.propose(body, b"")
    }

    pub fn done(&mut self, body: Body) -> Done {
        match self.answer(body) {
            ApplyResult::Done(done) => done,
            other => panic!("{other:?}"),
        }
    }

    // ---- invariants ----

    /// Checks the digest and usage, and that the data held equals the data referenced.
    pub fn check(&self) {
        assert_eq!(
            self.digest,
            digest::recompute(&self.rows).unwrap(),
            "digest"
        );
        let mut counted: BTreeMap<BucketId, row::Usage> =
            read::usages(&self.rows).unwrap().into_iter().collect();
        counted.retain(|_, usage| *usage != row::Usage::default());
        assert_eq!(
            counted,
            usage::recount::by_bucket(&self.rows),
            "usage does not match a recount of the rows"
        );
        let mut of_tenant = row::Usage::default();
        for usage in counted.values() {
            of_tenant.bytes += usage.bytes;
            of_tenant.objects += usage.objects;
            of_tenant.versions += usage.versions;
            of_tenant.markers += usage.markers;
            of_tenant.uploads += usage.uploads;
            of_tenant.reserved += usage.reserved;
            of_tenant.reserved_versions += usage.reserved_versions;
        }
        let tenant = read::tenant_usage(&self.rows, minikv_base::ids::TenantId(TENANT)).unwrap();
        assert_eq!(tenant, of_tenant, "usage of the tenant");

        super::ttl_helpers::check(&self.rows);
        key_index::check(&self.rows);

        let mut misses: BTreeMap<u64, u64> = BTreeMap::new();
        for item in read::missing_copies(&self.rows) {
            for node in item.unwrap().2.missing {
                *misses.entry(node).or_default() += 1;
            }
        }
        assert_eq!(
            read::missing_copies_by_node(&self.rows).unwrap(),
            misses,
            "missing copies per node"
        );

        let (mut payloads, mut runs) = (BTreeSet::new(), BTreeSet::new());
        let mut tell = |named: Reference| match named {
            Reference::Payload(id) | Reference::FreePayload(id) => {
                payloads.insert(id);
            }
            Reference::Free(run)
                if self.packed.contains(&run.stage) && !self.runs.contains(&run.stage) => {}
            Reference::Chunks(run) | Reference::Free(run) => {
                runs.insert(run.stage);
            }
            Reference::Stage(..) => {}
        };
        for vshard in 0..=255 {
            read::references_of_vshard(&self.rows, VShard(vshard), &mut tell).unwrap();
        }
        read::references_of_free_list(&self.rows, &mut tell).unwrap();
        assert_eq!(
            payloads, self.payloads,
            "referenced payloads differ from held payloads"
        );
        assert_eq!(runs, self.runs, "referenced chunks differ from held chunks");
    }

    // ---- buckets ----

    pub fn bucket(&mut self, id: u64, versioning: Versioning) -> BucketId {
        let epoch = self
            .facts
            .get(&BucketId(id))
            .map_or(1, |facts| facts.epoch + 1);
        let facts = row::Facts {
            bucket: id,
            tenant: TENANT,
            epoch,
            gone: false,
            versioning: versioning_to_row(versioning) as i32,
            lock: false,
            retention: None,
        };
        self.done(Body::SetFacts(wire::SetFacts { facts: Some(facts) }));
        self.facts.insert(BucketId(id), facts);
        BucketId(id)
    }

    pub fn epoch(&self, bucket: BucketId) -> u64 {
        self.facts.get(&bucket).map_or(0, |facts| facts.epoch)
    }

    pub fn target(&self, bucket: BucketId, key: &str) -> Option<wire::Target> {
        Some(wire::Target {
            bucket: bucket.0,
            key: Bytes::copy_from_slice(key.as_bytes()),
            epoch: self.epoch(bucket),
            vshard_epoch: 1,
            origin: Bytes::new(),
        })
    }

    // ---- objects ----

    pub fn put_body(
        &self,
        bucket: BucketId,
        key: &str,
        data: &str,
        conditions: &Conditions,
    ) -> Body {
        Body::Put(wire::Put {
            target: self.target(bucket, key),
            conditions: entry::conditions(conditions),
            version: described(data),
            content: entry::inline(data.as_bytes()),
        })
    }

    /// The ETag of test objects is their data.
    pub fn put(&mut self, bucket: BucketId, key: &str, data: &str) -> Written {
        let body = self.put_body(bucket, key, data, &Conditions::default());
        match self.propose(body, data.as_bytes()) {
            ApplyResult::Done(Done::Written(written)) => written,
            other => panic!("{other:?}"),
        }
    }

    pub fn delete_body(&self, bucket: BucketId, key: &str) -> Body {
        Body::Delete(wire::Delete {
            target: self.target(bucket, key),
            conditions: None,
        })
    }

    pub fn delete(&mut self, bucket: BucketId, key: &str) -> minikv_base::types::Deleted {
        match self.answer(self.delete_body(bucket, key)) {
            ApplyResult::Done(Done::Deleted(deleted)) => deleted,
            other => panic!("{other:?}"),
        }
    }

    pub fn open_stage(
        &mut self,
        bucket: BucketId,
        key: &str,
        reserve: u64,
        upload: Option<UploadId>,
    ) -> StageId {
        let body = Body::OpenStage(wire::OpenStage {
            target: self.target(bucket, key),
            conditions: None,
            principal: Bytes::from_static(b"me"),
            reserve,
            upload: upload.map(name_of).unwrap_or_default(),
        });
        match self.answer(body) {
            ApplyResult::Done(Done::Stage(stage)) => stage,
            other => panic!("{other:?}"),
        }
    }

    pub fn claim_body(
        &self,
        bucket: BucketId,
        key: &str,
        stage: StageId,
        etag: &str,
        len: u64,
    ) -> Body {
        Body::Put(wire::Put {
            target: self.target(bucket, key),
            conditions: None,
            version: sized(etag, len),
            content: chunks(bucket, key, stage, len),
        })
    }

    pub fn get(&self, bucket: BucketId, key: &str) -> Option<Version> {
        self.find(bucket, key, VersionSelector::Current)
    }

    pub fn find(&self, bucket: BucketId, key: &str, which: VersionSelector) -> Option<Version> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        match read::version(&self.rows, bucket, &key, &which, &Decisions::new()).unwrap() {
            Lookup::Known(version) => version,
            Lookup::Undecided(txns) => panic!("held by {txns:?}"),
        }
    }

    pub fn page(&self, bucket: BucketId, request: &ListRequest) -> ListPage {
        let vshards: Vec<VShard> = (0..=255).map(VShard).collect();
        match list_versions::page(&self.rows, &vshards, bucket, request, &Decisions::new()).unwrap()
        {
            Lookup::Known(page) => page,
            Lookup::Undecided(txns) => panic!("held by {txns:?}"),
        }
    }

    /// All pages of a listing.
    pub fn list(&self, bucket: BucketId, request: &ListRequest) -> Vec<ListItem> {
        let mut request = request.clone();
        let mut items = Vec::new();
        loop {
            let page = self.page(bucket, &request);
            assert!(page.items.len() <= request.max as usize);
            items.extend(page.items);
            match page.resume {
                Some(resume) => {
                    (request.after, request.after_version) = (resume.after, resume.after_version);
                    request.after_hidden = resume.after_hidden;
                }
                None => return items,
            }
        }
    }

    // ---- multipart ----

    pub fn create_upload(&mut self, bucket: BucketId, key: &str) -> UploadId {
        let create = wire::CreateUpload {
            target: self.target(bucket, key),
            meta: Bytes::from_static(b"m"),
            lock: None,
        };
        match self.answer(Body::CreateUpload(create)) {
            ApplyResult::Done(Done::Upload(upload)) => upload,
            other => panic!("{other:?}"),
        }
    }

    pub fn part_body(
        &self,
        bucket: BucketId,
        key: &str,
        upload: UploadId,
        number: u32,
        data: &str,
    ) -> Body {
        Body::ClaimPart(wire::ClaimPart {
            target: self.target(bucket, key),
            upload: name_of(upload),
            number,
            part: described(data),
            content: entry::inline(data.as_bytes()),
        })
    }

    pub fn part(
        &mut self,
        bucket: BucketId,
        key: &str,
        upload: UploadId,
        number: u32,
        data: &str,
    ) -> u64 {
        match self.propose(
            self.part_body(bucket, key, upload, number, data),
            data.as_bytes(),
        ) {
            ApplyResult::Done(Done::PartCounter(counter)) => counter,
            other => panic!("{other:?}"),
        }
    }

    /// Uploads a part that is stored as chunks.
    pub fn staged_part(
        &mut self,
        bucket: BucketId,
        key: &str,
        upload: UploadId,
        number: u32,
        len: u64,
    ) -> u64 {
        let stage = self.open_stage(bucket, key, len, Some(upload));
        let body = Body::ClaimPart(wire::ClaimPart {
            target: self.target(bucket, key),
            upload: name_of(upload),
            number,
            part: sized("part", len),
            content: chunks(bucket, key, stage, len),
        });
        match self.answer(body) {
            ApplyResult::Done(Done::PartCounter(counter)) => counter,
            other => panic!("{other:?}"),
        }
    }

    pub fn complete_body(
        &self,
        bucket: BucketId,
        key: &str,
        upload: UploadId,
        counter: u64,
        parts: &[(u32, u32)],
        size: u64,
    ) -> Body {
        Body::CompleteUpload(wire::CompleteUpload {
            target: self.target(bucket, key),
            conditions: None,
            upload: name_of(upload),
            counter,
            parts: parts
                .iter()
                .map(|&(first, last)| row::PartRange { first, last })
                .collect(),
            version: sized("whole", size),
        })
    }

    pub fn complete(
        &mut self,
        bucket: BucketId,
        key: &str,
        upload: UploadId,
        counter: u64,
        parts: &[(u32, u32)],
        size: u64,
    ) -> Completed {
        match self.answer(self.complete_body(bucket, key, upload, counter, parts, size)) {
            ApplyResult::Done(Done::Completed(completed)) => completed,
            other => panic!("{other:?}"),
        }
    }

    pub fn abort_body(&self, bucket: BucketId, key: &str, upload: UploadId) -> Body {
        Body::AbortUpload(wire::AbortUpload {
            target: self.target(bucket, key),
            upload: name_of(upload),
        })
    }

    /// Moves and releases everything on the free list.
    pub fn release_all(&mut self) {
        while self.done(Body::AdvanceFree(wire::AdvanceFree {})) == Done::More(true) {}
        loop {
            let items: Vec<wire::FreeItem> = read::free_list(&self.rows, 0)
                .take(450)
                .map(|item| item.unwrap())
                .map(|item| wire::FreeItem {
                    index: item.index,
                    ordinal: item.ordinal,
                })
                .collect();
            if items.is_empty() {
                return;
            }
            self.done(Body::Release(wire::Release { items }));
        }
    }

    pub fn bytes_held(&self) -> (usize, usize) {
        (self.payloads.len(), self.runs.len())
    }

    pub fn open_session(&mut self) -> u64 {
        match self.done(Body::OpenSession(wire::OpenSession::default())) {
            Done::Session(session) => session,
            other => panic!("{other:?}"),
        }
    }

    /// Applies `body` as a command of a session.
    pub fn command(
        &mut self,
        session: u64,
        sequence: u64,
        lowest: u64,
        body: Body,
        payload: &[u8],
    ) -> ApplyResult {
        let mut entry = self.entry(body, payload);
        entry.command = Some(wire::Command {
            session,
            sequence,
            lowest,
        });
        self.apply(&entry).answer
    }
}

pub fn name_of(upload: UploadId) -> Bytes {
    upload.open().unwrap().to_vec().into()
}

pub fn described(data: &str) -> Option<wire::NewVersion> {
    sized(data, data.len() as u64)
}

pub fn sized(etag: &str, size: u64) -> Option<wire::NewVersion> {
    entry::new_version(&NewVersion {
        etag: etag.to_owned(),
        size,
        meta: Bytes::from_static(b"meta"),
        tags: Bytes::new(),
        lock: Lock::default(),
        ttl: None,
    })
}

pub const CHUNK: u64 = 1000;

pub fn chunks(bucket: BucketId, key: &str, stage: StageId, len: u64) -> Option<wire::NewContent> {
    let run = ChunkRun {
        vshard: VShard::of(bucket, key.as_bytes()),
        stage,
        count: len.div_ceil(CHUNK) as u32,
        chunk_size: CHUNK as u32,
        len,
    };
    let copies = vec![Copies {
        first: 0,
        count: run.count,
        holders: [(NODE.0, FORMED)].into(),
    }];
    entry::staged(&Staged { stage, run, copies })
}

/// Returns keys in the same shard. Copies between them share their data.
pub fn keys_of_one_vshard(bucket: BucketId, count: usize) -> Vec<String> {
    let same = |key: &String| VShard::of(bucket, key.as_bytes()) == VShard(77);
    (0..)
        .map(|n| format!("k/{n}"))
        .filter(same)
        .take(count)
        .collect()
}

pub fn directory_facts(bucket: &Bucket) -> row::Facts {
    row::Facts {
        bucket: bucket.id.0,
        tenant: bucket.tenant.0,
        epoch: bucket.epoch,
        gone: false,
        versioning: versioning_to_row(bucket.versioning) as i32,
        lock: bucket.lock.is_some(),
        retention: None,
    }
}

/// A linear congruential generator: the same history in every run, on every machine.
pub struct Dice(u64);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x1234_5678_9ABC_DEF0)
    }

    pub fn below(&mut self, n: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        ((u128::from(self.0 >> 11) * u128::from(n)) >> 53) as u64
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.below(from.len() as u64) as usize]
    }
}
