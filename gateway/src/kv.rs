//! The key-value API.

pub use minikv_service::kv::{
    Check, CurrentKeyState, Delete, Event, EventKind, Events, Get, GetManyError, KeyName,
    KvCallError, KvErrorKind, KvItem, KvMetadata, KvMutation, KvTransactionError, KvValue,
    KvWriteResult, MAX_BATCH, MAX_KEYS, NOW, Page, Put, Range, Renew, Revision, Watch, Write,
    WritePrecondition, batch, default_bucket, delete, ensure_default_bucket, get, head, parse_ttl,
    put, range, renew, several, transact, ttl_of_ms,
};

#[deprecated(note = "use `CurrentKeyState`")]
pub use self::CurrentKeyState as Current;
#[deprecated(note = "use `KvErrorKind`")]
pub use self::KvErrorKind as Why;
#[deprecated(note = "use `KvMutation`")]
pub use self::KvMutation as Change;
#[deprecated(note = "use `WritePrecondition`")]
pub use self::WritePrecondition as Replaces;
#[deprecated(note = "use `KvTransactionError`")]
pub type Failed = KvTransactionError;
#[deprecated(note = "use `KvValue`")]
pub type Found = KvValue;
#[deprecated(note = "use `KvMetadata`")]
pub type Head = KvMetadata;
#[deprecated(note = "use `KvItem`")]
pub type Item = KvItem;
#[deprecated(note = "use `KvWriteResult`")]
pub type Outcome = KvWriteResult;
#[deprecated(note = "use `KvCallError`")]
pub type Refused = KvCallError;
#[deprecated(note = "use `GetManyError`")]
pub type Unread = GetManyError;
