//! The values of policy condition keys for a request.
//!
//! They are computed only when a policy has such a condition, since most requests never need them.

use std::borrow::Cow;
use std::net::IpAddr;

use super::caller::{Caller, SignatureInfo};
use super::canonical;
use super::claim::Version;
use super::policy::{ConditionValues, MinioAction, keys};
use super::principal::{DEFAULT_TENANT, owner_id};
use super::signature_v4::UNSIGNED_PAYLOAD;
use crate::object::acl::ObjectAcl;
use crate::object::dates;
use crate::object::tags::Tags;

/// A caller's request, and the object that it targets.
pub(crate) struct CallFacts<'a> {
    pub caller: &'a Caller,
    /// The 12-digit account number of the bucket's tenant.
    pub account: &'a str,
    pub tags: ObjectContext<'a>,
}

/// Inputs that do not come from headers: tags, and ACL information.
#[derive(Clone, Copy, Default, Debug)]
pub struct ObjectContext<'a> {
    /// The tags in the call's body.
    pub new: Option<&'a Tags>,
    /// The tags of the requested version. `None` if they were not looked up.
    pub of_object: Option<&'a Tags>,
    /// The owner and ACL of the requested version, or the owner of the version that the call
    /// writes.
    pub acl: Option<&'a ObjectAcl>,
    /// Whether the call sets a public ACL.
    pub opens: bool,
}

/// The override for the `LocationConstraint` in the body of CreateBucket.
pub const LOCATION: &str = "LocationConstraint";

/// Headers of CreateMultipartUpload that describe the object. Its parts and its completion are authorized with the same values.
pub const UPLOAD_HEADERS: [&str; 14] = [
    "x-amz-acl",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

/// Whether a condition key, in lower case, takes its value from `UPLOAD_HEADERS` or from the tags of an upload.
pub fn is_of_upload(key: &str) -> bool {
    const PREFIXES: [&str; 4] = [
        "s3:object-lock-",
        "s3:requestobjecttag",
        "aws:requesttag/",
        "aws:tagkeys",
    ];
    let header = key.strip_prefix("s3:");
    header.is_some_and(|name| UPLOAD_HEADERS.contains(&name))
        || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

type Values<'a> = Option<Vec<Cow<'a, str>>>;

fn one<'a>(value: impl Into<Cow<'a, str>>) -> Values<'a> {
    Some(vec![value.into()])
}

/// The values of all tags that match this lowercase name. An object may have both `Access` and
/// `access`.
fn named<'a, K: AsRef<str>, V: Into<Cow<'a, str>>>(
    tags: impl Iterator<Item = (K, V)>,
    name: &str,
) -> Values<'a> {
    let same = tags.filter(|(tag, _)| tag.as_ref().eq_ignore_ascii_case(name));
    let values: Vec<_> = same.map(|(_, value)| value.into()).collect();
    Some(values).filter(|values| !values.is_empty())
}

impl CallFacts<'_> {
    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.caller.header(name)
    }

    fn parameter(&self, name: &str) -> Option<Cow<'_, str>> {
        self.caller.parameter(name).map(Cow::from)
    }

    /// The tags that a write sets.
    fn new_tags(&self) -> Vec<(String, String)> {
        if let Some(tags) = self.tags.new {
            let tags = tags.iter();
            return tags
                .map(|(key, value)| (key.into(), value.into()))
                .collect();
        }
        let header = self.header("x-amz-tagging");
        let pairs = header.and_then(|text| canonical::query_pairs(&text).ok());
        pairs.unwrap_or_default()
    }

    fn signature(&self, key: &str) -> Values<'_> {
        let SignatureInfo {
            version,
            kind,
            signed_at,
        } = self.caller.request().signature.as_ref()?;
        match key {
            "s3:authtype" => one(*kind),
            "s3:signatureage" => {
                let age = self.caller.request().now.saturating_sub((*signed_at)?);
                one((age * 1_000).to_string())
            }
            _ => one(match version {
                Version::V4 => "AWS4-HMAC-SHA256",
                Version::V2 => "AWS",
            }),
        }
    }

    /// Days until the requested retention ends.
    fn retention_days(&self) -> Values<'_> {
        let until = self.header("x-amz-object-lock-retain-until-date")?;
        let until = dates::parse_rfc3339(&until)? / 1_000;
        let left = until.saturating_sub(self.caller.request().now);
        // Rounded up, so that "at most 10 days" does not admit 10 days and 23 hours.
        one(left.div_ceil(86_400).to_string())
    }

    /// The copy source as `BUCKET/KEY`. If the source names a version, the form with `?versionId=`
    /// is returned too.
    fn copy_source(&self) -> Values<'_> {
        let header = self.header("x-amz-copy-source")?;
        let path = header.split_once("?versionId=").map(|(path, _)| path);
        let decode = |source: &str| {
            let source = canonical::decode(source, false).ok()?;
            Some(
                source
                    .strip_prefix('/')
                    .unwrap_or(&source)
                    .to_owned()
                    .into(),
            )
        };
        path.into_iter().chain([&*header]).map(decode).collect()
    }

    /// In MinIO, a user's own key has the user's name. Any other key is a service account.
    fn minio_principal_type(&self) -> &'static str {
        let caller = self.caller;
        if caller.is_owner(&owner_id(DEFAULT_TENANT)) {
            "Account"
        } else if caller.session.is_none() && *caller.access_key == *caller.user_name() {
            "User"
        } else {
            "AssumedRole"
        }
    }

    fn payload_hash(&self) -> Values<'_> {
        if let Some(hash) = self.header("x-amz-content-sha256") {
            return one(hash);
        }
        let signature = self.caller.request().signature?;
        let is_presigned =
            signature.version == Version::V4 && signature.kind == "REST-QUERY-STRING";
        one(is_presigned.then_some(UNSIGNED_PAYLOAD)?)
    }
}

impl ConditionValues for CallFacts<'_> {
    fn is_unknown(&self, key: &str) -> bool {
        self.caller.has_ended_upload() && is_of_upload(key)
    }

    fn source_address(&self) -> Option<IpAddr> {
        self.caller.request().address
    }

    fn minio_action(&self) -> Option<MinioAction> {
        self.caller.minio_action
    }

    fn get(&self, key: &str) -> Values<'_> {
        let request = self.caller.request();
        if let Some(name) = key.strip_prefix("s3:existingobjecttag/") {
            return named(self.tags.of_object?.iter(), name);
        }
        for prefix in ["s3:requestobjecttag/", "aws:requesttag/"] {
            if let Some(name) = key.strip_prefix(prefix) {
                return named(self.new_tags().into_iter(), name);
            }
        }
        match key {
            "aws:currenttime" => one(dates::rfc3339(request.now * 1_000)),
            "aws:tokenissuetime" => {
                let session = self.caller.session.as_ref()?;
                one(dates::rfc3339(session.issued * 1_000))
            }
            "aws:epochtime" => one(request.now.to_string()),
            "aws:referer" => self.header("referer").and_then(one),
            "aws:useragent" => self.header("user-agent").and_then(one),
            "aws:securetransport" => one(if request.tls { "true" } else { "false" }),
            "aws:sourceip" => one(self.source_address()?.to_string()),
            "aws:resourceaccount" | "s3:resourceaccount" => one(self.account),
            "s3:requestobjecttagkeys" | "aws:tagkeys" => {
                let names = self.new_tags().into_iter().map(|(name, _)| name.into());
                Some(names.collect())
            }
            "s3:authtype" | "s3:signatureage" | "s3:signatureversion" => self.signature(key),
            "s3:prefix" | "s3:delimiter" | "s3:max-keys" => self.parameter(&key[3..]).and_then(one),
            "s3:versionid" => self.parameter("versionId").and_then(one),
            "s3:if-match" | "s3:if-none-match" => self.header(&key[3..]).and_then(one),
            "s3:objectcreationoperation" => {
                let is_sent = |name: &&str| self.parameter(name).is_some();
                let creates = !["uploads", "partNumber"].iter().any(is_sent);
                one(if creates { "true" } else { "false" })
            }
            "s3:object-lock-mode"
            | "s3:object-lock-retain-until-date"
            | "s3:object-lock-legal-hold" => {
                self.header(&format!("x-amz-{}", &key[3..])).and_then(one)
            }
            "s3:object-lock-remaining-retention-days" => self.retention_days(),
            "aws:requestedregion" => one(&*request.region),
            "s3:locationconstraint" => one(self
                .parameter(LOCATION)
                .unwrap_or(Cow::Borrowed(&request.region))),
            // Behind a proxy the client's version is unknown; 1.2 is the lowest one in use.
            "s3:tlsversion" => one(request.tls.then(|| request.tls_version.unwrap_or("1.2"))?),
            "s3:x-amz-copy-source" => self.copy_source(),
            "s3:x-amz-content-sha256" => self.payload_hash(),
            keys::MINIO_PRINCIPAL_TYPE => one(self.minio_principal_type()),
            key if ["aws:groups", keys::EMPTY_CLAIMS, keys::LOGIN_NAMES].contains(&key)
                || keys::is_claim(key) =>
            {
                let values = self.caller.member.as_ref()?.profile.attributes.get(key)?;
                Some(values.iter().map(Cow::from).collect())
            }
            key => self
                .header(
                    key.strip_prefix("s3:")
                        .filter(|name| name.starts_with("x-amz-"))?,
                )
                .and_then(one),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::auth::policy::keys::{ConditionKeySource, KEYS};
    use crate::auth::principal::Principal;
    use crate::object::tags::Tagged;

    /// A Deny on one spelling must not be bypassed with the other.
    #[test]
    fn tags_that_differ_in_case_are_all_evaluated() {
        let pairs = [("Access", "secret"), ("access", "open"), ("other", "x")];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let tags = Tags::new(Tagged::Object, pairs.to_vec()).unwrap();
        let caller = Caller::alone(Principal::root("k"));
        let facts = CallFacts {
            caller: &caller,
            account: "000000000001",
            tags: ObjectContext {
                new: Some(&tags),
                of_object: Some(&tags),
                ..ObjectContext::default()
            },
        };
        for key in ["s3:existingobjecttag/access", "s3:requestobjecttag/access"] {
            assert_eq!(facts.get(key).unwrap(), ["secret", "open"]);
        }
        assert_eq!(facts.get("s3:existingobjecttag/none"), None);
        assert_eq!(facts.get("s3:requestobjecttagkeys").unwrap().len(), 3);
    }

    /// A condition on a key that is missing here would be evaluated as if no request had it.
    #[test]
    fn every_request_condition_key_has_a_value() {
        let names = [
            "referer",
            "user-agent",
            "if-match",
            "if-none-match",
            "x-amz-object-lock-mode",
            "x-amz-object-lock-legal-hold",
        ];
        let of_keys = KEYS.iter().filter_map(|(name, _)| name.strip_prefix("s3:"));
        let of_keys = of_keys.filter(|name| name.starts_with("x-amz-"));
        let mut headers = http::HeaderMap::new();
        for name in names.into_iter().chain(of_keys) {
            headers.insert(
                name.parse::<http::HeaderName>().unwrap(),
                "v".parse().unwrap(),
            );
        }
        let until = "2030-01-01T00:00:00Z".parse().unwrap();
        headers.insert("x-amz-object-lock-retain-until-date", until);
        let query = ["prefix", "delimiter", "max-keys", "versionId"];
        let request = crate::auth::caller::RequestFacts {
            headers,
            query: query.map(|name| (name.to_owned(), "1".to_owned())).to_vec(),
            address: Some([192, 0, 2, 1].into()),
            tls: true,
            tls_version: None,
            region: "us-east-1".into(),
            now: 1_800_000_000,
            signature: Some(SignatureInfo {
                version: Version::V4,
                kind: "POST",
                signed_at: Some(1_800_000_000),
            }),
        };
        let session = crate::auth::session::Session {
            access_key: "ASIA1".into(),
            issued: 1_799_999_000,
            expires: 1_800_009_000,
            role: None,
            policies: Vec::new(),
            of_console: false,
        };
        let who = Principal::root("k").in_session(session.into());
        let caller = Caller::new(who.into(), request);
        let tags = Tags::new(Tagged::Object, vec![("t".into(), "v".into())]).unwrap();
        let facts = CallFacts {
            caller: &caller,
            account: "000000000001",
            tags: ObjectContext {
                new: Some(&tags),
                of_object: Some(&tags),
                ..ObjectContext::default()
            },
        };
        for (name, source) in KEYS
            .iter()
            .filter(|(_, source)| *source == ConditionKeySource::FromRequest)
        {
            let key = name.to_ascii_lowercase();
            let key = if key.ends_with('/') { key + "t" } else { key };
            assert!(facts.get(&key).is_some(), "{name} ({source:?})");
        }
    }
}
