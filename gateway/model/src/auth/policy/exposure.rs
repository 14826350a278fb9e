//! What a bucket policy allows the public to do, after its Deny statements are taken into account.
//!
//! Wildcards cannot be enumerated, so each resource pattern is represented by one example path that only it, or a broader
//! pattern, matches.
//!
//! Always true: when in doubt, access counts as public. A Deny counts only if it applies to every stranger.
//!
//! Elsewhere: which Allow statements are public (`public`).

use super::pattern::Match;
use super::principals::Reach;
use super::public::{is_public, requires_other_identity};
use super::request::Request;
use super::statement::{Effect, Statement};
use super::{NoConditionValues, Policy, PolicyCaller, PolicyQuery, Resource};
use crate::auth::action::{Action, ActionScope};

/// The character that replaces wildcards in example paths. Policies do not contain it.
const ANY: char = '\u{1}';

impl Policy {
    /// Whether the public may perform the action on some part of the bucket. `by_acl` is true if an
    /// ACL grants the action for the whole bucket.
    pub fn exposes(&self, bucket: &str, action: Action, by_acl: bool) -> bool {
        let relevant = || self.statements.iter().filter(|one| one.actions.has(action));
        if !by_acl && !relevant().any(is_public) {
            return false;
        }
        let paths = match action.scope() {
            ActionScope::Service => Vec::new(),
            ActionScope::Bucket => vec![bucket.to_owned()],
            ActionScope::Object => example_paths(bucket, relevant()),
        };
        paths.iter().any(|path| {
            let question = PolicyQuery {
                who: PolicyCaller::Nobody,
                action,
                resource: match path.split_once('/') {
                    Some((bucket, key)) => Resource::Object { bucket, key },
                    None => Resource::Bucket(path),
                },
                facts: &NoConditionValues,
            };
            let request = Request::new(&question, self.dialect);
            let allows = |one: &Statement| is_public(one) && may_cover(one, path, &request);
            let denies = |one: &Statement| denies_strangers(one) && covers(one, &request);
            (by_acl || relevant().any(allows)) && !relevant().any(denies)
        })
    }
}

/// An arbitrary object of the bucket, and one for each resource pattern.
fn example_paths<'a>(bucket: &str, statements: impl Iterator<Item = &'a Statement>) -> Vec<String> {
    let root = format!("{bucket}/");
    let patterns = statements.flat_map(|one| one.resources.patterns());
    let examples = patterns.filter(|pattern| pattern.can_begin(&root));
    let examples = examples.map(|pattern| pattern.example_below(ANY, &root));
    examples.chain([format!("{root}{ANY}")]).collect()
}

/// Whether the statement applies to the path for some value of its variables.
fn may_cover(statement: &Statement, path: &str, request: &Request<'_>) -> bool {
    let mut patterns = statement.resources.patterns();
    covers(statement, request)
        || (!statement.is_elsewhere && patterns.any(|pattern| pattern.matches_text(path)))
        || (statement.is_elsewhere && statement.resources.matches(request) == Match::Unknown)
}

fn covers(statement: &Statement, request: &Request<'_>) -> bool {
    statement.resources.matches(request) == Match::of(!statement.is_elsewhere)
}

/// Whether the statement is a Deny for everyone, or for everyone except named callers or networks.
fn denies_strangers(statement: &Statement) -> bool {
    let principals = statement.principals.as_ref();
    statement.effect == Effect::Deny
        && principals.is_some_and(|principals| principals.reach(PolicyCaller::Nobody) == Reach::Yes)
        && statement.conditions.iter().all(requires_other_identity)
}
