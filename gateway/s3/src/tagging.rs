//! Tags of objects and buckets.

use http::StatusCode;
use minikv_model::object::requester::WriteMethod;
use minikv_model::object::tags::{Tagged, Tags};
use minikv_service::ops::{self, OpContext};
use s3s::S3Response;
use s3s::dto::*;
use s3s::xml::{Deserialize, Deserializer};

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::reply_body::ReplyBody;
use super::request_xml;
use super::xml::Document;

fn answer(call: &S3Call, tags: &Tags) {
    let mut document = Document::new("Tagging");
    document.inside("TagSet", |set| {
        for (key, value) in tags.iter() {
            set.inside("Tag", |tag| {
                tag.element("Key", key);
                tag.element("Value", value);
            });
        }
    });
    call.answer_with(document);
}

fn tags_of(tagged: Tagged, tagging: Tagging) -> Result<Tags, WireError> {
    let pair = |tag: Tag| Some((tag.key?, tag.value?));
    let pairs: Option<Vec<_>> = tagging.tag_set.into_iter().map(pair).collect();
    let pairs = pairs.ok_or_else(WireError::malformed_xml)?;
    Ok(Tags::new(tagged, pairs)?)
}

/// From the XML in a browser's form.
pub(crate) fn of_xml(tagged: Tagged, xml: &str) -> Result<Tags, WireError> {
    let xml = request_xml::plain(xml.to_owned().into())?;
    let mut reader = Deserializer::new(&xml);
    let tagging = Tagging::deserialize(&mut reader);
    let tagging = tagging.and_then(|tagging| reader.expect_eof().map(|()| tagging));
    let tagging = tagging.map_err(|_| request_xml::refused_as(&xml, "Tagging"))?;
    tags_of(tagged, tagging).map_err(|error| match error.code {
        "MalformedXML" => request_xml::refused(&xml),
        _ => error,
    })
}

/// The tags of a new bucket, read from the CreateBucket body because s3s's type lacks them.
pub(crate) fn of_new_bucket(xml: &[u8]) -> Result<Tags, WireError> {
    if xml.is_empty() {
        return Ok(Tags::default());
    }
    let mut tag_set = TagSet::new();
    let mut reader = Deserializer::new(xml);
    let read = reader.named_element("CreateBucketConfiguration", |document| {
        document.for_each_element(|inner, name| {
            match name {
                b"Tags" => tag_set.extend(inner.list_content::<Tag>("Tag")?),
                // No element has an empty name, so this skips all children.
                _ => drop(inner.list_content::<Tag>("")?),
            }
            Ok(())
        })
    });
    read.map_err(|_| WireError::malformed_xml())?;
    tags_of(Tagged::Bucket, Tagging { tag_set })
}

pub async fn get_object_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectTaggingInput,
) -> Reply<GetObjectTaggingOutput> {
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    let found = ops::get_object_tagging(ctx, &call.caller, asked).await?;
    let (tags, version) = &found.reply;
    answer(call, tags);
    Ok(S3Response::new(GetObjectTaggingOutput {
        version_id: version.map(|name| found.client_id(name)),
        ..Default::default()
    }))
}

pub async fn put_object_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectTaggingInput,
) -> Reply<PutObjectTaggingOutput> {
    let tags = tags_of(Tagged::Object, input.tagging)?;
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    let tagged = ops::put_object_tagging(ctx, &call.caller, asked, &tags, call.import()).await?;
    Ok(S3Response::new(PutObjectTaggingOutput {
        version_id: tagged.reply.map(|name| tagged.client_id(name)),
    }))
}

pub(crate) async fn delete_object_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteObjectTaggingInput,
) -> Reply<DeleteObjectTaggingOutput> {
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    let none = Tags::default();
    let caller = call.caller.clone().writing_by(WriteMethod::DeleteTags);
    let tagged = ops::put_object_tagging(ctx, &caller, asked, &none, None).await?;
    Ok(S3Response::new(DeleteObjectTaggingOutput {
        version_id: tagged.reply.map(|name| tagged.client_id(name)),
    }))
}

pub async fn get_bucket_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketTaggingInput,
) -> Reply<GetBucketTaggingOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let tags = ops::get_bucket_tagging(ctx, &call.caller, &bucket).await?;
    if tags.is_empty() {
        let message = "The TagSet does not exist";
        let error = WireError::new("NoSuchTagSet", StatusCode::NOT_FOUND, message);
        return Err(error.detail("BucketName", bucket.name));
    }
    answer(call, &tags);
    Ok(S3Response::new(GetBucketTaggingOutput::default()))
}

pub async fn put_bucket_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketTaggingInput,
) -> Reply<PutBucketTaggingOutput> {
    let tags = tags_of(Tagged::Bucket, input.tagging)?;
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_tagging(ctx, &call.caller.tagging(tags.iter()), &bucket, &tags).await?;
    call.answer(StatusCode::NO_CONTENT, ReplyBody::empty());
    Ok(S3Response::new(PutBucketTaggingOutput::default()))
}

pub(crate) async fn delete_bucket_tagging(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketTaggingInput,
) -> Reply<DeleteBucketTaggingOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_tagging(ctx, &call.caller, &bucket, &Tags::default()).await?;
    Ok(S3Response::new(DeleteBucketTaggingOutput::default()))
}
