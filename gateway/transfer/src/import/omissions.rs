//! Warns of the properties of buckets and objects that an import leaves behind without failing.
//!
//! Elsewhere: settings whose omission fails the import (`settings`).

use futures::future::try_join_all;
use http::HeaderMap;
use minikv_service::outbound::copy::STORAGE_CLASS;
use minikv_service::outbound::xml::Element;

use super::documents::{is_same, parsed};
use super::headers;
use super::report::Report;
use super::settings::{Buckets, Setting, get};
use super::transfer::{is_known_checksum, is_transient};
use minikv_client::exit::Failure;

pub const CHECK: &str = "check that no application depends on this before you switch over";

/// Each setting, with texts that its document contains only if it has an effect.
const SETTINGS: [(Setting, &[&str]); 7] = [
    (
        (
            "object ownership, with the ACLs that it enables",
            "ownershipControls",
        ),
        &[">ObjectWriter<", ">BucketOwnerPreferred<"],
    ),
    (("Requester Pays", "requestPayment"), &[">Requester<"]),
    (("transfer acceleration", "accelerate"), &[">Enabled<"]),
    (("inventory reports", "inventory"), &["<Id>"]),
    (("storage class analysis", "analytics"), &["<Id>"]),
    (("request metrics", "metrics"), &["<Id>"]),
    (("Intelligent-Tiering", "intelligent-tiering"), &["<Id>"]),
];

impl Buckets<'_> {
    pub(super) async fn warn_of_omitted_settings(&self, report: &Report) -> Result<(), Failure> {
        let check = async |((name, resource), signs): (Setting, &[&str])| {
            let theirs = match get(self.source, self.from, resource).await {
                Ok(document) => document,
                Err(failure) if is_transient(&failure) => {
                    report.advise(&format!("not checked: {name}: {}", failure.what), CHECK);
                    return Ok(());
                }
                // Most stores lack these settings, and an import requires no permission for them.
                Err(_) => return Ok(()),
            };
            let text = String::from_utf8_lossy(&theirs);
            if parsed(&theirs).is_some()
                && signs.iter().any(|sign| text.contains(sign))
                && !self
                    .at_destination(resource)
                    .await?
                    .is_some_and(|ours| is_same(&ours, &theirs))
            {
                report.advise(&format!("not copied: {name}"), CHECK);
            }
            Ok(())
        };
        try_join_all(SETTINGS.map(check)).await.map(drop)
    }
}

/// The parts of a versioning configuration that minikv does not support.
pub(crate) fn in_versioning(configuration: &Element) -> impl Iterator<Item = String> {
    let excluded = |what: &str| {
        format!("the exclusion of {what} from versioning; the destination keeps every version")
    };
    configuration
        .children
        .iter()
        .filter_map(move |part| match (&*part.name, &*part.text) {
            ("ExcludedPrefixes", _) => Some(excluded(part.text_of("Prefix"))),
            ("ExcludeFolders", "true") => Some(excluded("folders")),
            ("MfaDelete" | "MFADelete", "Enabled") => Some("MFA delete".to_owned()),
            _ => None,
        })
}

/// What the copy of an object with these headers lacks.
pub fn in_headers(source: &HeaderMap) -> impl Iterator<Item = &'static str> {
    source.keys().filter_map(|name| match name.as_str() {
        text if text.starts_with("x-minio-meta-") => Some("x-minio-meta-* metadata"),
        "x-amz-missing-meta" => Some("metadata that the source cannot send (x-amz-missing-meta)"),
        _ if name == STORAGE_CLASS
            && !headers::text(source, name).is_some_and(headers::is_known_class) =>
        {
            Some("an unsupported storage class")
        }
        _ if headers::is_checksum(name)
            && !is_known_checksum(name)
            && name != "x-amz-checksum-algorithm" =>
        {
            Some("an unsupported checksum")
        }
        _ => None,
    })
}
