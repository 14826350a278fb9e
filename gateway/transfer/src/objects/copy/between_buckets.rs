//! Copies objects on the server, in parts if one is too large for CopyObject.
//!
//! Always true:
//! * the copy of an encrypted object is encrypted;
//! * a copy has the content headers, metadata and tags of its source;
//! * if the source's ETag changes during the copy, nothing is stored.

use std::ops::Range;

use futures::stream::{self, TryStreamExt};
use http::{HeaderMap, Method};
use indicatif::ProgressBar;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::auth::canonical::encode;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::put_plan::MAX_BODY;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::replica;
use minikv_service::outbound::copy::{part_size, put};
use minikv_service::outbound::multipart::{RemoteUpload, SentPart};
use tokio::sync::OnceCell;

use crate::objects::multipart::{OpenUploads, etag_in};
use crate::objects::stat;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

const ENCRYPTION: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const KMS_CONTEXT: &str = "x-amz-server-side-encryption-context";
const PARALLEL_PARTS: usize = 4;

/// What the copies of one command share. They all have the same destination.
pub struct CopyContext<'a> {
    pub client: &'a CliClient,
    pub uploads: &'a OpenUploads,
    pub bar: &'a ProgressBar,
    /// The headers that request the destination's default encryption, if that is SSE-KMS.
    pub destination_kms: OnceCell<Option<HeaderMap>>,
}

/// A bucket and a key.
type ObjectPath<'a> = (&'a str, &'a str);

fn call(method: Method, (bucket, key): ObjectPath<'_>) -> ClientCall {
    ClientCall::new(method).bucket(bucket).key(key)
}

impl CopyContext<'_> {
    /// Returns the number of bytes copied.
    pub async fn copy_object(
        &self,
        from: ObjectPath<'_>,
        version: Option<&str>,
        to: ObjectPath<'_>,
    ) -> Result<u64, Failure> {
        let path = format!("s3://{}/{}", from.0, from.1);
        let (_, source) = stat::head(self.client, "cp", &path, version).await?;
        let text = |name: &str| source.get(name).and_then(|value| value.to_str().ok());
        let size = text("content-length").and_then(|size| size.parse::<u64>().ok());
        let (size, etag) = size.zip(text("etag")).ok_or_else(|| {
            Failure::new(Exit::Failure, "the server did not return its size and ETag")
        })?;
        let mut headers = self.encryption(&source, to.0).await?;
        let with_source = |put: ClientCall| {
            put.header(
                "x-amz-copy-source",
                call(Method::GET, from).version(version).uri(),
            )
            .header("x-amz-copy-source-if-match", etag)
        };
        if size <= MAX_BODY {
            let copy = with_source(call(Method::PUT, to)).copied(headers);
            etag_in(&self.client.send_xml(copy).await?)?;
            self.bar.inc(size);
            return Ok(size);
        }
        headers.extend(metadata(&source));
        let checksum = Some((Algorithm::Crc64Nvme, None));
        let mut create = RemoteUpload::begin::<ClientCall>(to.0, to.1, checksum).copied(headers);
        if let Some(tags) = self.tags(from, version).await? {
            create = create.header("x-amz-tagging", tags);
        }
        let upload = self.uploads.begin(to.0, to.1, create).await?;
        let result = self.copy_parts(&upload.remote, size, &with_source).await;
        self.uploads.end(&upload, result).await.map(|_| size)
    }

    async fn copy_parts(
        &self,
        upload: &RemoteUpload,
        size: u64,
        with_source: &impl Fn(ClientCall) -> ClientCall,
    ) -> Result<String, Failure> {
        let parts = ranges(size).enumerate().map(|(index, range)| async move {
            let bytes = format!("bytes={}-{}", range.start, range.end - 1);
            let part = with_source(upload.part(index)).header("x-amz-copy-source-range", bytes);
            let result = self.client.send_xml(part).await?;
            self.bar.inc(range.end - range.start);
            let sum = result.text_of("ChecksumCRC64NVME").to_owned();
            Ok::<_, Failure>(SentPart {
                etag: etag_in(&result)?,
                checksum: Some((Algorithm::Crc64Nvme, sum)),
            })
        });
        let parts: Vec<SentPart> =
            read_ahead(stream::iter(parts), PARALLEL_PARTS, Outputs::try_collect).await?;
        etag_in(&self.client.send_xml(upload.complete(&parts)).await?)
    }

    /// The source's encryption headers, unless they would override the destination's own KMS key.
    async fn encryption(&self, source: &HeaderMap, bucket: &str) -> Result<HeaderMap, Failure> {
        let headers = starting_with(source, ENCRYPTION);
        if headers.is_empty() {
            return Ok(headers);
        }
        let default = self
            .destination_kms
            .get_or_try_init(|| self.default_kms(bucket));
        Ok(match (default.await?, source.get(KMS_CONTEXT)) {
            (None, _) => headers,
            (Some(_), None) => HeaderMap::new(),
            // A context is accepted only together with the method.
            (Some(default), Some(context)) => {
                let mut headers = default.clone();
                headers.insert(KMS_CONTEXT, context.clone());
                headers
            }
        })
    }

    async fn default_kms(&self, bucket: &str) -> Result<Option<HeaderMap>, Failure> {
        let request = ClientCall::new(Method::GET)
            .bucket(bucket)
            .query("encryption", "");
        let configuration = match self.client.send_xml(request).await {
            Err(failure) if matches!(failure.exit, Exit::NotFound | Exit::Denied) => {
                return Ok(None);
            }
            response => response?,
        };
        Ok(configuration
            .all("Rule")
            .flat_map(|rule| rule.all("ApplyServerSideEncryptionByDefault"))
            .find(|default| default.text_of("SSEAlgorithm").starts_with("aws:kms"))
            .map(|default| {
                let mut headers = HeaderMap::new();
                put(&mut headers, ENCRYPTION, default.text_of("SSEAlgorithm"));
                let key = default.text_of("KMSMasterKeyID");
                if !key.is_empty() {
                    put(&mut headers, KMS_KEY, key);
                }
                headers
            }))
    }

    /// The value of `x-amz-tagging`, if the object has tags.
    async fn tags(
        &self,
        object: ObjectPath<'_>,
        version: Option<&str>,
    ) -> Result<Option<String>, Failure> {
        let request = call(Method::GET, object)
            .query("tagging", "")
            .version(version);
        let tagging = self.client.send_xml(request).await?;
        let pairs: Vec<String> = tagging
            .all("TagSet")
            .flat_map(|set| set.all("Tag"))
            .map(|tag| (tag.text_of("Key"), tag.text_of("Value")))
            .filter(|(key, _)| *key != replica::NAME)
            .map(|(key, value)| format!("{}={}", encode(key, false), encode(value, false)))
            .collect();
        Ok((!pairs.is_empty()).then(|| pairs.join("&")))
    }
}

/// The headers that CopyObject keeps. A copy is an independent object, not a replica.
fn metadata(source: &HeaderMap) -> HeaderMap {
    let mut headers = starting_with(source, "x-amz-meta-");
    headers.remove(format!("x-amz-meta-{}", replica::NAME));
    ContentHeaders::of_request(source).write_to(&mut headers);
    headers
}

fn starting_with(headers: &HeaderMap, prefix: &str) -> HeaderMap {
    headers
        .iter()
        .filter(|(name, _)| name.as_str().starts_with(prefix))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

fn ranges(size: u64) -> impl Iterator<Item = Range<u64>> {
    let part = part_size(size);
    (0..size.div_ceil(part)).map(move |index| index * part..size.min((index + 1) * part))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn parts_cover_a_large_object_exactly() {
        for size in [MAX_BODY + 1, 6 << 30, 5 << 40] {
            let parts: Vec<_> = ranges(size).collect();
            assert!(parts.len() <= 10_000 && parts.iter().all(|part| part.start < part.end));
            assert!(parts.windows(2).all(|pair| pair[0].end == pair[1].start));
            assert_eq!((parts[0].start, parts[parts.len() - 1].end), (0, size));
        }
    }

    #[test]
    fn copy_in_parts_keeps_only_the_headers_of_the_object() {
        let mut kept = HeaderMap::new();
        for name in ["content-type", "cache-control", "x-amz-meta-a"] {
            kept.insert(name, HeaderValue::from_static("x"));
        }
        let mut source = kept.clone();
        for name in ["content-length", "etag", "x-amz-object-lock-mode"] {
            source.insert(name, HeaderValue::from_static("1"));
        }
        assert_eq!(metadata(&source), kept);
    }
}
