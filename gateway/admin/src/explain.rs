//! `/admin/v1/explain`: reports whether a request would be allowed, and why.
//!
//! ```text
//!   ?user=alice&action=s3:GetObject&resource=photos/a.jpg        also ?key=ACCESS-KEY, ?anyone=true, or none of these: the caller
//! ```

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use minikv_model::auth::action::ActionScope;
use minikv_model::auth::caller::{Caller, RequestFacts, SignatureInfo};
use minikv_model::auth::claim::Version;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::Principal;
use minikv_model::object::nearest::nearest;
use minikv_service::ops::{self, ExplainQuery, Explained};
use minikv_service::tenancy::identity::action_grants::ActionTarget;
use minikv_service::tenancy::identity::change::{ChangeError, UserRef};
use minikv_service::tenancy::identity::subject::ExplainSubject;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::quotas;
use super::wire::{Json, Query};

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Question {
    /// `s3:GetObject`, or GET, PUT or DELETE.
    pub action: String,
    /// BUCKET or BUCKET/KEY; for listings BUCKET/PREFIX.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// Defaults to the caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The user's tenant. Defaults to the caller's tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Evaluate with the permissions of this access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Evaluate as an anonymous user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub anyone: bool,
    /// The source address to assume. Defaults to the address of this request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("anyOf" = [BTreeMap::from([("format", "ipv4")]), BTreeMap::from([("format", "ipv6")])]))]
    pub source_ip: Option<IpAddr>,
}

pub async fn explain(by: AdminContext, Query(question): Query<Question>) -> Response {
    let asked = match read_target(&question) {
        Ok(asked) => asked,
        Err(words) => {
            return ChangeError::Invalid(words).into_response();
        }
    };
    let subject = match find(&by, &question).await {
        Ok(Ok(subject)) => subject,
        Ok(Err(because)) => return Json(Explained::not_let_in(because)).into_response(),
        Err(error) => return error.into_response(),
    };
    let ctx = &by.state.operations;
    let facts = |is_signed: bool| {
        let prefix = asked.prefix.iter();
        let now = ctx.now();
        RequestFacts {
            headers: HeaderMap::new(),
            query: prefix
                .map(|prefix| ("prefix".to_owned(), (*prefix).to_owned()))
                .collect(),
            address: question.source_ip.or(by.address),
            tls: by.is_secure,
            tls_version: None,
            region: ctx.region_name(),
            now,
            signature: is_signed.then_some(SignatureInfo {
                version: Version::V4,
                kind: "REST-HEADER",
                signed_at: Some(now),
            }),
        }
    };
    let caller = Caller::new(subject.who, facts(!question.anyone));
    let asking = Caller::new(by.caller.principal.clone(), facts(true));
    let request = ExplainQuery {
        caller: &caller,
        named: &subject.named,
        by: &asking,
        action: asked.action,
        bucket: asked.bucket,
        key: asked.key,
    };
    match ops::explain(ctx, request).await {
        Ok(explained) => Json(explained).into_response(),
        Err(error) => quotas::refused(&error),
    }
}

/// Resolves the principal to evaluate, or the reason why none of its requests are accepted.
async fn find(
    by: &AdminContext,
    question: &Question,
) -> Result<Result<ExplainSubject, String>, ChangeError> {
    let directory = by.directory();
    match (&question.user, &question.key, question.anyone) {
        (Some(name), None, false) => {
            let tenant = question.tenant.as_deref();
            let name = &directory.canonical_name(name).await?;
            directory
                .subject(by.rights(), UserRef { tenant, name })
                .await
        }
        (None, Some(key), false) => directory.subject_with_key(by.rights(), key).await,
        (None, None, true) => Ok(Ok(ExplainSubject {
            who: Arc::clone(Principal::nobody()),
            named: String::new(),
        })),
        (None, None, false) => Ok(Ok(directory.own_subject(&by.caller.principal).await?)),
        _ => {
            let words = "specify only one of user, key and anyone";
            Err(ChangeError::Invalid(words.to_owned()))
        }
    }
}

/// The action and resource to evaluate. The error explains the expected input.
pub fn read_target(question: &Question) -> Result<ActionTarget<'_>, String> {
    let resource = question.resource.as_deref().map(without_scheme);
    let (bucket, rest) = match resource.map(|text| text.split_once('/')) {
        None => (None, None),
        Some(None) => (resource, None),
        Some(Some((bucket, rest))) => (Some(bucket), Some(rest)),
    };
    let bucket = bucket.filter(|bucket| !bucket.is_empty());
    let key = rest.filter(|key| bucket.is_some() && !key.is_empty());
    let action = read_action(&question.action, bucket.is_some(), key.is_some());
    let action = action.map_err(|why| match resource {
        Some(text) if read_action(text, true, true).is_ok() => {
            let given = &question.action;
            format!("the action comes before the resource: {text} {given}")
        }
        _ => why,
    })?;
    let name = action.name();
    let lists = name.starts_with("s3:ListBucket");
    match (action.scope(), bucket, key) {
        (ActionScope::Service, None, _)
        | (ActionScope::Bucket, Some(_), None)
        | (ActionScope::Object, Some(_), Some(_)) => {}
        (ActionScope::Bucket, Some(_), Some(_)) if lists => {}
        (ActionScope::Service, Some(_), _) => {
            return Err(format!(
                "{name} does not apply to a bucket; omit the resource"
            ));
        }
        (ActionScope::Bucket, Some(_), Some(_)) => {
            return Err(format!("{name} applies to a bucket; omit the key"));
        }
        (ActionScope::Bucket, None, _) => {
            return Err(format!("specify the bucket: {name} BUCKET"));
        }
        (ActionScope::Object, ..) => {
            return Err(format!("specify the object: {name} BUCKET/KEY"));
        }
    }
    Ok(ActionTarget {
        action,
        bucket,
        key: key.filter(|_| !lists),
        prefix: rest.filter(|_| lists),
    })
}

/// S3 operations that are authorized by an action with a different name.
const OPERATIONS: [(&str, Action); 14] = [
    ("CompleteMultipartUpload", Action::PutObject),
    ("CreateMultipartUpload", Action::PutObject),
    ("DeleteObjects", Action::DeleteObject),
    ("HeadBucket", Action::ListBucket),
    ("HeadObject", Action::GetObject),
    ("LIST", Action::ListBucket),
    ("ListBuckets", Action::ListAllMyBuckets),
    ("ListMultipartUploads", Action::ListBucketMultipartUploads),
    ("ListObjectVersions", Action::ListBucketVersions),
    ("ListObjects", Action::ListBucket),
    ("ListObjectsV2", Action::ListBucket),
    ("ListParts", Action::ListMultipartUploadParts),
    ("PostObject", Action::PutObject),
    ("UploadPart", Action::PutObject),
];

/// Strips the prefixes that the AWS CLI and policies use.
fn without_scheme(resource: &str) -> &str {
    let schemes = ["s3://", "arn:aws:s3:::"];
    let mut named = schemes.iter().filter_map(|one| resource.strip_prefix(one));
    named.next().unwrap_or(resource)
}

fn read_action(text: &str, has_bucket: bool, has_key: bool) -> Result<Action, String> {
    let of_method = match (text.to_ascii_uppercase().as_str(), has_key) {
        ("GET" | "HEAD", true) => Some(Action::GetObject),
        ("GET" | "HEAD", false) if has_bucket => Some(Action::ListBucket),
        ("GET" | "HEAD", false) => Some(Action::ListAllMyBuckets),
        ("PUT", true) => Some(Action::PutObject),
        ("PUT", false) => Some(Action::CreateBucket),
        ("DELETE", true) => Some(Action::DeleteObject),
        ("DELETE", false) => Some(Action::DeleteBucket),
        _ => None,
    };
    let full = match text.contains(':') {
        true => text.to_owned(),
        false => format!("s3:{text}"),
    };
    let short = text.strip_prefix("s3:").unwrap_or(text);
    let mut all = Action::ALL.iter().copied();
    let named = || {
        all.find(|action| {
            let name = action.name();
            name.eq_ignore_ascii_case(&full) || name.strip_prefix("minikv:") == Some(text)
        })
    };
    let of_operation = || {
        let mut operations = OPERATIONS.iter();
        let found = operations.find(|(name, _)| name.eq_ignore_ascii_case(short));
        found.map(|(_, action)| *action)
    };
    let found = of_method.or_else(named).or_else(of_operation);
    found.ok_or_else(|| {
        if short.eq_ignore_ascii_case("CopyObject") {
            return "a copy requires two actions: s3:GetObject on its source, and s3:PutObject on its target"
                .to_owned();
        }
        let names = Action::ALL.iter().map(|action| action.name());
        match nearest(&full, names) {
            Some(near) => format!("unknown action {text}; did you mean {near}?"),
            None => format!("unknown action {text}; use an action such as s3:GetObject"),
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn read(action: &str, resource: &str) -> Result<(&'static str, String), String> {
        let question = Question {
            action: action.to_owned(),
            resource: Some(resource.to_owned()).filter(|resource| !resource.is_empty()),
            ..Question::default()
        };
        let what = read_target(&question)?;
        let parts = [what.bucket, what.key, what.prefix].map(|part| part.unwrap_or("-"));
        Ok((what.action.name(), parts.join(" ")))
    }

    #[test]
    fn actions_are_accepted_in_their_common_spellings() {
        for (action, resource, expected) in [
            (
                "s3:GetObject",
                "photos/a/b",
                ("s3:GetObject", "photos a/b -"),
            ),
            ("getobject", "photos/a", ("s3:GetObject", "photos a -")),
            ("GET", "photos/a", ("s3:GetObject", "photos a -")),
            ("GET", "photos", ("s3:ListBucket", "photos - -")),
            ("GET", "", ("s3:ListAllMyBuckets", "- - -")),
            ("s3:ListBucket", "photos/", ("s3:ListBucket", "photos - ")),
            (
                "s3:ListBucket",
                "photos/a/",
                ("s3:ListBucket", "photos - a/"),
            ),
            ("minikv:ManageUsers", "", ("minikv:ManageUsers", "- - -")),
            ("ManageUsers", "", ("minikv:ManageUsers", "- - -")),
            ("HeadObject", "photos/a", ("s3:GetObject", "photos a -")),
            ("ListObjectsV2", "photos", ("s3:ListBucket", "photos - -")),
            ("GET", "s3://photos/a", ("s3:GetObject", "photos a -")),
            (
                "GET",
                "arn:aws:s3:::photos/a",
                ("s3:GetObject", "photos a -"),
            ),
        ] {
            let (name, parts) = read(action, resource).unwrap();
            assert_eq!((name, &*parts), expected, "{action} {resource}");
        }
        for (action, resource, words) in [
            ("s3:GetObjekt", "photos/a", "did you mean s3:GetObject?"),
            ("s3:GetObject", "photos", "BUCKET/KEY"),
            ("s3:GetObject", "/a", "BUCKET/KEY"),
            ("photos/a", "s3:GetObject", "s3:GetObject photos/a"),
            ("CopyObject", "photos/a", "s3:PutObject on its target"),
            ("s3:GetBucketPolicy", "photos/a", "omit the key"),
            ("s3:GetBucketPolicy", "", "BUCKET"),
            ("minikv:ManageUsers", "photos", "omit the resource"),
        ] {
            let refused = read(action, resource).unwrap_err();
            assert!(refused.contains(words), "{action} {resource}: {refused}");
        }
    }
}
