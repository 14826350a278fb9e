//! Which records a search matches, and what a tenant may see of them. Pure.
//!
//! Elsewhere: reading the trail (`pages`).

use minikv_model::object::dates;
use minikv_model::object::name::{split_tenant, without_tenant};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::record::Affected;

/// Maximum value of `last`.
pub const MAX_LAST: usize = 10_000;

/// Filters for records. Any text may end with the wildcard `*`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Search {
    /// Milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// `BUCKET` matches that name in every tenant, and `TENANT:BUCKET` or `TENANT/BUCKET` in one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// The object key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// A user's name, canonical id or access key, or `root` or `anonymous`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// A user, access key, policy, tenant, site, notification target or node that an admin call affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub affected: Option<String>,
    /// `DeleteObject`, `Sign in` or `Sign out`, in any case.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// `ok`, `refused`, or a code such as `AccessDenied`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// The request ID from the response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// Return only this many of the newest records.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = MAX_LAST))]
    pub last: Option<usize>,
    /// `next` from the previous response. To get `last` records in pages, newest page first, begin
    /// with `end`, and reduce `last` by the records of each page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// Oldest first.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecords {
    pub records: Vec<Value>,
    /// If set, more records may follow. Repeat the request with this value as `after`.
    pub next: Option<String>,
}

impl Search {
    fn takes(&self, record: &Value) -> bool {
        let at = |path: &str| record.pointer(path).and_then(Value::as_str);
        let is = |wanted: &Option<String>, paths: &[&str]| {
            let wanted = wanted.as_deref();
            wanted.is_none_or(|wanted| paths.iter().any(|path| matches(wanted, at(path))))
        };
        let code = at("/errorCode");
        let outcome = match self.outcome.as_deref() {
            None => true,
            Some("ok") => code.is_none(),
            Some("refused") => code.is_some(),
            Some(wanted) => matches(wanted, code),
        };
        let time = at("/eventTime").and_then(dates::parse_rfc3339).unwrap_or(0);
        let affected = self.affected.as_deref().is_none_or(|wanted| {
            let fields = Affected::FIELDS.iter();
            let mut names = fields.flat_map(|(field, _)| Affected::names(record, field));
            names.any(|name| matches(wanted, Some(name)))
        });
        let bucket = self.bucket.as_deref().is_none_or(|wanted| {
            let named = at("/requestParameters/bucketName");
            matches(wanted, named) || matches(without_tenant(wanted), named.map(without_tenant))
        });
        let user = self.user.as_deref().is_none_or(|wanted| {
            let label = caller_label(&record["userIdentity"]);
            let paths = [
                "/userIdentity/userName",
                "/userIdentity/accessKeyId",
                "/userIdentity/sessionContext/sessionIssuer/accessKeyId",
                "/userIdentity/principalId",
            ];
            is(&self.user, &paths)
                || label.is_some_and(|label| matches_any_case(wanted, label))
                || (at("/userIdentity/type") == Some("AWSAccount")
                    && matches(wanted, at("/userIdentity/accountId")))
        });
        outcome
            && affected
            && bucket
            && self.since.is_none_or(|since| time >= since)
            && self.until.is_none_or(|until| time <= until)
            && is(&self.key, &["/requestParameters/key"])
            && self.takes_action(at("/eventName").unwrap_or_default())
            && is(&self.request, &["/requestID"])
            && user
    }

    fn takes_action(&self, event: &str) -> bool {
        self.action.as_deref().is_none_or(|wanted| {
            matches_any_case(wanted, event)
                || action_label(event).is_some_and(|label| matches_any_case(wanted, label))
        })
    }
}

/// The console's name for one of its own routes.
fn action_label(event: &str) -> Option<&'static str> {
    let (method, route) = event.split_once(" /console/v1/")?;
    match (method, route.split('/').next()?) {
        ("POST", "session" | "providers") => Some("Sign in"),
        ("DELETE", "session") => Some("Sign out"),
        ("POST", "links") => Some("Create presigned URL"),
        ("POST", "archives") => Some("Download ZIP"),
        _ => None,
    }
}

const ROOT: &str = "root";
const ANONYMOUS: &str = "anonymous";
const SERVER: &str = "minikv";

/// The console's name for a caller that is not a user.
fn caller_label(identity: &Value) -> Option<&'static str> {
    match identity["type"].as_str()? {
        "Root" => Some(ROOT),
        "Unknown" if identity["accessKeyId"].is_null() => Some(ANONYMOUS),
        "AWSService" => Some(SERVER),
        _ => None,
    }
}

fn matches_any_case(wanted: &str, text: &str) -> bool {
    match wanted.strip_suffix('*') {
        Some(start) => text
            .get(..start.len())
            .is_some_and(|text| text.eq_ignore_ascii_case(start)),
        None => text.eq_ignore_ascii_case(wanted),
    }
}

fn matches(wanted: &str, text: Option<&str>) -> bool {
    let Some(text) = text else { return false };
    match wanted.strip_suffix('*') {
        Some(start) => text.starts_with(start),
        None => text == wanted,
    }
}

/// A record as a tenant's administrators see it. `None` if they may not see it.
///
/// They see all actions on their tenant, and their own users' sign-ins and actions on other tenants' buckets.
/// For callers from other tenants they see the account but not the name, as in AWS.
pub fn seen_by(account: &str, mut record: Value) -> Option<Value> {
    let is = |path, text: &str| record.pointer(path).and_then(Value::as_str) == Some(text);
    let by_own_user = is("/userIdentity/type", "IAMUser") && is("/userIdentity/accountId", account);
    let is_s3 = is("/eventSource", "s3.amazonaws.com");
    if by_own_user {
        let is_console = record["eventName"]
            .as_str()
            .and_then(action_label)
            .is_some();
        return (is_s3 || is_console || is("/recipientAccountId", account)).then_some(record);
    }
    if !is("/recipientAccountId", account) {
        return None;
    }
    let who = record["userIdentity"].take();
    record["userIdentity"] = match who["type"].as_str() {
        Some("IAMUser") => json!({ "type": "AWSAccount", "accountId": who["accountId"] }),
        kind => json!({ "type": kind }),
    };
    Some(record)
}

/// Which records are shown, and to whom.
#[derive(Clone, Copy)]
pub(super) struct RecordFilter<'a> {
    pub search: &'a Search,
    /// If set, only this tenant's records are shown.
    pub account: Option<&'a str>,
    /// The tenant's name in `Search::bucket`, and the accounts that have had it.
    pub owner: Option<(&'a str, &'a [String])>,
}

/// Whether a record's bucket belongs to this tenant. A request that did not reach an existing bucket
/// counts for the tenant that it names, or else for its caller's.
fn is_owned_by(record: &Value, (tenant, accounts): (&str, &[String])) -> bool {
    let at = |path: &str| {
        let text = record.pointer(path).and_then(Value::as_str);
        text.filter(|text| !text.is_empty())
    };
    if let Some((named, _)) = at("/requestParameters/bucketName").and_then(split_tenant) {
        return named == tenant;
    }
    let account = match (
        at("/recipientAccountId"),
        at("/requestParameters/tenantName"),
    ) {
        (Some(recipient), _) => Some(recipient),
        (None, Some(named)) => return named == tenant,
        (None, None) => at("/userIdentity/accountId"),
    };
    accounts.iter().any(|own| Some(own.as_str()) == account)
}

impl RecordFilter<'_> {
    /// Texts that the line of every shown record contains. Most other lines need not be parsed.
    pub(crate) fn required_texts(&self) -> Vec<&str> {
        let Search {
            bucket,
            key,
            user,
            affected,
            outcome,
            request,
            ..
        } = self.search;
        let outcome = outcome.as_deref().map(|outcome| match outcome {
            "ok" => "",
            "refused" => "errorCode",
            code => code,
        });
        let filters = [request, key, affected].map(Option::as_deref);
        let user = user.as_deref().filter(|wanted| {
            let labels = [ROOT, ANONYMOUS, SERVER];
            !labels.iter().any(|label| matches_any_case(wanted, label))
        });
        let bucket = bucket.as_deref().map(without_tenant);
        let texts = filters
            .into_iter()
            .chain([user, bucket, outcome, self.account])
            .flatten();
        let is_escaped = |one: char| one.is_control() || one == '"' || one == '\\';
        texts
            .map(|text| text.trim_end_matches('*'))
            .filter(|text| !text.contains(is_escaped))
            .collect()
    }

    /// Whether the action in a line may match. Like `required_texts`, this avoids parsing the line.
    pub(crate) fn may_take_action(&self, line: &str) -> bool {
        if self.search.action.is_none() {
            return true;
        }
        let event = line.split_once(r#""eventName":""#);
        let event = event.and_then(|(_, rest)| rest.split('"').next());
        event.is_none_or(|event| event.contains('\\') || self.search.takes_action(event))
    }

    /// Hidden fields are not searched either.
    pub fn shown(&self, record: Value) -> Option<Value> {
        let record = match self.account {
            Some(account) => seen_by(account, record)?,
            None => record,
        };
        let is_owned = self.owner.is_none_or(|owner| is_owned_by(&record, owner));
        (is_owned && self.search.takes(&record)).then_some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_filters_match_the_expected_records() {
        let record = serde_json::json!({
            "eventTime": "2026-12-24T10:00:00.500Z", "eventName": "DeleteObject",
            "userIdentity": { "userName": "alice", "accessKeyId": "AK" },
            "requestParameters": { "bucketName": "photos", "key": "2026/a.jpg" },
            "errorCode": "AccessDenied",
        });
        let takes = |change: fn(&mut Search)| {
            let mut search = Search::default();
            change(&mut search);
            search.takes(&record)
        };
        assert!(takes(|_| {}));
        assert!(takes(|search| search.bucket = Some("photos".into())));
        assert!(!takes(|search| search.bucket = Some("photo".into())));
        assert!(takes(|search| search.key = Some("2026/*".into())));
        assert!(takes(|search| search.user = Some("alice".into())));
        assert!(takes(|search| search.user = Some("AK".into())));
        assert!(takes(|search| search.action = Some("Delete*".into())));
        assert!(takes(|search| search.outcome = Some("refused".into())));
        assert!(takes(|search| search.outcome = Some("AccessDenied".into())));
        assert!(!takes(|search| search.outcome = Some("ok".into())));
        assert!(!takes(|search| search.since = Some(1_800_000_000_000)));
        assert!(takes(|search| search.until = Some(1_800_000_000_000)));
    }

    /// Two teams share a server and a bucket. Each sees its own records, and at most the account of
    /// the other team.
    #[test]
    fn tenant_sees_actions_on_it_and_by_it() {
        let record = |source: &str, account: &str, kind: &str, recipient: &str| {
            json!({
                "eventSource": source, "recipientAccountId": recipient,
                "userIdentity": { "type": kind, "accountId": account, "userName": "alice", "accessKeyId": "AK", "principalId": "id" },
            })
        };
        let seen = |record: &Value, user: Option<&str>| {
            let search = Search {
                user: user.map(str::to_owned),
                ..Search::default()
            };
            let sight = RecordFilter {
                search: &search,
                account: Some("7"),
                owner: None,
            };
            sight.shown(record.clone())
        };
        let s3 = "s3.amazonaws.com";
        for own in [
            record(s3, "7", "IAMUser", "7"),
            record(s3, "7", "IAMUser", "8"),
            record(s3, "7", "IAMUser", ""),
            record("minikv", "7", "IAMUser", "7"),
        ] {
            assert_eq!(seen(&own, Some("alice")), Some(own));
        }
        for other in [
            record(s3, "8", "IAMUser", "8"),
            record(s3, "8", "IAMUser", ""),
            record(s3, "7", "Root", "8"),
            record("minikv", "7", "Root", ""),
            // An operator of tenant 7 manages others.
            record("minikv", "7", "IAMUser", ""),
        ] {
            assert_eq!(seen(&other, None), None, "{other}");
        }
        for (kind, shown) in [
            ("IAMUser", json!({ "type": "AWSAccount", "accountId": "8" })),
            ("Root", json!({ "type": "Root" })),
            ("Unknown", json!({ "type": "Unknown" })),
        ] {
            let guest = record(s3, "8", kind, "7");
            assert_eq!(seen(&guest, None).unwrap()["userIdentity"], shown);
            assert_eq!(seen(&guest, Some("al*")), None, "a name can be guessed");
        }
    }
}
