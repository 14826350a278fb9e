//! A client of one simulated node that records its history for the oracle.
//!
//! Always true: an operation is recorded before it is sent, and its outcome after the response. An
//! operation stays open if the node crashed before responding.
//!
//! Elsewhere: reading back a whole store (`observe`), checking it (`oracle`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    Bucket, Completed, Conditions, CreateBucket, CreateBucketError, Kv, KvError, NewContent,
    NewPart, NewVersion, TransactChange, TransactWrite, UploadId, VersionSelector, Versioning,
};
use parking_lot::Mutex;

use crate::content::{Piece, TestContent};
use crate::model::{Name, Op};
use crate::oracle::{OperationOutcome, Oracle, OracleViolation};

pub const TENANT: TenantId = TenantId(1);

/// The history, shared between clients.
pub type SharedOracle = Arc<Mutex<Oracle>>;

#[derive(Clone)]
pub struct RecordingClient {
    kv: Kv,
    ledger: SharedOracle,
    /// Upload IDs, keyed by the labels that tests give them.
    uploads: Arc<Mutex<BTreeMap<String, UploadId>>>,
    wrong: Arc<Mutex<Vec<OracleViolation>>>,
}

impl RecordingClient {
    pub fn new(kv: Kv, ledger: SharedOracle) -> RecordingClient {
        RecordingClient {
            kv,
            ledger,
            uploads: Arc::default(),
            wrong: Arc::default(),
        }
    }

    pub fn kv(&self) -> &Kv {
        &self.kv
    }

    pub fn ledger(&self) -> &SharedOracle {
        &self.ledger
    }

    /// Responses that matched no possible state.
    pub fn wrong_answers(&self) -> Vec<OracleViolation> {
        self.wrong.lock().clone()
    }

    pub async fn create_bucket(&self, name: &str, versioned: bool) -> Result<(), KvError> {
        self.ledger.lock().begin_bucket(name, versioned);
        let create = CreateBucket {
            name: name.to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: match versioned {
                true => Versioning::Enabled,
                false => Versioning::Off,
            },
            lock: false,
            settings: Bytes::new(),
        };
        match self.kv.create_bucket(create).await {
            // An earlier attempt that got no response may have created it.
            Ok(_) | Err(CreateBucketError::Exists(_)) => {
                self.ledger.lock().bucket_made(name);
                Ok(())
            }
            Err(CreateBucketError::Kv(error)) => Err(error),
        }
    }

    /// Deletes an empty bucket.
    pub async fn delete_bucket(&self, name: &str) -> Result<(), KvError> {
        self.ledger.lock().begin_bucket_deletion(name);
        let answer = self.kv.delete_bucket(name).await;
        match &answer {
            Ok(()) => self.ledger.lock().end_bucket_deletion(name, true),
            Err(KvError::Unknown(_) | KvError::Damaged(_)) => {}
            Err(_) => self.ledger.lock().end_bucket_deletion(name, false),
        }
        answer
    }

    /// Writes keys in one transaction. Large values are staged first.
    pub async fn transact(&self, bucket: &str, puts: &[(&str, Piece)]) -> Result<(), KvError> {
        let ops: Vec<(Name, Op)> = puts
            .iter()
            .map(|(key, piece)| (Name::new(bucket, *key), Op::Put((*piece).into())))
            .collect();
        // Staged bodies are invisible until the transaction.
        let bucket = self.bucket(bucket).await?;
        let mut writes = Vec::new();
        for (key, piece) in puts {
            let content = TestContent::from(*piece);
            let key = Bytes::copy_from_slice(key.as_bytes());
            let staged = self.content_of(&bucket, &key, &content).await?;
            writes.push(TransactWrite {
                bucket: bucket.clone(),
                key,
                change: TransactChange::Put(version_of(&content), staged),
            });
        }
        self.ledger.lock().begin_transaction(&ops);
        let answer = self.kv.transact(Vec::new(), writes).await.map(drop);
        if let Err(broken) = self.ledger.lock().end_transaction(outcome(&answer)) {
            let told = format!("{broken}; the response was {answer:?}");
            self.wrong.lock().push(OracleViolation::Contradiction(told));
        }
        answer
    }

    /// Executes and records one operation. Returns the store's own error, for tests that inspect
    /// it.
    pub async fn run(&self, name: &Name, op: Op) -> Result<(), KvError> {
        self.ledger.lock().begin(name, op.clone());
        let answer = self.send(name, &op).await;
        if let Err(broken) = self.ledger.lock().end(name, outcome(&answer)) {
            let told = format!("{broken}; the response was {answer:?}");
            self.wrong.lock().push(OracleViolation::Contradiction(told));
        }
        answer
    }

    async fn send(&self, name: &Name, op: &Op) -> Result<(), KvError> {
        let bucket = self.bucket(&name.bucket).await?;
        let key = Bytes::from(name.key.clone());
        let any = Conditions::default();
        match op {
            Op::Put(content) => self.put(&bucket, key, content, any).await,
            Op::PutIfAbsent(content) => {
                let absent = Conditions {
                    if_none_match: Some(vec!["*".to_owned()]),
                    ..any
                };
                self.put(&bucket, key, content, absent).await
            }
            Op::Delete => {
                let current = VersionSelector::Current;
                self.kv.delete(&bucket, key, current, any).await.map(drop)
            }
            Op::CreateUpload(label) => {
                let meta = Bytes::from(label.clone());
                let upload = self
                    .kv
                    .create_upload(&bucket, key, meta, Default::default())
                    .await?;
                self.uploads.lock().insert(label.clone(), upload.id);
                Ok(())
            }
            Op::Part(label, number, piece) => {
                let id = self.upload_id(&bucket, &key, label).await?;
                self.part(&bucket, key, id, *number, piece).await
            }
            Op::Complete(label, numbers) => {
                let id = self.upload_id(&bucket, &key, label).await?;
                self.complete(&bucket, key, id, numbers).await
            }
            Op::Abort(label) => {
                let id = self.upload_id(&bucket, &key, label).await?;
                self.kv.abort_upload(&bucket, key, id).await
            }
            Op::Housekeeping => Ok(()),
        }
    }

    /// Looks up a bucket that must exist.
    pub async fn bucket(&self, name: &str) -> Result<Bucket, KvError> {
        let found = self.kv.bucket(name).await?;
        found.ok_or(KvError::Refused(minikv_cluster::kv::Refusal::NoSuchBucket))
    }

    /// The ID is recorded when the upload is created. After a restart, it is looked up in the list
    /// of open uploads.
    async fn upload_id(
        &self,
        bucket: &Bucket,
        key: &Bytes,
        label: &str,
    ) -> Result<UploadId, KvError> {
        if let Some(id) = self.uploads.lock().get(label) {
            return Ok(*id);
        }
        let uploads = crate::observe::uploads(&self.kv, bucket).await?;
        let found = uploads
            .into_iter()
            .find(|upload| upload.key == key && upload.meta == label.as_bytes());
        let upload = found.ok_or(KvError::Refused(minikv_cluster::kv::Refusal::NoSuchUpload))?;
        self.uploads.lock().insert(label.to_owned(), upload.id);
        Ok(upload.id)
    }

    async fn put(
        &self,
        bucket: &Bucket,
        key: Bytes,
        content: &TestContent,
        conditions: Conditions,
    ) -> Result<(), KvError> {
        let new = version_of(content);
        let bytes = content.bytes();
        let content = if bytes.len() <= self.kv.inline_limit() {
            NewContent::Inline(bytes)
        } else {
            let declared = Some(bytes.len() as u64);
            let open = self
                .kv
                .open_stage(bucket, key.clone(), declared, &conditions);
            self.fill(open.await?, bytes).await?
        };
        self.kv
            .put(bucket, key, new, content, conditions)
            .await
            .map(drop)
    }

    /// Prepares the data for a transaction: inline, or under a stage that the transaction claims.
    async fn content_of(
        &self,
        bucket: &Bucket,
        key: &Bytes,
        content: &TestContent,
    ) -> Result<NewContent, KvError> {
        let bytes = content.bytes();
        if bytes.len() <= self.kv.inline_limit() {
            return Ok(NewContent::Inline(bytes));
        }
        let (any, declared) = (Conditions::default(), Some(bytes.len() as u64));
        let open = self.kv.open_stage(bucket, key.clone(), declared, &any);
        self.fill(open.await?, bytes).await
    }

    async fn fill(
        &self,
        mut stage: minikv_cluster::kv::StageWriter,
        mut bytes: Bytes,
    ) -> Result<NewContent, KvError> {
        // Write in pieces, as they would arrive from a socket.
        while !bytes.is_empty() {
            stage.write(bytes.split_to(bytes.len().min(60_000))).await?;
        }
        Ok(NewContent::Staged(stage.finish().await?))
    }

    async fn part(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        number: u32,
        piece: &Piece,
    ) -> Result<(), KvError> {
        let new = NewPart {
            etag: piece.etag(),
            size: piece.size,
            meta: Bytes::new(),
        };
        let bytes = piece.bytes();
        let content = if bytes.len() <= self.kv.inline_limit() {
            NewContent::Inline(bytes)
        } else {
            let open = self
                .kv
                .open_part_stage(bucket, key.clone(), upload, Some(piece.size));
            self.fill(open.await?, bytes).await?
        };
        self.kv
            .put_part(bucket, key, upload, number, new, content)
            .await
            .map(drop)
    }

    async fn complete(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        numbers: &[u32],
    ) -> Result<(), KvError> {
        loop {
            let parts = self.kv.parts(bucket, &key, upload, 0, 1000).await?;
            let listed = numbers.iter().filter_map(|number| {
                let part = parts.parts.iter().find(|part| part.number == *number)?;
                Piece::of_etag(&part.etag)
            });
            let content = TestContent(listed.collect());
            let new = version_of(&content);
            let complete = self.kv.complete_upload(
                bucket,
                key.clone(),
                upload,
                parts.counter,
                numbers,
                new,
                Conditions::default(),
            );
            match complete.await? {
                Completed::Done { .. } => return Ok(()),
                Completed::PartsChanged => continue,
            }
        }
    }
}

fn version_of(content: &TestContent) -> NewVersion {
    NewVersion {
        etag: content.etag(),
        size: content.len(),
        meta: Bytes::from_static(b"meta"),
        ..NewVersion::default()
    }
}

fn outcome(answer: &Result<(), KvError>) -> OperationOutcome {
    match answer {
        Ok(()) => OperationOutcome::Done,
        Err(KvError::Refused(_)) => OperationOutcome::Refused,
        Err(KvError::Unavailable(_) | KvError::SlowDown(_) | KvError::NoRoom(_)) => {
            OperationOutcome::NotDone
        }
        Err(KvError::Unknown(_) | KvError::Damaged(_)) => OperationOutcome::Unknown,
    }
}
