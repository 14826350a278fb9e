//! Clients that abandon uploads during or after the body, or pause so long that the stage has ended
//! when they claim it.
//!
//! Always true: an upload that is claimed late is either stored completely or rejected. Only a node
//! with a damaged disk returns "damaged".
//!
//! Elsewhere: checking that an unclaimed upload leaves nothing behind (`invariants::chunks`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Conditions, Kv, KvError, NewContent, NewVersion, Refusal, Staged, VersionSelector,
};

use super::clients::{BUCKET, Clients, RequestResult};
use super::history::Value;
use super::objects::{CUT_OFF, content, fill, is_large, may_be_direct, open_stage, read_all};
use crate::rng::Rng;

/// Longer than any client pauses.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A client pauses for up to twice this long. A sweep abandons a stage after ten seconds without
/// progress.
const AWAY_MS: u64 = 11_000;

#[derive(Clone)]
pub struct AbandonedUploads {
    clients: Clients,
}

/// The point at which a client abandons its upload.
#[derive(Clone, Copy, Debug)]
enum AbandonPoint {
    /// In the middle of the body.
    MidBody,
    /// In the middle of the body, explicitly abandoning the stage.
    Abandoning,
    /// After the body.
    Unclaimed,
    /// After the body, for this many milliseconds. It then claims the upload.
    ForMillis(u64),
}

impl AbandonedUploads {
    pub fn new(clients: Clients) -> AbandonedUploads {
        AbandonedUploads { clients }
    }

    /// Runs one client until `stop`.
    pub async fn client(self, number: u64, mut rng: Rng, stop: Arc<AtomicBool>) {
        let count = self.clients.nodes.count();
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(100 + rng.below(500))).await;
            let node = 1 + rng.below(count);
            let leaves = match rng.below(10) {
                0..5 => AbandonPoint::MidBody,
                5..7 => AbandonPoint::Abandoning,
                7..8 => AbandonPoint::Unclaimed,
                8..9 => AbandonPoint::ForMillis(rng.below(AWAY_MS)),
                _ => AbandonPoint::ForMillis(AWAY_MS + rng.below(AWAY_MS)),
            };
            let mut value = self.clients.value();
            while !is_large(value) {
                value = self.clients.value();
            }
            let ended =
                self.clients
                    .ask_of(node, BUCKET, REQUEST_TIMEOUT, |kv, bucket| async move {
                        upload(&kv, &bucket, value, leaves).await
                    });
            let judged = match ended.await {
                RequestResult::Answered(answer) => {
                    judge(answer, self.clients.nodes.may_report_damage(node))
                }
                RequestResult::NoAnswer(why) => Ok(why.to_owned()),
            };
            let said = judged.unwrap_or_else(|what| {
                let what = format!("client {number}: {what}");
                self.clients.wrong.lock().push(what.clone());
                what
            });
            self.clients.trace.say(format!(
                "client {number} at node {node}: leaves upload {value} {leaves:?}: {said}"
            ));
        }
    }
}

/// The client's finding when the store responded without an error.
enum UploadFinding {
    Fine(&'static str),
    Wrong(&'static str),
}

/// Returns a line for the trace, or an error if a guarantee was violated.
fn judge(answer: Result<UploadFinding, KvError>, is_node_damaged: bool) -> Result<String, String> {
    match answer {
        Ok(UploadFinding::Fine(said)) => Ok(said.to_owned()),
        Ok(UploadFinding::Wrong(what)) => Err(format!("a late upload {what}")),
        Err(KvError::Refused(why)) => Err(format!("an upload was rejected: {why}")),
        // A damaged replica returns an explicit error for corrupt rows until they are repaired.
        Err(KvError::Damaged(why)) if !is_node_damaged || why.starts_with(CUT_OFF) => {
            Err(format!("an upload is damaged: {why}"))
        }
        Err(error) => Ok(error.to_string()),
    }
}

async fn upload(
    kv: &Kv,
    bucket: &Bucket,
    value: Value,
    leaves: AbandonPoint,
) -> Result<UploadFinding, KvError> {
    let key = Bytes::from(format!("left-{value}"));
    let bytes = content(value);
    let (any, is_direct) = (Conditions::default(), may_be_direct(bytes.len()));
    let mut stage = open_stage(kv, bucket, &key, bytes.len(), &any, is_direct).await?;
    match leaves {
        AbandonPoint::MidBody | AbandonPoint::Abandoning => {
            let half = bytes.slice(..bytes.len() * 3 / 4);
            for piece in half.chunks(20_000) {
                stage.write(Bytes::copy_from_slice(piece)).await?;
            }
            match leaves {
                AbandonPoint::Abandoning => stage.abandon().await,
                _ => drop(stage),
            }
            Ok(UploadFinding::Fine("it never happened"))
        }
        AbandonPoint::Unclaimed => {
            fill(stage, bytes).await?;
            Ok(UploadFinding::Fine("it never happened"))
        }
        AbandonPoint::ForMillis(millis) => {
            let NewContent::Staged(staged) = fill(stage, bytes.clone()).await? else {
                return Ok(UploadFinding::Fine("it was small"));
            };
            clock::sleep(Duration::from_millis(millis)).await;
            claim(kv, bucket, key, bytes, staged).await
        }
    }
}

async fn claim(
    kv: &Kv,
    bucket: &Bucket,
    key: Bytes,
    bytes: Bytes,
    staged: Staged,
) -> Result<UploadFinding, KvError> {
    let new = NewVersion {
        etag: "late".to_owned(),
        size: bytes.len() as u64,
        ..NewVersion::default()
    };
    let content = NewContent::Staged(staged);
    let claimed = kv.put(bucket, key.clone(), new, content, Conditions::default());
    match claimed.await {
        Ok(_) => {}
        Err(KvError::Refused(Refusal::StageGone)) => {
            return Ok(UploadFinding::Fine("its stage was given up"));
        }
        Err(error) => return Err(error),
    }
    // No other client writes the key.
    let version = kv.head(bucket, &key, &VersionSelector::Current).await?;
    let Some(version) = version else {
        return Ok(UploadFinding::Wrong("is not there"));
    };
    match read_all(kv, &version, false).await? {
        Some(read) if read == bytes => Ok(UploadFinding::Fine("it is there")),
        _ => Ok(UploadFinding::Wrong("has other bytes")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seed 8000049: both copies of a row block were corrupt on the node that served the request.
    #[test]
    fn damaged_node_may_reject_an_upload_but_never_loses_or_changes_it() {
        let refusal = || Err(KvError::Damaged("block at 0".to_owned()));
        assert!(judge(refusal(), true).is_ok());
        assert!(judge(refusal(), false).is_err());
        assert!(judge(Ok(UploadFinding::Wrong("has other bytes")), true).is_err());
        assert!(judge(Err(KvError::Damaged(format!("{CUT_OFF}5 bytes"))), true).is_err());
    }
}
