//! Reads the tables of group 0 in pages.
//!
//! Always true: a page is bounded in the rows that it reads, with or without an index. Callers check
//! the rows of an index lookup, which may include others.
//!
//! Elsewhere: reading an index (`lookup`).

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_base::types::{Bucket, KvError, Refusal, Tenant};
use minikv_proto::row;
use minikv_state::identity::TABLE;
use minikv_state::keys::{self, KeyRange};
use minikv_storage::engine::{EngineError, RowIter};
use prost::Message;

use super::identity::{IdentityView, tenant_of_row};
use super::lookup::{candidates, malformed, merged, of_tenant, without_prefix};
use crate::store::index_catalog::{BUCKETS_BY_TENANT, DirectoryIndex, IndexTerm, decode_bucket};

/// Where a page starts, and how much it may read.
#[derive(Clone, Debug)]
pub struct ListWindow {
    /// Inclusive. Empty for the first page.
    pub from: Bytes,
    pub rows: usize,
    /// The last row may exceed this.
    pub bytes: usize,
}

impl ListWindow {
    pub const FIRST: ListWindow = ListWindow {
        from: Bytes::new(),
        rows: 1_000,
        bytes: 512 << 10,
    };
    pub const ALL: ListWindow = ListWindow {
        from: Bytes::new(),
        rows: usize::MAX,
        bytes: usize::MAX,
    };

    /// How many rows a page may scan for its counts, or for rows that pass its filter.
    pub const MAX_SCANNED_ROWS: usize = 10_000_000;

    /// The error of a page that would scan more.
    pub fn scan_too_long() -> KvError {
        let why = "a page of this list would scan too many rows; select a tenant, user or prefix, or add memory for the indexes (limits.memory-mib)";
        Refusal::Unsupported(why.to_owned()).into()
    }

    /// A window of the same size.
    pub fn at(&self, from: impl Into<Bytes>) -> ListWindow {
        ListWindow {
            from: from.into(),
            ..*self
        }
    }

    fn read<T>(
        &self,
        rows: RowIter<'_>,
        what: &str,
        decode: fn(Bytes, Bytes) -> Option<T>,
    ) -> PageOf<T> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for found in rows {
            let (key, row) = found?;
            if items.len() >= self.rows || bytes >= self.bytes {
                return Ok(DirectoryPage {
                    items,
                    next: Some(key),
                });
            }
            bytes += key.len() + row.len();
            items.push(decode(key, row).ok_or_else(|| malformed(what))?);
        }
        Ok(DirectoryPage::last(items))
    }
}

#[derive(Debug)]
pub struct DirectoryPage<T> {
    pub items: Vec<T>,
    /// Where the next page starts.
    pub next: Option<Bytes>,
}

impl<T> DirectoryPage<T> {
    pub fn last(items: Vec<T>) -> DirectoryPage<T> {
        DirectoryPage { items, next: None }
    }

    pub fn map<U>(self, convert: impl FnMut(T) -> U) -> DirectoryPage<U> {
        DirectoryPage {
            items: self.items.into_iter().map(convert).collect(),
            next: self.next,
        }
    }

    /// Converts all items at once.
    pub fn and_then<U>(
        self,
        convert: impl FnOnce(Vec<T>) -> Result<Vec<U>, EngineError>,
    ) -> PageOf<U> {
        Ok(DirectoryPage {
            items: convert(self.items)?,
            next: self.next,
        })
    }
}

type PageOf<T> = Result<DirectoryPage<T>, EngineError>;
/// Lets a page omit the rows that have none of the terms.
type IndexLookup<'a> = Option<(DirectoryIndex, &'a [IndexTerm])>;

/// The identity rows of one kind.
pub struct IdentityRange<'a> {
    pub kind: u8,
    /// For the kinds whose keys begin with a tenant.
    pub tenant: Option<TenantId>,
    pub lookup: IndexLookup<'a>,
}

impl IdentityView<'_> {
    /// The rows under `table` whose remaining keys begin with `prefix`, starting at `from`.
    fn scan(
        &self,
        table: &[u8],
        prefix: &[u8],
        from: &[u8],
        lookup: IndexLookup<'_>,
    ) -> Result<RowIter<'_>, EngineError> {
        let range = KeyRange {
            from: [table, prefix.max(from)].concat().into(),
            to: keys::successor(&[table, prefix].concat()),
        };
        let rows = match lookup {
            _ if range.from >= range.to => return Ok(Box::new(std::iter::empty())),
            Some((index, terms)) => candidates(self.view, index, &range, terms)?,
            None => self.view.scan(&range.from, &range.to),
        };
        Ok(without_prefix(rows, table.len()))
    }

    /// Whether a lookup in this index avoids scanning its table.
    pub fn has_index(&self, index: DirectoryIndex) -> Result<bool, EngineError> {
        Ok(self.view.get(&index.marker())?.is_some())
    }

    /// The rows of one kind, of all tenants.
    pub fn kind_page(&self, kind: u8, window: &ListWindow) -> PageOf<(Bytes, Bytes)> {
        self.identity_page(
            &[IdentityRange {
                kind,
                tenant: None,
                lookup: None,
            }],
            window,
        )
    }

    /// The rows of all these ranges, sorted by their keys without the kind.
    pub fn identity_page(
        &self,
        ranges: &[IdentityRange<'_>],
        window: &ListWindow,
    ) -> PageOf<(Bytes, Bytes)> {
        let mut scans = Vec::new();
        for range in ranges {
            let table = keys::opaques_of(TABLE, &[range.kind]).from;
            let prefix = range
                .tenant
                .map_or(Vec::new(), |id| id.0.to_be_bytes().into());
            scans.push(self.scan(&table, &prefix, &window.from, range.lookup)?);
        }
        window.read(merged(scans), "an identity", |key, row| {
            Some((key, row::Opaque::decode(row).ok()?.value))
        })
    }

    /// Sorted by ID.
    pub fn tenant_page(&self, window: &ListWindow) -> PageOf<Tenant> {
        let rows = self.scan(&keys::directory_tenants().from, b"", &window.from, None)?;
        window.read(rows, "a tenant", |_, row| {
            row::DirectoryTenant::decode(row).ok().map(tenant_of_row)
        })
    }

    /// Sorted by name.
    pub fn tenant_name_page(&self, window: &ListWindow) -> PageOf<(String, TenantId)> {
        let rows = self.scan(&keys::tenant_name(""), b"", &window.from, None)?;
        window.read(rows, "a tenant", |name, id| {
            let id = TenantId(u64::from_be_bytes(id[..].try_into().ok()?));
            Some((String::from_utf8(name.into()).ok()?, id))
        })
    }

    /// Sorted by name.
    pub fn bucket_page(&self, lookup: IndexLookup<'_>, window: &ListWindow) -> PageOf<Bucket> {
        let rows = self.scan(&keys::directory_bucket(""), b"", &window.from, lookup)?;
        window.read(rows, "a bucket", |_, row| decode_bucket(row))
    }

    /// May include the buckets of other tenants.
    pub fn bucket_page_of(&self, tenants: &[TenantId], window: &ListWindow) -> PageOf<Bucket> {
        let terms: Vec<IndexTerm> = tenants.iter().copied().map(of_tenant).collect();
        self.bucket_page(Some((BUCKETS_BY_TENANT, &terms)), window)
    }
}
