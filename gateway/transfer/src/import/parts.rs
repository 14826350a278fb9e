//! Copies an object in the same parts as at the source, so that the copy has the same ETag.
//!
//! ```text
//!   HEAD ──> begin an upload ──> GET of each range ──> the same part here ──> complete, if that gives the source's ETag
//! ```
//! Always true:
//! * an upload is completed only when all bytes of the object have arrived;
//! * a failed copy leaves no open upload.

use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::stream::{self, TryStreamExt};
use http::Method;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::object::complete_plan;
use minikv_model::object::etag::{multipart_etag, unquoted};
use minikv_model::object::import;
use minikv_service::outbound::copy::part_size;
use minikv_service::outbound::multipart::{RemoteUpload, SentPart};

use super::headers;
use super::transfer::{
    BAD_DIGEST, Copied, CopyAttempt, Current, EtagStrategy, ImportedVersion, SourceObjectInfo,
    VersionCopier, at_source, conditions, etag_of, expect, is_transient, length,
};
use minikv_client::ClientCall;
use minikv_client::body::CallBody;
use minikv_client::exit::{Exit, Failure};

pub const MAX_PARTS: u64 = complete_plan::MAX_PARTS as u64;
/// Parts of one object that are copied at the same time.
const PARALLEL_PARTS: usize = 8;
/// The default part sizes of aws and boto3, the Go SDK and rclone, mc, and s3cmd, followed by
/// common custom sizes.
const USUAL_PARTS_MIB: [u64; 10] = [8, 5, 16, 15, 10, 32, 50, 64, 100, 128];

/// The number of parts according to an ETag (`…-3`).
pub fn parts_of(etag: &str) -> Option<u64> {
    let count = etag.rsplit_once('-')?.1.parse().ok()?;
    (1..=MAX_PARTS).contains(&count).then_some(count)
}

/// How an object is split into parts.
#[derive(Clone, PartialEq, Eq, Debug)]
enum ImportPartSplit {
    /// The sizes of the source's parts.
    Sizes(Vec<u64>),
    /// All parts except the last have this length.
    Every { bytes: u64 },
}

impl ImportPartSplit {
    /// Chooses a split for an object whose parts are unknown or cannot be used.
    fn guess(seen: &SourceObjectInfo, way: EtagStrategy) -> ImportPartSplit {
        let part_count = parts_of(&seen.etag)
            .filter(|count| way != EtagStrategy::OwnParts && *count <= seen.bytes);
        match part_count {
            // Clients use the same size for all parts except the last.
            Some(count) => {
                let usual = USUAL_PARTS_MIB.map(|mib| mib << 20);
                let usual = usual
                    .into_iter()
                    .find(|part| seen.bytes.div_ceil(*part) == count);
                ImportPartSplit::Every {
                    bytes: usual.unwrap_or(seen.bytes.div_ceil(count)),
                }
            }
            None => ImportPartSplit::Every {
                bytes: part_size(seen.bytes),
            },
        }
    }

    /// The byte range of each part. An empty object has one part.
    fn ranges(&self, total: u64) -> Vec<Range<u64>> {
        let sizes = match self {
            ImportPartSplit::Sizes(sizes) => sizes.clone(),
            ImportPartSplit::Every { bytes } => {
                vec![*bytes; total.div_ceil(*bytes).max(1) as usize]
            }
        };
        let mut end = 0;
        let range = |size: u64| {
            let start = end;
            end = total.min(start + size);
            start..end
        };
        sizes.into_iter().map(range).collect()
    }
}

struct Upload<'a> {
    remote: &'a RemoteUpload,
    seen: &'a SourceObjectInfo,
    cut: ImportPartSplit,
    /// Whether the ETags of the copied parts must combine to the source's ETag.
    is_md5: bool,
    is_gzip: bool,
    import_header: String,
}

impl VersionCopier<'_> {
    pub(crate) async fn in_parts(
        &self,
        imported: ImportedVersion<'_>,
        listed: &SourceObjectInfo,
        current: &Current,
        way: EtagStrategy,
    ) -> Result<CopyAttempt, Failure> {
        let call = self.read(Method::HEAD, imported);
        let call = call.header("x-amz-checksum-mode", "ENABLED");
        let head = match self.open_stored(call, listed.bytes).await {
            Err(failure) if failure.exit == Exit::NotFound => {
                return Ok(CopyAttempt::Copied(Copied::Gone));
            }
            // The response to HEAD does not name the cause, which decides whether later versions wait.
            Err(failure) if failure.code.is_none() && !is_transient(&failure) => {
                let probe = self
                    .read(Method::GET, imported)
                    .header("range", "bytes=0-0");
                let named = self.source.stream(probe).await.err();
                return Err(at_source(named.unwrap_or(failure)));
            }
            answer => answer.map_err(at_source)?.1,
        };
        let seen = SourceObjectInfo::of(&head, listed.bytes);
        if seen != *listed {
            return Ok(CopyAttempt::Changed(seen));
        }
        let sizes = match parts_of(&seen.etag).filter(|_| way != EtagStrategy::OwnParts) {
            Some(count) => Box::pin(self.part_sizes(imported, count, seen.bytes)).await?,
            None => None,
        };

        let import_header = self.import_header(imported.version, &head)?;
        let checksum =
            headers::upload_checksum(&head).map(|(algorithm, kind)| (algorithm, Some(kind.name())));
        let create = RemoteUpload::begin::<ClientCall>(self.into, imported.key, checksum)
            .copied(self.headers(imported, &head).await?);
        let open = self.uploads.begin(self.into, imported.key, create).await?;

        let is_opaque = headers::has_opaque_etag(&head) || headers::has_opaque_etag(&open.headers);
        let upload = Upload {
            remote: &open.remote,
            import_header,
            is_gzip: headers::is_stored_gzip(&head, seen.bytes),
            seen: &seen,
            cut: sizes.map_or_else(
                || ImportPartSplit::guess(&seen, way),
                ImportPartSplit::Sizes,
            ),
            is_md5: way == EtagStrategy::SameEtag && !is_opaque && parts_of(&seen.etag).is_some(),
        };
        let done = self.send_parts(imported, &upload, current).await;
        self.uploads.end(&open, done).await.map(CopyAttempt::Copied)
    }

    async fn send_parts(
        &self,
        imported: ImportedVersion<'_>,
        upload: &Upload<'_>,
        current: &Current,
    ) -> Result<Copied, Failure> {
        let SourceObjectInfo { etag, bytes } = upload.seen;
        let parts = upload.cut.ranges(*bytes).into_iter().enumerate();
        let sending = parts.map(|(index, range)| self.part(imported, upload, index, range));
        let sent: Vec<(String, u64)> =
            read_ahead(stream::iter(sending), PARALLEL_PARTS, Outputs::try_collect).await?;
        let arrived: u64 = sent.iter().map(|(_, bytes)| bytes).sum();
        if arrived != *bytes {
            let what = format!("the source sent {arrived} of {bytes} bytes");
            return Err(Failure::new(Exit::Failure, what));
        }
        let together = multipart_etag(sent.iter().map(|(etag, _)| etag.as_str()));
        if upload.is_md5 && together.as_ref() != Some(etag) {
            let what = "the copied parts do not match the source's ETag";
            let mut failure = Failure::new(Exit::Failure, what);
            failure.code = Some(BAD_DIGEST.to_owned());
            return Err(failure);
        }
        let parts: Vec<_> = sent
            .into_iter()
            .map(|(etag, _)| SentPart {
                etag,
                checksum: None,
            })
            .collect();
        let complete = upload
            .remote
            .complete::<ClientCall>(&parts)
            .header(import::HEADER, &upload.import_header);
        let complete = self.naming_source(complete, imported.version);
        let answer = self.here.send_xml(conditions(complete, current)).await?;
        expect(&answer, "CompleteMultipartUploadResult")?;
        Ok(Copied::Object {
            etag: unquoted(answer.text_of("ETag")).to_owned(),
            bytes: arrived,
        })
    }

    /// Returns the ETag and length of the copied part.
    async fn part(
        &self,
        imported: ImportedVersion<'_>,
        upload: &Upload<'_>,
        index: usize,
        range: Range<u64>,
    ) -> Result<(String, u64), Failure> {
        let mut backoff = self.source.backoff();
        loop {
            let mut failure = match self.try_part(imported, upload, index, range.clone()).await {
                Ok(etag) => return Ok((etag, range.end - range.start)),
                Err(failure) => failure,
            };
            match failure.retry.take() {
                Some(cause) if backoff.retry(cause).await => {}
                _ => return Err(failure),
            }
        }
    }

    async fn try_part(
        &self,
        imported: ImportedVersion<'_>,
        upload: &Upload<'_>,
        index: usize,
        range: Range<u64>,
    ) -> Result<String, Failure> {
        let _permit = self.permits.acquire().await;
        let mut put: ClientCall = upload.remote.part(index);
        // An empty part cannot be expressed as a range.
        if !range.is_empty() {
            let mut call = self.read(Method::GET, imported);
            if upload.is_gzip {
                call = call.header("accept-encoding", "gzip");
            }
            let call = call.header("if-match", format!("\"{}\"", upload.seen.etag));
            let call = call.header("range", format!("bytes={}-{}", range.start, range.end - 1));
            if !upload.is_md5 {
                put = put.header("content-md5", BASE64.encode(self.md5(call.clone()).await?));
            }
            let (head, body) = self.source.stream(call).await.map_err(at_source)?;
            let bytes = range.end - range.start;
            if length(&head) != Some(bytes) {
                let number = index + 1;
                let what = format!("the source did not return exactly the range of part {number}");
                return Err(Failure::new(Exit::Failure, what));
            }
            put = put.content(CallBody::response(body, bytes), Some(self.progress.clone()));
        }
        Ok(etag_of(&self.here.send(put).await?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn seen(parts: &str, bytes: u64) -> SourceObjectInfo {
        SourceObjectInfo {
            etag: format!("9b2cf535f27731c974343645a3985328{parts}"),
            bytes,
        }
    }

    #[test]
    fn etag_gives_the_number_of_parts() {
        assert_eq!(parts_of("9b2cf535f27731c974343645a3985328-12"), Some(12));
        assert_eq!(parts_of("9b2cf535f27731c974343645a3985328"), None);
        assert_eq!(parts_of("0x8D-0"), None);
    }

    #[test]
    fn parts_match_those_of_the_source() {
        let large = seen("-3", 20 * MIB + 1);
        assert_eq!(
            ImportPartSplit::Sizes(vec![5, 7, 0]).ranges(12),
            [0..5, 5..12, 12..12]
        );
        // If the source does not reveal the part sizes, assume a common client's size or equal
        // parts.
        let usual = ImportPartSplit::guess(&large, EtagStrategy::SameEtag);
        assert_eq!(usual, ImportPartSplit::Every { bytes: 8 * MIB });
        assert_eq!(usual.ranges(large.bytes).len(), 3);
        assert_eq!(
            ImportPartSplit::guess(&seen("-2", 5), EtagStrategy::SameEtag),
            ImportPartSplit::Every { bytes: 3 }
        );
    }

    #[test]
    fn parts_that_s3_does_not_allow_are_resplit() {
        let own = ImportPartSplit::Every { bytes: 16 * MIB };
        assert_eq!(
            ImportPartSplit::guess(&seen("-3", 3 * MIB), EtagStrategy::OwnParts),
            own
        );
        assert_eq!(
            ImportPartSplit::guess(&seen("-3", 2), EtagStrategy::SameEtag),
            own
        );
        assert_eq!(own.ranges(0).len(), 1);
        // One PUT of 1 TiB, as some stores allow.
        let huge = seen("", 1 << 40);
        let cut = ImportPartSplit::guess(&huge, EtagStrategy::SameEtag);
        assert!(
            (9_990..=10_000).contains(&cut.ranges(huge.bytes).len()),
            "{cut:?}"
        );
    }
}
