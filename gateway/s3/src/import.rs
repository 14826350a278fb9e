//! Requests of `minikv import`, and preserved version IDs in responses.
//!
//! Always true: only the root key itself can choose a version's ID, time or ETag. Other keys can
//! only give a delete marker an ID that starts with `import-` (`object::import_source`).
//!
//! Elsewhere: the header's format (`object::import`).

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use minikv_base::types::preserved::Preserved;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;
use minikv_model::object::header_search;
use minikv_model::object::import::{HEADER, ImportRequest, LOCK_ELEMENT, TAGS_HEADER, TTL_ELEMENT};
use minikv_model::object::lock::{hold_name, mode_name};
use minikv_model::object::record::header_text;
use minikv_service::kv::headers::{DETAILS, REVISION, TTL};
use minikv_service::ops::{self, ImportFacts, ListedDetails, OpContext, RenewObject};
use minikv_service::outbound::copy::{LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL};
use minikv_service::store::{Conditions, Revision};
use minikv_service::tenancy::bucket::BucketRef;

use super::call::S3Call;
use super::error::WireError;
use super::objects::header;
use super::xml::Document;

const VERSION_ID: &str = "x-amz-version-id";
/// As for signatures. Later writes of a key would inherit a time in the future.
const MAX_SKEW_SECONDS: u64 = 15 * 60;

fn invalid(why: impl std::fmt::Display) -> WireError {
    WireError::bad("InvalidArgument", format!("Invalid {HEADER}: {why}"))
        .detail("ArgumentName", HEADER)
}

fn is_root_key(call: &S3Call) -> bool {
    call.caller.role == PrincipalRole::Root && call.caller.session.is_none()
}

/// Validates and authorizes the import header, if the call has one.
pub fn admit(call: &S3Call, operation: &str) -> Result<(), WireError> {
    let Some(value) = header_search::find(&call.headers, HEADER) else {
        return Ok(());
    };
    let request = ImportRequest::parse(header_text(value.as_bytes()).0.trim()).map_err(invalid)?;
    if !request.applies_to(operation)
        || (request.needs_root() && call.parameter("versionId").is_some())
    {
        return Err(invalid(format!(
            "it does not apply to this {operation} request"
        )));
    }
    // Recorded first, so that a denied attempt is also audited as an import.
    let request = call.set_import(request);
    if request.needs_root() && !is_root_key(call) {
        let message = "Only the root key can preserve version IDs and modification times";
        return Err(WireError::new(
            "AccessDenied",
            StatusCode::FORBIDDEN,
            message,
        ));
    }
    match request.preserved() {
        Some(preserved) if preserved.modified_ms / 1_000 > call.now + MAX_SKEW_SECONDS => {
            Err(invalid(format!(
                "the modification time is in the future; the server's time is {}",
                dates::rfc3339(call.now * 1_000)
            )))
        }
        _ => Ok(()),
    }
}

/// Gives a revision of a key the time to live in the headers, or none.
pub(crate) async fn renew(
    ctx: &OpContext,
    call: &S3Call,
    bucket: BucketRef,
    key: String,
) -> Result<(), WireError> {
    let revision = call.header(REVISION).and_then(Revision::parse);
    let ttl = call.header(TTL).map(str::parse).transpose();
    let request = RenewObject {
        bucket,
        key,
        conditions: Conditions {
            if_match_revision: Some(revision.ok_or_else(|| invalid("it needs a revision"))?),
            ..Conditions::default()
        },
        ttl: ttl.map_err(invalid)?.map(Duration::from_millis),
    };
    ops::renew_object(ctx, &call.caller, request).await?;
    Ok(())
}

/// What the call's new version keeps from another store.
pub fn preserved(call: &S3Call) -> Option<&Preserved> {
    call.import()?.preserved()
}

/// The ETag of the call's new version.
pub fn etag<'a>(call: &'a S3Call, computed: &'a str) -> &'a str {
    let etag = preserved(call).and_then(|preserved| preserved.etag.as_deref());
    etag.unwrap_or(computed)
}

/// The ID of the call's new version.
pub fn version_id(call: &S3Call, assigned: impl ToString) -> String {
    let id = preserved(call).and_then(|preserved| preserved.id.clone());
    id.unwrap_or_else(|| assigned.to_string())
}

/// Gives the response to a GET or HEAD the preserved ID, and tells an import about the version's tags.
pub(crate) fn complete_headers(call: &S3Call, imported: Option<&ImportFacts>, out: &mut HeaderMap) {
    let Some(imported) = imported else {
        return;
    };
    if imported.has_imported_tags && call.import().is_some() {
        header(out, TAGS_HEADER, "true");
    }
    if let Some(id) = imported.preserved_id() {
        header(out, VERSION_ID, id);
    }
}

/// Adds the time to live and the lock of a listed version, if the caller is an import.
pub(crate) fn list_details(call: &S3Call, listed: Option<&ListedDetails>, document: &mut Document) {
    let is_import = || call.import().is_some() || call.header(DETAILS).is_some();
    let Some(listed) = listed.filter(|_| is_import()) else {
        return;
    };
    if listed.record.is_some() && listed.tags.is_some() {
        let ttl = listed.ttl.unwrap_or_default();
        document.number(TTL_ELEMENT, ttl.as_millis() as u64);
    }
    // Other keys need a permission for each version.
    if is_root_key(call) {
        document.inside(LOCK_ELEMENT, |inner| {
            if let Some(retention) = listed.lock.retention {
                inner.element(LOCK_MODE.as_str(), mode_name(retention.mode));
                inner.timestamp(LOCK_UNTIL.as_str(), retention.until_ms);
            }
            inner.maybe(LEGAL_HOLD.as_str(), listed.lock.hold.map(hold_name));
        });
    }
}

/// The name in the audit trail of an operation that preserves history.
pub(crate) fn audit_name(operation: &str) -> &'static str {
    match operation {
        "DeleteObject" => "ImportDeleteMarker",
        _ => "ImportObject",
    }
}
