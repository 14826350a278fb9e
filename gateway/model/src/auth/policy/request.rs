//! The input to policy evaluation.

use std::borrow::Cow;
use std::net::IpAddr;

use super::{Dialect, MinioAction, Policy, PolicyVerdict, minio_values};
use crate::auth::action::Action;
use crate::auth::external_name;

pub struct PolicyQuery<'a> {
    pub who: PolicyCaller<'a>,
    pub action: Action,
    pub resource: Resource<'a>,
    pub facts: &'a dyn ConditionValues,
}

/// The caller.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PolicyCaller<'a> {
    /// No signature.
    Nobody,
    Somebody {
        /// The number of its tenant, 12 digits.
        account: &'a str,
        /// The user name. `None` for the tenant itself (`arn:aws:iam::ACCOUNT:root`).
        user: Option<&'a str>,
        /// Unique among the callers of a tenant.
        canonical_id: &'a str,
    },
}

/// The resource that an action applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    /// No bucket: listing all of them, the admin port.
    Service,
    Bucket(&'a str),
    Object {
        bucket: &'a str,
        key: &'a str,
    },
}

/// The other attributes of a request.
pub trait ConditionValues {
    /// The values of a condition key (`keys::KEYS`), or `None` if the request has none. The key is
    /// in lowercase, including any tag name.
    fn get(&self, key: &str) -> Option<Vec<Cow<'_, str>>>;

    /// Whether the key's value is no longer known. A condition on such a key holds in an Allow and
    /// fails in a Deny, so return true only for requests that can neither read nor change an
    /// object.
    fn is_unknown(&self, _key: &str) -> bool {
        false
    }

    /// The value of `aws:sourceip`, so that a condition need not format and parse it.
    fn source_address(&self) -> Option<IpAddr> {
        None
    }

    /// The action that MinIO has for this operation, if AWS has none of its own.
    fn minio_action(&self) -> Option<MinioAction> {
        None
    }
}

/// A request without attributes.
pub struct NoConditionValues;

impl ConditionValues for NoConditionValues {
    fn get(&self, _: &str) -> Option<Vec<Cow<'_, str>>> {
        None
    }
}

/// Evaluates one request against many policies, and prepares it only once per dialect.
pub struct Evaluation<'a> {
    query: &'a PolicyQuery<'a>,
    prepared: [Option<Request<'a>>; 2],
    is_literal: bool,
}

impl<'a> Evaluation<'a> {
    pub fn new(query: &'a PolicyQuery<'a>) -> Evaluation<'a> {
        Evaluation {
            query,
            prepared: [None, None],
            is_literal: false,
        }
    }

    /// An evaluation in which no action implies another one.
    pub fn literal(query: &'a PolicyQuery<'a>) -> Evaluation<'a> {
        Evaluation {
            is_literal: true,
            ..Evaluation::new(query)
        }
    }

    pub fn of(&mut self, policy: &Policy) -> PolicyVerdict {
        let request = self.prepared[usize::from(policy.dialect == Dialect::Minio)]
            .get_or_insert_with(|| Request::new(self.query, policy.dialect));
        request.is_literal = self.is_literal;
        policy.verdict(self.query.action, request)
    }

    /// Whether a key's or session's policy allows the request, and MinIO's reading does not deny it.
    pub fn passes(&mut self, restriction: &Policy, minio_reading: Option<&Policy>) -> bool {
        matches!(self.of(restriction), PolicyVerdict::Allow(_))
            && !minio_reading.is_some_and(|other| matches!(self.of(other), PolicyVerdict::Deny(_)))
    }
}

/// A request being evaluated against a policy.
pub(super) struct Request<'a> {
    pub who: PolicyCaller<'a>,
    pub facts: &'a dyn ConditionValues,
    pub dialect: Dialect,
    /// Whether statements apply only to the actions that they name.
    pub is_literal: bool,
    /// Whether the action stands for a `MinioAction`.
    pub is_minio_action: bool,
    /// The part of the ARN after `arn:aws:s3:::`. `None` for a resource outside S3.
    pub path: Option<Cow<'a, str>>,
    /// `BUCKET/`, which MinIO's dialect matches for requests that do not target an object.
    pub minio_path: Option<String>,
    action: Action,
}

impl<'a> Request<'a> {
    pub fn new(question: &PolicyQuery<'a>, dialect: Dialect) -> Request<'a> {
        let path = match question.resource {
            Resource::Service if !question.action.name().starts_with("s3:") => None,
            Resource::Service => Some(Cow::Borrowed("")),
            Resource::Bucket(bucket) => Some(Cow::Borrowed(bucket)),
            Resource::Object { bucket, key } => Some(Cow::Owned([bucket, "/", key].concat())),
        };
        let is_object = matches!(question.resource, Resource::Object { .. });
        let of_bucket = path.as_ref();
        let of_bucket = of_bucket.filter(|_| dialect == Dialect::Minio && !is_object);
        Request {
            minio_path: of_bucket.map(|path| format!("{path}/")),
            action: question.action,
            who: question.who,
            facts: question.facts,
            dialect,
            is_literal: false,
            is_minio_action: dialect == Dialect::Minio
                && question.facts.minio_action().map(MinioAction::counterpart)
                    == Some(question.action),
            path,
        }
    }

    pub fn is_unknown(&self, key: &str) -> bool {
        self.facts.is_unknown(key)
    }

    /// The caller's name, if it comes from an identity provider.
    pub(crate) fn external_user(&self) -> Option<&'a str> {
        match self.who {
            PolicyCaller::Somebody { user, .. } => {
                user.filter(|name| external_name::provider_of(name).is_some())
            }
            PolicyCaller::Nobody => None,
        }
    }

    /// The values of a condition key. An empty list counts as missing.
    pub fn values(&self, key: &str) -> Option<Vec<Cow<'_, str>>> {
        match self.dialect {
            Dialect::Aws => self.aws_values(key),
            Dialect::Minio => minio_values::get(self, key),
        }
    }

    /// The value of `${key}`. Of several values, only the first group from an identity provider
    /// counts, and only in MinIO's dialect.
    pub fn variable(&self, key: &str) -> Option<Cow<'_, str>> {
        let (values, is_minio) = (self.values(key)?, self.dialect == Dialect::Minio);
        let has_value = values.len() == 1
            || (is_minio
                && minio_values::GROUP_KEYS.contains(&key)
                && self.values("jwt:groups").is_some());
        values
            .into_iter()
            .next()
            .filter(|value| has_value && !(is_minio && value.is_empty()))
    }

    pub(crate) fn aws_values(&self, key: &str) -> Option<Vec<Cow<'_, str>>> {
        let values = match key {
            "aws:principalaccount"
            | "aws:principalarn"
            | "aws:principalisawsservice"
            | "aws:principaltype"
            | "aws:userid"
            | "aws:username" => self.of_caller(key).map(|value| vec![value]),
            "aws:viaawsservice" => Some(vec![Cow::Borrowed("false")]),
            "s3:objectcreationoperation" if self.action != Action::PutObject => None,
            _ => self.facts.get(key),
        };
        values.filter(|values| !values.is_empty())
    }

    fn of_caller(&self, key: &str) -> Option<Cow<'_, str>> {
        let PolicyCaller::Somebody {
            account,
            user,
            canonical_id,
        } = self.who
        else {
            return match key {
                "aws:principaltype" => Some("Anonymous".into()),
                "aws:userid" => Some("anonymous".into()),
                _ => None,
            };
        };
        Some(match (key, user) {
            ("aws:principalaccount", _) => account.into(),
            ("aws:principalarn", Some(user)) => {
                ["arn:aws:iam::", account, ":user/", user].concat().into()
            }
            ("aws:principalarn", None) => ["arn:aws:iam::", account, ":root"].concat().into(),
            ("aws:principalisawsservice", _) => "false".into(),
            ("aws:principaltype", Some(_)) => "User".into(),
            ("aws:principaltype", None) => "Account".into(),
            ("aws:userid", Some(_)) => canonical_id.into(),
            ("aws:userid", None) => account.into(),
            ("aws:username", Some(user)) => user.into(),
            _ => return None,
        })
    }
}
