//! S3 Control, AWS's second S3 API: bucket tags, addressed by ARN.
//!
//! ```text
//!   GET, POST, DELETE  /v20180820/tags/arn%3Aaws%3As3%3A%3A%3ABUCKET     with x-amz-account-id
//! ```
//! Terraform uses these calls to read and change the tags of `aws_s3_bucket`. SDKs prefix the host
//! with the account number, so the host is ignored here.
//!
//! Always true: the tags are the same as those of GetBucketTagging; any other call is rejected with
//! an error that names it.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use minikv_model::auth::canonical;
use minikv_model::object::tags::{Tagged, Tags};
use minikv_service::ops::{self, OpContext};
use minikv_service::tenancy::bucket::BucketRef;
use s3s::dto::Tag;
use s3s::xml::Deserializer;

use super::audited::AuditedCaller;
use super::call::S3Call;
use super::error::{WireError, stamp};
use super::front;
use super::host::Hosts;
use super::reply_body::ReplyBody;
use super::request_body::Leftover;
use super::request_id::RequestId;
use super::request_xml::refused_as;
use super::xml::{Document, element};

const VERSION: &str = "/v20180820/";

/// Whether this is an S3 Control request. S3 requests never have `x-amz-account-id`, so a bucket
/// named like the API version prefix causes no conflict.
pub fn is_control(parts: &Parts) -> bool {
    parts.uri.path().starts_with(VERSION) && parts.headers.contains_key("x-amz-account-id")
}

/// Returns the response and the operation name.
pub async fn answer(
    parts: Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    hosts: &Hosts,
    v2: bool,
    now: u64,
    id: RequestId,
) -> (Response<ReplyBody>, &'static str) {
    let (method, path) = (parts.method.clone(), parts.uri.path().to_owned());
    let operation = match (&method, path.starts_with("/v20180820/tags/")) {
        (&Method::GET, true) => "ListTagsForResource",
        (&Method::POST, true) => "TagResource",
        (&Method::DELETE, true) => "UntagResource",
        _ => "Unknown",
    };
    let uri = parts.uri.clone();
    let bucket = bucket_in(&path).ok().map(|bucket| bucket.name);
    let (done, who) = match front::admit(parts, leftover, ctx, hosts, v2, now).await {
        Ok(admitted) => (
            run(ctx, operation, &path, &admitted.call)
                .await
                .map_err(|error| error.naming_suspension(&admitted.call.caller)),
            Some(AuditedCaller::about(&admitted.call.caller, uri, bucket)),
        ),
        Err(error) => (Err(error), None),
    };
    let (status, xml) = match done {
        Ok(Some(tags)) => (StatusCode::OK, listed(&tags)),
        Ok(None) => (StatusCode::NO_CONTENT, String::new()),
        Err(error) => (error.status, refused(&error, id)),
    };
    let mut answer = document(status, xml, id);
    if let Some(who) = who {
        answer.extensions_mut().insert(who);
    }
    (answer, operation)
}

/// Builds a response, without a body if `xml` is empty.
pub(super) fn document(status: StatusCode, xml: String, id: RequestId) -> Response<ReplyBody> {
    let mut response = Response::new(ReplyBody::empty());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    stamp(headers, id);
    if !xml.is_empty() {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        headers.insert(CONTENT_LENGTH, HeaderValue::from(xml.len()));
        *response.body_mut() = ReplyBody::from(bytes::Bytes::from(xml));
    }
    response
}

/// Returns `None` if the response has no body.
async fn run(
    ctx: &OpContext,
    operation: &str,
    path: &str,
    call: &S3Call,
) -> Result<Option<Tags>, WireError> {
    if operation == "Unknown" {
        let what = format!("{path} of S3 Control");
        return Err(WireError::missing_operation(&what));
    }
    let who = &call.caller;
    let bucket = bucket_in(path)?;
    match operation {
        "TagResource" => {
            let new = tags_of(&call.document)?;
            let is_kept = |(key, _): &(&str, &str)| !new.iter().any(|(other, _)| other == *key);
            let with_new = |tags: &Tags| {
                let kept = tags.iter().filter(is_kept);
                Tags::new(Tagged::Bucket, owned(kept.chain(new.iter())))
            };
            ops::change_bucket_tagging(ctx, &who.tagging(new.iter()), &bucket, with_new).await?;
        }
        "UntagResource" => {
            let names = call.query.iter().filter(|(name, _)| name == "tagKeys");
            let names: Vec<&str> = names.map(|(_, key)| key.as_str()).collect();
            let without = |tags: &Tags| {
                let kept = tags.iter().filter(|(key, _)| !names.contains(key));
                Tags::new(Tagged::Bucket, owned(kept))
            };
            let who = who.tagging(names.iter().map(|name| (*name, "")));
            ops::change_bucket_tagging(ctx, &who, &bucket, without).await?;
        }
        _ => return Ok(Some(ops::get_bucket_tagging(ctx, who, &bucket).await?)),
    }
    Ok(None)
}

fn owned<'a>(tags: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
    tags.map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// `arn:aws:s3:::BUCKET`, or `arn:aws:s3:REGION:ACCOUNT:bucket/BUCKET`.
fn bucket_in(path: &str) -> Result<BucketRef, WireError> {
    let arn = path.rsplit_once("/tags/").map_or("", |(_, arn)| arn);
    let arn = canonical::decode(arn, false).unwrap_or_default();
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    let name = match parts[..] {
        ["arn", _, "s3", "", "", name] => Some(name),
        ["arn", _, "s3", _, _, name] => name.strip_prefix("bucket/"),
        _ => None,
    };
    match name.filter(|name| !name.is_empty() && !name.contains('/')) {
        Some(name) => Ok(BucketRef::named(name)),
        None => Err(WireError::invalid(format!(
            "`{arn}` is not a bucket ARN, and only buckets can be tagged with this API; use arn:aws:s3:::BUCKET"
        ))),
    }
}

fn tags_of(xml: &[u8]) -> Result<Tags, WireError> {
    let mut tags: Vec<Tag> = Vec::new();
    let mut reader = Deserializer::new(xml);
    let read = reader.named_element("TagResourceRequest", |document| {
        document.for_each_element(|inner, name| {
            if name == b"Tags" {
                tags.extend(inner.list_content::<Tag>("Tag")?);
            }
            Ok(())
        })
    });
    let refused = || refused_as(xml, "TagResourceRequest");
    read.map_err(|_| refused())?;
    let pairs: Option<Vec<_>> = tags
        .into_iter()
        .map(|tag| Some((tag.key?, tag.value?)))
        .collect();
    let pairs = pairs.ok_or_else(refused)?;
    Ok(Tags::new(Tagged::Bucket, pairs)?)
}

fn listed(tags: &Tags) -> String {
    let tags = Document::part(|document| {
        document.inside("Tags", |all| {
            for (key, value) in tags.iter() {
                all.inside("Tag", |tag| {
                    tag.element("Key", key);
                    tag.element("Value", value);
                });
            }
        });
    });
    let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n".to_owned();
    let namespace = "xmlns=\"http://awss3control.amazonaws.com/doc/2018-08-20/\"";
    xml.push_str(&format!("<ListTagsForResourceResult {namespace}>"));
    xml.push_str(&tags);
    xml.push_str("</ListTagsForResourceResult>");
    xml
}

/// Formats an S3 Control error. SDKs expect the code and message one level deeper than in S3
/// errors.
pub(super) fn refused(error: &WireError, id: RequestId) -> String {
    let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<ErrorResponse><Error>".to_owned();
    element(&mut xml, "Code", error.code);
    element(&mut xml, "Message", &error.message);
    xml.push_str("</Error>");
    element(&mut xml, "RequestId", &id.to_string());
    element(&mut xml, "HostId", &id.host_id());
    xml.push_str("</ErrorResponse>");
    xml
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_bucket_arns_are_accepted() {
        for (arn, name) in [
            ("arn%3Aaws%3As3%3A%3A%3Aphotos", Some("photos")),
            ("arn:aws-cn:s3:::photos", Some("photos")),
            (
                "arn:aws:s3:eu-central-1:000000000001:bucket/photos",
                Some("photos"),
            ),
            ("arn:aws:s3:::photos/key", None),
            (
                "arn:aws:s3:eu-central-1:000000000001:accesspoint/photos",
                None,
            ),
            ("arn:aws:s3:::", None),
            ("photos", None),
        ] {
            let found = bucket_in(&format!("/v20180820/tags/{arn}")).ok();
            assert_eq!(found.map(|bucket| bucket.name).as_deref(), name, "{arn}");
        }
    }
}
