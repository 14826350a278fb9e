//! Requests of `minikv import`, and preserved version IDs in responses.
//!
//! Always true: only the root key itself can choose a version's ID, time or ETag.
//!
//! Elsewhere: the header's format (`object::import`).

use http::{HeaderMap, StatusCode};
use minikv_base::types::preserved::Preserved;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;
use minikv_model::object::import::{HEADER, ImportRequest, LOCK_ELEMENT, TAGS_HEADER};
use minikv_model::object::lock::{hold_name, mode_name};
use minikv_model::object::record::header_text;
use minikv_service::ops::ImportFacts;
use minikv_service::outbound::copy::{LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL};

use super::call::S3Call;
use super::error::WireError;
use super::header_rules;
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
    let Some(value) = header_rules::find(&call.headers, HEADER) else {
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

/// Adds a version's lock to a listing. Other keys than root's need a permission for each version.
pub(crate) fn list_lock(call: &S3Call, imported: &ImportFacts, document: &mut Document) {
    if is_root_key(call) {
        document.inside(LOCK_ELEMENT, |inner| {
            if let Some(retention) = imported.lock.retention {
                inner.element(LOCK_MODE.as_str(), mode_name(retention.mode));
                inner.timestamp(LOCK_UNTIL.as_str(), retention.until_ms);
            }
            inner.maybe(LEGAL_HOLD.as_str(), imported.lock.hold.map(hold_name));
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
