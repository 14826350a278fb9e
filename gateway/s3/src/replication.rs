//! Translates the XML of replication rules (V2: those with a Filter).

use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode};
use minikv_model::object::etag::hex;
use minikv_model::object::labels::Labels;
use minikv_model::object::replication::{BucketReplicationRule, Replication};
use minikv_service::ops::{self, LEADS_TO, OpContext, STORE};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::{Reply, header};
use super::request_xml::{self, malformed};
use super::xml::Document;

const ENABLED: &str = "Enabled";
/// MinIO's extension.
const DELETES: &str = "DeleteReplication";

/// The document to pass to s3s, which does not support `DeleteReplication`.
pub(crate) fn for_s3s(xml: &[u8]) -> Bytes {
    request_xml::without(xml, DELETES)
}

pub async fn get_bucket_replication(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketReplicationInput,
) -> Reply<GetBucketReplicationOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let found = ops::get_bucket_replication(ctx, &call.caller, &bucket).await?;
    let Some(replication) = found.replication else {
        let code = "ReplicationConfigurationNotFoundError";
        let message = "The replication configuration was not found";
        return Err(WireError::new(code, StatusCode::NOT_FOUND, message)
            .detail("BucketName", bucket.name)
            .header(HeaderName::from_static(STORE), found.store));
    };
    let mut document = Document::new("ReplicationConfiguration");
    document.element("Role", &replication.role);
    for rule in &replication.rules {
        document.inside("Rule", |inner| show(inner, rule));
    }
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(2);
    header(&mut out, STORE, &found.store);
    header(&mut out, LEADS_TO, &found.leads_to);
    let output = GetBucketReplicationOutput::default();
    Ok(S3Response::with_headers(output, out))
}

pub async fn delete_bucket_replication(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketReplicationInput,
) -> Reply<DeleteBucketReplicationOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::delete_bucket_replication(ctx, &call.caller, &bucket).await?;
    Ok(S3Response::new(DeleteBucketReplicationOutput::default()))
}

pub async fn put_bucket_replication(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketReplicationInput,
) -> Reply<PutBucketReplicationOutput> {
    let asked = input.replication_configuration;
    let rules = asked.rules.into_iter().zip(delete_flags(&call.document)?);
    let replication = Replication {
        role: asked.role,
        rules: rules.map(read).collect::<Result<_, _>>()?,
    };
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_replication(ctx, &call.caller, &bucket, replication).await?;
    Ok(S3Response::new(PutBucketReplicationOutput::default()))
}

fn missing(what: &str) -> WireError {
    WireError::invalid(format!("{what} must be specified for a rule with a Filter"))
}

fn is_enabled(element: &str, status: &str) -> Result<bool, WireError> {
    match status {
        ENABLED => Ok(true),
        "Disabled" => Ok(false),
        _ => Err(malformed(&format!(
            "the <Status> of <{element}> must be Enabled or Disabled"
        ))),
    }
}

/// Whether each rule has `DeleteReplication`.
fn delete_flags(xml: &[u8]) -> Result<Vec<bool>, WireError> {
    request_xml::read(xml, |document| {
        let (mut flags, mut found) = (Vec::new(), 0);
        for rule in document.all("Rule") {
            let element = rule.all(DELETES).next();
            found += usize::from(element.is_some());
            flags.push(match element.map(|element| &element.children[..]) {
                None => false,
                Some([only]) if only.name == "Status" => is_enabled(DELETES, &only.value)?,
                Some(_) => return Err(malformed("<DeleteReplication> must have one <Status>")),
            });
        }
        // s3s never sees this element, so it cannot reject a misplaced one.
        if found != document.count_descendants(DELETES) {
            return Err(malformed("each <Rule> can have one <DeleteReplication>"));
        }
        Ok(flags)
    })
}

fn read((asked, has_deletes): (ReplicationRule, bool)) -> Result<BucketReplicationRule, WireError> {
    refuse_unsupported(&asked)?;
    let Some(filter) = asked.filter else {
        return Err(WireError::unsupported(
            "replication rules without a Filter: use <Filter><Prefix>…</Prefix></Filter>, <Priority> and <DeleteMarkerReplication>",
        ));
    };
    let pair = |tag: Tag| Some((tag.key?, tag.value?));
    // Some clients send every element of a filter, and leave the unused ones empty.
    let and = filter.and.unwrap_or_default();
    let prefixes = [asked.prefix, filter.prefix, and.prefix];
    let mut prefixes = Vec::from_iter(prefixes.into_iter().flatten());
    prefixes.sort();
    let prefix = prefixes.pop();
    if (prefixes.iter()).any(|other| !other.is_empty() && Some(other) != prefix.as_ref()) {
        return Err(malformed("a <Rule> can have only one <Prefix>"));
    }
    let tags = filter.tag.into_iter().chain(and.tags.unwrap_or_default());
    let tags: Option<Vec<_>> = tags.map(pair).collect();
    let markers = asked.delete_marker_replication;
    let markers = markers.ok_or_else(|| missing("DeleteMarkerReplication"))?;
    let storage_class = asked.destination.storage_class;
    let storage_class = storage_class.map(|class| class.as_str().to_owned());
    if Labels::new(storage_class.as_deref(), None).is_err() {
        return Err(malformed(
            "<StorageClass> must be a supported class, such as STANDARD",
        ));
    }
    Ok(BucketReplicationRule {
        id: match asked.id {
            Some(id) if !id.is_empty() => id,
            _ => hex(&ops::random_key()[..16]),
        },
        priority: asked.priority.ok_or_else(|| missing("Priority"))?,
        is_enabled: is_enabled("Rule", asked.status.as_str())?,
        prefix,
        tags: tags.ok_or_else(WireError::malformed_xml)?,
        has_markers: markers.status.map_or(Ok(false), |status| {
            is_enabled("DeleteMarkerReplication", status.as_str())
        })?,
        has_deletes,
        has_existing: asked
            .existing_object_replication
            .map(|existing| is_enabled("ExistingObjectReplication", existing.status.as_str()))
            .transpose()?,
        arn: asked.destination.bucket,
        storage_class,
        ..BucketReplicationRule::default()
    })
}

/// Rejects unsupported features with an error that names them, unless the rule disables them.
fn refuse_unsupported(asked: &ReplicationRule) -> Result<(), WireError> {
    let to = &asked.destination;
    let selection = asked.source_selection_criteria.as_ref();
    let encrypted = selection.and_then(|from| from.sse_kms_encrypted_objects.as_ref());
    let replicas = selection.and_then(|from| from.replica_modifications.as_ref());
    let metrics = to.metrics.as_ref();
    let time = to.replication_time.as_ref();
    for (is_asked, what) in [
        (
            to.account.is_some() || to.access_control_translation.is_some(),
            "Account and AccessControlTranslation in replication rules: the site's credentials determine who owns the replicas",
        ),
        (
            to.encryption_configuration.is_some(),
            "EncryptionConfiguration in replication rules: set a default encryption on the destination bucket",
        ),
        (
            metrics.is_some_and(|metrics| metrics.status.as_str() == ENABLED),
            "Metrics in replication rules: minikv_replication_lag_seconds is always available",
        ),
        (
            time.is_some_and(|time| time.status.as_str() == ENABLED),
            "ReplicationTime in replication rules",
        ),
        (
            encrypted.is_some(),
            "SseKmsEncryptedObjects in replication rules: encrypted objects are always replicated, except those with a customer-provided key",
        ),
        (
            replicas.is_some_and(|replicas| replicas.status.as_str() == ENABLED),
            "ReplicaModifications in replication rules: replication is one-way",
        ),
    ] {
        if is_asked {
            return Err(WireError::unsupported(what));
        }
    }
    Ok(())
}

fn word(is_enabled: bool) -> &'static str {
    if is_enabled { ENABLED } else { "Disabled" }
}

fn show(document: &mut Document, rule: &BucketReplicationRule) {
    document.element("ID", &rule.id);
    document.element("Priority", rule.priority.to_string());
    document.element("Status", word(rule.is_enabled));
    document.inside("Filter", |filter| {
        match rule.tags.len() + usize::from(rule.prefix.is_some()) {
            0 | 1 => show_filter(filter, rule),
            _ => filter.inside("And", |and| show_filter(and, rule)),
        }
    });
    if let Some(existing) = rule.has_existing {
        document.inside("ExistingObjectReplication", |inner| {
            inner.element("Status", word(existing));
        });
    }
    document.inside("Destination", |to| {
        to.element("Bucket", &rule.arn);
        to.maybe("StorageClass", rule.storage_class.as_ref());
    });
    document.inside("DeleteMarkerReplication", |markers| {
        markers.element("Status", word(rule.has_markers));
    });
    if rule.has_deletes {
        document.inside(DELETES, |deletes| deletes.element("Status", ENABLED));
    }
}

fn show_filter(document: &mut Document, rule: &BucketReplicationRule) {
    document.maybe("Prefix", rule.prefix.as_ref());
    for (key, value) in &rule.tags {
        document.inside("Tag", |tag| {
            tag.element("Key", key);
            tag.element("Value", value);
        });
    }
}
