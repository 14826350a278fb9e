//! Server access logs: writes this node's request log lines as objects to the target bucket set by
//! PutBucketLogging.
//!
//! ```text
//!   request ends -> add       a line, in memory                                  (gathered)
//!                -> run       writes an object once a minute, or earlier if there are many lines
//! ```
//! Always true:
//! * logging never delays or fails a request. Delivery is best effort, as in AWS: lines in memory
//!   are lost if the process is killed, and lines that do not fit or cannot be written are counted;
//! * objects are written as the owner of the target bucket, so its quota, policy, default
//!   encryption and rules apply;
//! * writing a log object is not a request and produces no line, so a bucket can be its own target.
//!
//! Elsewhere: the line format (`s3::access_log_format`), which requests are logged (`s3::audited`).

mod buffer;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use buffer::{AccessLogBuffer, BufferOutcome, File, UnresolvedLine};
use bytes::Bytes;
use futures::future::BoxFuture;
use md5::{Digest, Md5};
use minikv_base::env::{clock, random};
use minikv_base::jobs::{Job, JobError};
use minikv_model::auth::caller::{Caller, RequestFacts};
use minikv_model::auth::principal::{Principal, account_number};
use minikv_model::auth::request_buckets::LoggedBucket;
use minikv_model::object::acl;
use minikv_model::object::bucket_logging::LogFile;
use minikv_model::object::encryption::RequestedEncryption;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata::UserMetadata;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::tags::Tags;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ops::{OpContext, OpError, PutObject, authorize, put_object};
use crate::store::payload::Payload;
use crate::store::{Conditions, Lock};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::directory_name;

/// The user name that the target bucket's policies see.
const WRITER: &str = "s3-access-logs";
const RETRY_MS: u64 = 5_000;

#[derive(Default)]
pub struct AccessLogs {
    gathered: Mutex<AccessLogBuffer>,
    wake: Notify,
    stopping: AtomicBool,
    has_ended: AtomicBool,
    written: AtomicU64,
    lost: AtomicU64,
}

impl AccessLogs {
    /// Lines written to their target buckets since startup.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Lines that were dropped.
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    fn added(&self, added: BufferOutcome) {
        if added == BufferOutcome::First {
            self.wake.notify_one();
        }
    }

    /// Flushes the remaining lines, waiting at most `within`. All requests must have finished.
    pub async fn stop(&self, within: Duration) {
        self.stopping.store(true, Ordering::Release);
        self.wake.notify_one();
        let all_written = async {
            while !self.has_ended.load(Ordering::Acquire) {
                clock::sleep(Duration::from_millis(10)).await;
            }
        };
        if clock::timeout(within, all_written).await.is_err() {
            tracing::warn!("timed out writing the remaining access log lines during shutdown");
        }
    }
}

impl OpContext {
    pub fn access_logs(&self) -> &AccessLogs {
        &self.inner.logs
    }

    /// Adds a request to a bucket's log. `event` is its arrival time in seconds since 1970. `line`
    /// starts at the third field.
    pub fn log_access(&self, bucket: &Arc<LoggedBucket>, event: u64, line: &str) {
        let (logs, now_ms) = (self.access_logs(), self.now_ms());
        let added = logs.gathered.lock().add(bucket, event, line, now_ms);
        if added == BufferOutcome::Lost {
            logs.lost.fetch_add(1, Ordering::Relaxed);
        }
        logs.added(added);
    }

    /// Logs a request that was rejected before its bucket was looked up. Most buckets have no log,
    /// so if the buffer is full the line is neither formatted nor counted as lost.
    pub fn log_refusal(
        &self,
        bucket: String,
        who: Option<&Caller>,
        claimed: Option<String>,
        event: u64,
        line: impl FnOnce() -> String,
    ) {
        let (logs, now_ms) = (self.access_logs(), self.now_ms());
        if !logs.gathered.lock().takes_unfound() {
            return;
        }
        let unfound = UnresolvedLine {
            bucket,
            who: who.map(|caller| caller.principal().clone()),
            claimed,
            event,
            line: line(),
        };
        let added = logs.gathered.lock().add_unfound(unfound, now_ms);
        logs.added(added);
    }
}

/// Writes lines until `AccessLogs::stop`.
pub fn run(ctx: OpContext) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let logs = ctx.access_logs();
        let job = ctx.outbound().kv().jobs().register("access-logs");
        loop {
            let is_last = logs.stopping.load(Ordering::Acquire);
            let now_ms = ctx.now_ms();
            let unfound = logs.gathered.lock().take_unfound(now_ms, is_last);
            find(&ctx, unfound).await;
            let due = logs.gathered.lock().take_due(now_ms, is_last);
            for file in due {
                deliver(&ctx, file, &job).await;
            }
            if is_last {
                if logs.gathered.lock().is_empty() {
                    return logs.has_ended.store(true, Ordering::Release);
                }
                // Some target buckets did not accept the write. `stop` limits how long this retries.
                clock::sleep(Duration::from_millis(100)).await;
                continue;
            }
            let next_ms = logs.gathered.lock().next_ms();
            let woken = logs.wake.notified();
            match next_ms {
                None => woken.await,
                Some(next_ms) => {
                    let wait = next_ms.saturating_sub(ctx.now_ms());
                    // A timeout and a wakeup both mean that there may be work.
                    let _ = clock::timeout(Duration::from_millis(wait), woken).await;
                }
            }
        }
    })
}

/// Adds lines to their buckets' logs, for buckets that have logging enabled.
async fn find(ctx: &OpContext, unfound: Vec<UnresolvedLine>) {
    // Keyed by the bucket's name in the directory.
    let mut buckets: BTreeMap<String, Vec<UnresolvedLine>> = BTreeMap::new();
    for one in unfound {
        let who = match (&one.who, &one.claimed) {
            (Some(who), _) => who.clone(),
            (None, None) => Principal::nobody().clone(),
            (None, Some(key)) => match ctx.identities().find(key).await {
                Ok(Some(key)) => key.principal().clone(),
                // The access key could not be looked up, so the tenant's bucket namespace is
                // unknown.
                Ok(None) | Err(_) => continue,
            },
        };
        if let Some(name) = directory_name(&who, &one.bucket).map(Cow::into_owned) {
            buckets.entry(name).or_default().push(one);
        }
    }
    for (name, lines) in buckets {
        // If the lookup fails, it is unknown whether the bucket has a log.
        let Ok(Some(logged)) = authorize::logged(ctx, &name).await else {
            continue;
        };
        for UnresolvedLine { event, line, .. } in lines {
            ctx.log_access(&logged, event, &line);
        }
    }
}

async fn deliver(ctx: &OpContext, file: File, job: &Job) {
    let logs = ctx.access_logs();
    let text = Bytes::copy_from_slice(file.text.as_bytes());
    let written = write(ctx, &file.bucket, file.events, text).await;
    let (name, into) = (&file.bucket.name, &file.bucket.logging.target);
    match written {
        Ok(()) => logs.written.fetch_add(file.lines, Ordering::Relaxed),
        Err(error) if may_pass(&error) => {
            let why = format!("cannot write the access log of {name} to {into}: {error}");
            job.failed(JobError::transient(why));
            let due_ms = ctx.now_ms() + RETRY_MS;
            return logs.gathered.lock().put_back(file, due_ms);
        }
        Err(error) => {
            tracing::warn!(bucket = %name, %into, lines = file.lines, %error, "dropped access log lines: the target bucket rejected the write");
            logs.lost.fetch_add(file.lines, Ordering::Relaxed)
        }
    };
    // The job also succeeds if lines were dropped: the loss is counted and logged above, and
    // nothing is left to retry.
    job.succeeded();
    logs.gathered.lock().written(file.text.len());
}

fn may_pass(error: &OpError) -> bool {
    matches!(
        error,
        OpError::Unavailable(_)
            | OpError::SlowDown(_)
            | OpError::Unknown(_)
            | OpError::NoRoom(_)
            | OpError::StageGone
    )
}

/// Writes a log object. Each attempt uses a new key, because a loss of quorum might affect only the
/// previous key's group. Lines can therefore be duplicated after an attempt with an unknown
/// outcome.
async fn write(
    ctx: &OpContext,
    bucket: &LoggedBucket,
    events: u64,
    text: Bytes,
) -> Result<(), OpError> {
    let logging = &bucket.logging;
    let writer = |owner: &str| {
        let writer = Principal::user(WRITER, bucket.tenant, owner);
        writer.with_own_names(bucket.own_names.as_deref())
    };
    let target = authorize::look_up(ctx, &writer(""), &logging.target).await?;
    // The bucket may have been deleted and recreated by another tenant.
    if target.tenant != bucket.tenant {
        return Err(OpError::Denied);
    }
    let now = ctx.now();
    let key = logging.key(&LogFile {
        account: &account_number(bucket.tenant),
        region: ctx.region(),
        bucket: &bucket.name,
        events,
        delivered: now,
        unique: random::u64(),
    });
    let mut payload = Payload::from_bytes(text.clone());
    if target.lock.is_some() {
        // Object lock requires a checksum.
        payload.claims.md5 = Some(Md5::digest(&text).into());
    }
    let owner = writer(&target.owner);
    let facts = RequestFacts::of_server(ctx.region_name(), now);
    let request = PutObject {
        bucket: BucketRef {
            expected_owner: Some(target.owner),
            ..BucketRef::named(&logging.target)
        },
        key,
        headers: ContentHeaders {
            content_type: Some("text/plain".to_owned()),
            ..ContentHeaders::default()
        },
        metadata: UserMetadata::default(),
        labels: Labels::default(),
        tags: Tags::default(),
        acl: acl::RequestedAcl::Nothing,
        lock: Lock::default(),
        encryption: RequestedEncryption::Nothing,
        conditions: Conditions::default(),
        ttl: None,
        payload,
    };
    let caller = Caller::new(Arc::new(owner), facts).ignoring_suspension();
    put_object(ctx, &caller, request, None).await.map(drop)
}
