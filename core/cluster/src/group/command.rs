//! Encodes a command as the bytes of an entry.

use bytes::Bytes;
use minikv_base::types::content::Malformed;
use minikv_base::types::{KvError, Refusal};
use minikv_proto::entry as wire;
use minikv_state::cluster_version::{ClusterVersion, needed_by};
use minikv_state::entry::{Body, Entry, ForwardedEntryError, with_time};
use prost::Message;

use crate::raft::types::Command;

/// The maximum size of an entry. Votes share the stream with entries and must not wait behind
/// anything larger.
const MAX_ENTRY_BYTES: usize = 1 << 20;
/// Bytes reserved for the entry's length, its time, and its session and sequence number.
const ROOM_FOR_COMMAND: usize = 64;

/// Builds the command to propose for an entry that another node encoded. Only the entry's time is
/// changed. Also returns the cluster version that the entry needs.
pub(crate) fn of_peer(
    entry: &Bytes,
    now_ms: u64,
) -> Result<(Command, ClusterVersion), ForwardedEntryError> {
    if entry.len() > MAX_ENTRY_BYTES {
        return Err(Malformed("length of an entry").into());
    }
    let taken = with_time(entry, now_ms)?;
    let command = Command {
        bytes: taken.bytes,
        payload_len: taken.payload_len,
    };
    Ok((command, taken.needs))
}

/// A command that has no session and no time yet.
pub struct Proposal<'a> {
    entry: Entry,
    /// The encoded length of the entry's body, which is costly to compute for many writes.
    body_len: usize,
    payload: &'a [u8],
}

impl<'a> Proposal<'a> {
    pub fn new(body: Body, payload: &'a [u8]) -> Result<Proposal<'a>, KvError> {
        let mut entry = Entry {
            now_ms: 0,
            command: None,
            payload_len: 0,
            body: Some(body),
        };
        let body_len = entry.encoded_len();
        let len = body_len + payload.len() + ROOM_FOR_COMMAND;
        if len > MAX_ENTRY_BYTES {
            let what = format!("a command of {len} bytes (at most {MAX_ENTRY_BYTES})");
            return Err(Refusal::Unsupported(what).into());
        }
        entry.payload_len = payload.len() as u32;
        Ok(Proposal {
            entry,
            body_len,
            payload,
        })
    }

    pub(super) fn body(&self) -> Option<&Body> {
        self.entry.body.as_ref()
    }

    /// The cluster version that it needs.
    pub(crate) fn needs(&self) -> ClusterVersion {
        let body = self.entry.body.as_ref();
        body.map_or(ClusterVersion::OLDEST, needed_by)
    }

    /// The approximate number of bytes that it takes in the log.
    #[allow(clippy::len_without_is_empty, reason = "a proposal is never empty")]
    pub fn len(&self) -> usize {
        self.body_len + self.payload.len() + 128
    }

    /// The bytes to propose, with the time and, optionally, a session and sequence number.
    pub fn stamp(&mut self, now_ms: u64, command: Option<wire::Command>) -> Command {
        self.entry.now_ms = now_ms;
        self.entry.command = command;
        let header = Entry {
            body: None,
            ..self.entry
        };
        let len = header.encoded_len() + self.body_len;
        let room = prost::length_delimiter_len(len) + len + self.payload.len();
        let mut bytes = Vec::with_capacity(room);
        // Encoding into a buffer that grows cannot fail.
        let _ = prost::encode_length_delimiter(len, &mut bytes);
        self.entry.encode_raw(&mut bytes);
        bytes.extend_from_slice(self.payload);
        assert_eq!(
            bytes.len(),
            room,
            "the encoded length of an entry differs from its computed length"
        );
        Command {
            bytes: Bytes::from(bytes),
            payload_len: self.entry.payload_len,
        }
    }
}
