//! Bucket settings: PutBucketVersioning, and Get, Put and Delete for tags, CORS rules, default
//! encryption, compression and the public access block.
//!
//! Always true: a change is acknowledged only after every group has it, so no later write uses the
//! old settings.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::Principal;
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::compression::Codec;
use minikv_model::object::cors::CorsRule;
use minikv_model::object::encryption::{BucketDefault, DefaultMethod};
use minikv_model::object::import::{SETTINGS, SETTINGS_HEADER, with_setting_digest};
use minikv_model::object::public_access::PublicAccessBlock;
use minikv_model::object::tags::{TagError, Tags};
use parking_lot::Mutex;

use crate::ops::authorize::{self, Actions, AuthorizedBucket, damaged_settings};
use crate::ops::{Missing, OpContext, OpError, bucket_snapshots};
use crate::store::{Bucket, Versioning};
use crate::tenancy::bucket::BucketRef;

/// Enables or suspends versioning. It cannot be turned off completely again.
pub async fn put_bucket_versioning(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    versioning: Versioning,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketVersioning, asked, None).await?;
    if versioning != Versioning::Enabled && settings_of(&bucket)?.replication.is_some() {
        let why = "A replication configuration is present on this bucket, so the versioning state cannot be changed.";
        return Err(OpError::Request(why.to_owned()));
    }
    match change(&bucket, |facts| facts.versioning = versioning).await {
        Err(OpError::Locked) => Err(match bucket_snapshots::obstacle(&bucket).await? {
            Some(why) => why.after("Versioning cannot be suspended, because ").into(),
            None => OpError::Unavailable("the bucket's snapshots are changing".to_owned()),
        }),
        changed => changed,
    }
}

/// The tags of a bucket.
pub async fn get_bucket_tagging(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Tags, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketTagging, asked, None).await?;
    Ok(settings_of(&bucket)?.tags)
}

/// Replaces the tags of a bucket; an empty set removes them.
pub async fn put_bucket_tagging(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    tags: &Tags,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketTagging, asked, None).await?;
    change_settings(&bucket, |settings| settings.tags = tags.clone()).await
}

/// Updates a bucket's tags. Of two concurrent updates, the later one sees the result of the
/// earlier.
pub async fn change_bucket_tagging(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    how: impl Fn(&Tags) -> Result<Tags, TagError> + Send + Sync,
) -> Result<(), OpError> {
    let actions = Actions::from(Action::GetBucketTagging).and_if(true, Action::PutBucketTagging);
    let bucket = authorize::open(ctx, caller, actions, asked, None).await?;
    let refused = Mutex::new(None);
    change_settings(&bucket, |settings| match how(&settings.tags) {
        Ok(tags) => {
            settings.tags = tags;
            *refused.lock() = None;
        }
        Err(error) => *refused.lock() = Some(error),
    })
    .await?;
    refused
        .into_inner()
        .map_or(Ok(()), |error| Err(error.into()))
}

/// The CORS rules of a bucket.
pub async fn get_bucket_cors(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Vec<CorsRule>, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketCors, asked, None).await?;
    Ok(settings_of(&bucket)?.cors)
}

/// Replaces the CORS rules of a bucket; an empty list removes them.
pub async fn put_bucket_cors(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    rules: &[CorsRule],
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketCors, asked, None).await?;
    change_settings(&bucket, |settings| settings.cors = rules.to_vec()).await
}

/// A bucket's encryption configuration. The `Default` value represents a bucket that has no
/// configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketEncryption {
    /// Applies to writes that do not request encryption.
    pub default: Option<BucketDefault>,
    /// `BlockedEncryptionTypes`: whether new objects with SSE-C are rejected.
    pub blocks_customer_keys: Option<bool>,
}

pub async fn get_bucket_encryption(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<BucketEncryption, OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::GetEncryptionConfiguration, asked, None).await?;
    let settings = settings_of(&bucket)?;
    Ok(BucketEncryption {
        default: settings.encryption,
        blocks_customer_keys: settings.blocks_customer_keys,
    })
}

/// Rejects an unknown key, because it would make every later write fail.
pub fn check_master_key(ctx: &OpContext, default: Option<&BucketDefault>) -> Result<(), OpError> {
    let ring = ctx.ring();
    let found = match default.map(|default| &default.method) {
        None => return Ok(()),
        Some(DefaultMethod::S3) => ring.current(),
        Some(DefaultMethod::Kms(key)) => ring.kms(key.as_deref()),
    };
    match found {
        Err(error) if !ring.is_locked(&error) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Replaces the encryption configuration.
pub async fn put_bucket_encryption(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    new: &BucketEncryption,
) -> Result<(), OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::PutEncryptionConfiguration, asked, None).await?;
    check_master_key(ctx, new.default.as_ref())?;
    change_settings(&bucket, |settings| {
        settings.encryption = new.default.clone();
        settings.blocks_customer_keys = new.blocks_customer_keys;
    })
    .await
}

/// The codec used to compress new objects in a bucket.
pub async fn get_bucket_compression(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Option<Codec>, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketCompression, asked, None).await?;
    bucket.codec()
}

/// Sets the codec used to compress new objects. Existing objects are not affected.
pub async fn put_bucket_compression(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    codec: Option<Codec>,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketCompression, asked, None).await?;
    change_settings(&bucket, |settings| settings.compression = codec).await
}

/// Fails if no public access block is set.
pub async fn get_public_access_block(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<PublicAccessBlock, OpError> {
    let action = Action::GetBucketPublicAccessBlock;
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    let block = settings_of(&bucket)?.public_access_block;
    block.ok_or(OpError::NotConfigured(Missing::PublicAccessBlock))
}

/// Replaces the public access block; `None` removes it.
pub async fn put_public_access_block(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    block: Option<PublicAccessBlock>,
) -> Result<(), OpError> {
    let action = Action::PutBucketPublicAccessBlock;
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    change_settings(&bucket, |settings| settings.public_access_block = block).await
}

/// Returns a bucket's CORS rules without a permission check, because browsers send unsigned
/// preflight requests. `access_key` is the key in the request, needed because a tenant may have its
/// own bucket namespace.
pub async fn cors_rules(
    ctx: &OpContext,
    access_key: Option<&str>,
    name: &str,
) -> Result<Vec<CorsRule>, OpError> {
    let key = match access_key {
        Some(access_key) => ctx.identities().find(access_key).await,
        None => Ok(None),
    };
    let key = key.map_err(|error| OpError::kv(error, name, ""))?;
    let who = key
        .as_ref()
        .map_or(Principal::nobody(), |key| key.principal());
    let bucket = authorize::look_up(ctx, who, name).await?;
    Ok(settings_of(&bucket)?.cors)
}

pub(super) async fn change_settings(
    bucket: &AuthorizedBucket<'_>,
    how: impl Fn(&mut BucketSettings) + Send,
) -> Result<(), OpError> {
    settings_of(bucket)?;
    change(bucket, move |facts| {
        // Decode on every attempt, because another setting may have changed concurrently.
        if let Ok(mut settings) = BucketSettings::decode(&facts.settings) {
            how(&mut settings);
            facts.settings = settings.encode();
        }
    })
    .await
}

pub fn settings_of(bucket: &Bucket) -> Result<BucketSettings, OpError> {
    BucketSettings::decode(&bucket.settings).map_err(|error| damaged_settings(bucket, error))
}

/// The setting that an import is changing, and the digest of its document.
fn imported_setting(caller: &Caller) -> Result<Option<(&'static str, u32)>, OpError> {
    let request = caller.request();
    let Some(value) = request.headers.get(SETTINGS_HEADER) else {
        return Ok(None);
    };
    let digest = value
        .to_str()
        .ok()
        .and_then(|text| u32::from_str_radix(text, 16).ok());
    // Only the setting that the caller is authorized to change.
    let resource = match &request.query[..] {
        [(name, _)] => SETTINGS.into_iter().find(|known| known == name),
        _ => None,
    };
    let invalid = || OpError::argument(SETTINGS_HEADER, "Invalid digest of an imported setting");
    resource.zip(digest).map(Some).ok_or_else(invalid)
}

/// Applies a change to the bucket. Fails if the bucket was deleted in the meantime, even if a new
/// bucket has the same name.
pub(super) async fn change(
    bucket: &AuthorizedBucket<'_>,
    how: impl Fn(&mut Bucket) + Send,
) -> Result<(), OpError> {
    let (id, name) = (bucket.id, bucket.directory_name());
    let imported = imported_setting(bucket.caller())?;
    let guarded = move |facts: &mut Bucket| {
        if facts.id != id {
            return;
        }
        how(facts);
        if let Some((resource, digest)) = imported
            && let Ok(mut settings) = BucketSettings::decode(&facts.settings)
        {
            settings.imported = with_setting_digest(&settings.imported, resource, digest);
            facts.settings = settings.encode();
        }
    };
    let changed = bucket.store().kv().change_bucket(name, guarded).await;
    let changed = changed.map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    if changed.id != id {
        return Err(OpError::NoSuchBucket {
            bucket: bucket.name.clone(),
        });
    }
    Ok(())
}
