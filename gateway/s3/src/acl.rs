//! ACLs and ownership controls.
//!
//! ```text
//!   x-amz-acl: public-read
//!   x-amz-grant-read: id="...", uri="http://acs.amazonaws.com/groups/global/AllUsers"     --> RequestedAcl (`asked`)
//!   <AccessControlPolicy>...
//! ```
//! Always true: an unsupported ACL is rejected with an error that names it.

use minikv_model::object::acl::{
    Acl, Canned, Grant, Grantee, Ownership, Permission, RequestedAcl, TooManyGrants,
};
use minikv_service::ops::{self, OpContext};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::xml::Document;

const GRANTS: [(&str, Permission); 5] = [
    ("x-amz-grant-full-control", Permission::FullControl),
    ("x-amz-grant-read", Permission::Read),
    ("x-amz-grant-write", Permission::Write),
    ("x-amz-grant-read-acp", Permission::ReadAcp),
    ("x-amz-grant-write-acp", Permission::WriteAcp),
];

const GROUPS: [(&str, Grantee); 3] = [
    (
        "http://acs.amazonaws.com/groups/global/AllUsers",
        Grantee::AllUsers,
    ),
    (
        "http://acs.amazonaws.com/groups/global/AuthenticatedUsers",
        Grantee::AuthenticatedUsers,
    ),
    (
        "http://acs.amazonaws.com/groups/s3/LogDelivery",
        Grantee::LogDelivery,
    ),
];

impl From<TooManyGrants> for WireError {
    fn from(error: TooManyGrants) -> WireError {
        WireError::invalid(error.to_string())
    }
}

/// Whether `canned` is empty or one of S3's canned ACL names. `header_rules` rejects other names up
/// front.
pub fn is_known(canned: &[u8]) -> bool {
    let name = std::str::from_utf8(canned).unwrap_or("?").trim();
    name.is_empty() || Canned::by_name(name).is_some()
}

/// The error for an unsupported ACL. Its code makes clients retry without the ACL.
pub fn unknown(what: &str) -> WireError {
    let message = format!("minikv does not support this ACL here: {what}");
    WireError::bad("AccessControlListNotSupported", message)
}

/// `x-amz-acl` or `x-amz-grant-*` of a write.
pub fn asked(call: &S3Call) -> Result<RequestedAcl, WireError> {
    let canned = call.header("x-amz-acl").and_then(Canned::by_name);
    let mut grants = Vec::new();
    let mut place = None;
    for (name, permission) in GRANTS {
        let Some(text) = call.header(name) else {
            continue;
        };
        place.get_or_insert(name);
        for grantee in text.split(',').filter(|text| !text.trim().is_empty()) {
            let grantee = grantee_in(grantee.trim())?;
            grants.push(Grant {
                grantee,
                permission,
            });
        }
    }
    match (canned, place) {
        (None, None) => Ok(RequestedAcl::Nothing),
        (Some(canned), None) => Ok(RequestedAcl::Canned(canned)),
        (None, Some(place)) => Ok(RequestedAcl::Grants {
            acl: Acl::new(grants)?,
            owner: None,
            place,
        }),
        (Some(_), Some(_)) => Err(WireError::invalid(
            "Specifying both Canned ACLs and Header Grants is not allowed",
        )),
    }
}

/// `x-amz-object-ownership` of a new bucket.
pub fn ownership(call: &S3Call) -> Result<Option<Ownership>, WireError> {
    const NAME: &str = "x-amz-object-ownership";
    let Some(name) = call.header(NAME) else {
        return Ok(None);
    };
    let found = Ownership::by_name(name).map(Some);
    found.ok_or_else(|| {
        let message = "The object ownership must be ObjectWriter, BucketOwnerPreferred or BucketOwnerEnforced";
        WireError::bad("InvalidArgument", message).detail("ArgumentName", NAME)
    })
}

/// Like `asked`, for an object.
pub fn of_object(call: &S3Call) -> Result<RequestedAcl, WireError> {
    match asked(call)? {
        RequestedAcl::Canned(Canned::LogDeliveryWrite) => {
            Err(unknown("x-amz-acl: log-delivery-write"))
        }
        asked => Ok(asked),
    }
}

/// Parses `id="..."` or `uri="..."`. The quotes are optional.
fn grantee_in(text: &str) -> Result<Grantee, WireError> {
    let (kind, value) = text.split_once('=').unwrap_or((text, ""));
    let value = value.trim().trim_matches('"');
    match kind.trim() {
        "id" => user(value),
        "uri" => group(value),
        "emailAddress" => Err(no_mail(value)),
        _ => Err(WireError::bad(
            "InvalidArgument",
            format!("`{text}` is not a valid grantee; use id=\"CANONICAL-ID\" or uri=\"GROUP\""),
        )),
    }
}

fn user(id: &str) -> Result<Grantee, WireError> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@+".contains(&byte);
    match (1..=128).contains(&id.len()) && id.bytes().all(is_word) {
        true => Ok(Grantee::Id(id.to_owned())),
        false => {
            let message = "Invalid id: use a canonical ID, as shown by GetBucketAcl";
            Err(WireError::bad("InvalidArgument", message).detail("ArgumentValue", id))
        }
    }
}

fn group(uri: &str) -> Result<Grantee, WireError> {
    let found = GROUPS.into_iter().find(|(known, _)| *known == uri);
    found.map(|(_, group)| group).ok_or_else(|| {
        let message =
            "Invalid group uri: minikv supports AllUsers, AuthenticatedUsers and LogDelivery";
        WireError::bad("InvalidArgument", message).detail("ArgumentValue", uri)
    })
}

fn no_mail(address: &str) -> WireError {
    let message = "Grants by email address are not supported: use the canonical ID";
    WireError::bad("UnresolvableGrantByEmailAddress", message).detail("EmailAddress", address)
}

/// The ACL of PutBucketAcl or PutObjectAcl, from the headers or the body.
fn of_document(
    in_headers: RequestedAcl,
    policy: Option<AccessControlPolicy>,
) -> Result<RequestedAcl, WireError> {
    match (in_headers, policy) {
        (RequestedAcl::Nothing, Some(policy)) => {
            let grants = policy.grants.unwrap_or_default();
            let grants: Result<_, _> = grants.into_iter().map(grant).collect();
            Ok(RequestedAcl::Grants {
                acl: Acl::new(grants?)?,
                owner: policy.owner.and_then(|owner| owner.id),
                place: "other grants",
            })
        }
        (RequestedAcl::Nothing, None) => {
            let message = "Your request was missing a required header";
            Err(WireError::bad("MissingSecurityHeader", message)
                .detail("MissingHeaderName", "x-amz-acl"))
        }
        (asked, None) => Ok(asked),
        _ => {
            let message = "This request does not support content";
            Err(WireError::bad("UnexpectedContent", message))
        }
    }
}

fn grant(grant: s3s::dto::Grant) -> Result<Grant, WireError> {
    let grantee = grant.grantee.ok_or_else(WireError::malformed_xml)?;
    let permission = grant.permission.as_ref().map(|name| name.as_str());
    Ok(Grant {
        grantee: match (grantee.id, grantee.uri, grantee.email_address) {
            (Some(id), None, None) => user(&id)?,
            (None, Some(uri), None) => group(&uri)?,
            (None, None, Some(address)) => return Err(no_mail(&address)),
            _ => return Err(WireError::malformed_xml()),
        },
        permission: permission
            .and_then(Permission::by_name)
            .ok_or_else(WireError::malformed_xml)?,
    })
}

fn answer(ctx: &OpContext, call: &S3Call, (owner, acl): (String, Acl)) {
    const TYPE: &str = "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=";
    let mut document = Document::new("AccessControlPolicy");
    document.identity_element(ctx, "Owner", &owner);
    document.inside("AccessControlList", |list| {
        for Grant {
            grantee,
            permission,
        } in acl.iter()
        {
            list.inside("Grant", |grant| {
                match grantee {
                    Grantee::Id(id) => {
                        let kind = format!("{TYPE}\"CanonicalUser\"");
                        grant.inside_with("Grantee", &kind, |grantee| grantee.identity(ctx, id));
                    }
                    group => {
                        let uri = GROUPS.iter().find(|(_, known)| known == group);
                        let kind = format!("{TYPE}\"Group\"");
                        grant.inside_with("Grantee", &kind, |grantee| {
                            grantee.maybe("URI", uri.map(|(uri, _)| uri));
                        });
                    }
                }
                grant.element("Permission", permission.name());
            });
        }
    });
    call.answer_with(document);
}

pub async fn get_bucket_acl(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketAclInput,
) -> Reply<GetBucketAclOutput> {
    let bucket = headers::bucket(call, input.bucket);
    answer(
        ctx,
        call,
        ops::get_bucket_acl(ctx, &call.caller, &bucket).await?,
    );
    Ok(S3Response::new(GetBucketAclOutput::default()))
}

pub async fn put_bucket_acl(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketAclInput,
) -> Reply<PutBucketAclOutput> {
    let acl = of_document(asked(call)?, input.access_control_policy)?;
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_acl(ctx, &call.caller, &bucket, &acl).await?;
    Ok(S3Response::new(PutBucketAclOutput::default()))
}

pub async fn get_object_acl(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectAclInput,
) -> Reply<GetObjectAclOutput> {
    let object = headers::version(call, input.bucket, input.key, input.version_id);
    answer(
        ctx,
        call,
        ops::get_object_acl(ctx, &call.caller, object).await?,
    );
    Ok(S3Response::new(GetObjectAclOutput::default()))
}

pub async fn put_object_acl(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectAclInput,
) -> Reply<PutObjectAclOutput> {
    let acl = of_document(of_object(call)?, input.access_control_policy)?;
    let object = headers::version(call, input.bucket, input.key, input.version_id);
    ops::put_object_acl(ctx, &call.caller, object, &acl).await?;
    Ok(S3Response::new(PutObjectAclOutput::default()))
}

/// Returns `BucketOwnerEnforced`, unless another value was set or the controls were deleted.
pub(crate) async fn get_bucket_ownership_controls(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketOwnershipControlsInput,
) -> Reply<GetBucketOwnershipControlsOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let ownership = ops::get_ownership_controls(ctx, &call.caller, &bucket).await?;
    let mut document = Document::new("OwnershipControls");
    document.inside("Rule", |rule| {
        rule.element("ObjectOwnership", ownership.name());
    });
    call.answer_with(document);
    Ok(S3Response::new(GetBucketOwnershipControlsOutput::default()))
}

pub(crate) async fn put_bucket_ownership_controls(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketOwnershipControlsInput,
) -> Reply<PutBucketOwnershipControlsOutput> {
    let [rule] = input.ownership_controls.rules.as_slice() else {
        return Err(WireError::malformed_xml());
    };
    let ownership = Ownership::by_name(rule.object_ownership.as_str());
    let ownership = ownership.ok_or_else(WireError::malformed_xml)?;
    let bucket = headers::bucket(call, input.bucket);
    ops::put_ownership_controls(ctx, &call.caller, &bucket, Some(ownership)).await?;
    Ok(S3Response::new(PutBucketOwnershipControlsOutput::default()))
}

pub(crate) async fn delete_bucket_ownership_controls(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketOwnershipControlsInput,
) -> Reply<DeleteBucketOwnershipControlsOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::put_ownership_controls(ctx, &call.caller, &bucket, None).await?;
    Ok(S3Response::new(
        DeleteBucketOwnershipControlsOutput::default(),
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn grantee_is_an_id_or_a_group() {
        for (text, grantee) in [
            ("id=\"ab12\"", Ok(Grantee::Id("ab12".into()))),
            ("id=bob", Ok(Grantee::Id("bob".into()))),
            (
                "uri=\"http://acs.amazonaws.com/groups/global/AllUsers\"",
                Ok(Grantee::AllUsers),
            ),
            ("uri=\"http://acs.amazonaws.com/x\"", Err("InvalidArgument")),
            (
                "emailAddress=\"a@b.c\"",
                Err("UnresolvableGrantByEmailAddress"),
            ),
            ("id=", Err("InvalidArgument")),
            ("id=a b", Err("InvalidArgument")),
            ("bob", Err("InvalidArgument")),
        ] {
            assert_eq!(
                grantee_in(text).map_err(|error| error.code),
                grantee,
                "{text}"
            );
        }
    }
}
