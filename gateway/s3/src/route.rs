//! Checks a request's operation and query parameters against `route_table`.
//!
//! s3s identifies the operation but ignores unknown parameters.
//!
//! Always true:
//! * an operation that is not in the table is rejected, with an error that names it, before its
//!   body is read;
//! * a sub-resource that does not belong to the operation is rejected: `DELETE /b/k?acl` does not
//!   delete the object, and `PUT /b/k?uploadId=…` without a part number does not overwrite it.

use http::StatusCode;
use http::header::ALLOW;

use super::error::WireError;
pub use super::route_table::Route;
use super::route_table::{OTHERS, SUB_RESOURCES, SubResource, find_route, find_sub_resource};

/// The error for a parameter that selects an unsupported operation. `resource` is the sub-resource
/// with this name.
fn unsupported(name: &str, resource: Option<&SubResource>, operation: &str) -> Option<WireError> {
    let named = match resource {
        Some(resource) => resource.unsupported,
        None => OTHERS.iter().find(|(other, _)| *other == name)?.1,
    };
    match named.iter().find(|(found, _)| *found == operation) {
        Some((_, real)) => Some(WireError::missing_operation(real)),
        // The parameter is a sub-resource with its own operations.
        None if resource.is_some() => None,
        None => Some(WireError::missing_operation(
            format!("?{name} on {operation}").trim_end_matches(" on "),
        )),
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ResourceLevel {
    Service,
    /// `/bucket`.
    Bucket,
    /// `/bucket/key`.
    Object,
}

/// The error for a request without an operation.
pub(crate) fn no_operation(
    method: &str,
    level: ResourceLevel,
    query: &[(String, String)],
) -> WireError {
    let mut names = query.iter().map(|(name, _)| name);
    if let Some(error) = names.find_map(|name| unsupported(name, find_sub_resource(name), "")) {
        return error;
    }
    let plain = !query
        .iter()
        .any(|(name, _)| find_sub_resource(name).is_some());
    if method == "POST" && level == ResourceLevel::Bucket && plain {
        let message = "Bucket POST must be of the enclosure-type multipart/form-data";
        return WireError::new(
            "PreconditionFailed",
            StatusCode::PRECONDITION_FAILED,
            message,
        )
        .detail("Condition", message);
    }
    WireError::method_not_allowed()
}

/// Adds `Allow` with S3's methods to a 405.
pub(crate) fn with_methods(
    error: WireError,
    method: &str,
    level: ResourceLevel,
    query: &[(String, String)],
) -> WireError {
    let resource = query.iter().find_map(|(name, _)| find_sub_resource(name));
    let (kind, methods): (&str, &[&str]) = match (resource, level) {
        (Some(resource), ResourceLevel::Bucket) => (resource.name, resource.bucket.methods),
        (Some(resource), ResourceLevel::Object) => (resource.name, resource.object.methods),
        (_, ResourceLevel::Service) => ("SERVICE", &["GET"]),
        (None, ResourceLevel::Bucket) => ("BUCKET", &["GET", "HEAD", "PUT", "DELETE", "POST"]),
        (None, ResourceLevel::Object) => ("OBJECT", &["GET", "HEAD", "PUT", "DELETE"]),
    };
    error
        .detail("Method", method)
        .detail("ResourceType", kind)
        .header(ALLOW, methods.join(", "))
}

/// Query parameters that select a part of a resource. On the wrong operation they are a bad
/// request, not a missing feature.
const SELECTORS: [&str; 3] = ["uploadId", "partNumber", "versionId"];

/// Returns the route of an operation. Rejects unsupported operations, and parameters that do not
/// belong to the operation.
pub fn admit(operation: &str, query: &[(String, String)]) -> Result<Route, WireError> {
    let Some(found) = find_route(operation) else {
        return Err(WireError::missing_operation(operation));
    };
    let mut resource = None;
    for (name, _) in query {
        if find_sub_resource(name).is_some()
            && let Some(other) = resource.replace(name).filter(|other| *other != name)
        {
            let message = format!("Conflicting query string parameters: {other}, {name}");
            return Err(WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "ResourceType")
                .detail("ArgumentValue", name));
        }
    }
    for (name, _) in query {
        if found.sub_resource == Some(name) || found.route.selectors.contains(&name.as_str()) {
            continue;
        }
        let resource = find_sub_resource(name);
        if let Some(error) = unsupported(name, resource, operation) {
            return Err(error);
        }
        if resource.is_some() {
            return Err(WireError::method_not_allowed());
        }
        if SELECTORS.contains(&name.as_str()) {
            let message = format!("{operation} does not accept the query parameter {name}.");
            return Err(WireError::bad("InvalidArgument", message).detail("ArgumentName", name));
        }
    }
    Ok(found.route)
}

/// Whether the body of a PUT on an object is the object's bytes.
pub(crate) fn carries_object(query: &[(String, String)]) -> bool {
    let has_xml_body = |name: &str| {
        let mut all = SUB_RESOURCES.iter();
        all.any(|known| known.name == name && known.has_xml_put_on_object())
    };
    !query.iter().any(|(name, _)| has_xml_body(name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn query(names: &[&str]) -> Vec<(String, String)> {
        names
            .iter()
            .map(|name| ((*name).to_owned(), String::new()))
            .collect()
    }

    #[test]
    fn put_carries_the_object_unless_it_sets_a_sub_resource() {
        let names = SUB_RESOURCES.iter().map(|known| known.name);
        let with_xml: Vec<_> = names
            .filter(|name| !carries_object(&query(&[name])))
            .collect();
        assert_eq!(with_xml, ["acl", "legal-hold", "retention", "tagging"]);
        assert!(carries_object(&query(&["uploadId", "partNumber"])));
    }

    #[test]
    fn empty_selector_is_rejected() {
        use crate::inputs::{Empty, parameter};
        for name in SELECTORS {
            assert_eq!(parameter(name), Some(Empty::Refused), "{name}");
        }
    }

    #[test]
    fn unsupported_operation_is_rejected_and_named() {
        for operation in [
            "PostObject",
            "SelectObjectContent",
            "PutBucketInventoryConfiguration",
        ] {
            let error = admit(operation, &[]).unwrap_err();
            assert_eq!((error.code, error.status.as_u16()), ("NotImplemented", 400));
            assert!(error.message.contains(operation), "{}", error.message);
        }
    }

    #[test]
    fn sub_resource_never_falls_through_to_another_operation() {
        for (operation, name) in [
            ("PutObject", "renameObject"),
            ("PutObject", "append"),
            ("PutObject", "encryption"),
            ("ListObjects", "events"),
            ("CreateBucket", "abac"),
        ] {
            let error = admit(operation, &query(&[name])).unwrap_err();
            assert_eq!(error.code, "NotImplemented", "{operation} ?{name}");
            assert!(
                error.message.to_lowercase().contains(&name.to_lowercase()),
                "{}",
                error.message
            );
        }
        for (operation, name) in [
            ("DeleteObject", "acl"),
            ("DeleteObject", "legal-hold"),
            ("PutObject", "attributes"),
            ("DeleteBucket", "versioning"),
        ] {
            let error = admit(operation, &query(&[name])).unwrap_err();
            assert_eq!(
                (error.code, error.status.as_u16()),
                ("MethodNotAllowed", 405),
                "{operation} ?{name}"
            );
        }
        for operation in ["GetObjectTagging", "GetObjectAcl"] {
            let error = admit(operation, &query(&["tagging", "acl"])).unwrap_err();
            assert_eq!(error.code, "InvalidArgument", "{operation}");
        }
        for (operation, name) in [
            ("PutObject", "uploadId"),
            ("PutObject", "partNumber"),
            ("PutObject", "versionId"),
        ] {
            assert_eq!(
                admit(operation, &query(&[name])).unwrap_err().code,
                "InvalidArgument"
            );
        }
    }

    #[test]
    fn operation_with_its_own_parameters_is_admitted() {
        for (operation, names) in [
            (
                "GetObject",
                &["versionId", "x-id", "response-content-type"][..],
            ),
            ("UploadPart", &["uploadId", "partNumber", "x-id"]),
            ("ListObjectsV2", &["list-type", "prefix", "unknown"]),
            ("ListMultipartUploads", &["uploads"]),
        ] {
            assert_eq!(admit(operation, &query(names)).unwrap().name, operation);
        }
    }
}
