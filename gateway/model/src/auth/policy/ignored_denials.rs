//! Finds a Deny that would not stop what it names, so that a new policy with one can be rejected.
//!
//! Always true:
//! * parsing does not run this check, so a stored policy still loads. Its Deny of `kms:Decrypt` then
//!   applies to every key that it may mean (`undecryptable_keys`);
//! * a Deny of an operation that minikv does not have is accepted, because nothing can bypass it.

use super::error::{PolicyError, PolicySyntaxError, quoted, refusal};
use super::json::{self, JsonContent, JsonMember, Value};
use super::pattern::Pattern;
use super::{Dialect, Policy, Syntax, keys, minio_actions, other_services};
use crate::auth::action::Action;
use crate::object::encryption::ring::key_name;

const IGNORED: &str = "Policy has a Deny that would have no effect";
const LISTEN: &str = "s3:listenbucketnotification";

/// The names of operations that minikv authorizes with another action.
const AUTHORIZED_AS: [(&str, Action); 9] = [
    (
        "s3:getobjectversionforreplication",
        Action::GetObjectVersion,
    ),
    ("s3:headbucket", Action::ListBucket),
    (LISTEN, Action::ListBucket),
    ("s3:listtagsforresource", Action::GetBucketTagging),
    ("s3:replicatedelete", Action::DeleteObject),
    ("s3:replicateobject", Action::PutObject),
    ("s3:replicatetags", Action::PutObjectTagging),
    ("s3:tagresource", Action::PutBucketTagging),
    ("s3:untagresource", Action::PutBucketTagging),
];

/// Prefixes of condition keys that never have a value, although minikv has what they describe.
const KEYS_WITHOUT_VALUE: [&str; 6] = [
    "aws:federatedprovider",
    "aws:resourcetag/",
    "jwt:jti",
    "s3:buckettag/",
    "sts:",
    "svc:",
];

impl Policy {
    /// Fails if the policy has a Deny that would not be enforced. Call it before storing a policy.
    pub fn check_denials(&self) -> Result<(), PolicyError> {
        check(&self.text, self.dialect).map_err(|error| error.in_text(&self.text))
    }
}

/// Reads the text itself, because parsing discards the names that mean nothing to minikv.
pub(super) fn check(text: &str, dialect: Dialect) -> Result<(), PolicySyntaxError> {
    let document = json::read(text)?;
    for statement in items(&document, "Statement") {
        if texts(statement, "Effect").any(|(_, effect)| effect == "Deny") {
            check_actions(statement, dialect)?;
            check_keys(statement)?;
        }
    }
    Ok(())
}

fn check_actions(statement: &Value, dialect: Dialect) -> Result<(), PolicySyntaxError> {
    for (at, action) in texts(statement, "Action") {
        if let Some(why) = why_ignored(action, statement, dialect) {
            return Err(refusal(at, IGNORED, format!("{} {why}", quoted(action))));
        }
    }
    match texts(statement, "Resource").find(|(_, arn)| is_kms_key(arn)) {
        Some((at, _)) => Err(refusal(
            at,
            IGNORED,
            "permissions on KMS keys are not supported; deny s3:GetObject or s3:PutObject on the objects instead",
        )),
        None => Ok(()),
    }
}

fn is_kms_key(arn: &str) -> bool {
    arn.split(':').nth(2) == Some("kms")
}

/// Patterns for the names of the master keys on which a Deny statement names `kms:Decrypt`.
pub(super) fn undecryptable_keys(statement: &Value) -> Vec<String> {
    let resources = || texts(statement, "Resource").map(|(_, arn)| arn);
    let names_keys = resources().any(is_kms_key);
    let is_denied = texts(statement, "Action").any(|(_, action)| {
        matches(action, "kms:decrypt") && (names_keys || minio_actions::is_of_minio(action))
    });
    if !is_denied {
        return Vec::new();
    }
    if !names_keys || resources().any(|arn| arn == "*" || arn.contains("${")) {
        return vec!["*".to_owned()];
    }
    let keys = resources().filter(|arn| is_kms_key(arn));
    keys.map(|arn| key_name(arn).to_owned()).collect()
}

/// Patterns for the names of the master keys that a statement excludes with `NotResource`.
pub(super) fn exempt_keys(statement: &Value) -> Vec<String> {
    let arns = texts(statement, "NotResource").map(|(_, arn)| arn);
    let keys = arns.filter(|arn| is_kms_key(arn) && !arn.contains("${"));
    keys.map(|arn| key_name(arn).to_owned()).collect()
}

fn why_ignored(action: &str, statement: &Value, dialect: Dialect) -> Option<String> {
    let service = action.split_once(':')?.0.to_ascii_lowercase();
    let why = match service.as_str() {
        "kms" => "is not supported; remove it, or deny s3:GetObject or s3:PutObject instead",
        "sts" => "is not checked; remove it, and deny what the session must not do instead",
        "admin" if !minio_actions::is_known(|name| matches(action, name)) => {
            "is unknown; correct or remove it"
        }
        "minikv"
            if items(statement, "NotResource").is_empty()
                && texts(statement, "Resource").all(|(_, resource)| resource != "*") =>
        {
            "does not apply to buckets; deny it on the resource \"*\""
        }
        "s3" if !Action::ALL.iter().any(|own| matches(action, own.name())) => {
            let is_denied = |checked: Action| {
                texts(statement, "Action").any(|(_, other)| matches(other, checked.name()))
            };
            let (_, checked) = AUTHORIZED_AS.into_iter().find(|(name, checked)| {
                let is_enforced = *name == LISTEN && dialect == Dialect::Minio;
                matches(action, name) && !is_enforced && !is_denied(*checked)
            })?;
            return Some(format!(
                "is not checked, because minikv authorizes that operation with {}; deny that too, or remove it",
                checked.name()
            ));
        }
        _ => return None,
    };
    Some(why.to_owned())
}

fn check_keys(statement: &Value) -> Result<(), PolicySyntaxError> {
    let is_of_other_services = items(statement, "NotAction").is_empty()
        && texts(statement, "Action").all(|(_, action)| other_services::is_other_action(action));
    let operators = items(statement, "Condition").iter().flat_map(members);
    let mut used = operators.flat_map(|operator| members(&operator.value));
    match used.find(|key| !is_of_other_services && lacks_value(&key.name.to_ascii_lowercase())) {
        Some(key) => Err(refusal(
            key.at,
            IGNORED,
            format!(
                "{} never has a value in minikv; remove the condition, or use another key",
                quoted(&key.name)
            ),
        )),
        None => Ok(()),
    }
}

fn lacks_value(key: &str) -> bool {
    KEYS_WITHOUT_VALUE
        .iter()
        .any(|start| key.starts_with(start))
        || (key.starts_with("ldap:") && !keys::is_claim(key))
}

pub(super) fn matches(pattern: &str, name: &str) -> bool {
    Pattern::read(pattern, 0, Syntax::Plain).is_ok_and(|pattern| {
        pattern
            .ignoring_case()
            .matches_text(&name.to_ascii_lowercase())
    })
}

fn members(value: &Value) -> &[JsonMember] {
    match &value.content {
        JsonContent::Object(members) => members,
        _ => &[],
    }
}

/// The value of an element, which may be a list or a single item.
fn items<'a>(object: &'a Value, element: &str) -> &'a [Value] {
    let Some(member) = members(object).iter().find(|one| one.name == element) else {
        return &[];
    };
    match &member.value.content {
        JsonContent::Array(all) => all,
        JsonContent::Null => &[],
        _ => std::slice::from_ref(&member.value),
    }
}

fn texts<'a>(object: &'a Value, element: &str) -> impl Iterator<Item = (usize, &'a str)> + use<'a> {
    items(object, element)
        .iter()
        .filter_map(|item| match &item.content {
            JsonContent::Text(text) => Some((item.at, text.as_str())),
            _ => None,
        })
}
