//! What a bucket policy allows the public to do, after its Deny statements are taken into account.
//!
//! Wildcards cannot be enumerated, so each resource pattern is represented by one example path that only it, or a broader
//! pattern, matches.
//!
//! Always true: when in doubt, access counts as public. A Deny counts only if it applies to every stranger.
//!
//! Elsewhere: which Allow statements are public (`public`).

use std::collections::BTreeSet;

use super::public::{is_public, requires_other_identity};
use super::statement::{Effect, Statement};
use super::{Dialect, Policy};
use crate::auth::action::{Action, ActionScope};

/// The character that replaces wildcards in example paths. Policies do not contain it.
const ANY: char = '\u{1}';

impl Policy {
    /// Whether the public may perform the action on some part of the bucket. `by_acl` is true if an
    /// ACL grants the action for the whole bucket.
    pub(crate) fn exposes(&self, bucket: &str, action: Action, by_acl: bool) -> bool {
        let mut sources = self
            .public_statements()
            .map(Some)
            .chain(by_acl.then_some(None));
        sources.any(|source| !self.exposed_paths(bucket, action, source).is_empty())
    }

    /// The indexes of the statements that allow something to the public.
    pub(crate) fn public_statements(&self) -> impl Iterator<Item = usize> {
        (0..self.statements.len()).filter(move |index| is_public(&self.statements[*index]))
    }

    /// The paths on which a public statement allows the action, with `*` for each wildcard. A
    /// `source` of `None` stands for an ACL that grants the action for the whole bucket.
    pub(crate) fn exposed_paths(
        &self,
        bucket: &str,
        action: Action,
        source: Option<usize>,
    ) -> Vec<String> {
        let allow = source.map(|index| &self.statements[index]);
        let whole = match action.scope() {
            _ if allow.is_some_and(|allow| !allow.actions.has(action)) => return Vec::new(),
            ActionScope::Service => return Vec::new(),
            ActionScope::Bucket => bucket.to_owned(),
            ActionScope::Object => format!("{bucket}/{ANY}"),
        };
        let denies = self
            .denies(action)
            .filter(|deny| deny.conditions.iter().all(requires_other_identity));
        let mut paths = BTreeSet::from([whole]);
        for statement in allow.into_iter().chain(denies) {
            let resources = &statement.resources;
            let lists_all = resources.are_all(action, Dialect::Aws);
            let is_listed =
                |path: &str| lists_all || resources.patterns().any(|one| one.includes(path));
            // An Allow with NotResource, or a Deny with Resource, excludes what it lists.
            if (statement.effect == Effect::Allow) == statement.is_elsewhere {
                paths.retain(|path| !is_listed(path));
                continue;
            }
            let examples = example_paths(statement, bucket, action.scope());
            for path in std::mem::take(&mut paths) {
                if is_listed(&path) {
                    paths.insert(path);
                } else {
                    paths.extend(
                        examples
                            .iter()
                            .filter_map(|example| overlap(&path, example)),
                    );
                }
            }
        }
        paths.iter().map(|path| path.replace(ANY, "*")).collect()
    }

    /// Whether conditions or exceptions may make the access narrower than its `exposed_paths`.
    pub(crate) fn restricts(&self, action: Action, source: Option<usize>) -> bool {
        let allow = source.map(|index| &self.statements[index]);
        allow.is_some_and(|allow| allow.is_elsewhere || !allow.conditions.is_empty())
            || self.denies(action).count() > 0
    }

    /// The statements that deny the action to everyone, or to everyone except named callers.
    fn denies(&self, action: Action) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(move |statement| {
            let principals = statement.principals.as_ref();
            statement.effect == Effect::Deny
                && statement.actions.has(action)
                && principals.is_some_and(|all| all.include_anonymous())
        })
    }
}

/// One path for each resource pattern that can apply to the bucket, or to its objects.
fn example_paths(statement: &Statement, bucket: &str, scope: ActionScope) -> Vec<String> {
    let root = format!("{bucket}/");
    let patterns = statement.resources.patterns();
    patterns
        .filter_map(|pattern| match scope {
            ActionScope::Object if !pattern.can_begin(&root) => None,
            ActionScope::Object if pattern.example().starts_with(root.as_bytes()) => {
                Some(pattern.example_below(ANY, &root))
            }
            // A wildcard in the bucket's name can also match any part of a key.
            ActionScope::Object => Some(format!("{root}{ANY}")),
            _ => pattern.matches_text(bucket).then(|| bucket.to_owned()),
        })
        .collect()
}

/// An example path that stands for at least what both stand for. `None` if they are disjoint.
fn overlap(path: &str, other: &str) -> Option<String> {
    let may_contain = |outer: &str, inner: &str| match outer.split_once(ANY) {
        Some((prefix, _)) => inner.starts_with(prefix),
        None => outer == inner,
    };
    if may_contain(path, other) {
        Some(other.to_owned())
    } else {
        may_contain(other, path).then(|| path.to_owned())
    }
}
