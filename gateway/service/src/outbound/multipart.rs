//! The requests of a multipart upload, shared by replication, import, `put` and `cp`. No I/O.
//!
//! Always true: parts are numbered from 1 without gaps, which AWS requires of an upload with
//! checksums.
//!
//! Elsewhere: sending the requests, and aborting after a failure (`ops::replication::send`, and
//! `multipart` in the CLI).

use http::Method;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::etag::unquoted;

use super::store::StoreRequest;
use super::xml::{Element, escaped};

/// A client's type of request.
pub trait ObjectRequest {
    fn object(method: Method, bucket: &str, key: &str) -> Self;
    fn with_query(self, name: &str, value: &str) -> Self;
    fn with_header(self, name: &'static str, value: &str) -> Self;
    fn with_xml(self, text: String) -> Self;
}

impl ObjectRequest for StoreRequest {
    fn object(method: Method, bucket: &str, key: &str) -> Self {
        StoreRequest::key(method, bucket, key)
    }

    fn with_query(self, name: &str, value: &str) -> Self {
        self.query(name, value)
    }

    fn with_header(self, name: &'static str, value: &str) -> Self {
        self.header(name, value)
    }

    fn with_xml(self, text: String) -> Self {
        self.xml(text)
    }
}

/// An algorithm, and the checksum type unless it is left to the store.
pub type UploadChecksum = (Algorithm, Option<&'static str>);

pub struct SentPart {
    pub etag: String,
    /// In base64.
    pub checksum: Option<(Algorithm, String)>,
}

#[derive(Debug, thiserror::Error)]
#[error("the server did not return an upload ID")]
pub struct MissingUploadId;

/// An upload that a store has begun.
#[derive(Clone)]
pub struct RemoteUpload {
    bucket: String,
    key: String,
    id: String,
}

impl RemoteUpload {
    /// CreateMultipartUpload.
    pub fn begin<R: ObjectRequest>(bucket: &str, key: &str, checksum: Option<UploadChecksum>) -> R {
        let mut request = R::object(Method::POST, bucket, key).with_query("uploads", "");
        if let Some((algorithm, kind)) = checksum {
            request = request.with_header("x-amz-checksum-algorithm", algorithm.name());
            if let Some(kind) = kind {
                request = request.with_header("x-amz-checksum-type", kind);
            }
        }
        request
    }

    /// Reads the response to `begin`.
    pub fn parse(bucket: &str, key: &str, body: &[u8]) -> Result<RemoteUpload, MissingUploadId> {
        let result = std::str::from_utf8(body).ok().and_then(Element::parse);
        match result.unwrap_or_default().text_of("UploadId") {
            "" => Err(MissingUploadId),
            id => Ok(RemoteUpload {
                bucket: bucket.to_owned(),
                key: key.to_owned(),
                id: id.to_owned(),
            }),
        }
    }

    /// UploadPart, without its content. `index` is the part's position in the list for `complete`.
    pub fn part<R: ObjectRequest>(&self, index: usize) -> R {
        R::object(Method::PUT, &self.bucket, &self.key)
            .with_query("partNumber", &(index + 1).to_string())
            .with_query("uploadId", &self.id)
    }

    /// CompleteMultipartUpload.
    pub fn complete<R: ObjectRequest>(&self, parts: &[SentPart]) -> R {
        R::object(Method::POST, &self.bucket, &self.key)
            .with_query("uploadId", &self.id)
            .with_xml(part_list(parts))
    }

    /// AbortMultipartUpload.
    pub fn abort<R: ObjectRequest>(&self) -> R {
        R::object(Method::DELETE, &self.bucket, &self.key).with_query("uploadId", &self.id)
    }
}

fn part_list(parts: &[SentPart]) -> String {
    let mut list =
        "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">".to_owned();
    for (number, part) in (1_u32..).zip(parts) {
        list.push_str(&format!("<Part><PartNumber>{number}</PartNumber>"));
        if let Some((algorithm, sum)) = &part.checksum {
            let (name, sum) = (algorithm.name(), escaped(sum));
            list.push_str(&format!("<Checksum{name}>{sum}</Checksum{name}>"));
        }
        let etag = escaped(unquoted(&part.etag));
        list.push_str(&format!("<ETag>\"{etag}\"</ETag></Part>"));
    }
    list + "</CompleteMultipartUpload>"
}
