//! Finds the parts of a policy from MinIO that have a different effect in minikv.
//!
//! Elsewhere: the list of these differences (`docs/reference/minio.md`), and the comparison with a MinIO
//! server (`compat-tests/other_stores/permissions`).

use super::conditions::Condition;
use super::minio_values::{GROUP_KEYS, NEVER_MISSING, spell_dn};
use super::pattern::Pattern;
use super::principals::Principals;
use super::statement::{Effect, Statement};
use super::{Policy, dialect, keys, minio_actions};
use crate::auth::action::Action;

/// Prefixes of keys whose values differ even in MinIO's dialect.
const KEY_DIFFERENCES: [(&str, &str); 9] = [
    (
        "aws:groups",
        "aws:groups also lists local groups, which MinIO omits",
    ),
    (
        "aws:sourceip",
        "aws:SourceIp follows X-Forwarded-For only from trusted-proxies",
    ),
    ("jwt:aud", "jwt:aud also has a value if the claim is a list"),
    (
        "jwt:scope",
        "jwt:scope also has a value if the claim is a list",
    ),
    ("jwt:jti", "jwt:jti never has a value"),
    (
        "s3:existingobjecttag/",
        "s3:ExistingObjectTag has the stored tags, never those of the request",
    ),
    (
        "s3:requestobjecttag",
        "s3:RequestObjectTag has the tags of the request, never the stored ones",
    ),
    (
        "s3:locationconstraint",
        "s3:LocationConstraint defaults to the server's region",
    ),
    (
        "s3:signatureage",
        "s3:signatureAge also applies to requests that are not presigned",
    ),
];

/// Prefixes of action and key names that parsing does not retain.
const NAME_DIFFERENCES: [(&str, &str); 4] = [
    (
        "admin:",
        "admin: actions map to minikv's broader actions, or have no effect",
    ),
    ("kms:", "kms: actions grant nothing"),
    ("sts:", "sts: actions and conditions have no effect"),
    (
        "s3:ListenNotification",
        "s3:ListenNotification covers only the buckets that the user may list or watch",
    ),
];

/// One line per difference. `has_ldap`: whether the policy can apply to LDAP users.
pub fn differences_from_minio(policy: &Policy, has_ldap: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (number, statement) in policy.statements.iter().enumerate() {
        let mut found = match &statement.principals {
            Some(principals) => of_bucket_statement(statement, principals),
            None => of_user_statement(statement, has_ldap),
        };
        found.extend(of_actions(statement, policy));
        found.extend(applicable(KEY_DIFFERENCES.map(|(prefix, text)| {
            (statement.uses_key(|key| key.starts_with(prefix)), text)
        })));
        lines.extend(
            found
                .iter()
                .map(|text| format!("statement {}: {text}", number + 1)),
        );
    }
    lines.extend(applicable(NAME_DIFFERENCES.map(|(prefix, text)| {
        (policy.text.contains(&format!("\"{prefix}")), text)
    })));
    lines.extend(applicable([(
        policy.dialect.is_aws() && policy.text.contains("\"s3:ListenBucket"),
        "s3:ListenBucketNotification has no effect in a bucket policy",
    )]));
    lines
}

fn applicable<const N: usize>(rules: [(bool, &str); N]) -> Vec<String> {
    rules
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, text)| text.to_owned())
        .collect()
}

fn of_bucket_statement(statement: &Statement, principals: &Principals) -> Vec<String> {
    let (is_deny, is_for_all) = (
        statement.effect == Effect::Deny,
        principals.include_everybody(),
    );
    let is_about_caller = |key: &str| {
        [
            "aws:username",
            "aws:userid",
            "aws:principaltype",
            "s3:authtype",
            "s3:signatureversion",
        ]
        .contains(&key)
    };
    let follows_aws = |condition: &Condition| {
        NEVER_MISSING.contains(&condition.key.as_str())
            || condition.is_negated_differently_in_minio()
    };
    let mut found = applicable([
        (
            is_deny && is_for_all,
            "this Deny applies to all users, including root; MinIO applies it only to anonymous requests",
        ),
        (
            !is_for_all || (!is_deny && statement.uses_key(is_about_caller)),
            "it applies to signed requests; MinIO uses bucket policies only for anonymous requests",
        ),
        (
            statement.conditions.iter().any(follows_aws),
            "its conditions follow AWS's rules for missing keys and negation",
        ),
        (
            statement.uses_key(|key| is_about_caller(key) && key != "aws:principaltype"),
            "anonymous requests have AWS's values here, so s3:authType and aws:username are missing",
        ),
    ]);
    found.extend(dialect::difference(statement));
    found
}

fn of_user_statement(statement: &Statement, has_ldap: bool) -> Vec<String> {
    let negated = statement
        .conditions
        .iter()
        .filter(|condition| condition.operator.is_negated);
    let negates_claim = negated
        .flat_map(Condition::patterns)
        .chain(
            statement
                .resources
                .patterns()
                .filter(|_| statement.is_elsewhere),
        )
        .flat_map(Pattern::variables)
        .any(|key| keys::is_claim(key) || key == "aws:groups");
    let has_unusual_dn = statement
        .conditions
        .iter()
        .filter(|one| {
            GROUP_KEYS
                .iter()
                .chain(&["ldap:user", "aws:userid"])
                .any(|key| one.key == *key)
        })
        .flat_map(Condition::patterns)
        .map(|pattern| String::from_utf8_lossy(&pattern.example()).into_owned())
        .any(|dn| spell_dn(&dn) != dn);
    applicable([
        (
            statement.effect == Effect::Allow && negates_claim,
            "it allows nothing to a user for whom its variable has no value",
        ),
        (
            has_ldap && has_unusual_dn,
            "a DN matches in this spelling, which MinIO does not recognize",
        ),
        (
            has_ldap && statement.uses_key(|key| key.ends_with(":username")),
            "the name of an LDAP user is the one in the directory, not the one typed at sign-in",
        ),
        (
            has_ldap && statement.variables().any(|key| GROUP_KEYS.contains(&key)),
            "the variable stands for the first LDAP group in alphabetical order, not in the directory's order",
        ),
    ])
}

fn of_actions(statement: &Statement, policy: &Policy) -> Vec<String> {
    let has = |action| statement.actions.has(action);
    if statement.effect == Effect::Deny {
        return applicable([
            (
                has(Action::ListBucketVersions) && !has(Action::ListBucket),
                "it denies listing versions even to users who have s3:ListBucket",
            ),
            (
                has(Action::PutObjectTagging) && !has(Action::PutObject),
                "it also denies uploads with tags",
            ),
        ]);
    }
    let mut found = applicable([(
        has(Action::PutObject) && !policy.can_allow(Action::PutObjectTagging),
        "an upload with tags also needs s3:PutObjectTagging",
    )]);
    for (general, specific) in minio_actions::IMPLIED {
        let (general_name, name) = (general.name(), specific.name());
        if has(specific) && !policy.can_allow(general) && specific != Action::GetObject {
            found.push(format!("{name} takes effect without {general_name}"));
        } else if has(general) && !policy.can_allow(specific) {
            found.push(format!("{general_name} does not include {name}"));
        }
    }
    found
}
