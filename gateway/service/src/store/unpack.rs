//! The decompressing stage of reading.
//!
//! Always true: lengths and offsets in a table are checked against the content's length; memory holds one table and one
//! block.

use std::ops::Range;

use bytes::Bytes;
use minikv_cluster::kv::KvError;
use minikv_model::object::compression::{BadBlock, CompressedStretch, Tables, Unpacker};

use super::content::{ContentBytes, Decoder};
use super::fetch::Stage;

/// The plain bytes of a compressed stage.
pub struct Unpacked<S> {
    packed: S,
    stretches: Vec<CompressedStretch>,
    key: String,
}

impl<S: Stage> Unpacked<S> {
    /// `key` is the object's name, for errors.
    pub fn new(packed: S, stretches: Vec<CompressedStretch>, key: String) -> Unpacked<S> {
        Unpacked {
            packed,
            stretches,
            key,
        }
    }

    fn damaged(&self, what: &str) -> KvError {
        KvError::Damaged(format!("{}: {what}", self.key))
    }

    async fn read_packed(&self, range: Range<u64>) -> Result<ContentBytes, KvError> {
        let whole: u64 = self.stretches.iter().map(|stretch| stretch.packed).sum();
        if range.start >= range.end || range.end > whole {
            return Err(self.damaged("its compressed content is shorter than its record says"));
        }
        self.packed.read(range).await
    }
}

impl<S: Stage> Stage for Unpacked<S> {
    async fn read(&self, range: Range<u64>) -> Result<ContentBytes, KvError> {
        let len = range.end - range.start;
        if len == 0 {
            return Ok(ContentBytes::Bytes(Bytes::new()));
        }
        let tables = Tables::new(self.stretches.iter().copied(), &range);
        let mut tables =
            tables.ok_or_else(|| self.damaged("its recorded lengths are inconsistent"))?;
        for (number, needed) in tables.needed() {
            let entries = self.read_packed(needed).await?.collect().await?;
            let learned = tables.learn(number, &entries);
            learned.map_err(|cause| self.damaged(&cause.to_string()))?;
        }
        let (needed, unpacker) = tables.unpacker();
        let packed = self.read_packed(needed).await?;
        packed.decoded(unpacker, len, &self.key).await
    }
}

impl Decoder for Unpacker {
    type Error = BadBlock;

    fn push(&mut self, bytes: &[u8]) {
        Unpacker::push(self, bytes);
    }

    fn next(&mut self) -> Result<Option<Bytes>, BadBlock> {
        self.unpack_next()
    }

    fn is_done(&self) -> bool {
        Unpacker::is_done(self)
    }
}
