//! The key-value API's operations, independent of the protocol.
//!
//! ```text
//!   http/kv ─┐
//!            ├─> kv: plain requests and responses, errors classified for clients ──> ops: the same operations as S3's
//!   grpc ────┘
//! ```
//! Always true:
//! * the key `BUCKET/KEY` is the S3 object of that name, and each API sees the other's writes
//!   immediately;
//! * a revision identifies one write of a key and increases with every write, even across deletes;
//! * an error says whether anything was changed.
//!
//! Elsewhere: authentication (`minikv_http::kv`), authorization (`ops/authorize`).

mod batch;
mod default_bucket;
mod error;
mod get_many;
pub mod headers;
mod name;
mod proto;
mod range;
mod read;
mod repeats;
mod transact;
mod ttl;
mod watch;
mod write;

pub use batch::{KvWriteResult, MAX_BATCH, batch};
pub use default_bucket::{default_bucket, ensure_default_bucket};
pub use error::{CurrentKeyState, KvCallError, KvErrorKind};
pub use get_many::{GetManyError, MAX_KEYS, get_many};
pub use name::KeyName;
pub use range::{KvItem, Page, Range, range};
pub use read::{Get, KvMetadata, KvValue, get, head};
pub use repeats::has_idempotency_keys;
pub use transact::{Check, KvMutation, KvTransactionError, Write, transact};
pub use ttl::{parse_ttl, ttl_of_ms};
pub use watch::{Event, EventKind, Events, NOW, ValueEvents, ValueWatch, Watch};
pub use write::{Delete, Put, Renew, WritePrecondition, content_headers, delete, put, renew};

pub use crate::store::Revision;
