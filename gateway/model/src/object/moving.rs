//! What `minikv import --move` and the server tell each other. Pure.
//!
//! ```text
//!   client ──> front ── request and MovePass ──> server: authorizes it, and then
//!                │ <───── 421 and MoveNeed ───── rejects it if its key has not been moved
//!                └ moves the key, and sends the request again
//! ```
//! Always true: a pass counts only with a token, which only the root secret yields, and which expires.
//!
//! Elsewhere: the reasons (`docs/internals/decisions/move.md`).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::HeaderMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::etag::hex;
use super::token::{ListingScope, TokenKey};

/// In a request: a `MovePass`. In a response: a `MoveNeed`, or to HeadBucket, the `MovePhase`.
pub const HEADER: &str = "x-minikv-move";
/// The path on the S3 port that takes a `LedgerCall`.
pub const LEDGER_PATH: &str = "/_minikv/move";
/// A longer key is shortened in the ledger, so that it fits behind the name of its bucket.
const MAX_LEDGER_KEY: usize = 800;
/// Each request has its own token. This allows for the same clock skew as its signature.
const TOKEN_LIFETIME_MS: u64 = 15 * 60_000;
const TOKEN_SCOPE: ListingScope<'static> = ListingScope {
    purpose: "move",
    bucket: 0,
    prefix: "",
    delimiter: "",
};

/// A bucket's part in a move, as its settings store it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum MovePhase {
    #[default]
    Never = 0,
    /// Some keys may still be only at the source.
    Moving = 1,
    Moved = 2,
}

impl MovePhase {
    pub fn of_number(number: u32) -> MovePhase {
        match number {
            0 => MovePhase::Never,
            2 => MovePhase::Moved,
            _ => MovePhase::Moving,
        }
    }
}

/// What the command says about a request.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct MovePass {
    pub token: String,
    /// The client's address, and whether it uses TLS. `None` in the command's own requests.
    pub client: Option<(SocketAddr, bool)>,
    /// The `digest` of each key that was moved for this request.
    pub moved: Vec<String>,
    /// The request has no effect, and only finds out what it needs. Its body is cut short.
    pub is_probe: bool,
    /// The `Content-Length` that the client has signed for a probe.
    pub length: Option<u64>,
    /// A listing returns no entries, because the command adds them.
    pub omits_entries: bool,
    /// Entries of a listing with metadata, for which the command asks what the client may see.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed: Vec<ListedVersion>,
}

/// What a policy can test of a version. The texts are URL-encoded, because a header must be ASCII.
#[derive(Clone, Serialize, Deserialize)]
pub struct ListedVersion {
    pub key: String,
    pub is_latest: bool,
    pub tags: String,
}

/// What a listing may show of a version besides its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DetailRights {
    pub metadata: bool,
    pub tags: bool,
}

impl MovePass {
    pub fn token(key: &TokenKey, now_ms: u64) -> String {
        key.seal(TOKEN_SCOPE, &now_ms.to_le_bytes())
    }

    /// `None` unless the headers have a pass with a token of this key. Also returns the token's time.
    pub fn genuine(headers: &HeaderMap, key: &TokenKey) -> Option<(MovePass, u64)> {
        let pass: MovePass = serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()?;
        let issued = key.open(TOKEN_SCOPE, &pass.token)?.try_into().ok()?;
        Some((pass, u64::from_le_bytes(issued)))
    }

    /// Like `genuine`, for a request that arrives now.
    pub fn current(headers: &HeaderMap, key: &TokenKey, now_ms: u64) -> Option<MovePass> {
        let (pass, issued_ms) = MovePass::genuine(headers, key)?;
        (issued_ms.abs_diff(now_ms) <= TOKEN_LIFETIME_MS).then_some(pass)
    }

    pub fn header(&self) -> String {
        serde_json::to_string(self).expect("a pass has only strings and numbers")
    }

    pub fn digest(bucket: &str, key: &str) -> String {
        hex(&Sha256::digest(format!("{bucket}/{key}"))[..16])
    }
}

/// What the command must do for a request that is authorized.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveNeed {
    pub bucket: String,
    pub step: MoveStep,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MoveStep {
    /// The response to a probe that can be sent in full.
    Nothing,
    Move(Vec<String>),
    /// Move the key, or answer from the source.
    Read(String, ReadRights),
    List(MergedListing),
    /// The response to `MovePass::listed`, in the same order.
    Show(Vec<DetailRights>),
    /// End the bucket's move, if the bucket is empty on both sides.
    CheckEmpty,
}

/// What a reader may learn besides the object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadRights {
    pub absence: bool,
    pub tags: bool,
    pub retention: bool,
    pub hold: bool,
    /// Whether the request is signed, and may therefore choose response headers.
    pub is_signed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ListingKind {
    Objects,
    ObjectsV2,
    #[default]
    Versions,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MergedListing {
    pub kind: ListingKind,
    pub bucket_id: u64,
    pub owner: String,
    pub prefix: String,
    pub delimiter: String,
    pub after: String,
    /// If set, the page begins with the older versions of `after`.
    pub after_version: Option<String>,
    pub max: usize,
    pub with_details: bool,
}

impl MoveNeed {
    pub fn header(&self) -> String {
        BASE64.encode(serde_json::to_vec(self).expect("a need has only strings and numbers"))
    }

    pub fn of(headers: &HeaderMap) -> Option<MoveNeed> {
        serde_json::from_slice(&BASE64.decode(headers.get(HEADER)?).ok()?).ok()
    }
}

/// Reads and changes the records of a move. The fields take effect in their order.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct LedgerCall {
    pub set_phase: Option<(String, MovePhase)>,
    pub put: Vec<(String, String)>,
    pub delete: Vec<String>,
    pub get: Vec<String>,
    /// A prefix, and the name after which up to 1,000 records are read.
    pub list: Option<(String, String)>,
}

/// The records that were found, by name.
pub type LedgerRecords = BTreeMap<String, String>;

/// Begins the name of each bucket's record.
pub const BUCKET_RECORDS: &str = "buckets/";
/// Begins the name of each record that a key has been moved.
pub const KEY_RECORDS: &str = "keys/";
/// Identifies the command that started last.
pub const RUN_RECORD: &str = "run";
/// Begins the name of each record that a bucket has passed `--dry-run`.
pub const DRY_RUN_RECORDS: &str = "dry-runs/";
/// Holds a `MoveReport` until the move is finished.
pub const REPORT_RECORD: &str = "report";

/// What the command reports every few seconds. It names no bucket or key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MoveReport {
    pub text: String,
    pub is_stalled: bool,
}

pub fn record_name(kind: &str, bucket: &str, key: &str) -> String {
    if key.len() <= MAX_LEDGER_KEY {
        return format!("{kind}{bucket}/{key}");
    }
    let start = &key[..key.ceil_char_boundary(MAX_LEDGER_KEY)];
    format!("{kind}{bucket}/{start}{}", hex(&Sha256::digest(key)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn pass_counts_only_with_a_recent_token_of_the_root_secret() {
        let [ours, other] = [b"one", b"two"].map(|it| TokenKey::derive(it));
        let minutes = |count: u64| count * 60_000;
        let pass = MovePass {
            token: MovePass::token(&ours, minutes(100)),
            ..MovePass::default()
        };
        let mut headers = HeaderMap::new();
        headers.insert(HEADER, pass.header().parse().unwrap());
        let counts = |key, minute| MovePass::current(&headers, key, minutes(minute)).is_some();
        assert_eq!(
            [84, 86, 114, 116].map(|at| counts(&ours, at)),
            [false, true, true, false]
        );
        assert!(!counts(&other, 100));
    }

    #[test]
    fn long_keys_have_distinct_records_that_fit() {
        let start = "é".repeat(511);
        let [one, other] = ["a", "b"]
            .map(|end| record_name(KEY_RECORDS, &"b".repeat(63), &format!("x{start}{end}")));
        assert!(one != other && one.len() < 1_000);
    }
}
