//! Reads a version's data as clients see it: selects the decoding stages (`store/fetch`) and
//! describes the layout at each stage.

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_model::object::compression::{self, Codec};
use minikv_model::object::encryption::keys::{CustomerKey, DataKey, KeySalt};
use minikv_model::object::encryption::pieces;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::record::{ObjectRecord, PartRecord};

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::{OpContext, OpError, encryption};
use crate::store::{
    ContentBytes, GatewayStore, KvError, MIN_INDEXED_PARTS, Part, PartSelector, Stage, Unpacked,
    Unsealed, Version,
};

/// A read of up to this length needs no shared buffers.
const SHORT_READ: u64 = 1 << 20;

/// A version whose bytes are read.
pub(super) struct Readable<'a> {
    pub bucket: &'a AuthorizedBucket<'a>,
    pub version: &'a Version,
    pub record: &'a ObjectRecord,
    /// The parts that have been looked up: none, all, or exactly those that are read.
    pub parts: &'a [Part],
    /// The client's key, already validated, if the version needs one.
    pub customer_key: Option<&'a CustomerKey>,
}

impl Readable<'_> {
    /// Reads `range` of the plaintext.
    pub fn read<'a>(
        &'a self,
        ctx: &'a OpContext,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<ContentBytes, OpError>> {
        if self.needs_part_index(&range) {
            return Box::pin(self.read_window(ctx, range));
        }
        self.read_parts(ctx, range)
    }

    fn is_plain(&self) -> bool {
        self.record.encryption.is_none() && self.record.compression.is_none()
    }

    /// Without the index, a plain read scans the parts up to its range. An encrypted or compressed
    /// read scans all parts.
    fn needs_part_index(&self, range: &Range<u64>) -> bool {
        let ends_early = || range.end < self.record.size(self.version.new.size);
        self.version.parts >= MIN_INDEXED_PARTS
            && (range.start > 0 || (!self.is_plain() && ends_early()))
    }

    /// Reads from only the parts that hold `range`.
    async fn read_window(
        &self,
        ctx: &OpContext,
        range: Range<u64>,
    ) -> Result<ContentBytes, OpError> {
        let selector = PartSelector::Bytes(range.clone());
        let window = self
            .bucket
            .store()
            .part_window(self.version, selector)
            .await;
        let Some(window) = window.map_err(|error| self.failed(error))? else {
            return self.read_parts(ctx, range).await;
        };
        let readable = Readable {
            version: &window.version,
            ..*self
        };
        readable
            .read_parts(ctx, range.start - window.offset..range.end - window.offset)
            .await
    }

    fn read_parts<'a>(
        &'a self,
        ctx: &'a OpContext,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<ContentBytes, OpError>> {
        Box::pin(async move {
            let is_long = range.end - range.start > SHORT_READ;
            let own_store = is_long.then(|| Box::new(self.bucket.download_store(ctx)));
            let store = own_store.as_deref().unwrap_or(self.bucket.store());
            if self.is_plain() {
                let content = store.fetch(self.version, range).await;
                return content.map_err(|error| self.failed(error));
            }
            // Boxed, so that the future for reading plain objects stays small.
            Box::pin(self.decode(ctx, store, range)).await
        })
    }

    async fn decode(
        &self,
        ctx: &OpContext,
        store: &GatewayStore,
        range: Range<u64>,
    ) -> Result<ContentBytes, OpError> {
        let (version, record) = (self.version, self.record);
        let data_key = match &record.encryption {
            None => None,
            Some(encryption) => {
                let (bucket, key) = (version.bucket.0, &version.key);
                let customer_key = self.customer_key;
                Some(encryption::unwrap(
                    ctx,
                    encryption,
                    bucket,
                    key,
                    customer_key,
                )?)
            }
        };
        let stretches = self.stretches().await?;
        let key = String::from_utf8_lossy(&version.key).into_owned();
        let stored = store.stored(version);
        let content = decode_range(stored, data_key, record, &stretches, key, range).await;
        content.map_err(|error| self.failed(error))
    }

    async fn stretches(&self) -> Result<Vec<PartLayout>, OpError> {
        let (version, record) = (self.version, self.record);
        if version.parts == 0 {
            return Ok(vec![PartLayout::of_object(record, version.new.size)]);
        }
        let looked_up;
        let parts = if self.parts.len() == version.parts as usize {
            self.parts
        } else {
            let parts = self.bucket.store().version_parts(version).await;
            looked_up = parts.map_err(|error| self.failed(error))?;
            &looked_up
        };
        PartLayout::of_parts(record, parts).map_err(|error| self.failed(error))
    }

    fn failed(&self, error: KvError) -> OpError {
        let key = String::from_utf8_lossy(&self.version.key);
        OpError::reading(error, &self.bucket.name, &key)
    }
}

/// Decodes a whole version that is not in a running store, such as one in a backup. `parts` are all
/// of its parts, and `bucket` is only for errors.
pub async fn decode_version<S: Stage>(
    ring: &KeyRing,
    bucket: &str,
    version: &Version,
    parts: &[Part],
    stored: S,
) -> Result<ContentBytes, OpError> {
    let key = String::from_utf8_lossy(&version.key);
    let failed = |error: KvError| OpError::reading(error, bucket, &key);
    let record = ObjectRecord::decode(&version.new.meta)
        .map_err(|error| failed(KvError::Damaged(error.to_string())))?;
    let data_key = match &record.encryption {
        Some(sealed) => Some(encryption::unwrap_with(
            ring,
            sealed,
            version.bucket.0,
            &version.key,
            None,
        )?),
        None => None,
    };
    let size = record.size(version.new.size);
    if size == 0 {
        return Ok(ContentBytes::Bytes(Bytes::new()));
    }
    let stretches = match version.parts {
        0 => vec![PartLayout::of_object(&record, version.new.size)],
        _ => PartLayout::of_parts(&record, parts).map_err(failed)?,
    };
    let content = decode_range(
        stored,
        data_key,
        &record,
        &stretches,
        key.to_string(),
        0..size,
    )
    .await;
    content.map_err(failed)
}

/// Reads `range` of the plaintext through the stages that the record specifies.
async fn decode_range<S: Stage>(
    stored: S,
    data_key: Option<DataKey>,
    record: &ObjectRecord,
    stretches: &[PartLayout],
    key: String,
    range: Range<u64>,
) -> Result<ContentBytes, KvError> {
    let sealed = || stretches.iter().map(PartLayout::sealed).collect();
    let packed = || stretches.iter().map(PartLayout::packed).collect();
    match (data_key, record.compression) {
        (None, None) => stored.read(range).await,
        (None, Some(_)) => Unpacked::new(stored, packed(), key).read(range).await,
        (Some(data_key), None) => {
            let opened = Unsealed::new(stored, data_key, sealed(), key);
            opened.read(range).await
        }
        (Some(data_key), Some(_)) => {
            let opened = Unsealed::new(stored, data_key, sealed(), key.clone());
            Unpacked::new(opened, packed(), key).read(range).await
        }
    }
}

/// The layout of an object, or of one part, at each decoding stage.
struct PartLayout {
    /// Number and salt of an encrypted part.
    part: Option<(u32, KeySalt)>,
    codec: Option<Codec>,
    /// The size after decryption.
    opened: u64,
    /// The size after decryption and decompression.
    plain: u64,
}

impl PartLayout {
    fn of_object(record: &ObjectRecord, stored: u64) -> PartLayout {
        PartLayout {
            part: None,
            codec: record.compression.and_then(|compression| compression.codec),
            opened: record.unsealed(stored),
            plain: record.size(stored),
        }
    }

    fn of_parts(record: &ObjectRecord, parts: &[Part]) -> Result<Vec<PartLayout>, KvError> {
        let layout = |part: &Part| {
            PartLayout::of_part(part, record.encryption.is_some())
                .map_err(|what| KvError::Damaged(format!("part {}: {what}", part.number)))
        };
        parts.iter().map(layout).collect()
    }

    fn of_part(part: &Part, encrypted: bool) -> Result<PartLayout, String> {
        let record = PartRecord::decode(&part.meta).map_err(|error| error.to_string())?;
        if encrypted && record.salt.is_none() {
            return Err("it has no salt".to_owned());
        }
        Ok(PartLayout {
            part: record.salt.map(|salt| (part.number, salt)),
            codec: record.compression.and_then(|compression| compression.codec),
            opened: record.unsealed(part.size),
            plain: record.size(part.size),
        })
    }

    fn sealed(&self) -> pieces::EncryptedStretch {
        pieces::EncryptedStretch {
            part: self.part,
            plain: self.opened,
        }
    }

    fn packed(&self) -> compression::CompressedStretch {
        compression::CompressedStretch {
            codec: self.codec,
            plain: self.plain,
            packed: self.opened,
        }
    }
}
