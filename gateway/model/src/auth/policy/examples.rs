//! Examples of the buckets and keys that a policy names.
//!
//! Always true: an example is only a guess at what is allowed, and must be authorized before it is shown.

use super::principals::Reach;
use super::request::Request;
use super::statement::Effect;
use super::{Policy, PolicyQuery};
use crate::auth::action::ActionScope;

impl Policy {
    /// The keys and listing prefixes that are named for the caller in a bucket, with `*` for each wildcard.
    pub(crate) fn example_keys(&self, bucket: &str, query: &PolicyQuery<'_>) -> Vec<String> {
        let request = Request::new(query, self.dialect);
        let (root, mut keys) = (format!("{bucket}/"), Vec::new());
        // A Deny can name the exceptions to itself, as in "unless the prefix is home/anna/".
        for statement in &self.statements {
            let principals = statement.principals.as_ref();
            if principals.is_some_and(|all| all.reach(&request) == Reach::No) {
                continue;
            }
            let applies = |scope| statement.resources.apply(bucket, scope);
            if applies(ActionScope::Bucket) || applies(ActionScope::Object) {
                let prefixes = statement
                    .conditions
                    .iter()
                    .filter(|one| one.key == "s3:prefix")
                    .flat_map(|one| one.patterns());
                keys.extend(prefixes.filter_map(|one| one.example_for(&request)));
                let objects = statement
                    .resources
                    .patterns()
                    .filter(|one| one.can_begin(&root));
                keys.extend(objects.filter_map(|one| {
                    Some(one.example_for(&request)?.split_once('/')?.1.to_owned())
                }));
            }
        }
        keys
    }

    /// The buckets that are named without a wildcard.
    pub(crate) fn example_buckets(&self, query: &PolicyQuery<'_>) -> Vec<String> {
        let request = Request::new(query, self.dialect);
        self.statements
            .iter()
            .filter(|one| one.effect == Effect::Allow)
            .flat_map(|statement| statement.resources.patterns())
            .filter_map(|one| Some(one.example_for(&request)?.split('/').next()?.to_owned()))
            .filter(|name| !name.contains('*'))
            .collect()
    }
}
