//! PutObjectTagging and DeleteObjectTagging: replace or remove the tags of a version. Its ID does
//! not change.
//!
//! The newest version is determined when the entry is applied. Nothing is read first, unless
//! objects may have ACLs, which are stored with the tags and must be preserved, or the request is
//! an import, which must not replace tags that were set here.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::import::{ImportRequest, are_tags_imported, mark_tags};
use minikv_model::object::tags::Tags;

use crate::ops::authorize::{self, Actions};
use crate::ops::error::while_replaced;
use crate::ops::version::{VersionAccess, acl_of};
use crate::ops::{
    ImportFacts, OpContext, OpError, VersionName, VersionRef, VersionReply, VersionResult,
};
use crate::store::{KvError, Refusal, VersionSelector};

/// Replaces the tags. Returns the version's name (`None` if the bucket has never had versioning).
pub async fn put_object_tagging(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    tags: &Tags,
    import: Option<&ImportRequest>,
) -> VersionResult<Option<VersionName>> {
    let actions = match tags.is_empty() {
        false => [Action::PutObjectTagging, Action::PutObjectVersionTagging],
        true => [
            Action::DeleteObjectTagging,
            Action::DeleteObjectVersionTagging,
        ],
    };
    let named = request.named();
    let visit = authorize::find(ctx, caller, named.bucket).await?;
    let access = VersionAccess::within(visit.with_tags(tags), actions.map(Actions::from), named)?;
    while_replaced(|| attempt(&access, tags, import)).await
}

async fn attempt(
    access: &VersionAccess<'_>,
    tags: &Tags,
    import: Option<&ImportRequest>,
) -> VersionResult<Option<VersionName>> {
    let VersionAccess { bucket, key, .. } = access;
    let kv = bucket.store().kv();
    let mut imported = None;
    let changed = if bucket.may_have_acls() || import.is_some() {
        let version = access.look_up_itself().await?;
        if import == Some(&ImportRequest::Copy) && !are_tags_imported(&version.new.tags) {
            return Err(OpError::Precondition {
                condition: "the tags were set by an import",
            });
        }
        imported = ImportFacts::from_version(&version);
        let kept = acl_of(bucket, &version)?.encode_with(tags);
        kv.replace_tags(bucket, &version, mark_tags(kept, import.is_some()))
            .await
    } else {
        let which = access.to_change().await?;
        kv.set_tags(bucket, key.to_bytes(), which, tags.encode())
            .await
    };
    match changed {
        Ok(written) => {
            // The result of the entry does not include a preserved ID.
            let tagged = VersionSelector::Id(written.id);
            if !written.is_null && access.which != tagged {
                let found = kv.head(bucket, key.as_str().as_bytes(), &tagged).await;
                if let Some(version) =
                    found.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?
                {
                    imported = ImportFacts::from_version(&version);
                }
            }
            let reply = VersionName::written(bucket, &written);
            Ok(VersionReply {
                reply,
                has_ttl: false,
                imported,
            })
        }
        // The ACL or the tags changed meanwhile.
        Err(KvError::Refused(Refusal::PreconditionFailed)) => Err(OpError::Replaced),
        Err(KvError::Refused(Refusal::NoSuchKey | Refusal::NoSuchVersion)) => {
            Err(access.why_absent().await)
        }
        Err(error) => Err(OpError::kv(error, &bucket.name, key.as_str())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::auth::principal::Principal;

    use super::*;
    use crate::ops::lookup_count_tests::{World, put};
    use crate::ops::{PutObject, delete_bucket_policy, put_bucket_policy, put_object};
    use crate::store::TenantId;
    use crate::tenancy::bucket::BucketRef;

    /// The bucket owner revokes access between the authorization and the write.
    #[tokio::test(flavor = "multi_thread")]
    async fn deleting_a_tag_based_policy_rejects_an_in_flight_write() {
        let World { ctx, who, .. } = &World::start().await;
        let tags = Tags::of_header(vec![("open".into(), "yes".into())]).unwrap();
        let object = PutObject {
            tags: tags.clone(),
            ..put("other", "key", 1)
        };
        put_object(ctx, who, object, None).await.unwrap();
        let bucket = BucketRef::named("other");
        let policy = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObjectTagging",
            "Resource":"arn:aws:s3:::other/*","Condition":{"StringEquals":{"s3:ExistingObjectTag/open":"yes"}}}}"#;
        put_bucket_policy(ctx, who, &bucket, policy.as_bytes())
            .await
            .unwrap();
        let bob = Caller::alone(Principal::user("BOB", TenantId(99), "bob"));
        let named = VersionRef {
            bucket: bucket.clone(),
            key: "key".into(),
            version: None,
        };
        put_object_tagging(ctx, &bob, named.clone(), &tags, None)
            .await
            .unwrap();

        let visit = authorize::find(ctx, &bob, &bucket).await.unwrap();
        let actions = [Action::PutObjectTagging, Action::PutObjectVersionTagging];
        let access = VersionAccess::within(
            visit.with_tags(&tags),
            actions.map(Actions::from),
            named.named(),
        );
        let access = access.unwrap();
        let which = access.to_change().await.unwrap();
        delete_bucket_policy(ctx, who, &bucket).await.unwrap();
        let kv = access.bucket.store().kv();
        let key = access.key.to_bytes();
        let changed = kv.set_tags(&access.bucket, key, which, tags.encode()).await;
        assert!(
            matches!(changed, Err(KvError::Refused(Refusal::Forbidden))),
            "{changed:?}"
        );
    }
}
