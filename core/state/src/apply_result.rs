//! The results of applying an entry.
//!
//! Always true:
//! * `Done` and `Refused` are final: the session stores them, and a second delivery gets the same
//!   result.
//! * `TryAgain` changed nothing at all: it ended no stage, and no session stores it.

use std::fmt;

use minikv_base::ids::{BucketId, StageId, TenantId, UploadId, VersionId};
use minikv_base::types::content::{Malformed, upload_name};
use minikv_base::types::{
    AccountId, Bucket, BucketLock, Deleted, FeedToken, QuotaAmount, Refusal, Versioning, Written,
};
use minikv_proto::entry::{self as wire, done::What, refused, try_again};
use minikv_proto::row;

use super::intent::{TxnRef, TxnState};
use super::lock;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ApplyResult {
    Done(Done),
    /// The command had no effect, and the rejection is final.
    Refused(Refusal),
    /// The command had no effect. The reason says what must happen before a retry.
    TryAgain(TryAgain),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Done {
    Nothing,
    Written(Written),
    Deleted(Deleted),
    Stage(StageId),
    Upload(UploadId),
    /// The upload's counter after a part was claimed.
    PartCounter(u64),
    /// Completed now, or by an earlier delivery.
    Completed(Completed),
    Session(u64),
    /// The bucket after the change.
    Bucket(Bucket),
    /// One step of a longer operation is done. True if more remains.
    More(bool),
    /// The current state of a transaction's record.
    Txn(TxnState),
    /// One result for each write, in order. `None` is a delete that created no delete marker.
    Transacted(Vec<Option<Written>>),
    /// Like `Transacted`, with the position of the entry, for `row::Txn::prepared`.
    Prepared(Vec<Option<Written>>, FeedToken),
    /// The usage of an account.
    Usage(row::Usage),
    /// A new id or revision.
    Number(u64),
    /// One result for each independent item of the entry, in order.
    Each(Vec<ApplyResult>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Completed {
    pub written: Written,
    pub etag: String,
    pub size: u64,
}

/// Why a command is retryable. Once the cause is resolved, the command may be planned and proposed
/// again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TryAgain {
    /// Too few of the present members hold the chunks. Send the missing copies, then claim again.
    StalePlacement,
    /// Planned with an older bucket state than the group has. Holds the group's epoch.
    StaleEpoch(u64),
    /// The command was planned with a newer bucket state than the group has. Push that state to the
    /// group first.
    FactsBehind(BucketId),
    /// The group's quota share is too small for the entry. A new quota allocation must come first.
    NeedsAllowance(AccountId, QuotaAmount),
    /// This transaction holds the key or bucket.
    Blocked(TxnRef),
    /// The shard is not in this group (value 0), or has a different epoch (the value).
    Moved(u64),
    /// The session is unknown or the sequence closed. An earlier delivery may have been applied.
    SessionGone,
    /// A part came after Complete was planned.
    PartsChanged,
    /// The source of a copy now has a different version.
    SourceChanged,
    /// Another operation must finish first.
    NotYet,
}

/// For error messages about a result that the caller cannot use.
impl fmt::Display for ApplyResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ApplyResult::Done(_) => f.write_str("the command returned an unexpected result"),
            ApplyResult::Refused(why) => why.fmt(f),
            ApplyResult::TryAgain(why) => why.fmt(f),
        }
    }
}

impl fmt::Display for TryAgain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TryAgain::StalePlacement => "too few members have a copy of the data",
            TryAgain::StaleEpoch(_) => "a concurrent change came first",
            TryAgain::FactsBehind(_) => "the group does not have the bucket's latest settings yet",
            TryAgain::NeedsAllowance(..) => "the group's quota share is used up",
            TryAgain::Blocked(_) => "a transaction holds the key or bucket",
            TryAgain::Moved(_) => "the key belongs to another group",
            TryAgain::SessionGone => "the session has ended",
            TryAgain::PartsChanged => "the parts of the upload have changed",
            TryAgain::SourceChanged => "the source of the copy has changed",
            TryAgain::NotYet => "an earlier operation has not finished yet",
        })
    }
}

impl ApplyResult {
    pub fn to_wire(&self) -> wire::Answer {
        let outcome = match self {
            ApplyResult::Done(done) => wire::answer::Outcome::Done(done.to_wire()),
            ApplyResult::Refused(refusal) => {
                wire::answer::Outcome::Refused(refusal_to_wire(refusal))
            }
            ApplyResult::TryAgain(again) => wire::answer::Outcome::TryAgain(again.to_wire()),
        };
        wire::Answer {
            outcome: Some(outcome),
        }
    }

    pub fn of_wire(answer: wire::Answer) -> Result<ApplyResult, Malformed> {
        Ok(match answer.outcome.ok_or(Malformed("no outcome"))? {
            wire::answer::Outcome::Done(done) => ApplyResult::Done(Done::of_wire(done)?),
            wire::answer::Outcome::Refused(refused) => {
                ApplyResult::Refused(refusal_of_wire(refused)?)
            }
            wire::answer::Outcome::TryAgain(again) => {
                ApplyResult::TryAgain(TryAgain::of_wire(again)?)
            }
        })
    }
}

impl Done {
    fn to_wire(&self) -> wire::Done {
        let what = match self {
            Done::Nothing => What::Nothing(wire::Nothing {}),
            Done::Written(written) => What::Written(written_to_wire(written)),
            Done::Deleted(deleted) => What::Deleted(deleted_to_wire(deleted)),
            Done::Stage(stage) => What::Stage(stage.to_row()),
            Done::Upload(upload) => What::Upload(upload.0.to_be_bytes().to_vec().into()),
            Done::PartCounter(counter) => What::PartCounter(*counter),
            Done::Completed(completed) => What::Completed(wire::Finished {
                written: Some(written_to_wire(&completed.written)),
                etag: completed.etag.clone(),
                size: completed.size,
            }),
            Done::Session(session) => What::Session(*session),
            Done::Bucket(bucket) => What::Bucket(bucket_to_row(bucket)),
            Done::More(more) => What::More(*more),
            Done::Txn(state) => What::Txn(state.to_row() as i32),
            Done::Transacted(writes) => transacted_to_wire(writes, None),
            Done::Prepared(writes, at) => transacted_to_wire(writes, Some(at)),
            Done::Usage(usage) => What::Usage(*usage),
            Done::Number(number) => What::Number(*number),
            Done::Each(results) => What::Each(wire::Answers {
                answers: results.iter().map(ApplyResult::to_wire).collect(),
            }),
        };
        wire::Done { what: Some(what) }
    }

    fn of_wire(done: wire::Done) -> Result<Done, Malformed> {
        Ok(match done.what.ok_or(Malformed("nothing done"))? {
            What::Nothing(_) => Done::Nothing,
            What::Written(written) => Done::Written(written_of_wire(&written)),
            What::Deleted(deleted) => Done::Deleted(deleted_of_wire(&deleted)),
            What::Stage(stage) => Done::Stage(StageId::of_row(Some(&stage))?),
            What::Upload(id) => Done::Upload(UploadId(u128::from_be_bytes(upload_name(&id)?))),
            What::PartCounter(counter) => Done::PartCounter(counter),
            What::Completed(finished) => Done::Completed(Completed {
                written: written_of_wire(&finished.written.ok_or(Malformed("no version"))?),
                etag: finished.etag,
                size: finished.size,
            }),
            What::Session(session) => Done::Session(session),
            What::Bucket(bucket) => Done::Bucket(bucket_of_row(bucket)?),
            What::More(more) => Done::More(more),
            What::Txn(state) => Done::Txn(TxnState::of_row(state)?),
            What::Transacted(done) => {
                let written = |w: &wire::Written| (w.id.len() == 16).then(|| written_of_wire(w));
                let written = done.written.iter().map(written).collect();
                match &done.prepared {
                    Some(at) => Done::Prepared(written, FeedToken::from_row(Some(at))?),
                    None => Done::Transacted(written),
                }
            }
            What::Usage(usage) => Done::Usage(usage),
            What::Number(number) => Done::Number(number),
            What::Each(each) => {
                let results = each.answers.into_iter().map(ApplyResult::of_wire);
                Done::Each(results.collect::<Result<_, _>>()?)
            }
        })
    }
}

impl TryAgain {
    fn to_wire(&self) -> wire::TryAgain {
        use try_again::Why;
        let why = match self {
            TryAgain::StalePlacement => Why::StalePlacement(wire::Nothing {}),
            TryAgain::StaleEpoch(epoch) => Why::StaleEpoch(*epoch),
            TryAgain::FactsBehind(bucket) => Why::FactsBehind(bucket.0),
            TryAgain::NeedsAllowance(account, room) => Why::NeedsAllowance(wire::NeedsAllowance {
                account: Some(account.to_wire()),
                bytes: room.bytes,
                objects: room.objects,
            }),
            TryAgain::Blocked(txn) => Why::Blocked(txn.to_row()),
            TryAgain::Moved(epoch) => Why::Moved(*epoch),
            TryAgain::SessionGone => Why::SessionGone(wire::Nothing {}),
            TryAgain::PartsChanged => Why::PartsChanged(wire::Nothing {}),
            TryAgain::SourceChanged => Why::SourceChanged(wire::Nothing {}),
            TryAgain::NotYet => Why::NotYet(wire::Nothing {}),
        };
        wire::TryAgain { why: Some(why) }
    }

    fn of_wire(again: wire::TryAgain) -> Result<TryAgain, Malformed> {
        use try_again::Why;
        Ok(match again.why.ok_or(Malformed("no reason"))? {
            Why::StalePlacement(_) => TryAgain::StalePlacement,
            Why::StaleEpoch(epoch) => TryAgain::StaleEpoch(epoch),
            Why::FactsBehind(bucket) => TryAgain::FactsBehind(BucketId(bucket)),
            Why::NeedsAllowance(needs) => {
                let (bytes, objects) = (needs.bytes, needs.objects);
                let account = AccountId::of_wire(needs.account.as_ref())?;
                TryAgain::NeedsAllowance(account, QuotaAmount { bytes, objects })
            }
            Why::Blocked(txn) => TryAgain::Blocked(TxnRef::of_row(&txn)?),
            Why::Moved(epoch) => TryAgain::Moved(epoch),
            Why::SessionGone(_) => TryAgain::SessionGone,
            Why::PartsChanged(_) => TryAgain::PartsChanged,
            Why::SourceChanged(_) => TryAgain::SourceChanged,
            Why::NotYet(_) => TryAgain::NotYet,
        })
    }
}

fn transacted_to_wire(writes: &[Option<Written>], prepared: Option<&FeedToken>) -> What {
    let written = |w: &Option<Written>| w.as_ref().map(written_to_wire).unwrap_or_default();
    What::Transacted(wire::Transacted {
        written: writes.iter().map(written).collect(),
        prepared: prepared.map(FeedToken::to_row),
    })
}

fn refusal_to_wire(refusal: &Refusal) -> wire::Refused {
    use refused::Why;
    let nothing = wire::Nothing {};
    let why = match refusal {
        Refusal::PreconditionFailed => Why::PreconditionFailed(nothing),
        Refusal::NoSuchBucket => Why::NoSuchBucket(nothing),
        Refusal::BucketExists => Why::BucketExists(nothing),
        Refusal::BucketNotEmpty => Why::BucketNotEmpty(nothing),
        Refusal::NoSuchKey => Why::NoSuchKey(nothing),
        Refusal::NoSuchVersion => Why::NoSuchVersion(nothing),
        Refusal::NoSuchUpload => Why::NoSuchUpload(nothing),
        Refusal::InvalidPart(number) => Why::InvalidPart(*number),
        Refusal::StageGone => Why::StageGone(nothing),
        Refusal::QuotaExceeded => Why::QuotaExceeded(nothing),
        Refusal::Locked => Why::Locked(nothing),
        Refusal::CheckFailed(number) => Why::CheckFailed(*number),
        Refusal::Aborted => Why::Aborted(nothing),
        Refusal::NoSuchTenant => Why::NoSuchTenant(nothing),
        Refusal::NoLock => Why::NoLock(nothing),
        Refusal::LockNeedsVersions => Why::LockNeedsVersions(nothing),
        Refusal::Repeated => Why::Repeated(nothing),
        Refusal::ReceiptsFull => Why::ReceiptsFull(nothing),
        // This rejection is decided before a command is proposed, so it is never the result of an
        // entry.
        Refusal::Forbidden => Why::Unsupported(refusal.to_string()),
        Refusal::Unsupported(what) => Why::Unsupported(what.clone()),
    };
    wire::Refused { why: Some(why) }
}

fn refusal_of_wire(refused: wire::Refused) -> Result<Refusal, Malformed> {
    use refused::Why;
    Ok(match refused.why.ok_or(Malformed("no reason"))? {
        Why::PreconditionFailed(_) => Refusal::PreconditionFailed,
        Why::NoSuchBucket(_) => Refusal::NoSuchBucket,
        Why::BucketExists(_) => Refusal::BucketExists,
        Why::BucketNotEmpty(_) => Refusal::BucketNotEmpty,
        Why::NoSuchKey(_) => Refusal::NoSuchKey,
        Why::NoSuchVersion(_) => Refusal::NoSuchVersion,
        Why::NoSuchUpload(_) => Refusal::NoSuchUpload,
        Why::InvalidPart(number) => Refusal::InvalidPart(number),
        Why::StageGone(_) => Refusal::StageGone,
        Why::QuotaExceeded(_) => Refusal::QuotaExceeded,
        Why::Locked(_) => Refusal::Locked,
        Why::CheckFailed(number) => Refusal::CheckFailed(number),
        Why::Aborted(_) => Refusal::Aborted,
        Why::NoSuchTenant(_) => Refusal::NoSuchTenant,
        Why::NoLock(_) => Refusal::NoLock,
        Why::LockNeedsVersions(_) => Refusal::LockNeedsVersions,
        Why::Repeated(_) => Refusal::Repeated,
        Why::ReceiptsFull(_) => Refusal::ReceiptsFull,
        Why::Unsupported(what) => Refusal::Unsupported(what),
    })
}

fn written_to_wire(written: &Written) -> wire::Written {
    wire::Written {
        id: written.id.0.to_be_bytes().to_vec().into(),
        null: written.is_null,
        modified_ms: written.modified_ms,
    }
}

fn written_of_wire(written: &wire::Written) -> Written {
    Written {
        id: id_of_wire(&written.id),
        is_null: written.null,
        modified_ms: written.modified_ms,
    }
}

fn id_of_wire(id: &[u8]) -> VersionId {
    VersionId(id.try_into().map(u128::from_be_bytes).unwrap_or_default())
}

fn deleted_to_wire(deleted: &Deleted) -> wire::Deleted {
    wire::Deleted {
        marker: deleted.marker.map(|id| id.0.to_be_bytes().to_vec().into()),
        marker_null: deleted.marker_is_null,
        removed_marker: deleted.removed_marker,
        existed: deleted.existed,
    }
}

fn deleted_of_wire(deleted: &wire::Deleted) -> Deleted {
    Deleted {
        marker: deleted.marker.as_ref().map(|id| id_of_wire(id)),
        marker_is_null: deleted.marker_null,
        removed_marker: deleted.removed_marker,
        existed: deleted.existed,
    }
}

pub(crate) fn versioning_of_row(versioning: i32) -> Result<Versioning, Malformed> {
    match row::Versioning::try_from(versioning) {
        Ok(row::Versioning::Off) => Ok(Versioning::Off),
        Ok(row::Versioning::Enabled) => Ok(Versioning::Enabled),
        Ok(row::Versioning::Suspended) => Ok(Versioning::Suspended),
        Err(_) => Err(Malformed("versioning")),
    }
}

pub fn versioning_to_row(versioning: Versioning) -> row::Versioning {
    match versioning {
        Versioning::Off => row::Versioning::Off,
        Versioning::Enabled => row::Versioning::Enabled,
        Versioning::Suspended => row::Versioning::Suspended,
    }
}

pub fn bucket_of_row(row: row::DirectoryBucket) -> Result<Bucket, Malformed> {
    Ok(Bucket {
        id: BucketId(row.id),
        name: row.name,
        tenant: TenantId(row.tenant),
        owner: row.owner,
        created_ms: row.created_ms,
        versioning: versioning_of_row(row.versioning)?,
        lock: BucketLock::of_row(row.lock, row.retention.as_ref())?,
        epoch: row.epoch,
        settings: row.settings,
    })
}

fn bucket_to_row(bucket: &Bucket) -> row::DirectoryBucket {
    row::DirectoryBucket {
        id: bucket.id.0,
        name: bucket.name.clone(),
        tenant: bucket.tenant.0,
        owner: bucket.owner.clone(),
        created_ms: bucket.created_ms,
        versioning: versioning_to_row(bucket.versioning) as i32,
        lock: bucket.lock.is_some(),
        epoch: bucket.epoch,
        settings: bucket.settings.clone(),
        closing: None,
        retention: bucket
            .lock
            .and_then(|lock| lock.default)
            .map(|default| lock::default_retention(Some(default))),
    }
}
