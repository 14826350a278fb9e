//! The records of a move. The server stores them, and concurrent calls share one request.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use http::Method;
use minikv_base::env::clock::{self, Instant};
use minikv_client::body::CallBody;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};
use minikv_model::object::etag::hex;
use minikv_model::object::moving::{
    BUCKET_RECORDS, KEY_RECORDS, LEDGER_PATH, LedgerCall, LedgerRecords, MovePhase,
    RUN_RECORD as RUN, record_name,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio::sync::{Mutex, Notify, OnceCell};

use crate::import::listing::{Key, Version};

/// Begins the name of the record of a deleted key whose delete marker is not copied yet.
pub const HIDDEN_RECORDS: &str = "hidden/";
const MAX_RESPONSE: usize = 64 << 20;
const GATHER_TIME: Duration = Duration::from_millis(50);
const DIGEST_LEN: usize = 16;
/// A record holds at most 16 KiB.
const MAX_DIGESTS: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Stage {
    /// Clients are served, but the source has not been checked completely.
    Started,
    Checked,
    /// minikv no longer needs the source.
    Moved,
    /// `KeySums` have replaced the records of the keys.
    Closed,
    /// The source's bucket is empty.
    Emptied,
}

#[derive(Serialize, Deserialize)]
pub struct BucketRecord {
    pub deployment: String,
    pub stage: Stage,
    #[serde(default)]
    pub sums: KeySums,
}

/// Checksums of the verified keys that the source still has, in 256 sets. A key's record counts only
/// if its set has no sum (`closing`).
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct KeySums(BTreeMap<u8, u64>);

impl KeySums {
    fn set_of(key: &str) -> u8 {
        Sha256::digest(key)[0]
    }

    pub fn has_set_of(&self, key: &str) -> bool {
        !self.0.is_empty() && self.0.contains_key(&KeySums::set_of(key))
    }

    pub fn add(&mut self, key: &Key) {
        let digest = Sha256::digest(format!("{} {}", key.name, Verified::of(&key.versions).0));
        let start = digest.first_chunk().expect("a digest has 32 bytes");
        let sum = self.0.entry(KeySums::set_of(&key.name)).or_default();
        *sum = sum.wrapping_add(u64::from_be_bytes(*start));
    }

    /// The sums that `found` does not confirm.
    pub fn unconfirmed(mut self, found: &KeySums) -> KeySums {
        self.0.retain(|set, sum| found.0.get(set) != Some(sum));
        self
    }
}

/// The record of a moved key: a digest of each version that was verified, newest first.
#[derive(Clone, Default)]
pub struct Verified(String);

fn digest(version: &Version) -> String {
    let id = if version.is_null() { "" } else { &version.id };
    let (etag, seconds) = (&version.etag, version.modified_ms / 1_000);
    hex(&Sha256::digest(format!("{id} {etag} {seconds}"))[..DIGEST_LEN / 2])
}

impl Verified {
    pub fn of(versions: &[Version]) -> Verified {
        Verified(versions.iter().take(MAX_DIGESTS).map(digest).collect())
    }

    fn names(&self, version: &Version) -> Option<usize> {
        let wanted = digest(version);
        let mut digests = self.0.as_bytes().chunks(DIGEST_LEN);
        digests.position(|known| known == wanted.as_bytes())
    }

    /// Whether all of these versions, newest first, were verified. A full record also covers
    /// those that are older than its last.
    pub fn covers(&self, versions: &[Version]) -> bool {
        for version in versions {
            match self.names(version) {
                None => return false,
                Some(index) if index + 1 == MAX_DIGESTS => break,
                Some(_) => {}
            }
        }
        true
    }
}

#[derive(Default)]
struct SharedCall {
    call: RefCell<LedgerCall>,
    result: OnceCell<Result<LedgerRecords, Failure>>,
}

pub struct Ledger<'a> {
    here: &'a CliClient,
    /// Set once this command has recorded itself.
    run: OnceCell<String>,
    is_replaced: Notify,
    /// The call that is collecting changes and reads, and the turn to send it. Reads have their
    /// own, so that they do not wait for an fsync.
    lanes: [(RefCell<Rc<SharedCall>>, Mutex<()>); 2],
    gathers_until: Cell<Instant>,
}

impl<'a> Ledger<'a> {
    pub fn new(here: &'a CliClient) -> Ledger<'a> {
        Ledger {
            here,
            run: OnceCell::new(),
            is_replaced: Notify::new(),
            lanes: Default::default(),
            gathers_until: Cell::new(clock::now()),
        }
    }

    async fn send(&self, mut call: LedgerCall) -> Result<LedgerRecords, Failure> {
        call.get.extend(self.run.get().map(|_| RUN.to_owned()));
        let body = serde_json::to_vec(&call).expect("a call has only strings");
        let request = ClientCall::new(Method::POST).path(LEDGER_PATH);
        let request = request.content(CallBody::Bytes(body.into()), None);
        let response = self.here.download(request, MAX_RESPONSE).await;
        let response = response.map_err(|failure| match failure.exit {
            Exit::Unavailable | Exit::Precondition => failure,
            _ => failure.fix("--move needs minikv's root key, and a server of the same release"),
        })?;
        let mut records: LedgerRecords = serde_json::from_slice(&response).map_err(unreadable)?;
        if records.remove(RUN).as_ref() != self.run.get() {
            self.is_replaced.notify_one();
            return Err(replaced());
        }
        Ok(records)
    }

    async fn share(
        &self,
        is_write: bool,
        add: impl FnOnce(&mut LedgerCall),
        name: &str,
    ) -> Result<Option<String>, Failure> {
        let (next, turn) = &self.lanes[usize::from(is_write)];
        let shared = next.borrow().clone();
        add(&mut shared.call.borrow_mut());
        let result = shared.result.get_or_init(async || {
            let _turn = turn.lock().await;
            // Otherwise its sender was canceled, and it is sent again.
            if Rc::ptr_eq(&next.borrow(), &shared) {
                next.take();
            }
            let call = shared.call.borrow().clone();
            self.send(call).await
        });
        let records = result.await.as_ref().map_err(Clone::clone)?;
        Ok(records.get(name).cloned())
    }

    /// Lets writes that are not urgent share one request and one fsync.
    pub async fn wait_for_others(&self) {
        if self.gathers_until.get() <= clock::now() {
            self.gathers_until.set(clock::now() + GATHER_TIME);
        }
        clock::sleep_until(self.gathers_until.get()).await;
    }

    /// Makes any other command that moves buckets to this store stop.
    pub async fn take_over(&self) -> Result<(), Failure> {
        let run = format!("{} {}", clock::wall_ms(), std::process::id());
        self.put(RUN.to_owned(), run.clone()).await?;
        self.run.get_or_init(async || run).await;
        Ok(())
    }

    pub async fn replaced(&self) -> Failure {
        self.is_replaced.notified().await;
        replaced()
    }

    pub async fn put(&self, name: String, value: String) -> Result<(), Failure> {
        let add = |call: &mut LedgerCall| call.put.push((name, value));
        self.share(true, add, "").await.map(drop)
    }

    /// `None` if the key has not been moved.
    pub async fn verified(&self, bucket: &str, key: &str) -> Result<Option<Verified>, Failure> {
        let name = record_name(KEY_RECORDS, bucket, key);
        let add = |call: &mut LedgerCall| call.get.push(name.clone());
        Ok(self.share(false, add, &name).await?.map(Verified))
    }

    pub async fn record_moved(
        &self,
        bucket: &str,
        key: &str,
        verified: &Verified,
        was_hidden: bool,
    ) -> Result<(), Failure> {
        let add = |call: &mut LedgerCall| {
            let name = |kind| record_name(kind, bucket, key);
            call.put.push((name(KEY_RECORDS), verified.0.clone()));
            call.delete.extend(was_hidden.then(|| name(HIDDEN_RECORDS)));
        };
        self.share(true, add, "").await.map(drop)
    }

    async fn page(&self, prefix: &str, after: &str) -> Result<LedgerRecords, Failure> {
        let call = LedgerCall {
            list: Some((prefix.to_owned(), after.to_owned())),
            ..LedgerCall::default()
        };
        self.send(call).await
    }

    pub async fn all(&self, prefix: &str) -> Result<LedgerRecords, Failure> {
        let mut all = LedgerRecords::new();
        loop {
            let after = all.last_key_value().map_or("", |(name, _)| name);
            let mut page = self.page(prefix, after).await?;
            if page.is_empty() {
                return Ok(all);
            }
            all.append(&mut page);
        }
    }

    pub async fn buckets(&self) -> Result<BTreeMap<String, BucketRecord>, Failure> {
        let all = self.all(BUCKET_RECORDS).await?;
        let parsed = all.iter().map(|(name, value)| {
            let record = serde_json::from_str(value).map_err(unreadable)?;
            Ok((name[BUCKET_RECORDS.len()..].to_owned(), record))
        });
        parsed.collect()
    }

    /// Sets the bucket's phase first, if one is given.
    pub async fn record_bucket(
        &self,
        bucket: &str,
        record: &BucketRecord,
        phase: Option<MovePhase>,
    ) -> Result<(), Failure> {
        let value = serde_json::to_string(record).expect("a record has only strings");
        let call = LedgerCall {
            set_phase: phase.map(|phase| (bucket.to_owned(), phase)),
            put: vec![(format!("{BUCKET_RECORDS}{bucket}"), value)],
            ..LedgerCall::default()
        };
        self.send(call).await.map(drop)
    }

    pub async fn delete(&self, delete: Vec<String>) -> Result<(), Failure> {
        self.share(true, |call| call.delete.extend(delete), "")
            .await
            .map(drop)
    }

    pub async fn delete_all(&self, prefix: &str) -> Result<(), Failure> {
        let mut after = String::new();
        while let names = Vec::from_iter(self.page(prefix, &after).await?.into_keys())
            && let Some(last) = names.last()
        {
            after.clone_from(last);
            self.delete(names).await?;
        }
        Ok(())
    }

    pub async fn forget_keys(&self, bucket: &str) -> Result<(), Failure> {
        for kind in [KEY_RECORDS, HIDDEN_RECORDS] {
            self.delete_all(&record_name(kind, bucket, "")).await?;
        }
        Ok(())
    }
}

fn replaced() -> Failure {
    let what = "another `minikv import --move` has taken over this store";
    Failure::new(Exit::Precondition, what).fix("run only one at a time")
}

fn unreadable(cause: serde_json::Error) -> Failure {
    let what = format!("cannot read the records of the move: {cause}");
    Failure::new(Exit::Failure, what).fix("use the same minikv version as the server")
}

#[cfg(test)]
mod tests {
    use minikv_model::object::moving::{MoveReport, REPORT_RECORD};
    use serde_json::{Value, json};

    use super::*;

    fn history(count: u64) -> Vec<Version> {
        let version = |number| Version {
            id: format!("id-{number}"),
            modified_ms: number * 1_000,
            ..Version::default()
        };
        (0..count).rev().map(version).collect()
    }

    /// A move that an earlier build began must continue.
    #[test]
    fn records_of_cluster_version_20_are_read_and_written_unchanged() {
        let mut versions = history(2);
        (versions[0].etag, versions[1].id) = ("e".to_owned(), "null".to_owned());
        let (name, mut sums) = ("é".repeat(401), KeySums::default());
        let key = Key { name, versions };
        sums.add(&key);
        let stages = [
            Stage::Started,
            Stage::Checked,
            Stage::Moved,
            Stage::Closed,
            Stage::Emptied,
        ];
        let deployment = "id".to_owned();
        let bucket = BucketRecord {
            deployment,
            stage: Stage::Closed,
            sums,
        };
        let report = MoveReport {
            text: "half".to_owned(),
            is_stalled: true,
        };
        let written = json!({
            "stages": stages,
            REPORT_RECORD: report,
            format!("{BUCKET_RECORDS}box"): bucket,
            record_name(HIDDEN_RECORDS, "box", "a"): "box/a",
            record_name(KEY_RECORDS, "box", &key.name): Verified::of(&key.versions).0,
        });
        let golden: Value = serde_json::from_str(include_str!("golden/records.json")).unwrap();
        assert_eq!(written, golden);
        let read: BucketRecord = serde_json::from_str(&golden["buckets/box"].to_string()).unwrap();
        assert!(
            read.sums.has_set_of(&key.name) && read.sums.unconfirmed(&bucket.sums).0.is_empty()
        );
        let without_sums = r#"{"deployment":"id","stage":"checked"}"#;
        assert!(
            serde_json::from_str::<BucketRecord>(without_sums)
                .unwrap()
                .stage
                == Stage::Checked
        );
    }

    #[test]
    fn record_covers_what_is_left_of_a_history_but_no_later_write() {
        for count in [3, 2_500] {
            let versions = history(count + 1);
            let (with_later, moved) = (&versions[..], &versions[1..]);
            let verified = Verified::of(moved);
            assert!(verified.covers(moved) && verified.covers(&moved[..2]));
            assert!(!verified.covers(with_later));
        }
        assert!(!Verified::default().covers(&history(1)));
    }
}
