//! Finds the buckets and folders that a caller can work with, so that the console can offer them.
//!
//! A policy may allow only part of a bucket, so the keys and prefixes that it names are tried as requests.
//!
//! Always true: `permit::decide` allows a request for each bucket and folder that is reported as usable.

use std::collections::BTreeSet;

use minikv_base::ids::TenantId;

use super::caller::Caller;
use super::condition_values::{CallFacts, ObjectContext};
use super::permit::{AccessTarget, Action, BucketRules, Decision, Reason, decide};
use super::policy::{Policy, PolicyCaller, PolicyQuery, Resource};
use super::principal::{Principal, account_number};

/// How many of the names in a caller's policies are tried.
const MAX_EXAMPLES: usize = 256;

/// A bucket as one caller sees it.
pub struct BucketView<'a> {
    pub caller: &'a Caller,
    pub name: &'a str,
    pub tenant: TenantId,
    pub owner: &'a str,
    pub rules: &'a BucketRules,
}

impl BucketView<'_> {
    /// Whether the caller may list, read or write some part of the bucket. A Deny of all listings
    /// hides the bucket, as it does in ListBuckets.
    pub fn is_usable(&self) -> bool {
        let is_hidden = match self.listing("") {
            Decision::Allowed(_) => return true,
            Decision::Denied(reason) => {
                matches!(reason, Reason::UserPolicy(..) | Reason::BucketPolicy(_))
            }
        };
        let may_transfer = |key: &str| {
            self.is_granted(Action::GetObject, key) || self.is_granted(Action::PutObject, key)
        };
        let may_use = |key: &str| self.may_list(key) || (!is_hidden && may_transfer(key));
        may_use("*") || self.example_keys().iter().any(|key| may_use(key))
    }

    /// The outermost folders below `parent` that the caller may list or upload to, in order.
    pub fn folders_below(&self, parent: &str) -> Vec<String> {
        let keys = self.example_keys();
        let candidates: BTreeSet<String> = keys.iter().flat_map(|key| folders_of(key)).collect();
        let mut folders: Vec<String> = Vec::new();
        for folder in candidates {
            let is_new = folder != parent
                && folder.starts_with(parent)
                && !folders.last().is_some_and(|last| folder.starts_with(last));
            if is_new
                && (self.may_list(&folder)
                    || self.is_granted(Action::PutObject, &format!("{folder}*")))
            {
                folders.push(folder);
            }
        }
        folders
    }

    fn example_keys(&self) -> BTreeSet<String> {
        examples(self.caller, self.rules.policy.as_ref(), &|policy, query| {
            policy.example_keys(self.name, query)
        })
    }

    fn may_list(&self, prefix: &str) -> bool {
        matches!(self.listing(prefix), Decision::Allowed(_))
    }

    fn listing(&self, prefix: &str) -> Decision {
        let query = [("prefix", prefix), ("delimiter", "/")]
            .map(|(name, value)| (name, Some(value.to_owned())));
        self.decide(&self.caller.overriding(query), Action::ListBucket, None)
    }

    /// Public downloads and uploads do not count, because the bucket's name may be all that protects them.
    fn is_granted(&self, action: Action, key: &str) -> bool {
        match self.decide(self.caller, action, Some(key)) {
            Decision::Allowed(Reason::BucketPolicy(_) | Reason::Acl) => {
                let anonymous = self.caller.as_now(Principal::nobody().clone());
                matches!(
                    self.decide(&anonymous, action, Some(key)),
                    Decision::Denied(_)
                )
            }
            Decision::Allowed(_) => true,
            Decision::Denied(_) => false,
        }
    }

    fn decide(&self, caller: &Caller, action: Action, key: Option<&str>) -> Decision {
        let target = AccessTarget::Bucket {
            name: self.name,
            tenant: self.tenant,
            owner: self.owner,
            rules: self.rules,
            key,
        };
        decide(caller, action, &target, ObjectContext::default())
    }
}

/// The buckets that the caller's own policies name. They may not exist or be usable.
pub fn named_buckets(caller: &Caller) -> BTreeSet<String> {
    examples(caller, None, &|policy, query| policy.example_buckets(query))
}

fn examples(
    caller: &Caller,
    of_bucket: Option<&Policy>,
    find: &dyn Fn(&Policy, &PolicyQuery<'_>) -> Vec<String>,
) -> BTreeSet<String> {
    let account = account_number(caller.tenant);
    let query = PolicyQuery {
        who: PolicyCaller::Somebody {
            account: &account,
            user: Some(caller.user_name()),
            canonical_id: caller.canonical_id(),
        },
        action: Action::ListBucket,
        resource: Resource::Service,
        facts: &CallFacts {
            caller,
            account: &account,
            tags: ObjectContext::default(),
        },
    };
    let own = caller.member.iter().flat_map(|member| {
        let attached = member.policies.iter().map(|one| &*one.policy);
        member.narrowed_by.as_deref().into_iter().chain(attached)
    });
    let mut found = BTreeSet::new();
    for example in own.chain(of_bucket).flat_map(|policy| find(policy, &query)) {
        found.insert(example);
        if found.len() == MAX_EXAMPLES {
            break;
        }
    }
    found
}

/// The folders that an example may stand for: `home/` and `home/anna/` for `home/anna*`.
fn folders_of(example: &str) -> [String; 2] {
    let start = example.split_once('*').map_or(example, |(start, _)| start);
    let parent = &start[..start.rfind('/').map_or(0, |slash| slash + 1)];
    let slash = if start == parent { "" } else { "/" };
    [parent.to_owned(), format!("{start}{slash}")]
}
