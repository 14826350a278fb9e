//! Multipart uploads and their parts.

use bytes::Bytes;

use super::version::Written;
use crate::ids::UploadId;

/// An open upload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Upload {
    pub key: Bytes,
    pub id: UploadId,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    /// The gateway's own encoding of the creating request (headers, metadata, checksum kind, owner).
    pub meta: Bytes,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// 1 to 10,000.
    pub number: u32,
    /// Hex MD5 without quotes.
    pub etag: String,
    /// In bytes.
    pub size: u64,
    /// Milliseconds since 1970.
    pub modified_ms: u64,
    /// The gateway's own encoding (checksums).
    pub meta: Bytes,
}

/// A snapshot of an upload's parts, taken at one value of the upload's counter.
#[derive(Clone, Debug, Default)]
pub struct UploadParts {
    /// Incremented by every UploadPart. CompleteMultipartUpload carries the value at which it was
    /// planned.
    pub counter: u64,
    /// Ascending by number.
    pub parts: Vec<Part>,
    /// More parts follow.
    pub truncated: bool,
}

/// A part to be written. The core reads only ETag and size.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewPart {
    /// Hex MD5 without quotes.
    pub etag: String,
    /// In bytes.
    pub size: u64,
    /// The gateway's own encoding (checksums). At most 1 KiB.
    pub meta: Bytes,
}

/// The result of CompleteMultipartUpload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Completed {
    /// The upload is now an object. This is also the result if an earlier request completed it.
    Done {
        written: Written,
        etag: String,
        size: u64,
    },
    /// The parts have changed since they were read. Read them and complete the upload again.
    PartsChanged,
}
