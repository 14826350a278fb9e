//! The decrypting stage of reading.

use std::ops::Range;

use bytes::Bytes;
use minikv_cluster::kv::KvError;
use minikv_model::object::encryption::keys::DataKey;
use minikv_model::object::encryption::pieces::{DecryptError, EncryptedStretch, Opener};

use super::content::{ContentBytes, Decoder};
use super::fetch::Stage;

/// The plain bytes of an encrypted stage.
pub struct Unsealed<S> {
    sealed: S,
    data_key: DataKey,
    stretches: Vec<EncryptedStretch>,
    key: String,
}

impl<S: Stage> Unsealed<S> {
    /// `key` is the object's name, for errors.
    pub fn new(
        sealed: S,
        data_key: DataKey,
        stretches: Vec<EncryptedStretch>,
        key: String,
    ) -> Unsealed<S> {
        Unsealed {
            sealed,
            data_key,
            stretches,
            key,
        }
    }
}

impl<S: Stage> Stage for Unsealed<S> {
    async fn read(&self, range: Range<u64>) -> Result<ContentBytes, KvError> {
        let len = range.end - range.start;
        if len == 0 {
            return Ok(ContentBytes::Bytes(Bytes::new()));
        }
        let stretches = self.stretches.iter().cloned();
        let (needed, opener) = Opener::new(self.data_key.clone(), stretches, range);
        let sealed = self.sealed.read(needed).await?;
        sealed.decoded(opener, len, &self.key).await
    }
}

/// Decrypts one piece at a time (about 20 us of work), so that other tasks on the thread are not
/// blocked.
impl Decoder for Opener {
    type Error = DecryptError;

    fn push(&mut self, bytes: &[u8]) {
        Opener::push(self, bytes);
    }

    fn next(&mut self) -> Result<Option<Bytes>, DecryptError> {
        self.open_next()
    }

    fn is_done(&self) -> bool {
        Opener::is_done(self)
    }
}
