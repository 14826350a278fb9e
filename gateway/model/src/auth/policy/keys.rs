//! The condition keys that a policy may use.
//!
//! Always true: a policy with an unknown key is rejected, so no condition is stored that would not
//! be evaluated.
//!
//! `ConditionValues` must provide every `FromRequest` key. If it omitted one, conditions would
//! treat that key as missing from every request.

use super::Syntax;
use super::error::quoted;
use crate::object::nearest::nearest;

/// Where a key's value comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConditionKeySource {
    /// From `PolicyCaller`, computed within the policy module.
    Caller,
    /// From `ConditionValues`.
    FromRequest,
    /// Never present in minikv: AWS networks, organizations, access points, one-time passwords.
    /// AWS's rules for a missing key apply, as they would in AWS for an external request.
    Nobody,
}

use ConditionKeySource::{Caller, FromRequest, Nobody};

/// Name and source. A name that ends with `/` is followed by a tag name.
pub const KEYS: &[(&str, ConditionKeySource)] = &[
    ("aws:PrincipalAccount", Caller),
    ("aws:PrincipalArn", Caller),
    ("aws:PrincipalIsAWSService", Caller),
    ("aws:PrincipalType", Caller),
    ("aws:ViaAWSService", Caller),
    ("aws:userid", Caller),
    ("aws:username", Caller),
    // 2026-12-31T10:00:00Z
    ("aws:CurrentTime", FromRequest),
    // Seconds since 1970.
    ("aws:EpochTime", FromRequest),
    ("aws:Referer", FromRequest),
    ("aws:RequestedRegion", FromRequest),
    // Tags that CreateBucket and PutBucketTagging send.
    ("aws:RequestTag/", FromRequest),
    ("aws:ResourceAccount", FromRequest),
    // true, false
    ("aws:SecureTransport", FromRequest),
    ("aws:SourceIp", FromRequest),
    // The names of those tags.
    ("aws:TagKeys", FromRequest),
    // When the temporary credentials were issued.
    ("aws:TokenIssueTime", FromRequest),
    ("aws:UserAgent", FromRequest),
    ("s3:ExistingObjectTag/", FromRequest),
    // false when creating a multipart upload or uploading a part, true for a request that creates
    // an object.
    ("s3:ObjectCreationOperation", FromRequest),
    ("s3:RequestObjectTag/", FromRequest),
    ("s3:RequestObjectTagKeys", FromRequest),
    ("s3:ResourceAccount", FromRequest),
    // 1.2, 1.3
    ("s3:TlsVersion", FromRequest),
    // REST-HEADER, REST-QUERY-STRING, POST
    ("s3:authType", FromRequest),
    ("s3:delimiter", FromRequest),
    ("s3:if-match", FromRequest),
    ("s3:if-none-match", FromRequest),
    ("s3:locationconstraint", FromRequest),
    ("s3:max-keys", FromRequest),
    ("s3:object-lock-legal-hold", FromRequest),
    ("s3:object-lock-mode", FromRequest),
    ("s3:object-lock-remaining-retention-days", FromRequest),
    ("s3:object-lock-retain-until-date", FromRequest),
    ("s3:prefix", FromRequest),
    // In ms.
    ("s3:signatureAge", FromRequest),
    // AWS4-HMAC-SHA256, AWS
    ("s3:signatureversion", FromRequest),
    ("s3:versionid", FromRequest),
    ("s3:x-amz-acl", FromRequest),
    ("s3:x-amz-content-sha256", FromRequest),
    // BUCKET/KEY
    ("s3:x-amz-copy-source", FromRequest),
    ("s3:x-amz-grant-full-control", FromRequest),
    ("s3:x-amz-grant-read", FromRequest),
    ("s3:x-amz-grant-read-acp", FromRequest),
    ("s3:x-amz-grant-write", FromRequest),
    ("s3:x-amz-grant-write-acp", FromRequest),
    ("s3:x-amz-metadata-directive", FromRequest),
    ("s3:x-amz-object-ownership", FromRequest),
    ("s3:x-amz-server-side-encryption", FromRequest),
    (
        "s3:x-amz-server-side-encryption-aws-kms-key-id",
        FromRequest,
    ),
    (
        "s3:x-amz-server-side-encryption-customer-algorithm",
        FromRequest,
    ),
    ("s3:x-amz-storage-class", FromRequest),
    ("s3:x-amz-website-redirect-location", FromRequest),
    ("aws:CalledVia", Nobody),
    ("aws:CalledViaFirst", Nobody),
    ("aws:CalledViaLast", Nobody),
    ("aws:FederatedProvider", Nobody),
    ("aws:MultiFactorAuthAge", Nobody),
    ("aws:MultiFactorAuthPresent", Nobody),
    ("aws:PrincipalOrgID", Nobody),
    ("aws:PrincipalOrgPaths", Nobody),
    ("aws:PrincipalServiceName", Nobody),
    ("aws:PrincipalServiceNamesList", Nobody),
    ("aws:PrincipalTag/", Nobody),
    ("aws:ResourceOrgID", Nobody),
    ("aws:ResourceOrgPaths", Nobody),
    ("aws:ResourceTag/", Nobody),
    ("aws:SourceAccount", Nobody),
    ("aws:SourceArn", Nobody),
    ("aws:SourceIdentity", Nobody),
    ("aws:SourceOrgID", Nobody),
    ("aws:SourceOrgPaths", Nobody),
    ("aws:SourceOwner", Nobody),
    ("aws:SourceVpc", Nobody),
    ("aws:SourceVpcArn", Nobody),
    ("aws:SourceVpce", Nobody),
    ("aws:VpcSourceIp", Nobody),
    ("aws:VpceAccount", Nobody),
    ("aws:VpceOrgID", Nobody),
    ("aws:VpceOrgPaths", Nobody),
    ("s3:AccessGrantsInstanceArn", Nobody),
    ("s3:AccessPointNetworkOrigin", Nobody),
    ("s3:AccessPointTag/", Nobody),
    ("s3:BucketTag/", Nobody),
    ("s3:DataAccessPointAccount", Nobody),
    ("s3:DataAccessPointArn", Nobody),
    ("s3:InventoryAccessibleOptionalFields", Nobody),
    ("s3:destinationRegion", Nobody),
    ("s3:isReplicationPauseRequest", Nobody),
];

// Evaluation reads the next three keys, but a policy cannot name them.
/// `aws:principaltype` as MinIO defines it.
pub(crate) const MINIO_PRINCIPAL_TYPE: &str = "minikv:principaltype";
/// The keys of the claims whose value is the empty string. Stored with the claims.
pub const EMPTY_CLAIMS: &str = "minikv:emptyclaims";
/// All names that an LDAP user can sign in with. Stored with the claims.
pub const LOGIN_NAMES: &str = "minikv:loginnames";

/// Prefixes of keys that only MinIO's dialect has.
const OF_MINIO: [&str; 4] = ["ldap:", "sts:", "svc:", "aws:groups"];

/// Whether a key, in lowercase, takes its value from an identity provider.
pub(crate) fn is_claim(key: &str) -> bool {
    key.starts_with("jwt:") || ["ldap:user", "ldap:username", "ldap:groups"].contains(&key)
}

/// Returns the key in lowercase, the form used for lookups. The error suggests a correction.
pub(super) fn read(written: &str, syntax: Syntax) -> Result<String, String> {
    let key = written.to_ascii_lowercase();
    if syntax == Syntax::Minio && OF_MINIO.iter().any(|prefix| key.starts_with(prefix)) {
        return Ok(key);
    }
    let is_known = KEYS.iter().any(|(name, _)| {
        let name = name.to_ascii_lowercase();
        match name.ends_with('/') {
            true => key.len() > name.len() && key.starts_with(&name),
            false => key == name,
        }
    });
    if is_known || is_claim(&key) {
        return Ok(key);
    }
    let names = KEYS.iter().map(|(name, _)| *name);
    Err(match nearest(written, names) {
        Some(near) if near.ends_with('/') => {
            format!(
                "{} is unknown; did you mean {near}NAME-OF-A-TAG?",
                quoted(written)
            )
        }
        Some(near) => format!("{} is unknown; did you mean {near}?", quoted(written)),
        None => format!(
            "{} is unknown; write one of S3's keys, such as aws:SourceIp or s3:prefix",
            quoted(written)
        ),
    })
}
