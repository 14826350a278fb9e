//! The definitions of the directory's secondary indexes.
//!
//! An index finds rows of group 0 by something other than their key, such as buckets by tenant. It
//! appears as rows that are not stored, so a node without a replica reads it like any other rows:
//!
//! ```text
//!   03 00 ID                 present if this view has the index
//!   03 00 ID TERM ROW-KEY    the row with that key
//! ```
//! Always true: an ID keeps its meaning, because nodes of different versions read each other's
//! indexes. An index whose terms change needs a new ID.
//!
//! Elsewhere: maintaining an index (`replica::indexes`), and reading it (`directory::lookup`).

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::types::Bucket;
use minikv_proto::row;
use minikv_state::apply_result::bucket_of_row;
use minikv_state::identity::TABLE;
use minikv_state::keys::{self, KeyRange};
use parking_lot::Mutex;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SPACE: [u8; 2] = [3, 0];
/// The length of an index key before its row key.
pub(crate) const PREFIX_BYTES: usize = 11;

/// The hash of a value that rows are found by. Values can collide, so readers check the rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct IndexTerm(u64);

impl IndexTerm {
    pub fn new(field: &str, value: impl AsRef<[u8]>) -> IndexTerm {
        IndexTerm(0).and(field).and(value)
    }

    /// The term for a combination of values.
    pub fn and(self, value: impl AsRef<[u8]>) -> IndexTerm {
        IndexTerm(xxh3_64_with_seed(value.as_ref(), self.0))
    }
}

/// Takes an identity row's key without its kind, and its value. `None` if the row is unreadable.
type IdentityTerms = fn(&[u8], &[u8]) -> Option<Vec<IndexTerm>>;

#[derive(Clone, Copy)]
pub enum DirectoryIndex {
    /// With its ID, which is below those of the identities.
    Buckets(u8, fn(&Bucket) -> Vec<IndexTerm>),
    /// The identity rows whose keys begin with this letter, which is also the ID.
    Identities(u8, IdentityTerms),
}

pub(crate) const BUCKETS_BY_TENANT: DirectoryIndex = DirectoryIndex::Buckets(0, |bucket| {
    vec![IndexTerm::new("tenant", bucket.tenant.0.to_be_bytes())]
});

impl DirectoryIndex {
    pub fn id(self) -> u8 {
        let (DirectoryIndex::Buckets(id, _) | DirectoryIndex::Identities(id, _)) = self;
        id
    }

    /// The indexed rows.
    pub(crate) fn range(self) -> KeyRange {
        match self {
            DirectoryIndex::Buckets(..) => keys::directory_buckets(),
            DirectoryIndex::Identities(kind, _) => keys::opaques_of(TABLE, &[kind]),
        }
    }

    /// The key that is present in a view that has this index.
    pub(crate) fn marker(self) -> [u8; 3] {
        [SPACE[0], SPACE[1], self.id()]
    }

    pub(crate) fn key(self, term: IndexTerm, row_key: &[u8]) -> Vec<u8> {
        [&self.marker()[..], &term.0.to_be_bytes(), row_key].concat()
    }

    /// The index keys of a row. `None` if it is unreadable.
    pub(crate) fn keys_of(self, key: &[u8], row: Bytes) -> Option<Vec<Vec<u8>>> {
        let terms = self.terms_of(key, row)?;
        Some(terms.into_iter().map(|term| self.key(term, key)).collect())
    }

    pub(crate) fn terms_of(self, key: &[u8], row: Bytes) -> Option<Vec<IndexTerm>> {
        Some(match self {
            DirectoryIndex::Buckets(_, terms) => terms(&decode_bucket(row)?),
            DirectoryIndex::Identities(_, terms) => {
                let rest = key.strip_prefix(&self.range().from[..])?;
                terms(rest, &row::Opaque::decode(row).ok()?.value)?
            }
        })
    }
}

pub(crate) fn decode_bucket(row: Bytes) -> Option<Bucket> {
    bucket_of_row(row::DirectoryBucket::decode(row).ok()?).ok()
}

/// The ID of the index that a key belongs to. `None` for the key of a stored row.
pub(crate) fn index_of(key: &[u8]) -> Option<u8> {
    key.strip_prefix(&SPACE)?.first().copied()
}

/// The indexes that this node can build. The gateway adds those of the rows that only it can parse.
pub(crate) struct IndexCatalog(Mutex<BTreeMap<u8, DirectoryIndex>>);

impl IndexCatalog {
    pub fn new() -> IndexCatalog {
        IndexCatalog(Mutex::new(
            [(BUCKETS_BY_TENANT.id(), BUCKETS_BY_TENANT)].into(),
        ))
    }

    pub fn add(&self, index: DirectoryIndex) {
        self.0.lock().insert(index.id(), index);
    }

    pub fn get(&self, id: u8) -> Option<DirectoryIndex> {
        self.0.lock().get(&id).copied()
    }
}
