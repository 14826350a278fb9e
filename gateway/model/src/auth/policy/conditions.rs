//! The `Condition` element, which determines when a statement applies.
//!
//! ```text
//!   "Condition": { "ForAnyValue:StringNotLikeIfExists": { "s3:prefix": ["home/", "home/${aws:username}/*"] } }
//!                   several values  test      or none      key          one of these
//! ```
//! Always true:
//! * all conditions of a statement must hold. One matching value satisfies a condition, but a `Not`
//!   operator requires that no value matches;
//! * as in AWS, a test on a missing key fails and its negation holds. MinIO's dialect differs
//!   for numbers, dates and set operators;
//! * a variable without a value never helps an Allow: its pattern matches nothing, and the negation
//!   holds only in a Deny.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::error::{PolicySyntaxError, quoted, refusal};
use super::json::{JsonContent, JsonMember, Value};
use super::names::NameKind;
use super::pattern::{Match, Pattern};
use super::request::Request;
use super::values::{Arn, Comparison, read_bool, read_number, read_time};
use super::{Dialect, Effect, Syntax, keys};
use crate::object::nearest::nearest;
use crate::object::network::IpNetwork;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Condition {
    /// In lowercase.
    pub key: String,
    pub operator: Operator,
    pub values: Values,
}

/// How values of the request are compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Operator {
    test: Test,
    pub is_negated: bool,
    pub several: Option<SetOperator>,
    pub if_exists: bool,
}

/// The set operator for a key with multiple values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SetOperator {
    All,
    Any,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Test {
    Equals,
    EqualsIgnoreCase,
    Like,
    Numeric(Comparison),
    Date(Comparison),
    Bool,
    Binary,
    Ip,
    Arn,
    Null,
}

/// The values listed in the policy.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Values {
    Texts(Vec<Pattern>),
    Numbers(Comparison, Vec<f64>),
    Times(Comparison, Vec<u64>),
    Bools(Vec<bool>),
    Binary(Vec<Vec<u8>>),
    Networks(Vec<IpNetwork>),
    Arns(Vec<Arn>),
    IsMissing(Vec<bool>),
}

/// Name, test, and whether it is negated.
const OPERATORS: &[(&str, Test, bool)] = &[
    ("StringEquals", Test::Equals, false),
    ("StringNotEquals", Test::Equals, true),
    ("StringEqualsIgnoreCase", Test::EqualsIgnoreCase, false),
    ("StringNotEqualsIgnoreCase", Test::EqualsIgnoreCase, true),
    ("StringLike", Test::Like, false),
    ("StringNotLike", Test::Like, true),
    ("NumericEquals", Test::Numeric(Comparison::Equals), false),
    ("NumericNotEquals", Test::Numeric(Comparison::Equals), true),
    (
        "NumericLessThan",
        Test::Numeric(Comparison::LessThan),
        false,
    ),
    (
        "NumericLessThanEquals",
        Test::Numeric(Comparison::LessThanEquals),
        false,
    ),
    (
        "NumericGreaterThan",
        Test::Numeric(Comparison::GreaterThan),
        false,
    ),
    (
        "NumericGreaterThanEquals",
        Test::Numeric(Comparison::GreaterThanEquals),
        false,
    ),
    ("DateEquals", Test::Date(Comparison::Equals), false),
    ("DateNotEquals", Test::Date(Comparison::Equals), true),
    ("DateLessThan", Test::Date(Comparison::LessThan), false),
    (
        "DateLessThanEquals",
        Test::Date(Comparison::LessThanEquals),
        false,
    ),
    (
        "DateGreaterThan",
        Test::Date(Comparison::GreaterThan),
        false,
    ),
    (
        "DateGreaterThanEquals",
        Test::Date(Comparison::GreaterThanEquals),
        false,
    ),
    ("Bool", Test::Bool, false),
    ("BinaryEquals", Test::Binary, false),
    ("IpAddress", Test::Ip, false),
    ("NotIpAddress", Test::Ip, true),
    ("ArnEquals", Test::Arn, false),
    ("ArnLike", Test::Arn, false),
    ("ArnNotEquals", Test::Arn, true),
    ("ArnNotLike", Test::Arn, true),
    ("Null", Test::Null, false),
];

/// All conditions of a statement.
pub(super) fn read(value: &Value, syntax: Syntax) -> Result<Vec<Condition>, PolicySyntaxError> {
    let mut all = Vec::new();
    for JsonMember { at, name, value } in members(value)? {
        let operator = Operator::read(name)
            .map_err(|advice| refusal(*at, format!("Invalid Condition type : {name}"), advice))?;
        for JsonMember { at, name, value } in members(value)? {
            let key = keys::read(name, syntax)
                .map_err(|advice| refusal(*at, "Policy has an invalid condition key", advice))?;
            let values = operator.test.read_values(value, syntax)?;
            all.push(Condition {
                key,
                operator,
                values,
            });
        }
    }
    Ok(all)
}

fn members(value: &Value) -> Result<&[JsonMember], PolicySyntaxError> {
    match &value.content {
        JsonContent::Object(members) => Ok(members),
        _ => Err(refusal(
            value.at,
            "Invalid Condition",
            "write {\"OPERATOR\": {\"KEY\": \"VALUE\"}}, for example {\"IpAddress\": {\"aws:SourceIp\": \"203.0.113.0/24\"}}",
        )),
    }
}

impl Operator {
    fn read(written: &str) -> Result<Operator, String> {
        let (several, rest) = match written.split_once(':') {
            Some(("ForAllValues", rest)) => (Some(SetOperator::All), rest),
            Some(("ForAnyValue", rest)) => (Some(SetOperator::Any), rest),
            _ => (None, written),
        };
        let (name, if_exists) = match rest.strip_suffix("IfExists") {
            Some(name) => (name, true),
            None => (rest, false),
        };
        let found = OPERATORS.iter().find(|(known, ..)| *known == name);
        let Some((_, test, is_negated)) = found else {
            let names = OPERATORS.iter().map(|(name, ..)| *name);
            return Err(match nearest(name, names) {
                Some(near) => format!("{} is unknown; did you mean {near}?", quoted(name)),
                None => format!(
                    "{} is unknown; write StringEquals, for example",
                    quoted(name)
                ),
            });
        };
        if *test == Test::Null && (several.is_some() || if_exists) {
            return Err("Null cannot be combined with ForAllValues, ForAnyValue or IfExists; write {\"Null\": {\"KEY\": \"true\"}}".to_owned());
        }
        Ok(Operator {
            test: *test,
            is_negated: *is_negated,
            several,
            if_exists,
        })
    }
}

impl Test {
    fn read_values(self, value: &Value, syntax: Syntax) -> Result<Values, PolicySyntaxError> {
        let written = texts(value)?;
        let each = |what: &'static str| {
            move |at: usize, text: &str| {
                let message = match self {
                    Test::Ip => "Invalid IP address in Conditions",
                    _ => "Invalid value in Conditions",
                };
                refusal(at, message, format!("{} is not {what}", quoted(text)))
            }
        };
        Ok(match self {
            Test::Equals => Values::Texts(try_each(&written, |at, text| {
                Pattern::read_exact(text, at, syntax)
            })?),
            Test::EqualsIgnoreCase => Values::Texts(try_each(&written, |at, text| {
                Pattern::read_exact(text, at, syntax).map(Pattern::ignoring_case)
            })?),
            Test::Like => Values::Texts(try_each(&written, |at, text| {
                Pattern::read(text, at, syntax)
            })?),
            Test::Numeric(comparison) => {
                let wrong = each("a number");
                let read = |at, text: &str| read_number(text).ok_or_else(|| wrong(at, text));
                Values::Numbers(comparison, try_each(&written, read)?)
            }
            Test::Date(comparison) => {
                let wrong = each("a time like 2026-12-31T10:00:00Z");
                let read = |at, text: &str| read_time(text).ok_or_else(|| wrong(at, text));
                Values::Times(comparison, try_each(&written, read)?)
            }
            Test::Bool | Test::Null => {
                let wrong = each("true or false");
                let read = |at, text: &str| read_bool(text).ok_or_else(|| wrong(at, text));
                let bools = try_each(&written, read)?;
                match self {
                    Test::Null => Values::IsMissing(bools),
                    _ => Values::Bools(bools),
                }
            }
            Test::Binary => {
                let wrong = each("base64");
                let read = |at, text: &str| BASE64.decode(text).map_err(|_| wrong(at, text));
                Values::Binary(try_each(&written, read)?)
            }
            Test::Ip => {
                let wrong = each("an address or a network like 203.0.113.0/24");
                let read = |at, text: &str| IpNetwork::parse(text).ok_or_else(|| wrong(at, text));
                Values::Networks(try_each(&written, read)?)
            }
            Test::Arn => {
                let wrong = each("an ARN, which has six parts: arn:aws:iam::ACCOUNT:user/NAME");
                let read =
                    |at, text: &str| Arn::read(text, at, syntax)?.ok_or_else(|| wrong(at, text));
                Values::Arns(try_each(&written, read)?)
            }
        })
    }
}

fn try_each<T>(
    written: &[(usize, &str)],
    read: impl Fn(usize, &str) -> Result<T, PolicySyntaxError>,
) -> Result<Vec<T>, PolicySyntaxError> {
    written.iter().map(|(at, text)| read(*at, text)).collect()
}

/// One value or a list. `true` and `10` may be unquoted.
fn texts(value: &Value) -> Result<Vec<(usize, &str)>, PolicySyntaxError> {
    fn one(value: &Value) -> Result<(usize, &str), PolicySyntaxError> {
        match &value.content {
            JsonContent::Text(text) | JsonContent::Plain(text) => Ok((value.at, text.as_str())),
            _ => Err(refusal(
                value.at,
                "Invalid value in Conditions",
                "write a string or a list of strings",
            )),
        }
    }
    match &value.content {
        JsonContent::Array(all) if !all.is_empty() => all.iter().map(one).collect(),
        _ => one(value).map(|one| vec![one]),
    }
}

impl Condition {
    pub fn holds(&self, request: &Request<'_>, effect: Effect) -> bool {
        if request.is_unknown(&self.key) {
            return effect == Effect::Allow;
        }
        if let Values::Networks(all) = &self.values
            && self.key == "aws:sourceip"
            && let Some(address) = request.facts.source_address()
        {
            return all.iter().any(|one| one.contains(address)) != self.operator.is_negated;
        }
        let found = request.values(&self.key);
        let kind = NameKind::of_key(&self.key, request);
        // Every LDAP user has a login, but an imported user's may be unknown until it signs in.
        if kind == Some(NameKind::Login) && found.is_none() {
            return effect == Effect::Deny;
        }
        if let Values::IsMissing(wanted) = &self.values {
            return wanted.contains(&found.is_none());
        }
        let Operator {
            is_negated,
            several,
            if_exists,
            ..
        } = self.operator;
        let is_fulfilled = |matches: Match| match matches {
            Match::Yes => !is_negated,
            Match::No => is_negated,
            Match::Unknown => is_negated && effect == Effect::Deny,
        };
        let found = found.as_deref().unwrap_or_default();
        let folded = kind.and_then(|kind| Some((kind, self.values.folded(kind, request)?)));
        let in_any_spelling = |value: &str| match &folded {
            Some((kind, folded)) if folded.match_one(&kind.fold(value), request) == Match::Yes => {
                Match::Yes
            }
            _ => self.match_one(value, request),
        };
        // A user's other logins can only reduce its access.
        let names_alias = kind == Some(NameKind::Login)
            && is_negated == (effect == Effect::Allow)
            && request
                .facts
                .get(keys::LOGIN_NAMES)
                .iter()
                .flatten()
                .any(|name| in_any_spelling(name) == Match::Yes);
        if names_alias || self.names_external_user(request) {
            return !is_negated;
        }
        let mut matches = found.iter().map(|value| in_any_spelling(value));
        let is_blank = found.iter().all(|value| value.is_empty());
        let is_minio = request.dialect == Dialect::Minio;
        match several {
            None if is_minio
                && is_blank
                && if_exists
                && request.aws_values(&self.key).is_none() =>
            {
                true
            }
            None if is_minio && found.is_empty() && self.is_negated_differently_in_minio() => false,
            // MinIO negates the result for the whole set, and AWS the result for each value.
            Some(SetOperator::Any) if is_minio && !if_exists => is_fulfilled(Match::any(matches)),
            Some(SetOperator::All) if is_minio && !if_exists => {
                is_fulfilled(matches.find(|one| *one != Match::Yes).unwrap_or(Match::Yes))
            }
            // Without a set operator, any one of multiple values may match.
            None if found.is_empty() => is_negated || if_exists,
            None => is_fulfilled(Match::any(matches)),
            // Values that are all empty count as none.
            Some(several) if is_blank => several == SetOperator::All,
            Some(SetOperator::All) => matches.all(is_fulfilled),
            Some(SetOperator::Any) => matches.any(is_fulfilled),
        }
    }

    pub(crate) fn is_negated_differently_in_minio(&self) -> bool {
        let Operator {
            test,
            is_negated,
            several,
            ..
        } = self.operator;
        is_negated && (several.is_some() || matches!(test, Test::Numeric(_) | Test::Date(_)))
    }

    /// Whether a policy in MinIO's dialect refers to the caller as `PROVIDER:SUBJECT`, which was the
    /// value of these keys in earlier versions.
    fn names_external_user(&self, request: &Request<'_>) -> bool {
        let names = |user: &str| {
            self.patterns().iter().any(|pattern| {
                pattern.example().contains(&b':') && pattern.matches(user, request) == Match::Yes
            })
        };
        request.dialect == Dialect::Minio
            && ["aws:username", "aws:userid"].contains(&self.key.as_str())
            && request.external_user().is_some_and(names)
    }

    fn match_one(&self, value: &str, request: &Request<'_>) -> Match {
        let as_it_is = self.values.match_one(value, request);
        if as_it_is == Match::Yes || self.key != "s3:x-amz-copy-source" {
            return as_it_is;
        }
        // Clients send the source with or without a leading slash, so policies are written both ways.
        self.values.match_one(&format!("/{value}"), request)
    }

    /// Whether the condition applies only to listings. Other requests lack the key, so the
    /// condition would deny or allow them regardless of its value.
    pub(crate) fn is_about_listings(&self) -> bool {
        let is_tested = !self.operator.if_exists && self.operator.test != Test::Null;
        is_tested && ["s3:prefix", "s3:delimiter", "s3:max-keys"].contains(&self.key.as_str())
    }

    /// The patterns among its values.
    pub fn patterns(&self) -> Vec<&Pattern> {
        match &self.values {
            Values::Texts(texts) => texts.iter().collect(),
            Values::Arns(arns) => arns.iter().flat_map(Arn::patterns).collect(),
            _ => Vec::new(),
        }
    }
}

impl Values {
    /// The values to compare folded names with.
    fn folded(&self, kind: NameKind, request: &Request<'_>) -> Option<Values> {
        Some(match self {
            Values::Texts(all) => Values::Texts(
                all.iter()
                    .filter_map(|one| one.folded(kind, request))
                    .collect(),
            ),
            Values::Arns(all) => Values::Arns(
                all.iter()
                    .filter_map(|one| one.folded(kind, request))
                    .collect(),
            ),
            _ => return None,
        })
    }

    /// Whether any of the policy's values matches this value from the request.
    fn match_one(&self, value: &str, request: &Request<'_>) -> Match {
        match self {
            Values::Texts(all) => Match::any(all.iter().map(|one| one.matches(value, request))),
            Values::Arns(all) => Match::any(all.iter().map(|one| one.matches(value, request))),
            Values::Numbers(comparison, all) => {
                Match::of(read_number(value).is_some_and(|value| {
                    let mut orderings = all.iter().filter_map(|one| value.partial_cmp(one));
                    orderings.any(|ordering| comparison.holds(ordering))
                }))
            }
            Values::Times(comparison, all) => Match::of(
                read_time(value)
                    .is_some_and(|value| all.iter().any(|one| comparison.holds(value.cmp(one)))),
            ),
            Values::Bools(all) => {
                Match::of(read_bool(value).is_some_and(|value| all.contains(&value)))
            }
            Values::Binary(all) => Match::of(all.iter().any(|one| one == value.as_bytes())),
            Values::Networks(all) => Match::of(
                value
                    .parse::<IpAddr>()
                    .is_ok_and(|value| all.iter().any(|one| one.contains(value))),
            ),
            Values::IsMissing(_) => Match::No,
        }
    }
}
