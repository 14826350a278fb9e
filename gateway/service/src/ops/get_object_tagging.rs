//! GetObjectTagging: the tags of a version.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::tags::Tags;

use crate::ops::version::{VersionAccess, tags_of};
use crate::ops::{OpContext, VersionName, VersionRef, VersionReply, VersionResult};

/// Returns the tags and the version's name (`None` if the bucket has never had versioning).
pub async fn get_object_tagging(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> VersionResult<(Tags, Option<VersionName>)> {
    let actions = [Action::GetObjectTagging, Action::GetObjectVersionTagging];
    let access = VersionAccess::find(ctx, caller, actions, request.named()).await?;
    let version = access.look_up_itself().await?;
    let name = VersionName::shown(&access.bucket, version.id, version.is_null);
    Ok(VersionReply::new(
        (tags_of(&access.bucket, &version)?, name),
        &version,
    ))
}
