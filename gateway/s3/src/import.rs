//! Requests of `minikv import`, and preserved version IDs in responses.
//!
//! Always true: only the root key itself can choose a version's ID, time or ETag.
//!
//! Elsewhere: the header's format (`object::import`).

use http::{HeaderMap, StatusCode};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::dates;
use minikv_model::object::import::{HEADER, ImportRequest, TAGS_HEADER};
use minikv_model::object::record::header_text;

use super::call::S3Call;
use super::error::WireError;
use super::header_rules;
use super::objects::header;

const VERSION_ID: &str = "x-amz-version-id";
/// As for signatures. Later writes of a key would inherit a time in the future.
const MAX_SKEW_SECONDS: u64 = 15 * 60;

fn invalid(why: impl std::fmt::Display) -> WireError {
    WireError::bad("InvalidArgument", format!("Invalid {HEADER}: {why}"))
        .detail("ArgumentName", HEADER)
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
    let caller = &call.caller;
    let request = caller.import().begin(request);
    if request.needs_root() && (caller.role != PrincipalRole::Root || caller.session.is_some()) {
        let message = "Only the root key can preserve version IDs and modification times";
        return Err(WireError::new(
            "AccessDenied",
            StatusCode::FORBIDDEN,
            message,
        ));
    }
    match caller.import().preserved() {
        Some(preserved) if preserved.modified_ms / 1_000 > call.now + MAX_SKEW_SECONDS => {
            Err(invalid(format!(
                "the modification time is in the future; the server's time is {}",
                dates::rfc3339(call.now * 1_000)
            )))
        }
        _ => Ok(()),
    }
}

/// The ETag of the call's new version.
pub fn etag<'a>(call: &'a S3Call, computed: &'a str) -> &'a str {
    let preserved = call.caller.import().preserved();
    preserved
        .and_then(|preserved| preserved.etag.as_deref())
        .unwrap_or(computed)
}

/// Replaces internal version IDs with preserved ones, and tells an import about the version's tags.
pub fn complete_headers(caller: &Caller, out: &mut HeaderMap) {
    let import = caller.import();
    if let Some(id) = import
        .preserved()
        .and_then(|preserved| preserved.id.as_deref())
        && out.contains_key(VERSION_ID)
    {
        header(out, VERSION_ID, id);
    }
    let Some(found) = import.take_found() else {
        return;
    };
    if found.has_imported_tags && import.request().is_some() {
        header(out, TAGS_HEADER, "true");
    }
    if let Some(id) = found.preserved_id() {
        let internal = found.internal_id.to_string();
        for name in [VERSION_ID, "x-amz-copy-source-version-id"] {
            if out.get(name).is_some_and(|sent| *sent == internal) {
                header(out, name, id);
            }
        }
    }
}

/// The name of an operation in the audit trail.
pub fn audit_name(caller: &Caller, operation: &'static str) -> &'static str {
    match (caller.import().preserved(), operation) {
        (None, _) => operation,
        (Some(_), "DeleteObject") => "ImportDeleteMarker",
        (Some(_), _) => "ImportObject",
    }
}
