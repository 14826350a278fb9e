//! Finds the lifecycle rules that can match a key, without testing the others.
//!
//! ```text
//!   prefixes, sorted   ""   "a/"   "a/b/"   "a/c/"   "d/"
//!   parent             -    ""     "a/"     "a/"     ""
//! ```
//! For the key `a/x`, a binary search finds `a/c/`. Every prefix of the key is that one or one of its
//! ancestors.

use super::{BucketLifecycleRule, Lifecycle};

/// The enabled rules of a bucket, grouped by prefix.
pub struct RuleIndex(Vec<PrefixRules>);

struct PrefixRules {
    prefix: String,
    /// The position of the longest other prefix with which this one starts.
    parent: Option<usize>,
    rules: Lifecycle,
}

fn prefix_of(rule: &BucketLifecycleRule) -> &str {
    rule.filter.prefix.as_deref().unwrap_or_default()
}

impl RuleIndex {
    pub fn new(lifecycle: Lifecycle) -> RuleIndex {
        let mut rules = lifecycle.rules;
        rules.retain(|rule| rule.enabled);
        rules.sort_unstable_by(|rule, other| prefix_of(rule).cmp(prefix_of(other)));
        let mut index = RuleIndex(Vec::new());
        for same in rules.chunk_by(|rule, next| prefix_of(rule) == prefix_of(next)) {
            let prefix = prefix_of(&same[0]);
            let parent = index.positions(prefix.as_bytes()).next();
            index.0.push(PrefixRules {
                prefix: prefix.to_owned(),
                parent,
                rules: Lifecycle {
                    rules: same.to_vec(),
                    ..Lifecycle::default()
                },
            });
        }
        index
    }

    /// Prefixes that cover every key a rule can match. They are sorted, and none is a prefix of
    /// another.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        let roots = self.0.iter().filter(|group| group.parent.is_none());
        roots.map(|group| group.prefix.as_str())
    }

    /// The rules of each prefix of `key`.
    pub fn matching<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Lifecycle> {
        self.positions(key).map(|at| &self.0[at].rules)
    }

    /// The positions of the prefixes of `key`, longest first.
    fn positions<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = usize> {
        let after = self
            .0
            .partition_point(|group| group.prefix.as_bytes() <= key);
        std::iter::successors(after.checked_sub(1), |at| self.0[*at].parent)
            .filter(move |at| key.starts_with(self.0[*at].prefix.as_bytes()))
    }
}
