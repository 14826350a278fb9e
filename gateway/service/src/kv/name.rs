//! `BUCKET/KEY`.

use std::fmt;

use super::{KvCallError, KvErrorKind};
use crate::tenancy::bucket::BucketRef;

/// A key and its bucket. Neither is known to exist.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct KeyName {
    pub bucket: String,
    pub key: String,
}

impl KeyName {
    /// Parses `BUCKET/KEY`, the form used in documents.
    pub fn parse(text: &str) -> Result<KeyName, KvCallError> {
        match text.split_once('/') {
            Some((bucket, key)) if !bucket.is_empty() && !key.is_empty() => Ok(KeyName {
                bucket: bucket.to_owned(),
                key: key.to_owned(),
            }),
            _ => {
                let what = format!("`{text}` is not a valid key: expected BUCKET/KEY");
                Err(KvCallError::new(KvErrorKind::Invalid, what)
                    .fix("for example, kv/my-key is my-key in bucket kv"))
            }
        }
    }

    pub fn bucket(&self) -> BucketRef {
        BucketRef::named(&self.bucket)
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key)
    }
}
