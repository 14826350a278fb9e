//! Session policies that also mention other AWS services, such as `glue:GetTable`.
//!
//! Table catalogs write one session policy for every service that a job uses. Those parts cannot
//! affect a request to minikv, so they are removed before the policy goes into a token. The token
//! then stays small, and older nodes can read it.
//!
//! Always true: the remaining policy allows and denies the same S3 actions as the original in AWS.
//!
//! Elsewhere: rejecting a Deny of `kms:` or `sts:` actions (`ignored_denials`).

use serde_json::{Map, Value, json};

use super::{Dialect, Policy, PolicyError, PolicyKind, ignored_denials};
use crate::object::text;

impl Policy {
    /// Parses the policy of a new session, without the actions and resources of other services.
    pub fn parse_session(text: &str) -> Result<Policy, PolicyError> {
        let policy = Policy::parse(text.as_bytes(), PolicyKind::User).or_else(|error| {
            let rest = without_other_services(text).ok_or(error)?;
            Policy::parse(rest.as_bytes(), PolicyKind::User).map_err(|mut error| {
                error
                    .advice
                    .push_str(" (the position refers to the policy without other services)");
                error
            })
        })?;
        let whole = text::read(text.as_bytes(), text::Syntax::Json)?;
        ignored_denials::check(&whole, Dialect::Aws).map_err(|error| error.in_text(&whole))?;
        Ok(policy)
    }
}

/// `None` if there is nothing to remove, or the text is not a list of statements.
fn without_other_services(text: &str) -> Option<String> {
    // serde_json would accept duplicate names, and drop all but the last.
    super::json::read(text).ok()?;
    let mut document: Value = serde_json::from_str(text).ok()?;
    let element = document.get_mut("Statement")?;
    let original = as_list(element);
    let mut statements = original.clone();
    statements.retain_mut(|statement| {
        statement.as_object_mut().is_none_or(|statement| {
            retain_ours(statement, "Action", is_other_action)
                && retain_ours(statement, "Resource", is_other_resource)
        })
    });
    if statements == original {
        return None;
    }
    if statements.is_empty() {
        statements.push(json!({ "Effect": "Deny", "Action": "*", "Resource": "*" }));
    }
    *element = Value::Array(statements);
    Some(document.to_string())
}

fn as_list(value: &Value) -> Vec<Value> {
    value
        .as_array()
        .cloned()
        .unwrap_or_else(|| vec![value.clone()])
}

/// Removes other services from the element `name`, or from its negation. Returns whether the
/// statement can still apply to a request.
fn retain_ours(statement: &mut Map<String, Value>, name: &str, is_other: fn(&str) -> bool) -> bool {
    let negation = format!("Not{name}");
    let (key, value) = match (statement.get(name), statement.get(&negation)) {
        (Some(value), None) => (name, value),
        (None, Some(value)) => (negation.as_str(), value),
        // The parser reports the mistake.
        _ => return true,
    };
    let (others, ours): (Vec<Value>, Vec<Value>) = as_list(value)
        .into_iter()
        .partition(|entry| entry.as_str().is_some_and(is_other));
    if others.is_empty() {
        return true;
    }
    if !ours.is_empty() {
        statement.insert(key.to_owned(), Value::Array(ours));
    } else if key == name {
        return false;
    } else {
        statement.remove(key);
        statement.insert(name.to_owned(), json!("*"));
    }
    true
}

pub(super) fn is_other_action(action: &str) -> bool {
    action
        .split_once(':')
        .is_some_and(|(service, _)| is_other_service(service))
}

fn is_other_resource(arn: &str) -> bool {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    matches!(parts[..], ["arn", _, service, _, _, _] if is_other_service(service))
}

/// A wildcard could match S3. MinIO's `admin:` is not ignored either, because its Deny would be lost.
fn is_other_service(service: &str) -> bool {
    let ours = ["", "s3", "minikv", "admin"];
    service
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !ours.iter().any(|one| one.eq_ignore_ascii_case(service))
}
