//! Entries as bytes, and the commands in them.
//!
//! ```text
//!   | length | Entry (protobuf), with payload_len | payload_len raw bytes |
//! ```
//! The payload is raw and comes last, so that a log location can point at it and reads can fetch it
//! directly. Build an entry as `minikv_proto::entry::Entry`; the functions here convert the types
//! of `kv` into its parts.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use minikv_base::ids::{StageId, VShard};
use minikv_base::types::content::Malformed;
use minikv_base::types::{Conditions, NewVersion, Staged};
use minikv_proto::entry as wire;
pub use minikv_proto::entry::{Entry, entry::Body};
use prost::Message;

use super::cluster_version::{ClusterVersion, needed_by};
use super::plain_puts::PlainEntry;
use super::receipts;
use super::ttl::ttl_to_wire;

#[derive(Clone, Debug)]
pub struct DecodedEntry {
    pub entry: Entry,
    /// The inline payload's range within the entry's bytes. May be empty.
    pub payload: Range<u32>,
}

/// The bytes of an entry. Sets `payload_len`.
pub fn encode(mut entry: Entry, payload: &[u8]) -> Bytes {
    entry.payload_len = u32::try_from(payload.len()).expect("an entry is at most 1 MiB");
    let len = entry.encoded_len();
    let mut bytes = BytesMut::with_capacity(prost::length_delimiter_len(len) + len + payload.len());
    entry
        .encode_length_delimited(&mut bytes)
        .expect("the buffer grows");
    bytes.extend_from_slice(payload);
    bytes.freeze()
}

pub fn decode(bytes: &Bytes) -> Result<DecodedEntry, Malformed> {
    let mut rest = bytes.clone();
    let entry = Entry::decode_length_delimited(&mut rest).map_err(|_| Malformed("entry"))?;
    if rest.len() != entry.payload_len as usize {
        return Err(Malformed("payload length of an entry"));
    }
    let end = u32::try_from(bytes.len()).map_err(|_| Malformed("length of an entry"))?;
    Ok(DecodedEntry {
        payload: end - entry.payload_len..end,
        entry,
    })
}

/// Why an entry forwarded by another node was rejected.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForwardedEntryError {
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The entry comes from a newer build. Proposing only the known part of it would stop every
    /// replica.
    #[error("not known here: the entry has a kind or a field that this build does not support")]
    NotKnown,
}

/// An entry forwarded by another node, to be proposed here.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedEntry {
    pub bytes: Bytes,
    pub payload_len: u32,
    pub needs: ClusterVersion,
}

/// Replaces the time of a forwarded entry, and leaves all other fields unchanged. Rejects an entry
/// that this build cannot decode completely.
pub fn with_time(bytes: &Bytes, now_ms: u64) -> Result<ForwardedEntry, ForwardedEntryError> {
    let mut rest = bytes.clone();
    let len = prost::decode_length_delimiter(&mut rest).map_err(|_| Malformed("entry"))?;
    let Some(plain) = PlainEntry::parse(bytes) else {
        let DecodedEntry { entry, payload } = decode(bytes)?;
        // Unknown fields are dropped in decoding, so they show up as a length mismatch.
        let needs = match &entry.body {
            Some(body) if entry.encoded_len() == len => needed_by(body),
            _ => return Err(ForwardedEntryError::NotKnown),
        };
        // Encode it again, because the sender's bytes could repeat the time, and the last one wins.
        return Ok(ForwardedEntry {
            payload_len: entry.payload_len,
            bytes: encode(Entry { now_ms, ..entry }, &bytes[payload.start as usize..]),
            needs,
        });
    };
    let (needs, entry) = (ClusterVersion::OLDEST, plain.header);
    let time = |now_ms| Entry {
        now_ms,
        ..Entry::default()
    };
    // The time is the first field of the encoded entry.
    let (old, new) = (
        time(entry.now_ms).encode_to_vec(),
        time(now_ms).encode_to_vec(),
    );
    if !rest.starts_with(&old) {
        return Err(Malformed("time of an entry").into());
    }
    let rest = rest.slice(old.len()..);
    let len = len - old.len() + new.len();
    let mut out = BytesMut::with_capacity(10 + new.len() + rest.len());
    prost::encode_length_delimiter(len, &mut out).expect("the buffer grows");
    out.extend_from_slice(&new);
    out.extend_from_slice(&rest);
    Ok(ForwardedEntry {
        bytes: out.freeze(),
        payload_len: entry.payload_len,
        needs,
    })
}

/// Encodes the conditions for an entry. `None` if no condition is set.
pub fn conditions(conditions: &Conditions) -> Option<wire::Conditions> {
    let etags = |list: &Option<Vec<String>>| list.clone().map(|etags| wire::EtagList { etags });
    (conditions != &Conditions::default()).then(|| wire::Conditions {
        if_match: etags(&conditions.if_match),
        if_none_match: etags(&conditions.if_none_match),
        if_match_size: conditions.if_match_size,
        if_match_modified_ms: conditions.if_match_modified_ms,
        if_match_seq: conditions.if_match_revision.map(|revision| revision.0),
        request: (conditions.request.as_deref()).map(|request| receipts::to_wire(request).into()),
    })
}

pub fn new_version(version: &NewVersion) -> Option<wire::NewVersion> {
    Some(wire::NewVersion {
        etag: version.etag.clone(),
        size: version.size,
        meta: version.meta.clone(),
        tags: version.tags.clone(),
        lock: version.lock.to_row(),
        ttl_ms: ttl_to_wire(version.ttl),
    })
}

/// Ends these stages without a claim.
pub fn abandon(stages: &[(VShard, StageId)]) -> Body {
    let stages = stages.iter().map(|(vshard, stage)| wire::StageAt {
        vshard: u32::from(vshard.0),
        stage: Some(stage.to_row()),
    });
    Body::Abandon(wire::Abandon {
        stages: stages.collect(),
    })
}

/// Content that is the whole payload of its entry. `None` if it is empty.
pub fn inline(payload: &[u8]) -> Option<wire::NewContent> {
    let len = u32::try_from(payload.len()).expect("an entry is at most 1 MiB");
    let inline = wire::Inline {
        offset: 0,
        len,
        crc64: crc64(payload),
    };
    (len > 0).then_some(wire::NewContent {
        kind: Some(wire::new_content::Kind::Inline(inline)),
    })
}

/// The chunks of a stage, and which members have fsynced them.
pub fn staged(staged: &Staged) -> Option<wire::NewContent> {
    let run = &staged.run;
    let copies = staged.copies.iter().map(|copies| wire::Copies {
        first: copies.first,
        count: copies.count,
        nodes: copies.holders.keys().copied().collect(),
        lives: copies.holders.values().copied().collect(),
    });
    let staged = wire::Staged {
        stage: Some(staged.stage.to_row()),
        count: run.count,
        chunk_size: run.chunk_size,
        len: run.len,
        copies: copies.collect(),
    };
    Some(wire::NewContent {
        kind: Some(wire::new_content::Kind::Staged(staged)),
    })
}

/// The end-to-end checksum of inline content: CRC64NVME.
pub fn crc64(bytes: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn entry(now_ms: u64) -> Entry {
        Entry {
            now_ms,
            command: Some(wire::Command {
                session: 300,
                sequence: 7,
                lowest: 5,
            }),
            payload_len: 0,
            body: Some(Body::Put(wire::Put {
                content: inline(b"content"),
                ..wire::Put::default()
            })),
        }
    }

    /// The entry with a field of a later build in it.
    fn with_unknown_field(of: Entry, field: &[u8]) -> Bytes {
        let message = [&of.encode_to_vec(), field].concat();
        let mut out = BytesMut::new();
        prost::encode_length_delimiter(message.len(), &mut out).unwrap();
        out.extend_from_slice(&message);
        out.freeze()
    }

    #[test]
    fn leader_changes_only_the_time_of_a_forwarded_entry() {
        for (before, after) in [(0, 1), (1, 0), (1, 1 << 40), (1 << 40, (1 << 40) + 1)] {
            let came = encode(entry(before), b"content");
            let leaves = with_time(&came, after).unwrap();
            let taken = ForwardedEntry {
                bytes: encode(entry(after), b"content"),
                payload_len: 7,
                needs: ClusterVersion::OLDEST,
            };
            assert_eq!(leaves, taken);
        }
    }

    /// Two lists that are not packed save the two bytes that the second time takes.
    #[test]
    fn sender_cannot_keep_its_time_by_repeating_it() {
        let sent = Bytes::from_static(b"\x0a\x08\x05\x52\x04\x08\x01\x10\x02\x08\x05");
        let forwarded = with_time(&sent, 6).unwrap();
        assert_eq!(decode(&forwarded.bytes).unwrap().entry.now_ms, 6);
    }

    /// Field 2000, a number: either as a kind of entry that this build lacks, or as an extra field
    /// next to a known kind.
    #[test]
    fn entry_from_a_newer_build_is_rejected() {
        let field = [0x80, 0x7d, 1];
        let no_kind = Entry {
            body: None,
            ..entry(5)
        };
        for of in [no_kind, entry(5)] {
            let bytes = with_unknown_field(of, &field);
            assert!(decode(&bytes).is_ok());
            assert_eq!(with_time(&bytes, 6), Err(ForwardedEntryError::NotKnown));
        }
        assert_eq!(
            with_time(&encode(Entry::default(), b""), 6),
            Err(ForwardedEntryError::NotKnown)
        );
    }
}
