//! The objects of the audit trail. Each holds about one second of one node's records.
//!
//! ```text
//!   key       TIME-NODE         13 digits (ms since 1970, of its start), and the node in hexadecimal
//!   content   {"format":1,"sequence":7,"previous":"SHA-256 of the object before","records":12} \n  zstd(lines of JSON)
//! ```
//! Always true:
//! * keys sort by time, and a node never writes two objects with the same time;
//! * a node's sequence numbers start at 1 and increase by one.

use std::io::{BufRead, BufReader, BufWriter, Read};

use bytes::Bytes;
use minikv_model::object::etag::hex;
use minikv_model::object::json;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::key_list;

const FORMAT: u32 = 1;
const LEVEL: i32 = 1;
/// The maximum size of an object's uncompressed text. A journal file is much smaller than this.
const MAX_TEXT_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Name {
    pub at_ms: u64,
    pub node: u64,
}

impl Name {
    pub fn key(self) -> Bytes {
        Bytes::from(format!("{:013}-{:x}", self.at_ms, self.node))
    }

    /// Sorts before the keys of this time, and after those of earlier ones.
    pub fn first_key(at_ms: u64) -> Bytes {
        Name { at_ms, node: 0 }.key()
    }

    /// `None` if the key is not that of a batch.
    pub fn parse(key: &[u8]) -> Option<Name> {
        let (at, node) = std::str::from_utf8(key).ok()?.split_once('-')?;
        Some(Name {
            at_ms: at.parse().ok()?,
            node: u64::from_str_radix(node, 16).ok()?,
        })
    }
}

/// The chain position that a node's next object links to.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ChainLink {
    pub sequence: u64,
    /// SHA-256 of the whole object, in hexadecimal. Empty before the first one.
    pub hash: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditBatchHeader {
    format: u32,
    pub sequence: u64,
    pub previous: String,
    pub records: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("it cannot be read: {0}")]
pub struct Unreadable(String);

/// Lines of JSON, compressed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packed {
    pub records: u64,
    bytes: Vec<u8>,
}

impl Packed {
    pub fn new(text: &[u8]) -> std::io::Result<Packed> {
        let mut out = BufWriter::new(zstd::Encoder::new(Vec::new(), LEVEL)?);
        let records = key_list::expand(text, &mut out)?;
        let bytes = out.into_inner()?.finish()?;
        Ok(Packed { records, bytes })
    }

    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the object, and the link for the next one.
    pub fn seal(&self, after: &ChainLink) -> (Bytes, ChainLink) {
        let head = AuditBatchHeader {
            format: FORMAT,
            sequence: after.sequence + 1,
            previous: after.hash.clone(),
            records: self.records,
        };
        let mut object = json::encode(&head).into_bytes();
        object.push(b'\n');
        object.extend_from_slice(&self.bytes);
        let link = ChainLink {
            sequence: head.sequence,
            hash: hash(&object),
        };
        (object.into(), link)
    }
}

fn hash(object: &[u8]) -> String {
    hex(&Sha256::digest(object))
}

/// Reads an object's header and link, without its lines.
pub fn open(object: &[u8]) -> Result<(AuditBatchHeader, ChainLink), Unreadable> {
    let (head, _) = split(object)?;
    let link = ChainLink {
        sequence: head.sequence,
        hash: hash(object),
    };
    Ok((head, link))
}

/// The lines of an object.
pub fn lines(object: &[u8]) -> Result<String, Unreadable> {
    let (_, packed) = split(object)?;
    let unreadable = |cause: std::io::Error| Unreadable(cause.to_string());
    let mut text = String::new();
    let decoder = zstd::Decoder::new(packed).map_err(unreadable)?;
    let mut limited = decoder.take(MAX_TEXT_BYTES);
    limited.read_to_string(&mut text).map_err(unreadable)?;
    Ok(text)
}

/// Like `lines`, for an object of any size: it is decompressed as it is read.
pub(super) fn reader(object: &[u8]) -> std::io::Result<impl BufRead + Send> {
    let (_, packed) = split(object).map_err(std::io::Error::other)?;
    Ok(BufReader::new(zstd::Decoder::with_buffer(packed)?))
}

fn split(object: &[u8]) -> Result<(AuditBatchHeader, &[u8]), Unreadable> {
    let end = object.iter().position(|byte| *byte == b'\n');
    let end = end.ok_or_else(|| Unreadable("it has no header".to_owned()))?;
    let head: AuditBatchHeader =
        serde_json::from_slice(&object[..end]).map_err(|cause| Unreadable(cause.to_string()))?;
    if head.format != FORMAT {
        let why = format!(
            "its format is {}, but this minikv supports {FORMAT}",
            head.format
        );
        return Err(Unreadable(why));
    }
    Ok((head, &object[end + 1..]))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn batch_round_trips_and_links_to_its_predecessor() {
        let text = "{\"a\":1}\n{\"a\":2}\n";
        let packed = Packed::new(text.as_bytes()).unwrap();
        let (first, link) = packed.seal(&ChainLink::default());
        let (second, _) = packed.seal(&link);
        assert_eq!(lines(&first).unwrap(), text);
        assert_eq!(open(&first).unwrap().1, link);
        let (head, _) = open(&second).unwrap();
        assert_eq!((head.sequence, head.records), (2, 2));
        assert_eq!(head.previous, link.hash);
    }

    #[test]
    fn keys_sort_by_time() {
        let early = Name {
            at_ms: 999_999_999_999,
            node: 255,
        };
        let late = Name {
            at_ms: 1_000_000_000_000,
            node: 1,
        };
        assert!(early.key() < late.key());
        assert_eq!(Name::parse(&early.key()), Some(early));
        assert_eq!(Name::parse(b"begins-1"), None);
    }

    /// The format must not change.
    #[test]
    fn format_1_object_stays_readable() {
        let head = b"{\"format\":1,\"sequence\":7,\"previous\":\"00\",\"records\":1}\n";
        let packed = zstd::encode_all(&b"{}\n"[..], 1).unwrap();
        let object = [&head[..], &packed].concat();
        assert_eq!(open(&object).unwrap().0.sequence, 7);
        assert_eq!(lines(&object).unwrap(), "{}\n");
        let newer = String::from_utf8_lossy(head).replace("\"format\":1", "\"format\":2");
        assert!(
            open(newer.as_bytes())
                .unwrap_err()
                .to_string()
                .contains("format is 2")
        );
    }
}
