//! Parses and evaluates access policies in AWS's JSON format.
//!
//! ```text
//!   text -> json (values and offsets) -> statement {principals, actions, resources, conditions} -> Policy
//!   PolicyQuery {who, action, resource, facts} -> Policy -> PolicyVerdict
//! ```
//! Always true:
//! * a policy with any part that is not understood is rejected, with the position and a suggested
//!   fix;
//! * a Deny overrides every Allow, regardless of order;
//! * for any policy, evaluation time is at most proportional to the length of the policy times the
//!   length of the request.
//!
//! No I/O. Elsewhere: which policies apply, and what a verdict means for a caller from another
//! tenant (`auth::permit`).

mod actions;
pub mod builtin;
mod conditions;
mod dialect;
mod error;
mod examples;
mod exposure;
mod extent;
mod ignored_denials;
mod json;
pub mod keys;
mod migration;
mod minio_actions;
mod minio_values;
mod names;
mod other_services;
mod pattern;
mod principals;
mod public;
mod request;
mod resources;
mod statement;
#[cfg(test)]
mod tests;
mod values;

use std::sync::OnceLock;

pub use dialect::Dialect;
pub use error::PolicyError;
use error::{PolicySyntaxError, refusal};
use json::JsonContent;
pub use migration::differences_from_minio;
pub use minio_actions::MinioAction;
use principals::Reach;
pub(super) use request::Evaluation;
use request::Request;
pub use request::{ConditionValues, NoConditionValues, PolicyCaller, PolicyQuery, Resource};
use statement::{Effect, Statement, unknown_field};

use crate::auth::action::Action;
use crate::object::text;

/// Maximum size of a policy in bytes, as in S3.
pub const LONGEST: usize = 20 * 1024;

/// What the policy is attached to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyKind<'a> {
    /// The bucket with this name. Its statements specify principals.
    Bucket(&'a str),
    /// A user, an access key or a session.
    User,
}

/// The result of evaluating a policy. The number is the 0-based index of the deciding statement
/// (`Policy::describe`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyVerdict {
    Allow(usize),
    /// A bucket policy allows the action to the caller's account as a whole. As in AWS, the account
    /// must delegate the permission, so the caller's own policies must also allow the action. This
    /// applies even to a caller in the bucket's tenant.
    AllowAccount(usize),
    Deny(usize),
    Nothing,
}

/// Whether `${...}` is a variable, as it is from version 2012-10-17.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Syntax {
    Plain,
    WithVariables,
    /// With variables in every version, and with MinIO's names.
    Minio,
}

#[derive(Clone, Debug)]
pub struct Policy {
    text: String,
    statements: Vec<Statement>,
    dialect: Dialect,
    /// Computed once, because every read needs it.
    uses_object_tags: bool,
    /// Caches `minio_reading`.
    minio_reading: OnceLock<Option<Box<Policy>>>,
}

impl PartialEq for Policy {
    fn eq(&self, other: &Policy) -> bool {
        self.text == other.text
            && self.dialect == other.dialect
            && self.statements == other.statements
    }
}

impl Policy {
    /// Parses a policy in AWS's dialect, in any of the text encodings that editors use.
    pub fn parse(bytes: &[u8], kind: PolicyKind<'_>) -> Result<Policy, PolicyError> {
        Policy::parse_in(bytes, kind, Dialect::Aws)
    }

    /// Parses a user or access key policy. Only these can use a dialect other than AWS's.
    pub fn parse_user(bytes: &[u8], dialect: Dialect) -> Result<Policy, PolicyError> {
        Policy::parse_in(bytes, PolicyKind::User, dialect)
    }

    fn parse_in(
        bytes: &[u8],
        kind: PolicyKind<'_>,
        dialect: Dialect,
    ) -> Result<Policy, PolicyError> {
        if bytes.len() > LONGEST {
            let advice = format!(
                "it is {} bytes long, and the limit is {LONGEST}; use wildcards or fewer statements",
                bytes.len()
            );
            let message = "Policy exceeds the maximum allowed document size";
            return Err(refusal(0, message, advice).in_text(""));
        }
        let text = text::read(bytes, text::Syntax::Json)?;
        let policy = read(&text, kind, dialect).map_err(|refusal| refusal.in_text(&text))?;
        // A bucket policy also applies to other tenants, whose providers can issue any claim.
        if kind != PolicyKind::User && policy.uses_claims() {
            let advice =
                "jwt: and ldap: keys are available only in the policies of users and groups";
            return Err(refusal(0, "Policy has an invalid condition key", advice).in_text(&text));
        }
        Ok(policy)
    }

    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// The same policy, but it allows nothing. Its statements keep their numbers.
    #[must_use]
    pub fn only_denials(mut self) -> Policy {
        for statement in &mut self.statements {
            if statement.effect == Effect::Allow {
                statement.clear_actions();
            }
        }
        self
    }

    /// The text as submitted, except for any byte-order mark and Windows line endings.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn says(&self, question: &PolicyQuery<'_>) -> PolicyVerdict {
        self.verdict(question.action, &Request::new(question, self.dialect))
    }

    /// The statement that denies `kms:Decrypt` on the master key with this name.
    pub(super) fn decrypt_denial(&self, key: &str, question: &PolicyQuery<'_>) -> Option<usize> {
        let request = Request::new(question, self.dialect);
        let mut statements = self.statements.iter();
        statements.position(|statement| statement.denies_decrypt(key, &request))
    }

    /// Whether the policy refers to the claims of an identity provider.
    pub(crate) fn uses_claims(&self) -> bool {
        self.uses_key(keys::is_claim)
    }

    fn verdict(&self, action: Action, request: &Request<'_>) -> PolicyVerdict {
        let mut verdict = PolicyVerdict::Nothing;
        for (number, statement) in self.statements.iter().enumerate() {
            let reach = statement.reach(action, request);
            match (statement.effect, reach, verdict) {
                (_, Reach::No, _) => {}
                (Effect::Deny, ..) => return PolicyVerdict::Deny(number),
                (_, Reach::Yes, PolicyVerdict::Nothing | PolicyVerdict::AllowAccount(_)) => {
                    verdict = PolicyVerdict::Allow(number);
                }
                (_, Reach::Account, PolicyVerdict::Nothing) => {
                    verdict = PolicyVerdict::AllowAccount(number)
                }
                _ => {}
            }
        }
        verdict
    }

    /// Describes a statement: `statement 2, "PublicRead", line 14`.
    pub fn describe(&self, statement: usize) -> String {
        let number = statement + 1;
        match self.statements.get(statement) {
            None => format!("statement {number}"),
            Some(Statement { sid, line, .. }) => match sid.as_deref() {
                None | Some("") => format!("statement {number}, line {line}"),
                Some(sid) => format!("statement {number}, {sid:?}, line {line}"),
            },
        }
    }

    /// The statement's `Sid`, if not empty.
    pub fn sid(&self, statement: usize) -> Option<&str> {
        let sid = self.statements.get(statement)?.sid.as_deref();
        sid.filter(|sid| !sid.is_empty())
    }

    /// Whether the policy is public as AWS defines it: it grants access to principals that it does
    /// not list.
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(public::is_public)
    }

    /// Rejects a policy that grants access outside the bucket's own account, since other accounts
    /// could not address the bucket.
    pub fn stays_within(&self, account: &str) -> Result<(), PolicyError> {
        let leaves = |statement: &&Statement| {
            let principals = statement.principals.as_ref();
            statement.effect == Effect::Allow
                && principals.is_some_and(|principals| !principals.are_within(account))
        };
        match self.statements.iter().find(leaves) {
            None => Ok(()),
            Some(statement) => Err(PolicyError {
                message: "Invalid principal in policy".into(),
                line: statement.line,
                column: 1,
                advice: format!(
                    "this tenant has its own bucket namespace, so other accounts cannot access its buckets; specify users of account {account}"
                ),
            }),
        }
    }

    /// Whether a verdict can depend on an object's tags, so that they must be read first.
    pub fn asks_object_tags(&self) -> bool {
        self.uses_object_tags
    }

    /// Whether any condition or variable uses a key for which `asks` returns true. Keys are passed
    /// in lowercase.
    pub fn uses_key(&self, asks: fn(&str) -> bool) -> bool {
        self.statements
            .iter()
            .any(|statement| statement.uses_key(asks))
    }
}

const ELEMENTS: [&str; 3] = ["Version", "Id", "Statement"];

fn read(text: &str, kind: PolicyKind<'_>, dialect: Dialect) -> Result<Policy, PolicySyntaxError> {
    if !text.trim_start().starts_with('{') {
        return Err(refusal(
            0,
            "Policies must be valid JSON and the first byte must be '{'",
            "write {\"Version\": \"2012-10-17\", \"Statement\": [...]}",
        ));
    }
    let document = json::read(text)?;
    let JsonContent::Object(members) = &document.content else {
        return Err(refusal(
            document.at,
            error::INVALID_JSON,
            "write a policy in braces",
        ));
    };
    let (mut syntax, mut statements) = (Syntax::Plain, None);
    for member in members {
        match (member.name.as_str(), &member.value.content) {
            (_, JsonContent::Null) if dialect == Dialect::Minio => {}
            ("Version", JsonContent::Text(version))
                if version.is_empty() && dialect == Dialect::Minio => {}
            ("Version", JsonContent::Text(version)) if version == "2012-10-17" => {
                syntax = Syntax::WithVariables;
            }
            ("Version", JsonContent::Text(version)) if version == "2008-10-17" => {}
            ("Version", _) => {
                return Err(refusal(
                    member.value.at,
                    "The policy must contain a valid version string",
                    "write \"Version\": \"2012-10-17\"",
                ));
            }
            ("Id" | "ID", JsonContent::Text(_)) => {}
            ("Id" | "ID", _) => {
                let message = "Invalid policy syntax";
                return Err(refusal(member.value.at, message, "write Id as a string"));
            }
            ("Statement", _) => statements = Some(&member.value),
            (name, _) => return Err(unknown_field(member.at, name, &ELEMENTS)),
        }
    }
    let Some(statements) = statements else {
        let advice = "add \"Statement\": [{\"Effect\": ...}]";
        return Err(refusal(
            document.at,
            "Missing required field Statement",
            advice,
        ));
    };
    let all = match &statements.content {
        JsonContent::Array(all) if all.is_empty() => {
            let message = "Could not parse the policy: Statement is empty!";
            let advice = "write a statement, or delete the policy";
            return Err(refusal(statements.at, message, advice));
        }
        JsonContent::Array(all) => all.as_slice(),
        _ => std::slice::from_ref(statements),
    };
    if dialect == Dialect::Minio {
        syntax = Syntax::Minio;
    }
    let read = |one| Statement::read(one, text, kind, syntax);
    let mut policy = Policy {
        text: text.to_owned(),
        statements: all.iter().map(read).collect::<Result<_, _>>()?,
        dialect,
        uses_object_tags: false,
        minio_reading: OnceLock::new(),
    };
    policy.uses_object_tags = policy.uses_key(|key| key.starts_with("s3:existingobjecttag/"));
    Ok(policy)
}
