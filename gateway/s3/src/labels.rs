//! Translates storage class and website redirect.

use http::HeaderMap;
use minikv_model::object::labels::{LabelError, Labels};

use super::call::S3Call;
use super::error::WireError;
use super::objects::header;

const CLASS: &str = "x-amz-storage-class";
pub const REDIRECT: &str = "x-amz-website-redirect-location";

impl From<LabelError> for WireError {
    fn from(error: LabelError) -> WireError {
        let message = error.to_string();
        match error {
            LabelError::StorageClass => WireError::bad("InvalidStorageClass", message),
            LabelError::Redirect => WireError::bad("InvalidRedirectLocation", message),
        }
    }
}

/// The labels that a write requests.
pub fn asked(call: &S3Call) -> Result<Labels, WireError> {
    Ok(Labels::new(call.header(CLASS), call.header(REDIRECT))?)
}

/// Adds the labels to the response headers of a GET or HEAD.
pub(crate) fn add_headers(out: &mut HeaderMap, labels: &Labels) {
    if let Some(class) = labels.special_class() {
        header(out, CLASS, class);
    }
    if let Some(to) = &labels.redirect {
        header(out, REDIRECT, to);
    }
}
