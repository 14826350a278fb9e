//! AWS's definition of "public": a bucket policy that grants access to principals that it does not
//! list.
//!
//! An Allow for everyone is public, unless a condition requires a fixed value for a key that
//! identifies the caller or its origin.

use super::conditions::{Condition, SetOperator, Values};
use super::statement::{Effect, Statement};

/// Keys that identify the caller or its origin, in lowercase.
const TELLING: [&str; 14] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:principalorgpaths",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceip",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpce",
    "aws:userid",
    "s3:dataaccesspointaccount",
    "s3:dataaccesspointarn",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
];

pub(super) fn is_public(statement: &Statement) -> bool {
    let principals = statement.principals.as_ref();
    let is_for_all = principals.is_some_and(|principals| principals.include_everybody());
    statement.effect == Effect::Allow && is_for_all && !statement.conditions.iter().any(is_narrow)
}

/// Whether the condition admits only callers with a fixed value.
fn is_narrow(condition: &Condition) -> bool {
    let operator = condition.operator;
    // These operators also hold when the key is missing.
    let holds_without =
        operator.is_negated || operator.if_exists || operator.several == Some(SetOperator::All);
    !holds_without && names_fixed_identity(condition)
}

/// Whether the condition holds for every caller except those identified by one of its fixed values.
pub(super) fn requires_other_identity(condition: &Condition) -> bool {
    let operator = condition.operator;
    operator.is_negated
        && operator.several != Some(SetOperator::Any)
        && names_fixed_identity(condition)
}

fn names_fixed_identity(condition: &Condition) -> bool {
    if !TELLING.contains(&condition.key.as_str()) {
        return false;
    }
    match &condition.values {
        Values::Networks(all) => !all.iter().any(|network| network.is_wide()),
        // `anonymous` is the `aws:userid` of every unsigned request.
        Values::Texts(all) => all
            .iter()
            .all(|one| one.is_fixed() && !one.matches_text("anonymous")),
        Values::Arns(all) => all
            .iter()
            .flat_map(|arn| arn.patterns())
            .all(|one| one.is_fixed()),
        _ => false,
    }
}
