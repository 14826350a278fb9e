//! Copies one version of an object, streaming it between the servers without buffering it in
//! memory.
//!
//! ```text
//!   ETag is an MD5      GET  ──> PUT with it as Content-MD5, so that the destination stores only matching data
//!   ETag is not an MD5  the same with the source's checksum; without one, read twice, first to compute the MD5
//!   in parts, or large  `parts`
//! ```
//! Always true:
//! * copied data is verified against the source before it becomes visible;
//! * a write is conditional on the object that it replaces, so it never replaces one that another
//!   client has just written.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, HeaderName, Method};
use md5::{Digest, Md5};
use minikv_base::env::clock;
use minikv_base::types::preserved::Preserved;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::etag::{unhex, unquoted};
use minikv_model::object::import::{self, ImportRequest};
use minikv_model::object::import_source::{self, SourceBucket};
use minikv_service::outbound::copy::TAG_COUNT;
use minikv_service::outbound::stall::ResponseBody;
use minikv_service::outbound::xml::Element;
use tokio::sync::Semaphore;

use super::attributes::{Attributes, Retention, SourceAttributes};
use super::headers;
use super::listing::Version;
use super::moving::SHIELD_UNTIL_MS;
use super::parts::parts_of;
use super::report::Report;
use crate::objects::multipart::OpenUploads;
use minikv_client::body::{CallBody, ProgressCallback};
use minikv_client::exit::{Exit, Failure, FailureKind};
use minikv_client::{CliClient, ClientCall};

/// S3's code for data that does not match its checksum.
pub(crate) const BAD_DIGEST: &str = "BadDigest";
/// S3's code for a part of less than 5 MiB.
const SMALL_PART: &str = "EntityTooSmall";
/// Maximum size of a single PUT.
const MAX_PUT: u64 = 5 << 30;
const MAX_TRIES: u32 = 5;

/// The object that a write replaces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Current {
    /// There is no object, or a delete marker hides it.
    Nothing,
    Object {
        etag: String,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Copied {
    Object {
        etag: String,
        bytes: u64,
    },
    Marker,
    /// It was deleted at the source after it was listed.
    Gone,
}

/// The result of one attempt.
pub(crate) enum CopyAttempt {
    Copied(Copied),
    /// The object at the source differs from the listed one.
    Changed(SourceObjectInfo),
}

/// The properties that determine how an object is copied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceObjectInfo {
    pub etag: String,
    pub bytes: u64,
}

impl SourceObjectInfo {
    /// `listed` is the length to use if the response does not include one.
    pub fn of(headers: &HeaderMap, listed: u64) -> SourceObjectInfo {
        SourceObjectInfo {
            etag: etag_of(headers),
            bytes: length(headers).unwrap_or(listed),
        }
    }

    fn is_in_parts(&self) -> bool {
        self.bytes > MAX_PUT || parts_of(&self.etag).is_some()
    }
}

/// How closely the copy can match the source's ETag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EtagStrategy {
    /// The copy has the same ETag.
    SameEtag,
    /// The ETag is not an MD5. A multipart object keeps the same parts.
    OtherEtag,
    /// The source's parts are smaller than S3 allows.
    OwnParts,
}

/// Identifies a version at the source.
#[derive(Clone, Copy)]
pub struct ImportedVersion<'a> {
    pub key: &'a str,
    pub version: &'a Version,
}

pub struct VersionCopier<'a> {
    pub source: &'a CliClient,
    pub here: &'a CliClient,
    /// The bucket at the source.
    pub from: &'a str,
    /// The destination bucket.
    pub into: &'a str,
    /// One permit for each object or part in transit.
    pub permits: &'a Semaphore,
    pub uploads: &'a OpenUploads,
    pub progress: ProgressCallback,
    pub attributes: SourceAttributes<'a>,
    pub preserves: bool,
    pub origin: SourceBucket,
    /// Whether the destination has a default retention.
    pub locks_by_default: bool,
    /// A move cannot report a difference afterward, so it fails instead.
    pub is_of_move: bool,
    pub report: &'a Report,
}

impl VersionCopier<'_> {
    pub async fn copy(
        &self,
        key: &str,
        version: &Version,
        current: &Current,
    ) -> Result<Copied, Failure> {
        let imported = ImportedVersion { key, version };
        if version.is_marker {
            // Send the delete only once, because a retry would add a second marker. Also check the
            // current object, because a marker would hide one that was just written at the
            // destination.
            let call = ClientCall::new(Method::DELETE).bucket(self.into).key(key);
            let call = if self.preserves {
                let header = self.import_header(version, &HeaderMap::new())?;
                call.once().header(import::HEADER, header)
            } else {
                self.naming_source(call.once(), version)
            };
            let call = match current {
                Current::Object { etag } => call.header("if-match", format!("\"{etag}\"")),
                Current::Nothing => {
                    let look = ClientCall::new(Method::HEAD).bucket(self.into).key(key);
                    match self.here.send(look).await {
                        Err(failure) if failure.exit == Exit::NotFound => call,
                        Err(failure) => return Err(failure),
                        Ok(_) => {
                            let what = "another client wrote it at the destination in the meantime";
                            return Err(Failure::new(Exit::Precondition, what));
                        }
                    }
                }
            };
            self.here.send(call).await?;
            return Ok(Copied::Marker);
        }
        let mut seen = SourceObjectInfo {
            etag: version.etag.clone(),
            bytes: version.size,
        };
        let mut way = EtagStrategy::SameEtag;
        for _ in 0..MAX_TRIES {
            let tried = match seen.is_in_parts() {
                false => self.whole(imported, current, way).await,
                true => self.in_parts(imported, &seen, current, way).await,
            };
            match tried {
                Ok(CopyAttempt::Copied(copied)) => return Ok(copied),
                Ok(CopyAttempt::Changed(now)) => seen = now,
                Err(failure) => match failure.code.as_deref() {
                    // Corruption in transit, or an ETag that is not an MD5.
                    Some(BAD_DIGEST) if way == EtagStrategy::SameEtag => {
                        way = EtagStrategy::OtherEtag
                    }
                    Some(SMALL_PART) if way != EtagStrategy::OwnParts => {
                        way = EtagStrategy::OwnParts
                    }
                    _ => return Err(failure),
                },
            }
        }
        let what = "it changes at the source faster than it can be copied";
        Err(Failure::new(Exit::Failure, what))
    }

    pub fn read(&self, method: Method, imported: ImportedVersion<'_>) -> ClientCall {
        let call = ClientCall::new(method).bucket(self.from).key(imported.key);
        match imported.version.id.as_str() {
            "" => call,
            id => call.query("versionId", id),
        }
    }

    /// Sends a GET or HEAD for an object of `listed` bytes. Also returns the call that yields the object
    /// as it is stored. Only a second call accepts gzip, because proxies would compress other objects.
    pub async fn open_stored(
        &self,
        call: ClientCall,
        listed: u64,
    ) -> Result<(ClientCall, HeaderMap, ResponseBody), Failure> {
        let (head, body) = self.source.stream(call.clone()).await?;
        if headers::may_be_decompressed(&head, listed) {
            let call = call.clone().header("accept-encoding", "gzip");
            let (head, body) = self.source.stream(call.clone()).await?;
            if headers::is_stored_gzip(&head, listed) {
                return Ok((call, head, body));
            }
        }
        Ok((call, head, body))
    }

    async fn whole(
        &self,
        imported: ImportedVersion<'_>,
        current: &Current,
        way: EtagStrategy,
    ) -> Result<CopyAttempt, Failure> {
        let _permit = self.permits.acquire().await;
        let call = self
            .read(Method::GET, imported)
            .header("x-amz-checksum-mode", "ENABLED");
        let (call, head, mut body) = match self.open_stored(call, imported.version.size).await {
            Err(failure) if failure.exit == Exit::NotFound => {
                return Ok(CopyAttempt::Copied(Copied::Gone));
            }
            answer => answer.map_err(at_source)?,
        };
        let seen = SourceObjectInfo::of(&head, imported.version.size);
        if seen.is_in_parts() {
            return Ok(CopyAttempt::Changed(seen));
        }
        let mut wanted = self.headers(imported, &head).await?;
        let known = headers::checksum(&head).filter(|(name, _)| is_known_checksum(name));
        let has_checksum = known.is_some();
        wanted.extend(known);
        let of_etag = unhex::<16>(&seen.etag)
            .filter(|_| way == EtagStrategy::SameEtag && !headers::has_opaque_etag(&head));
        let md5 = match of_etag {
            None if !has_checksum => {
                // Close the response, because it would time out unread while the MD5 is computed.
                drop(body);
                let same = call.header("if-match", format!("\"{}\"", seen.etag));
                let md5 = self.md5(same.clone()).await?;
                body = self.source.stream(same).await.map_err(at_source)?.1;
                Some(md5)
            }
            of_etag => of_etag,
        };
        let mut put = ClientCall::new(Method::PUT)
            .bucket(self.into)
            .key(imported.key)
            .header(import::HEADER, self.import_header(imported.version, &head)?);
        if let Some(md5) = md5 {
            put = put.header("content-md5", BASE64.encode(md5));
        }
        let content = CallBody::response(body, seen.bytes);
        let put = conditions(self.naming_source(put, imported.version), current)
            .copied(wanted)
            .content(content, Some(self.progress.clone()));
        let (answer, _) = self.here.send(put).await?;
        Ok(CopyAttempt::Copied(Copied::Object {
            etag: etag_of(&answer),
            bytes: seen.bytes,
        }))
    }

    /// Lets the write that creates a copy record where it came from.
    pub fn naming_source(&self, call: ClientCall, version: &Version) -> ClientCall {
        let source = version.as_source(self.origin);
        call.header(import_source::HEADER, source.to_string())
    }

    /// The import header of the write that creates the copy. `source` holds the version's headers.
    pub fn import_header(&self, version: &Version, source: &HeaderMap) -> Result<String, Failure> {
        if !self.preserves {
            return Ok(ImportRequest::Copy.to_string());
        }
        let request = ImportRequest::preserve(Preserved {
            id: (!version.is_null()).then(|| version.id.clone()),
            // A null version may have been replaced since it was listed.
            modified_ms: if version.is_null() {
                headers::modified_ms(source, version.modified_ms)
            } else {
                version.modified_ms
            },
            etag: Some(etag_of(source)).filter(|etag| !etag.is_empty()),
            ..Preserved::default()
        });
        request.map(|request| request.to_string()).map_err(|error| {
            Failure::new(Exit::Failure, error.to_string())
                .fix("import this bucket without --preserve")
        })
    }

    /// The MD5 of what the source sends.
    pub async fn md5(&self, call: ClientCall) -> Result<[u8; 16], Failure> {
        let (_, mut body) = self.source.stream(call).await.map_err(at_source)?;
        let mut digest = Md5::new();
        while let Some(data) = self.source.read(&mut body).await.map_err(at_source)? {
            digest.update(data);
        }
        Ok(digest.finalize().into())
    }

    /// Builds the headers of the destination write from the object's headers at the source.
    pub async fn headers(
        &self,
        imported: ImportedVersion<'_>,
        source: &HeaderMap,
    ) -> Result<HeaderMap, Failure> {
        let modified = headers::modified_ms(source, imported.version.modified_ms);
        let mut wanted = headers::to_store(source, modified);
        if self.preserves {
            headers::for_preserving(source, &mut wanted);
        }
        let mut attributes = self.attributes(imported, source).await?;
        let Attributes {
            tags,
            retention,
            hold,
        } = &mut attributes;
        if self.is_of_move && (tags.is_none() || retention.is_none() || hold.is_none()) {
            let what = "it does not return the version's tags or lock";
            return Err(at_source(Failure::new(Exit::Denied, what)));
        }
        if self.locks_by_default && self.is_of_move {
            retention
                .get_or_insert_default()
                .get_or_insert_with(|| Retention {
                    mode: "GOVERNANCE".to_owned(),
                    until_ms: SHIELD_UNTIL_MS,
                });
        } else if self.locks_by_default && *retention == Some(None) {
            let why = "the source has no retention for it, but the destination's default applies";
            self.report.conflict(imported.key, why);
        }
        attributes.add_to(&mut wanted);
        Ok(wanted)
    }

    /// Reads the tags and lock of a version. `source` holds its headers at the source.
    pub async fn attributes(
        &self,
        imported: ImportedVersion<'_>,
        source: &HeaderMap,
    ) -> Result<Attributes, Failure> {
        let (call, mut head) = (|method| self.read(method, imported), Cow::Borrowed(source));
        // No client changes tags during a move, so the listing and the headers together prove that there are none.
        let details = imported.version.details.as_ref();
        if self.is_of_move && details.is_some_and(|details| details.lacks_tags()) {
            head.to_mut().entry(TAG_COUNT).or_insert(0.into());
        }
        Box::pin(
            self.attributes
                .read(imported.key, call, &head, clock::wall_ms()),
        )
        .await
    }
}

pub fn conditions(call: ClientCall, current: &Current) -> ClientCall {
    match current {
        Current::Nothing => call.header_if("if-none-match", Some("*")),
        Current::Object { etag } => call.header_if("if-match", Some(&format!("\"{etag}\""))),
    }
}

pub(crate) fn is_known_checksum(name: &HeaderName) -> bool {
    Algorithm::by_header(name.as_str()).is_some()
}

pub(crate) fn etag_of(headers: &HeaderMap) -> String {
    unquoted(headers::text(headers, "etag").unwrap_or_default()).to_owned()
}

pub fn length(headers: &HeaderMap) -> Option<u64> {
    headers::text(headers, "content-length")?.parse().ok()
}

/// Whether the failure is transient.
pub fn is_transient(failure: &Failure) -> bool {
    // The destination returns RequestTimeout when the source stalls mid-transfer.
    let codes = ["RequestTimeout", "InternalError"];
    let code = failure.code.as_deref();
    failure.exit == Exit::Unavailable
        || failure.retry.is_some()
        || code.is_some_and(|code| codes.contains(&code))
}

/// Attributes a failure to the source.
pub(crate) fn at_source(mut failure: Failure) -> Failure {
    failure.what = format!("the source: {}", failure.what);
    failure.kind = FailureKind::AtSource;
    failure
}

/// Whether the failure has passed through `at_source`.
pub(crate) fn is_from_source(failure: &Failure) -> bool {
    failure.kind == FailureKind::AtSource
}

/// Checks the root element, because some web servers respond to every request with an HTML page.
pub fn expect(answer: &Element, name: &str) -> Result<(), Failure> {
    if answer.name == name {
        return Ok(());
    }
    let what = format!(
        "expected <{name}> in the response, but found <{}>",
        answer.name
    );
    Err(Failure::new(Exit::Failure, what).fix("check that this is the address of an S3 server"))
}
