//! Explains why a caller is allowed or denied an action, and what would allow it.
//!
//! Always true:
//! * the result matches that of a real request, because both use the same authorization function;
//! * a remedy allows the request and nothing else. A command that is meant to suffice is tested first;
//! * a bucket policy is quoted only to callers that may read it.

use std::sync::Arc;

use minikv_config::client_snippets::shell_quoted;
use minikv_model::auth::action::ActionScope;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::member::AttachedPolicy;
use minikv_model::auth::permit::{AccessTarget, Action, Decision, Reason, decide};
use minikv_model::auth::policy::{Dialect, Policy};
use minikv_model::auth::principal::{Principal, PrincipalRole, account_number};
use minikv_model::auth::suspension::Suspended;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::authorize::VersionAccessFacts;
use super::{OpContext, OpError, authorize};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::identity::action_grants::ActionTarget;

const OVERRIDING_DENY: &str =
    "a Deny overrides every Allow: exclude this request from that statement of";

/// A hypothetical request.
pub struct ExplainQuery<'a> {
    /// The caller that would send it.
    pub caller: &'a Caller,
    /// The CLI arguments that select that user: `--user alice --tenant acme`. Empty if the user is
    /// not in the directory.
    pub named: &'a str,
    /// The caller that requests the explanation.
    pub by: &'a Caller,
    pub action: Action,
    pub bucket: Option<&'a str>,
    pub key: Option<&'a str>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Explained {
    /// Whether the request would be allowed now.
    pub allowed: bool,
    pub reason: Ground,
    /// The user policy that determined the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The 1-based number of the statement that determined the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statement: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sid: Option<String>,
    /// The dialect of the user policy that determined the result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<Dialect>,
    /// A human-readable reason.
    pub because: String,
    /// A change that would allow the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead: Option<String>,
    /// The bucket that the name means to this caller: `TENANT/BUCKET` in a tenant's own namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
}

/// The basis of a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Ground {
    Root,
    Owner,
    UserPolicy,
    BucketPolicy,
    /// The ACL of the bucket or of the object.
    Acl,
    /// The access key has its own policy.
    KeyPolicy,
    /// The temporary credentials were issued with a session policy.
    SessionPolicy,
    PublicAccessBlock,
    /// The settings of the bucket cannot be read.
    Damage,
    NoSuchBucket,
    /// The user or its key is disabled or has expired, or a tenant is suspended.
    NotLetIn,
    /// No policy allows it.
    Nothing,
}

impl Explained {
    fn new(allowed: bool, reason: Ground, because: impl Into<String>) -> Explained {
        Explained {
            allowed,
            reason,
            policy: None,
            statement: None,
            sid: None,
            dialect: None,
            because: because.into(),
            instead: None,
            bucket: None,
        }
    }

    /// The caller cannot authenticate at all.
    pub fn not_let_in(because: String) -> Explained {
        Explained::new(false, Ground::NotLetIn, because)
    }

    fn suspended(suspended: Suspended) -> Explained {
        Explained::not_let_in(suspended.to_string()).instead("root can run minikv tenant resume")
    }

    fn instead(self, words: impl Into<String>) -> Explained {
        Explained {
            instead: Some(words.into()),
            ..self
        }
    }

    fn by_statement(self, policy: &Policy, statement: usize) -> Explained {
        Explained {
            statement: Some(statement + 1),
            sid: policy.sid(statement).map(str::to_owned),
            ..self
        }
    }
}

pub async fn explain(ctx: &OpContext, asked: ExplainQuery<'_>) -> Result<Explained, OpError> {
    let ExplainQuery {
        caller,
        action,
        key,
        ..
    } = asked;
    let identities = ctx.identities();
    let (who, suspensions) = identities
        .confirm_with_suspension(caller.principal())
        .await?;
    if let Err(suspended) = suspensions.check(&who, action.into()) {
        return Ok(Explained::suspended(suspended));
    }
    if action.scope() == ActionScope::Service || action == Action::CreateBucket {
        let caller = caller.as_now(who);
        let bucket = asked.bucket;
        let target = AccessTarget::Service { bucket };
        let decide = |who: &Caller| decide(who, action, &target, ObjectContext::default());
        return Ok(in_words(&asked, &caller, &decide, None));
    }
    let bucket = BucketRef::named(asked.bucket.unwrap_or_default());
    let visit = match authorize::find(ctx, caller, &bucket).await {
        Ok(visit) => visit,
        // Anonymous callers get `Denied` for a missing bucket. The caller requesting the
        // explanation has an access key, so it is allowed to learn that the bucket is missing.
        Err(OpError::NoSuchBucket { .. } | OpError::Denied) => {
            let words = format!("there is no bucket {} for this caller", bucket.name);
            return Ok(Explained::new(false, Ground::NoSuchBucket, words));
        }
        Err(error) => return Err(error),
    };
    let found = visit.facts_that_count(action, key).await?;
    let decide = |who: &Caller| visit.decision_for(who, action, key, &found);
    if let Some(suspended) = visit.suspended(action)
        && matches!(decide(visit.caller()), Decision::Allowed(_))
    {
        return Ok(Explained::suspended(suspended));
    }
    let nothing = VersionAccessFacts::default();
    let reads_policy = visit.decision_for(asked.by, Action::GetBucketPolicy, None, &nothing);
    let is_shown = matches!(reads_policy, Decision::Allowed(_));
    let policy = visit.rules().policy.as_ref().filter(|_| is_shown);
    Ok(Explained {
        bucket: Some(visit.directory_name().to_owned()),
        ..in_words(&asked, visit.caller(), &decide, policy)
    })
}

/// `of_bucket`: its policy, if it may be quoted.
fn in_words(
    asked: &ExplainQuery<'_>,
    caller: &Caller,
    decide: &dyn Fn(&Caller) -> Decision,
    of_bucket: Option<&Policy>,
) -> Explained {
    let (allowed, reason) = match decide(caller) {
        Decision::Allowed(reason) => (true, reason),
        Decision::Denied(reason) => (false, reason),
    };
    let says = if allowed { "allows" } else { "denies" };
    let new = |ground, words: &str| Explained::new(allowed, ground, words);
    match reason {
        Reason::Root | Reason::Owner if caller.role == PrincipalRole::Root => {
            new(Ground::Root, "it is the root key")
        }
        Reason::Owner if asked.bucket.is_none() || asked.action == Action::CreateBucket => new(
            Ground::Owner,
            "every user defined in the config file may do this",
        ),
        Reason::Root | Reason::Owner => new(Ground::Owner, "the caller owns the bucket"),
        Reason::UserPolicy(name, number) => {
            let member = caller.member.iter();
            let mut policies = member.flat_map(|member| &member.policies);
            let policy = policies.find(|attached| attached.name == name);
            let statement = policy.map_or(String::new(), |attached| attached.policy.describe(number));
            let source = caller.member.as_ref().and_then(|member| member.profile.inherited.get(&*name));
            let from = source.map(|source| format!(", from {source},")).unwrap_or_default();
            let words = format!("{statement} of the policy {name}{from} {says} it");
            let mut explained = new(Ground::UserPolicy, &words);
            if let Some(attached) = policy {
                explained = explained.by_statement(&attached.policy, number);
                explained.dialect = Some(attached.policy.dialect());
            }
            explained.policy = Some(name.to_string());
            if allowed {
                return explained;
            }
            // Detaching the policy would lift all of its other restrictions too.
            explained.instead(format!("{OVERRIDING_DENY} the policy {name}"))
        }
        Reason::BucketPolicy(number) => {
            let explained = match of_bucket {
                Some(policy) => {
                    let statement = policy.describe(number);
                    let words = format!("{statement} of the bucket's policy {says} it");
                    new(Ground::BucketPolicy, &words).by_statement(policy, number)
                }
                None => new(Ground::BucketPolicy, &format!("the bucket's policy {says} it")),
            };
            match allowed {
                true => explained,
                false => explained.instead(format!("{OVERRIDING_DENY} the bucket's policy")),
            }
        }
        Reason::Acl => new(Ground::Acl, "an ACL of the bucket or of the object allows it"),
        Reason::SessionPolicy => new(
            Ground::SessionPolicy,
            "the session policy of the temporary credentials does not allow it",
        ),
        Reason::KeyPolicy => new(
            Ground::KeyPolicy,
            "the policy of the access key itself does not allow it",
        )
        .instead(format!(
            "a key whose own policy also allows {}",
            permission(&target_of(asked))
        )),
        Reason::PublicAccessBlock => new(
            Ground::PublicAccessBlock,
            "the bucket's policy allows it for everyone, but the bucket's PublicAccessBlock forbids that (RestrictPublicBuckets)",
        )
        .instead("a bucket policy that names specific principals instead of everyone"),
        Reason::Unreadable => new(Ground::Damage, "the settings of the bucket cannot be read")
            .instead("use the root key to set the bucket's policy again"),
        Reason::Nothing => {
            let explained = new(Ground::Nothing, "no policy allows it");
            match remedy(asked, caller, decide) {
                Some(words) => explained.instead(words),
                None => explained,
            }
        }
    }
}

fn target_of<'a>(asked: &ExplainQuery<'a>) -> ActionTarget<'a> {
    ActionTarget {
        action: asked.action,
        bucket: asked.bucket,
        key: asked
            .key
            .filter(|_| asked.action.scope() == ActionScope::Object),
        prefix: asked.caller.parameter("prefix"),
    }
}

/// Describes the statement that allows only this.
fn permission(target: &ActionTarget<'_>) -> String {
    let condition = target
        .prefix_pattern()
        .map(|pattern| format!(" with an s3:prefix like {pattern}"))
        .unwrap_or_default();
    format!(
        "{} on {}{condition}",
        target.action.name(),
        target.resource()
    )
}

/// Suggests the smallest change that would allow a request that no policy allows.
fn remedy(
    asked: &ExplainQuery<'_>,
    caller: &Caller,
    decide: &dyn Fn(&Caller) -> Decision,
) -> Option<String> {
    let target = target_of(asked);
    let mut also = String::new();
    if let Some(member) = &caller.member {
        let needed: Vec<_> = std::iter::once(asked.action)
            .chain(member.prerequisite(asked.action))
            .map(|action| ActionTarget { action, ..target })
            .collect();
        let path = target
            .path()
            .map(|path| format!(" {}", shell_quoted(&path)))
            .unwrap_or_default();
        let commands: Vec<_> = needed
            .iter()
            .map(|one| {
                format!(
                    "minikv policy allow {} {}{path}",
                    asked.named,
                    one.action.name()
                )
            })
            .collect();
        let commands = commands.join(" && ");
        let granted = caller.as_now(with_grants(caller, &needed)?);
        if matches!(decide(&granted), Decision::Allowed(_)) {
            return Some(commands);
        }
        also = format!(
            ". The owner is another tenant, so one of the user's policies must allow it too: {commands}"
        );
    }
    // Users defined in the config file cannot be granted server-level actions.
    let bucket = asked
        .bucket
        .filter(|_| asked.action != Action::CreateBucket)?;
    let principal = match caller.role {
        PrincipalRole::Nobody => "\"*\"".to_owned(),
        _ => format!(
            "{{\"AWS\": \"arn:aws:iam::{}:user/{}\"}}",
            account_number(caller.tenant),
            caller.user_name()
        ),
    };
    Some(format!(
        "a policy of bucket {bucket} that allows {} to the Principal {principal}{also}",
        permission(&target)
    ))
}

/// The same user, with the policies that `policy allow` would attach. `None` if no policy can name
/// the resource.
fn with_grants(caller: &Caller, grants: &[ActionTarget<'_>]) -> Option<Arc<Principal>> {
    let mut principal = Principal::clone(caller);
    let member = Arc::make_mut(principal.member.as_mut()?);
    for grant in grants {
        let (name, text) = grant.policy();
        member.policies.push(AttachedPolicy {
            name: name.into(),
            policy: Arc::new(Policy::parse_user(text.as_bytes(), Dialect::Aws).ok()?),
        });
    }
    Some(Arc::new(principal))
}
