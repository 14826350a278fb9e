//! Selects the key that encrypts a write or decrypts a read.
//!
//! Always true:
//! * a request gets the encryption it specifies, or an error; if it specifies none, it gets the
//!   bucket's default, or else SSE-KMS if auto-encryption is on;
//! * the copy of an encrypted object is encrypted;
//! * a client key (SSE-C) is required if the object needs one, and rejected otherwise;
//! * random keys and salts are generated here, fresh for each write attempt; `object/encryption` is
//!   pure.

use minikv_base::env::random;
use minikv_model::auth::permit::{Action, note_refusal};
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::encryption::keys::{
    CustomerKey, DataKey, GuardKey, KeySalt, MasterKeyId,
};
use minikv_model::object::encryption::pieces::Sealer;
use minikv_model::object::encryption::ring::{KeyRing, LOCKED};
use minikv_model::object::encryption::{
    BucketDefault, DefaultMethod, Encryption, EncryptionError, Guard, KmsGuard, RequestedEncryption,
};
use minikv_model::object::etag::hex;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::ObjectRecord;
use zeroize::Zeroizing;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::{OpContext, OpError};
use crate::store::{Bucket, Version};

pub fn random_key() -> Zeroizing<[u8; 32]> {
    let mut bytes = Zeroizing::new([0; 32]);
    random::fill(bytes.as_mut_slice());
    bytes
}

pub(super) fn random_salt() -> KeySalt {
    let mut salt = [0; 32];
    random::fill(&mut salt);
    salt
}

/// The encryption of an object that is being written.
pub(super) struct WriteEncryption {
    /// The encryption metadata for the object's record. The size is not known yet.
    pub encryption: Box<Encryption>,
    /// Encrypts the object's bytes.
    pub data_key: DataKey,
}

impl WriteEncryption {
    /// Encrypts an object that is written in one piece.
    pub fn sealer(&self) -> Sealer {
        Sealer::new(self.data_key.of_object())
    }

    pub fn guard(&self) -> Guard {
        self.encryption.guard.clone()
    }

    /// Returns the encryption metadata for the record of an object with `plain` bytes of plaintext.
    pub fn of(self, plain: u64) -> Box<Encryption> {
        let mut encryption = self.encryption;
        encryption.plain = plain;
        encryption
    }
}

/// The encryption of a new object, from the request or else the bucket's default. `None` means
/// unencrypted.
pub(super) fn guard(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    key: &ObjectKey,
    asked: &RequestedEncryption,
) -> Result<Option<WriteEncryption>, OpError> {
    let Some(guard) = chosen(ctx, bucket, asked)? else {
        return Ok(None);
    };
    let data_key = DataKey::of_random(random_key());
    wrap(ctx, guard, asked.customer(), (bucket, key), data_key).map(Some)
}

/// Rejects a write with SSE-C if the bucket blocks it. Existing objects stay readable.
pub(super) fn check_customer_keys_allowed(bucket: &AuthorizedBucket<'_>) -> Result<(), OpError> {
    if bucket.object_settings()?.blocks_customer_keys() {
        return Err(EncryptionError::CustomerKeysBlocked.into());
    }
    Ok(())
}

/// Rejects a part whose request states another method, key or context than its upload has. A part
/// need not state any.
pub(super) fn check_part(
    ctx: &OpContext,
    of_upload: Option<&Guard>,
    stated: &RequestedEncryption,
) -> Result<(), OpError> {
    let is_same = match (stated, of_upload) {
        // A client's key is checked when it unwraps the upload's data key.
        (RequestedEncryption::Nothing | RequestedEncryption::Customer(_), _)
        | (RequestedEncryption::S3, Some(Guard::S3 { .. })) => true,
        (RequestedEncryption::Kms(stated), Some(Guard::Kms(used))) => {
            let ring = ctx.ring();
            let is_used = |id: &str| ring.kms(Some(id)).is_ok_and(|key| key.name == used.name);
            stated.key.as_deref().is_none_or(is_used)
                && (stated.context.is_empty() || stated.context == used.context)
        }
        _ => false,
    };
    if is_same {
        return Ok(());
    }
    Err(OpError::argument(
        "x-amz-server-side-encryption",
        "The encryption headers of this part differ from those of its upload. Omit them, or send the same ones as for CreateMultipartUpload.",
    ))
}

/// Which key will wrap the data key.
fn chosen(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    asked: &RequestedEncryption,
) -> Result<Option<Guard>, OpError> {
    let ring = ctx.ring();
    let s3 = || -> Result<Guard, OpError> {
        let master = ring
            .current()
            .map_err(|error| key_error(&ring, error))?
            .newest()
            .id();
        Ok(Guard::S3 { master })
    };
    let kms = |key: Option<&str>, context: &str, bucket_key: Option<bool>| {
        let named = ring.kms(key).map_err(|error| key_error(&ring, error))?;
        Ok::<_, OpError>(Guard::Kms(KmsGuard {
            name: named.name.clone(),
            master: named.newest().id(),
            context: context.to_owned(),
            bucket_key: bucket_key.unwrap_or(false),
        }))
    };
    let guard = match asked {
        RequestedEncryption::Customer(_) => {
            check_customer_keys_allowed(bucket)?;
            Guard::Customer
        }
        RequestedEncryption::S3 => s3()?,
        RequestedEncryption::Kms(asked) => {
            let bucket_key = match asked.bucket_key {
                None => bucket
                    .default_encryption()?
                    .and_then(|default| default.bucket_key),
                said => said,
            };
            kms(asked.key.as_deref(), &asked.context, bucket_key)?
        }
        RequestedEncryption::Nothing => match bucket.default_encryption()? {
            None if ctx.auto_encryption() => kms(None, "", None)?,
            None => return Ok(None),
            Some(BucketDefault { method, bucket_key }) => match method {
                DefaultMethod::S3 => s3()?,
                DefaultMethod::Kms(key) => kms(key.as_deref(), "", bucket_key)?,
            },
        },
    };
    Ok(Some(guard))
}

/// Wraps a data key with the key that `guard` names.
fn wrap(
    ctx: &OpContext,
    guard: Guard,
    customer: Option<&CustomerKey>,
    (bucket, key): (&Bucket, &ObjectKey),
    data_key: DataKey,
) -> Result<WriteEncryption, OpError> {
    let binding = guard.binding(bucket.id.0, key.as_str().as_bytes());
    let ring = ctx.ring();
    let holder = holder(&ring, &guard, customer)?;
    let encryption = Box::new(Encryption {
        wrapped: holder.wrap(&data_key, &random_salt(), &binding),
        guard,
        plain: 0,
    });
    Ok(WriteEncryption {
        encryption,
        data_key,
    })
}

/// The key that a guard names.
fn holder<'a>(
    ring: &'a KeyRing,
    guard: &Guard,
    customer: Option<&'a CustomerKey>,
) -> Result<GuardKey<'a>, OpError> {
    let master = |id: MasterKeyId, name: Option<&String>| {
        let found = ring.master(id).map(GuardKey::Master);
        found.ok_or_else(|| EncryptionError::MasterMissing {
            id,
            name: name.cloned(),
        })
    };
    let key = match (guard, customer) {
        (Guard::Customer, Some(key)) => Ok(GuardKey::Customer(key)),
        (Guard::Customer, None) => Err(EncryptionError::KeyNeeded),
        (_, Some(_)) => Err(EncryptionError::NotApplicable),
        (Guard::S3 { master: id }, None) => master(*id, None),
        (Guard::Kms(kms), None) => master(kms.master, Some(&kms.name)),
    };
    key.map_err(|error| key_error(ring, error))
}

/// A locked key is a temporary failure, so that clients and replication try again.
fn key_error(ring: &KeyRing, error: EncryptionError) -> OpError {
    if ring.is_locked(&error) {
        OpError::Unavailable(LOCKED.to_owned())
    } else {
        error.into()
    }
}

/// Returns the encryption record for a copy that shares its source's encrypted bytes. The copy has
/// the same data key, wrapped with the newest version of the same master key. Returns `None` if the
/// master keys differ, in which case the bytes must be encrypted again.
pub(super) fn rewrap(
    ctx: &OpContext,
    (source, sealed): (&Version, &Encryption),
    source_key: Option<&CustomerKey>,
    target: (&Bucket, &ObjectKey),
    guarded: &WriteEncryption,
    target_key: Option<&CustomerKey>,
) -> Result<Option<Box<Encryption>>, OpError> {
    let guard = &guarded.encryption.guard;
    if source_key != target_key || !sealed.guard.same_holder(guard) {
        return Ok(None);
    }
    let data_key = unwrap(ctx, sealed, source.bucket.0, &source.key, source_key)?;
    let again = wrap(ctx, guard.clone(), target_key, target, data_key)?;
    Ok(Some(again.of(sealed.plain)))
}

/// Rejects an anonymous read of an SSE-KMS object, as S3 does. Where SSE-KMS is the default, it says
/// nothing about one object, and MinIO's users combine it with public buckets.
pub(super) fn check_reader(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    record: &ObjectRecord,
) -> Result<(), OpError> {
    if !matches!(record.guard(), Some(Guard::Kms(_)))
        || bucket.caller().role != PrincipalRole::Nobody
    {
        return Ok(());
    }
    match bucket.default_encryption()?.map(|default| default.method) {
        Some(DefaultMethod::Kms(_)) => Ok(()),
        _ if ctx.auto_encryption() => Ok(()),
        _ => Err(EncryptionError::SignatureNeeded.into()),
    }
}

/// Applies a Deny of `kms:Decrypt`. As in S3, HEAD does not need this check.
pub(super) fn check_decrypt(
    bucket: &AuthorizedBucket<'_>,
    record: &ObjectRecord,
) -> Result<(), OpError> {
    let caller = bucket.caller();
    if let (Some(Guard::Kms(key)), Some(user)) = (record.guard(), &caller.member)
        && let Some(reason) = user.decrypt_denial(caller, &key.name)
    {
        note_refusal(Action::GetObject, &reason);
        return Err(OpError::Denied);
    }
    Ok(())
}

/// Validates the reader, and its key or the absence of one, against the object. Unwraps the data key
/// only for SSE-C.
pub(super) fn check(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
    record: &ObjectRecord,
    customer: Option<&CustomerKey>,
) -> Result<(), OpError> {
    check_reader(ctx, bucket, record)?;
    match &record.encryption {
        None if customer.is_none() => Ok(()),
        None => Err(EncryptionError::NotApplicable.into()),
        Some(encryption) if encryption.guard == Guard::Customer => {
            unwrap(ctx, encryption, version.bucket.0, &version.key, customer).map(drop)
        }
        Some(_) if customer.is_some() => Err(EncryptionError::NotApplicable.into()),
        Some(_) => Ok(()),
    }
}

/// The data key in a record.
pub(super) fn unwrap(
    ctx: &OpContext,
    encryption: &Encryption,
    bucket: u64,
    key: &[u8],
    customer: Option<&CustomerKey>,
) -> Result<DataKey, OpError> {
    unwrap_with(&ctx.ring(), encryption, bucket, key, customer)
}

pub(super) fn unwrap_with(
    ring: &KeyRing,
    encryption: &Encryption,
    bucket: u64,
    key: &[u8],
    customer: Option<&CustomerKey>,
) -> Result<DataKey, OpError> {
    let Encryption { guard, wrapped, .. } = encryption;
    let opened = holder(ring, guard, customer)?.unwrap(wrapped, &guard.binding(bucket, key));
    opened.map_err(|_| match guard {
        Guard::Customer => EncryptionError::WrongKey.into(),
        _ => OpError::Damaged {
            object: String::from_utf8_lossy(key).into_owned(),
            what: "its data key cannot be decrypted with its master key: the record was modified"
                .to_owned(),
        },
    })
}

/// The data key that encrypts the parts of an upload; `None`: they are not encrypted.
pub(super) fn of_upload(
    ctx: &OpContext,
    bucket: &Bucket,
    key: &ObjectKey,
    upload: &ObjectRecord,
    customer: Option<&CustomerKey>,
) -> Result<Option<DataKey>, OpError> {
    let Some(encryption) = &upload.encryption else {
        return match customer {
            None => Ok(None),
            Some(_) => Err(EncryptionError::PartWithOther.into()),
        };
    };
    let name = key.as_str().as_bytes();
    let opened = unwrap(ctx, encryption, bucket.id.0, name, customer);
    opened.map(Some).map_err(|error| match error {
        OpError::Encryption(EncryptionError::KeyNeeded) => EncryptionError::PartWithoutKey.into(),
        OpError::Encryption(EncryptionError::WrongKey | EncryptionError::NotApplicable) => {
            EncryptionError::PartWithOther.into()
        }
        other => other,
    })
}

/// Returns the ETag: the MD5 of the bytes, or random digits where S3 promises that the ETag is not
/// the MD5 (SSE-KMS, SSE-C).
pub(super) fn etag(guard: Option<&Guard>, md5: &[u8; 16]) -> String {
    match guard {
        Some(guard) if !guard.shows_md5() => {
            let mut random = [0; 16];
            random::fill(&mut random);
            hex(&random)
        }
        _ => hex(md5),
    }
}
