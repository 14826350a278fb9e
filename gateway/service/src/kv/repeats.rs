//! Idempotency keys: a write that is repeated with the same key returns its first result.
//!
//! ```text
//!   caller, idempotency key, first key written ──> ID            what is requested ──> fingerprint
//!
//!   write, unless the ID has a receipt ──> done
//!                └── rejected ──> read the receipt ──> same fingerprint: its result; otherwise an error
//! ```
//! Always true:
//! * a repeat runs like a new request until the store rejects it, so it is authorized like one;
//! * IDs and fingerprints are stored, so their encoding never changes. They are the same over HTTP
//!   and gRPC.
//!
//! Elsewhere: when receipts are written and deleted (`state::receipts`).

use std::time::Duration;

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::object::header_search;
use minikv_model::object::record::ContentHeaders;
use sha2::{Digest, Sha256};
use xxhash_rust::xxh3::Xxh3;

use super::headers::IDEMPOTENCY_KEY;
use super::{KeyName, KvCallError, KvErrorKind};
use crate::ops::{self, OpContext, OpError, TransactError, TransactItem};
use crate::store::payload::Payload;
use crate::store::{ClusterVersion, HashedBody, IdempotentRequest, RequestId, Revision};

const MAX_KEY_BYTES: usize = 255;

/// The revision of each write, or why none was applied.
pub(super) type Outcome = Result<Vec<Option<Revision>>, TransactError>;

/// A hash of everything that decides what a request does.
pub(super) struct Fingerprint(Xxh3);

impl Fingerprint {
    pub fn bytes(&mut self, field: impl AsRef<[u8]>) -> &mut Fingerprint {
        let field = field.as_ref();
        self.number(field.len() as u64).0.update(field);
        self
    }

    pub fn number(&mut self, field: u64) -> &mut Fingerprint {
        self.0.update(&field.to_be_bytes());
        self
    }

    pub fn name(&mut self, name: &KeyName) -> &mut Fingerprint {
        self.bytes(&name.bucket).bytes(&name.key)
    }

    pub fn ttl(&mut self, ttl: Option<Duration>) -> &mut Fingerprint {
        self.number(ttl.map_or(0, |ttl| ttl.as_millis() as u64))
    }

    pub fn headers(&mut self, headers: &ContentHeaders) -> &mut Fingerprint {
        let fields = [
            &headers.content_type,
            &headers.cache_control,
            &headers.content_disposition,
            &headers.content_encoding,
            &headers.content_language,
            &headers.expires,
        ];
        for field in fields {
            self.bytes(field.as_deref().unwrap_or_default());
        }
        self
    }
}

/// One attempt of a request that has an idempotency key.
pub(super) struct Attempt {
    pub request: IdempotentRequest,
    /// The key whose group has the receipt.
    name: KeyName,
    /// A streamed body. The fingerprint is then only the seed of its hash.
    body: Option<HashedBody>,
}

/// The caller's idempotency key, if it has sent one.
fn idempotency_key(caller: &Caller) -> Result<Option<&[u8]>, KvCallError> {
    let headers = &caller.request().headers;
    let Some(key) = header_search::find(headers, IDEMPOTENCY_KEY).map(|key| key.as_bytes()) else {
        return Ok(None);
    };
    if headers.get_all(IDEMPOTENCY_KEY).iter().count() > 1
        || !(1..=MAX_KEY_BYTES).contains(&key.len())
        || !key.iter().all(u8::is_ascii_graphic)
    {
        let what = format!(
            "Idempotency-Key must appear once, with 1 to {MAX_KEY_BYTES} visible ASCII characters"
        );
        return Err(KvCallError::invalid(what).fix("use a random UUID"));
    }
    Ok(Some(key))
}

/// Splits a hash of these fields into an ID and a number that only the caller can compute.
fn derive(fields: &[&[u8]]) -> (RequestId, u64) {
    let mut hasher = Sha256::new();
    for field in fields {
        hasher.update((field.len() as u64).to_be_bytes());
        hasher.update(field);
    }
    let hash = hasher.finalize();
    let secret = std::array::from_fn(|at| hash[16 + at]);
    (
        std::array::from_fn(|at| hash[at]),
        u64::from_be_bytes(secret),
    )
}

/// Whether idempotency keys work without a change of the cluster version.
pub fn has_idempotency_keys(ctx: &OpContext) -> bool {
    ops::knows_version(ctx, ClusterVersion::V20)
}

/// Fails unless the cluster has version 20, which `feature` needs to write this key.
pub(super) fn require_version<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a KeyName,
    feature: &'a str,
) -> BoxFuture<'a, Result<(), KvCallError>> {
    Box::pin(async move {
        let version = ClusterVersion::V20;
        let bucket = name.bucket();
        let is_reached = ops::reach_version(ctx, caller, (&bucket, &name.key), version).await;
        if is_reached.map_err(|error| KvCallError::of(error, name))? {
            return Ok(());
        }
        let what = format!("{feature} needs cluster version {version}; nothing was changed");
        Err(KvCallError::new(KvErrorKind::UpgradeRequired, what)
            .fix("upgrade all nodes, then run minikv cluster upgrade"))
    })
}

impl Attempt {
    /// `None` if the caller has sent no idempotency key. `name` is the first key that it writes.
    pub async fn begin(
        ctx: &OpContext,
        caller: &Caller,
        name: &KeyName,
        describe: impl FnOnce(&mut Fingerprint),
    ) -> Result<Option<Box<Attempt>>, KvCallError> {
        let Some(key) = idempotency_key(caller)? else {
            return Ok(None);
        };
        let attempt = Box::new(Attempt::new(caller, key, name, describe));
        require_version(ctx, caller, name, "Idempotency-Key").await?;
        Ok(Some(attempt))
    }

    fn new(
        caller: &Caller,
        key: &[u8],
        name: &KeyName,
        describe: impl FnOnce(&mut Fingerprint),
    ) -> Attempt {
        // Users of the config file and of the directory can have the same name.
        let user = caller.member.as_ref().map_or("", |member| &member.user);
        let access_key = if user.is_empty() {
            &*caller.access_key
        } else {
            ""
        };
        let (id, secret) = derive(&[
            &caller.tenant.0.to_be_bytes(),
            user.as_bytes(),
            access_key.as_bytes(),
            key,
            name.bucket.as_bytes(),
            name.key.as_bytes(),
        ]);
        // Without the secret, a stored fingerprint would confirm a guess of an encrypted value.
        let mut fingerprint = Fingerprint(Xxh3::with_seed(secret));
        describe(&mut fingerprint);
        Attempt {
            request: IdempotentRequest {
                id,
                tenant: caller.tenant,
                fingerprint: fingerprint.0.digest(),
            },
            name: name.clone(),
            body: None,
        }
    }

    /// The same request, if its receipt is in the group of this key.
    pub fn stored_with(&self, name: &KeyName) -> Box<Attempt> {
        Box::new(Attempt {
            request: self.request,
            name: name.clone(),
            body: None,
        })
    }

    /// The part of a batch that starts with the write at `position`, whose key is `name`.
    pub fn part(&self, position: usize, name: &KeyName) -> Box<Attempt> {
        let mut part = self.stored_with(name);
        part.request.id = derive(&[&self.request.id, &(position as u64).to_be_bytes()]).0;
        part
    }

    /// Makes the body part of the fingerprint.
    pub fn hash(&mut self, payload: Payload) -> Payload {
        let payload = HashedBody::wrap(payload, self.request.fingerprint);
        self.body = payload.hashed.clone();
        payload
    }

    /// Replaces an error with the first attempt's result, if there is one. `OpError::Repeated`
    /// remains if that attempt requested something else.
    pub fn settle<'a>(
        &'a self,
        ctx: &'a OpContext,
        caller: &'a Caller,
        failed: TransactError,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let is_repeated = match failed.error {
                OpError::Repeated => true,
                // These come after authorization, but before the store looks for a receipt. The
                // first attempt may be what has used up the space.
                OpError::NoRoom(_) | OpError::QuotaExceeded => false,
                _ => return Err(failed),
            };
            let (bucket, key) = (self.name.bucket(), &self.name.key);
            let found = ops::find_receipt(ctx, caller, &bucket, key, self.request.id).await;
            let receipt = match found {
                Ok(Some(receipt)) => receipt,
                _ if is_repeated => {
                    let why = "the result of an earlier attempt cannot be read".to_owned();
                    return Err(TransactError::whole(OpError::Unknown(why)));
                }
                Ok(None) => return Err(failed),
                Err(error) => return Err(TransactError::whole(error)),
            };
            let fingerprint = match self.body.clone() {
                Some(body) => body.finish().await,
                None => Ok(self.request.fingerprint),
            };
            let fingerprint = fingerprint.map_err(|error| TransactError::whole(error.into()))?;
            if fingerprint != receipt.fingerprint {
                return Err(TransactError::whole(OpError::Repeated));
            }
            receipt.outcome.map_err(|check| TransactError {
                item: Some(TransactItem::Check(check as usize)),
                // A write without a condition fails only in this way.
                error: OpError::NoSuchKey {
                    key: key.clone(),
                    marker: None,
                },
            })
        })
    }
}

/// Like `Attempt::settle`, for the result of one write.
pub(super) async fn settle_one(
    ctx: &OpContext,
    caller: &Caller,
    attempt: Option<&Attempt>,
    result: Result<Option<Revision>, OpError>,
) -> Result<Option<Revision>, OpError> {
    match (attempt, result) {
        (Some(attempt), Err(error)) => {
            let first = attempt
                .settle(ctx, caller, TransactError::whole(error))
                .await;
            Ok(first.map_err(|failed| failed.error)?.pop().flatten())
        }
        (_, result) => result,
    }
}
