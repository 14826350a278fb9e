//! An audit record: one line of JSON with AWS CloudTrail's field names, so that CloudTrail tools
//! can read it.
//!
//! Always true: a record is one line, whatever text the request contained. Client-supplied text is
//! truncated to `MAX_TEXT`.

use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;

use minikv_base::ids::TenantId;
use minikv_model::auth::access_key::beginning;
use minikv_model::auth::principal::{Principal, PrincipalRole, account_number};
use minikv_model::object::dates;
use minikv_model::object::json;
use serde::Serialize;
use serde_json::Value;

use super::key_list;

/// The maximum length of client-supplied text. It fits an object key, which has up to 1024 bytes.
const MAX_TEXT: usize = 1024;
/// The maximum number of denied requests from unknown callers that are recorded per batch, so that
/// callers without a key cannot fill the trail.
const MAX_UNKNOWN: u32 = 100;

#[derive(Clone, PartialEq, Debug)]
pub struct Record<'a> {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// `s3.amazonaws.com` or `minikv`.
    pub event_source: &'static str,
    pub event_name: &'a str,
    pub read_only: bool,
    pub source: Option<IpAddr>,
    pub user_agent: &'a str,
    pub user_identity: Identity,
    pub request_parameters: Parameters<'a>,
    /// The affected tenant. Its administrators can see the record.
    pub recipient: Option<TenantId>,
    /// The S3 error code. `None` if the request succeeded.
    pub error_code: Option<&'a str>,
    pub request_id: &'a str,
    pub additional_event_data: Traffic,
}

/// The caller as pre-serialized JSON, because most records have the same caller as the previous
/// one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The caller has not proven that it has a key.
    is_unknown: bool,
    json: Arc<str>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct UserIdentity<'a> {
    /// `Root`, `IAMUser`, `Unknown` (no signature, or a wrong one) or `AWSService` (minikv itself).
    #[serde(rename = "type")]
    kind: &'static str,
    /// Canonical id.
    #[serde(skip_serializing_if = "str::is_empty")]
    principal_id: &'a str,
    /// Number of the tenant.
    #[serde(skip_serializing_if = "str::is_empty")]
    account_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_name: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    access_key_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_context: Option<SessionContext>,
}

/// Describes a caller's temporary credentials.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionContext {
    session_issuer: SessionIssuer,
    attributes: SessionAttributes,
    /// `ROLE/NAME` of AssumeRole.
    #[serde(skip_serializing_if = "Option::is_none")]
    assumed_role: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionIssuer {
    /// The key from which the credentials were created.
    access_key_id: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionAttributes {
    creation_date: String,
}

impl From<UserIdentity<'_>> for Identity {
    fn from(identity: UserIdentity<'_>) -> Identity {
        Identity {
            is_unknown: identity.kind == "Unknown",
            json: json::encode(&identity).into(),
        }
    }
}

/// The target of the request.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Parameters<'a> {
    pub bucket_name: &'a str,
    pub key: &'a str,
    pub version_id: &'a str,
    /// The path of an admin port request, without its query.
    pub path: &'a str,
    /// For a record that reports missing records: how many are missing.
    pub count: Option<u64>,
    /// What an admin call affected.
    pub affected: Option<&'a Affected>,
}

/// What an admin call affected, other than a bucket or object. Names only, never secrets or documents.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Affected {
    pub user: String,
    pub access_key: String,
    pub policies: Vec<String>,
    pub tenant: String,
    pub site: String,
    /// A notification target.
    pub target: String,
    pub node: String,
    /// The directory of a new drive.
    pub drive_path: String,
    pub group: String,
    /// An identity provider.
    pub provider: String,
}

impl Affected {
    /// The corresponding fields of `requestParameters`, and their labels in `minikv audit`.
    pub const FIELDS: [(&'static str, &'static str); 10] = [
        ("userName", "user"),
        ("accessKeyId", "key"),
        ("policyNames", "policy"),
        ("tenantName", "tenant"),
        ("siteName", "site"),
        ("targetName", "target"),
        ("nodeId", "node"),
        ("drivePath", "drive"),
        ("groupName", "group"),
        ("providerName", "provider"),
    ];

    /// The names in one of these fields of a record.
    pub fn names<'a>(record: &'a Value, field: &str) -> impl Iterator<Item = &'a str> {
        let values = match &record["requestParameters"][field] {
            Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        values.iter().filter_map(Value::as_str)
    }

    fn write(&self, out: &mut Vec<u8>) {
        field(out, ",\"userName\":", &self.user);
        field(out, ",\"accessKeyId\":", &self.access_key);
        if !self.policies.is_empty() {
            let names = Value::from(self.policies.as_slice()).to_string();
            push(out, &[",\"policyNames\":", &names]);
        }
        field(out, ",\"tenantName\":", &self.tenant);
        field(out, ",\"siteName\":", &self.site);
        field(out, ",\"targetName\":", &self.target);
        field(out, ",\"nodeId\":", &self.node);
        field(out, ",\"drivePath\":", &self.drive_path);
        field(out, ",\"groupName\":", &self.group);
        field(out, ",\"providerName\":", &self.provider);
    }
}

/// Sizes of the request and response bodies.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
}

/// Whether an S3 operation of this name changes nothing.
pub fn is_read(api: &str) -> bool {
    // Despite its name, this operation creates credentials.
    if api == "GetSessionToken" {
        return false;
    }
    let reads = ["Get", "Head", "List", "Preflight", "Unknown"];
    reads.iter().any(|start| api.starts_with(start))
}

impl Record<'_> {
    /// The record as it would appear in the trail.
    pub fn to_json(&self) -> Value {
        let mut lines = Lines::default();
        lines.add(self);
        serde_json::from_slice(lines.text()).unwrap_or_default()
    }

    /// Writes one line of JSON, omitting empty fields. `second`: the time without its milliseconds.
    /// `keys`, if there are any, replace the record's own key.
    ///
    /// Serialized by hand because every write pays for it: serde takes 15,000 instructions, 4% of a
    /// PUT.
    fn write(&self, out: &mut Vec<u8>, second: &str, keys: &[&str]) {
        push(
            out,
            &[
                "{\"eventVersion\":\"",
                VERSION,
                "\",\"eventTime\":\"",
                second,
            ],
        );
        // Writing into memory does not fail.
        let _ = write!(out, "{:03}Z", self.at_ms % 1_000);
        push(out, &["\",\"eventSource\":\"", self.event_source, "\""]);
        field(out, ",\"eventName\":", self.event_name);
        let read_only = match self.read_only {
            true => ",\"readOnly\":true",
            false => ",\"readOnly\":false",
        };
        push(out, &[read_only]);
        if let Some(source) = self.source {
            let _ = write!(out, ",\"sourceIPAddress\":\"{source}\"");
        }
        field(out, ",\"userAgent\":", self.user_agent);
        push(out, &[",\"userIdentity\":", &self.user_identity.json]);
        push(out, &[",\"requestParameters\":{"]);
        let first = out.len();
        let parameters = &self.request_parameters;
        field(out, ",\"bucketName\":", parameters.bucket_name);
        if keys.is_empty() {
            field(out, ",\"key\":", parameters.key);
        } else {
            key_list::write(out, keys);
        }
        field(out, ",\"versionId\":", parameters.version_id);
        field(out, ",\"path\":", parameters.path);
        if let Some(affected) = parameters.affected {
            affected.write(out);
        }
        if let Some(count) = parameters.count {
            let _ = write!(out, ",\"count\":{count}");
        }
        if out.len() > first {
            out.remove(first);
        }
        out.push(b'}');
        if let Some(tenant) = self.recipient {
            let _ = write!(out, ",\"recipientAccountId\":\"{:012}\"", tenant.0);
        }
        field(out, ",\"errorCode\":", self.error_code.unwrap_or_default());
        field(out, ",\"requestID\":", self.request_id);
        let Traffic { received, sent } = self.additional_event_data;
        if received > 0 || sent > 0 {
            let _ = write!(
                out,
                ",\"additionalEventData\":{{\"bytesTransferredIn\":{received},\"bytesTransferredOut\":{sent}}}"
            );
        }
        push(out, &["}\n"]);
    }
}

fn push(out: &mut Vec<u8>, parts: &[&str]) {
    for part in parts {
        out.extend_from_slice(part.as_bytes());
    }
}

fn field(out: &mut Vec<u8>, name: &str, value: &str) {
    if !value.is_empty() {
        push(out, &[name]);
        let _ = serde_json::to_writer(out, value);
    }
}

impl Identity {
    fn of(caller: &Principal, user_name: Option<&str>) -> Identity {
        if caller.role == PrincipalRole::Nobody {
            return Identity::unproven(None);
        }
        let identity = UserIdentity {
            kind: match caller.role {
                PrincipalRole::Root => "Root",
                _ => "IAMUser",
            },
            principal_id: caller.canonical_id(),
            account_id: &account_number(caller.tenant),
            user_name,
            access_key_id: caller.signs_with(),
            session_context: caller.session.as_ref().map(|session| SessionContext {
                session_issuer: SessionIssuer {
                    access_key_id: caller.access_key.to_string(),
                },
                attributes: SessionAttributes {
                    creation_date: dates::rfc3339(session.issued * 1_000),
                },
                assumed_role: session.role.clone(),
            }),
        };
        identity.into()
    }

    /// A caller that claimed to have a key but did not prove it.
    pub fn unproven(claimed_key: Option<&str>) -> Identity {
        let identity = UserIdentity {
            kind: "Unknown",
            access_key_id: &claimed_key.map(beginning).unwrap_or_default(),
            ..UserIdentity::default()
        };
        identity.into()
    }

    /// minikv itself.
    fn of_server() -> Identity {
        let identity = UserIdentity {
            kind: "AWSService",
            ..UserIdentity::default()
        };
        identity.into()
    }
}

/// Truncates client-supplied text.
pub fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}

/// Records as lines of text.
#[derive(Default)]
pub struct Lines {
    text: Vec<u8>,
    records: u64,
    /// About how much the text grows when its lists of keys are expanded.
    repeated_bytes: usize,
    unknown: u32,
    /// The length of the records of denied requests from unknown callers, and its limit.
    unknown_bytes: usize,
    max_unknown_bytes: Option<usize>,
    left_out: u64,
    /// The caller of the previous record.
    caller: Option<(Arc<Principal>, Identity)>,
    /// The time of the previous record: seconds since 1970, and `2026-12-24T10:00:00.`.
    second: Option<(u64, String)>,
}

impl Lines {
    /// Stops recording denied requests from unknown callers once they take this many bytes.
    pub(super) fn new(max_unknown_bytes: usize) -> Lines {
        Lines {
            max_unknown_bytes: Some(max_unknown_bytes),
            ..Lines::default()
        }
    }

    pub(super) fn unknown_bytes(&self) -> usize {
        self.unknown_bytes
    }

    /// The identity of a verified caller. `name` looks up its display name.
    pub fn identity(
        &mut self,
        caller: &Arc<Principal>,
        name: impl FnOnce() -> Option<String>,
    ) -> Identity {
        if let Some((principal, identity)) = &self.caller
            && Arc::ptr_eq(principal, caller)
        {
            return identity.clone();
        }
        let identity = Identity::of(caller, name().as_deref());
        self.caller = Some((caller.clone(), identity.clone()));
        identity
    }

    pub fn add(&mut self, record: &Record<'_>) {
        let is_limited = record.user_identity.is_unknown && record.error_code.is_some();
        let is_spent = self
            .max_unknown_bytes
            .is_some_and(|max| self.unknown_bytes >= max);
        if is_limited && (self.unknown == MAX_UNKNOWN || is_spent) {
            self.left_out += 1;
            return;
        }
        let start = self.text.len();
        self.write(record, &[]);
        self.records += 1;
        if is_limited {
            self.unknown += 1;
            self.unknown_bytes += self.text.len() - start;
        }
    }

    /// Like `add` for each key, with that key in the record.
    pub fn add_for_keys(&mut self, record: &Record<'_>, keys: &[&str]) {
        // Errors may be subject to `MAX_UNKNOWN`, and empty fields are omitted.
        if keys.len() < 2
            || record.error_code.is_some()
            || record.request_parameters.bucket_name.is_empty()
            || keys.contains(&"")
        {
            let mut record = record.clone();
            for key in keys {
                record.request_parameters.key = key;
                self.add(&record);
            }
            return;
        }
        let start = self.text.len();
        self.write(record, keys);
        self.records += keys.len() as u64;
        self.repeated_bytes += (keys.len() - 1) * key_list::shared_len(&self.text[start..]);
    }

    /// The approximate length of the text with one line per key.
    pub(super) fn expanded_len(&self) -> usize {
        self.text.len() + self.repeated_bytes
    }

    fn write(&mut self, record: &Record<'_>, keys: &[&str]) {
        let seconds = record.at_ms / 1_000;
        let known = self.second.take().filter(|(known, _)| *known == seconds);
        let (_, second) = self.second.insert(known.unwrap_or_else(|| {
            let time = dates::rfc3339(seconds * 1_000);
            (seconds, time.trim_end_matches("000Z").to_owned())
        }));
        record.write(&mut self.text, second, keys);
    }

    /// Adds a record that reports missing records.
    pub(crate) fn add_missing(&mut self, now_ms: u64, what: &'static str, count: u64) {
        if count == 0 {
            return;
        }
        let record = Record {
            at_ms: now_ms,
            event_source: "minikv",
            event_name: what,
            read_only: true,
            source: None,
            user_agent: "",
            user_identity: Identity::of_server(),
            request_parameters: Parameters {
                count: Some(count),
                ..Parameters::default()
            },
            recipient: None,
            error_code: None,
            request_id: "",
            additional_event_data: Traffic::default(),
        };
        self.add(&record);
    }

    /// The number of denied requests from unknown callers that were omitted since the last call.
    pub(crate) fn take_left_out(&mut self) -> u64 {
        std::mem::take(&mut self.left_out)
    }

    pub fn text(&self) -> &[u8] {
        &self.text
    }

    pub fn records(&self) -> u64 {
        self.records
    }
}

/// The version of CloudTrail's record format.
const VERSION: &str = "1.11";

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use http::HeaderValue;
    use minikv_model::auth::claim::claimed_key;

    use super::*;

    pub fn record(key: &str) -> Record<'_> {
        Record {
            at_ms: 1_795_000_000_123,
            event_source: "s3.amazonaws.com",
            event_name: "DeleteObject",
            read_only: false,
            source: Some("10.0.0.7".parse().unwrap()),
            user_agent: "aws-cli/2",
            user_identity: Identity::from(UserIdentity {
                kind: "IAMUser",
                access_key_id: "AKIDALICE",
                ..UserIdentity::default()
            }),
            request_parameters: Parameters {
                bucket_name: "photos",
                key,
                ..Parameters::default()
            },
            recipient: Some(TenantId(7)),
            error_code: None,
            request_id: "00000000000000AB",
            additional_event_data: Traffic::default(),
        }
    }

    /// Programs read these names.
    #[test]
    fn record_uses_cloudtrail_field_names() {
        let mut lines = Lines::default();
        lines.add(&record("a.jpg"));
        let text = std::str::from_utf8(lines.text()).unwrap();
        insta::assert_snapshot!(text.trim_end(), @r#"{"eventVersion":"1.11","eventTime":"2026-11-18T11:06:40.123Z","eventSource":"s3.amazonaws.com","eventName":"DeleteObject","readOnly":false,"sourceIPAddress":"10.0.0.7","userAgent":"aws-cli/2","userIdentity":{"type":"IAMUser","accessKeyId":"AKIDALICE"},"requestParameters":{"bucketName":"photos","key":"a.jpg"},"recipientAccountId":"000000000007","requestID":"00000000000000AB"}"#);
    }

    /// The caller and second of the previous record are cached. The cache must not go stale.
    #[test]
    fn each_record_has_its_own_caller_and_time() {
        let mut lines = Lines::default();
        for (user, at_ms) in [("A", 999), ("A", 1_000), ("B", 1_007), ("A", 61_000)] {
            let caller = Arc::new(Principal::root(user));
            let user_identity = lines.identity(&caller, || Some(user.to_lowercase()));
            let record = Record {
                at_ms,
                user_identity,
                ..record("x")
            };
            lines.add(&record);
        }
        let read = |line: &str| -> serde_json::Value { serde_json::from_str(line).unwrap() };
        let text = std::str::from_utf8(lines.text()).unwrap();
        let said = text.lines().map(read).map(|record| {
            let (who, time) = (&record["userIdentity"], &record["eventTime"]);
            let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();
            text(&who["accessKeyId"]) + &text(&who["userName"]) + &text(time)[16..]
        });
        let expected = ["Aa:00.999Z", "Aa:01.000Z", "Bb:01.007Z", "Aa:01.000Z"];
        assert_eq!(said.collect::<Vec<_>>(), expected);
    }

    /// A key with line breaks must not look like a second record.
    #[test]
    fn client_text_stays_in_its_field() {
        let mut lines = Lines::default();
        let key = "a\n{\"eventName\":\"forged\"}\u{1b}[2J";
        lines.add(&record(key));
        let text = std::str::from_utf8(lines.text()).unwrap();
        assert_eq!(text.lines().count(), 1);
        let read: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(read["requestParameters"]["key"], key);
    }

    /// Without a limit, anonymous callers could push other records out of a size-limited trail.
    #[test]
    fn callers_without_a_key_cannot_fill_the_trail() {
        let mut lines = Lines::default();
        for _ in 0..1_000 {
            let unknown = Record {
                user_identity: Identity::unproven(None),
                error_code: Some("AccessDenied"),
                ..record("x")
            };
            lines.add(&unknown);
        }
        lines.add(&record("of-a-known-caller"));
        assert_eq!(lines.records(), u64::from(MAX_UNKNOWN) + 1);
        assert_eq!(lines.take_left_out(), 1_000 - u64::from(MAX_UNKNOWN));
    }

    /// The user swapped the access key and the secret key.
    #[test]
    fn secret_in_the_wrong_field_is_not_recorded() {
        let secret = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
        let header = HeaderValue::from_static("AWS wJalrXUtnFEMIK7MDENGbPxRfiCYEXAMPLEKEY:c2ln");
        let claimed = claimed_key(Some(&header), "").unwrap();
        for (claimed, shown) in [
            (&*claimed, "\"wJalrXUt…\""),
            ("abcd", "\"ab…\""),
            (secret, "\"wJalrXUt…\""),
        ] {
            let json = Identity::unproven(Some(claimed)).json;
            assert!(json.contains(shown), "{json}");
        }
    }

    #[test]
    fn access_key_is_found_in_headers_and_queries() {
        let header = |text: &'static str| HeaderValue::from_static(text);
        let v4 = header(
            "AWS4-HMAC-SHA256 Credential=AK/20261224/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=00",
        );
        assert_eq!(claimed_key(Some(&v4), "").as_deref(), Some("AK"));
        assert_eq!(
            claimed_key(Some(&header("AWS AK:c2ln")), "").as_deref(),
            Some("AK")
        );
        let url =
            "X-Amz-Credential=AK%2F20261224%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Signature=00";
        assert_eq!(claimed_key(None, url).as_deref(), Some("AK"));
        assert_eq!(
            claimed_key(None, "AWSAccessKeyId=AK&Signature=x").as_deref(),
            Some("AK")
        );
        assert_eq!(claimed_key(None, "list-type=2"), None);
    }
}
