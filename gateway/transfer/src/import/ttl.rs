//! Gives the copy of a key the remaining time to live of its source, if that is minikv.
//!
//! Always true: a time to live that differs is either set or reported.

use http::{HeaderMap, Method};
use minikv_model::object::import::{self, ImportRequest};
use minikv_service::kv::headers::{DETAILS, REVISION, TTL};

use super::headers::text;
use super::keys::OneBucket;
use super::listing::{Key, Version};
use super::product::Product;
use super::refresh::head;
use super::report::add;
use super::transfer::{at_source, etag_of};
use minikv_client::ClientCall;
use minikv_client::exit::Failure;

/// The two sides are not read at the same moment.
const TOLERANCE_MS: u64 = 2_000;

fn remaining_ms(head: &HeaderMap) -> Option<u64> {
    text(head, TTL)?.parse().ok()
}

impl OneBucket<'_> {
    pub fn may_have_ttl(&self, key: &Key, here: &[Version]) -> bool {
        let newest = key.versions.first().filter(|newest| !newest.is_marker);
        let has_ttl_here = here.first().and_then(Version::has_ttl) == Some(true);
        self.product == Product::Minikv
            && newest.is_some_and(|newest| newest.has_ttl() != Some(false) || has_ttl_here)
    }

    pub async fn copy_ttl(&self, key: &Key) -> Result<(), Failure> {
        let transfer = &self.transfer;
        let call = |bucket| {
            let call = ClientCall::new(Method::HEAD).bucket(bucket);
            call.key(&key.name).header(DETAILS, "true")
        };
        let of_copy = call(transfer.into).header(import::HEADER, ImportRequest::Copy.to_string());
        let Some(ours) = head(transfer.here, of_copy).await? else {
            return Ok(());
        };
        let theirs = head(transfer.source, call(transfer.from)).await;
        // The next run copies a version that was written since the listing.
        let is_listed = |head: &HeaderMap| etag_of(head) == key.versions[0].etag;
        let Some(theirs) = theirs.map_err(at_source)?.filter(is_listed) else {
            return Ok(());
        };
        let is_imported = ours.contains_key(import::TAGS_HEADER);
        let ttl = match (remaining_ms(&theirs), remaining_ms(&ours)) {
            (None, None) => return Ok(()),
            (None, Some(_)) if !is_imported => return Ok(()),
            (Some(new), Some(old)) if new.abs_diff(old) <= TOLERANCE_MS => return Ok(()),
            (Some(new), _) if is_imported || self.args.overwrite => Some(new.max(1)),
            (None, _) if self.args.overwrite => None,
            // A client may have set the time to live, or written the key.
            _ => {
                self.report.kept(&key.name);
                return Ok(());
            }
        };
        if !self.args.dry_run {
            let revision = text(&ours, REVISION).unwrap_or_default();
            let renew = ClientCall::new(Method::POST).bucket(transfer.into);
            let mut renew = (renew.key(&key.name).query("restore", ""))
                .header(import::HEADER, ImportRequest::Renew.to_string())
                .header(REVISION, revision);
            if let Some(ttl) = ttl {
                renew = renew.header(TTL, ttl.to_string());
            }
            transfer.here.send(renew).await?;
        }
        add(&self.report.ttls, 1);
        Ok(())
    }
}
