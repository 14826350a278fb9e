//! Finds the buckets whose rules refer to a target or a site, on any node.
//!
//! Always true: a result may include other buckets too, so callers check the rules.

use minikv_cluster::kv::{
    Bucket, DirectoryIndex, DirectoryPage, IndexTerm, Kv, KvError, ListWindow,
};
use minikv_model::object::notification;
use minikv_model::object::replication::Replication;

pub(super) const INDEX: DirectoryIndex = DirectoryIndex::Buckets(1, terms);

/// Without a name, the term of every bucket that has a rule of this kind.
fn term(kind: &str, name: Option<&str>) -> IndexTerm {
    IndexTerm::new(kind, name.unwrap_or_default())
}

/// Unreadable rules refer to nothing, but are found without a name so that they can be reported.
fn terms(bucket: &Bucket) -> Vec<IndexTerm> {
    let mut terms = Vec::new();
    let rules = notification::of_settings(&bucket.settings);
    if !rules.as_ref().is_ok_and(Vec::is_empty) {
        terms.push(term("target", None));
    }
    terms.extend(
        rules
            .iter()
            .flatten()
            .map(|rule| term("target", rule.target().ok())),
    );
    let replication = Replication::of_settings(&bucket.settings).transpose();
    if replication.is_some() {
        terms.push(term("site", None));
    }
    let rules = replication.iter().flatten().flat_map(|found| &found.rules);
    let destinations = rules.filter_map(|rule| rule.destination().ok());
    terms.extend(destinations.map(|to| term("site", Some(&to.site))));
    terms
}

/// The buckets that notify this target, or any.
pub(crate) async fn notifying(kv: &Kv, target: Option<&str>) -> Result<Vec<Bucket>, KvError> {
    kv.bucket_candidates(INDEX, term("target", target)).await
}

/// The buckets that are replicated to this site, or to any.
pub(crate) async fn replicated(kv: &Kv, site: Option<&str>) -> Result<Vec<Bucket>, KvError> {
    kv.bucket_candidates(INDEX, term("site", site)).await
}

/// A page of the buckets that are replicated to any site.
pub(crate) async fn replicated_page(
    kv: &Kv,
    window: &ListWindow,
) -> Result<DirectoryPage<Bucket>, KvError> {
    let terms = [term("site", None)];
    kv.identities(|view| view.bucket_page(Some((INDEX, &terms)), window))
        .await
}
