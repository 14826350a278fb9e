//! A reference evaluator, written from the AWS documentation as simply as possible. It has no
//! compiled form or optimizations, and shares no code with the real one.

use std::collections::BTreeMap;

use serde_json::Value as Json;

/// A request as the manual describes it: names and values.
#[derive(Clone, Debug)]
pub struct ReferenceRequest {
    /// Account, user and canonical id. None: anonymous.
    pub who: Option<(String, Option<String>, String)>,
    /// `s3:GetObject`
    pub action: String,
    /// `arn:aws:s3:::bucket/key`
    pub arn: String,
    /// Includes the caller's keys. Names are in lowercase.
    pub context: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReferenceVerdict {
    Deny,
    Allow,
    AllowAccount,
    Nothing,
}

/// Yes, no, or unknown because a variable has no value.
type Maybe = Option<bool>;

pub fn answer(policy: &Json, ask: &ReferenceRequest) -> ReferenceVerdict {
    let has_variables = policy["Version"] == "2012-10-17";
    let (mut allows, mut allows_account) = (false, false);
    for statement in list(&policy["Statement"]) {
        let is_deny = statement["Effect"] == "Deny";
        let (is_meant, only_account) = principal(statement, ask, is_deny);
        let applies = is_meant
            && action(statement, ask)
            && resource(statement, ask, is_deny, has_variables)
            && conditions(statement, ask, is_deny, has_variables);
        match (applies, is_deny) {
            (true, true) => return ReferenceVerdict::Deny,
            (true, false) if only_account => allows_account = true,
            (true, false) => allows = true,
            (false, _) => {}
        }
    }
    match (allows, allows_account) {
        (true, _) => ReferenceVerdict::Allow,
        (false, true) => ReferenceVerdict::AllowAccount,
        (false, false) => ReferenceVerdict::Nothing,
    }
}

fn list(value: &Json) -> Vec<&Json> {
    match value {
        Json::Null => Vec::new(),
        Json::Array(all) => all.iter().collect(),
        one => vec![one],
    }
}

fn texts(value: &Json) -> Vec<String> {
    let text = |one: &Json| one.as_str().map_or_else(|| one.to_string(), str::to_owned);
    list(value).into_iter().map(text).collect()
}

/// Whether the statement applies to the caller, and whether only through its account.
fn principal(statement: &Json, ask: &ReferenceRequest, is_deny: bool) -> (bool, bool) {
    if statement["NotPrincipal"] != Json::Null {
        let spared = names(&statement["NotPrincipal"], ask);
        return (!spared.contains(&"itself"), false);
    }
    if statement["Principal"] == Json::Null {
        return (true, false);
    }
    let named = names(&statement["Principal"], ask);
    if named.contains(&"itself") {
        (true, false)
    } else if named.contains(&"its account") {
        (true, !is_deny)
    } else {
        (false, false)
    }
}

fn names(principal: &Json, ask: &ReferenceRequest) -> Vec<&'static str> {
    let mut found = Vec::new();
    let mut everybody = texts(&principal["AWS"]);
    if principal == "*" {
        everybody.push("*".to_owned());
    }
    if everybody.contains(&"*".to_owned()) {
        found.push("itself");
    }
    let Some((account, user, canonical)) = &ask.who else {
        return found;
    };
    if texts(&principal["CanonicalUser"]).contains(canonical) {
        found.push("itself");
    }
    for name in everybody {
        if name == *account || name == format!("arn:aws:iam::{account}:root") {
            found.push(if user.is_none() {
                "itself"
            } else {
                "its account"
            });
        }
        if let Some(user) = user
            && name == format!("arn:aws:iam::{account}:user/{user}")
        {
            found.push("itself");
        }
    }
    found
}

fn action(statement: &Json, ask: &ReferenceRequest) -> bool {
    let asked = ask.action.to_lowercase();
    let matches = |pattern: &String| like(&symbols(&pattern.to_lowercase()), &letters(&asked));
    if statement["NotAction"] == Json::Null {
        texts(&statement["Action"]).iter().any(matches)
    } else {
        !texts(&statement["NotAction"]).iter().any(matches)
    }
}

fn resource(statement: &Json, ask: &ReferenceRequest, is_deny: bool, has_variables: bool) -> bool {
    let is_not = statement["NotResource"] != Json::Null;
    let named = if is_not { "NotResource" } else { "Resource" };
    let found = texts(&statement[named]).into_iter().map(|pattern| {
        let pattern = filled(&pattern, ask, has_variables, true)?;
        Some(like(&pattern, &letters(&ask.arn)))
    });
    decided(found.collect(), is_not, is_deny)
}

/// One match is enough; with `Not`, none may match. An unknown result is decided against the
/// caller.
fn decided(found: Vec<Maybe>, is_not: bool, is_deny: bool) -> bool {
    if found.contains(&Some(true)) {
        !is_not
    } else if found.contains(&None) {
        is_not && is_deny
    } else {
        is_not
    }
}

fn conditions(
    statement: &Json,
    ask: &ReferenceRequest,
    is_deny: bool,
    has_variables: bool,
) -> bool {
    let Some(operators) = statement["Condition"].as_object() else {
        return true;
    };
    operators.iter().all(|(operator, keys)| {
        let keys = keys.as_object().unwrap();
        keys.iter().all(|(key, wanted)| {
            condition(
                operator,
                &key.to_lowercase(),
                &texts(wanted),
                ask,
                is_deny,
                has_variables,
            )
        })
    })
}

fn condition(
    operator: &str,
    key: &str,
    wanted: &[String],
    ask: &ReferenceRequest,
    is_deny: bool,
    has_variables: bool,
) -> bool {
    let values = ask.context.get(key).cloned().unwrap_or_default();
    if operator == "Null" {
        return wanted.contains(&values.is_empty().to_string());
    }
    let (set, operator) = operator.split_once(':').unwrap_or(("", operator));
    let if_exists = operator.ends_with("IfExists");
    let operator = operator.trim_end_matches("IfExists");
    let is_not = operator.contains("Not");
    let operator = operator.replace("Not", "");
    let matches = |value: &String| -> Vec<Maybe> {
        let all = wanted.iter();
        all.map(|wanted| compare(&operator, value, wanted, ask, has_variables))
            .collect()
    };
    let is_empty_set = values.iter().all(String::is_empty);
    match set {
        "ForAllValues" if is_empty_set => true,
        "ForAllValues" => values
            .iter()
            .all(|value| decided(matches(value), is_not, is_deny)),
        "ForAnyValue" if is_empty_set => false,
        "ForAnyValue" => values
            .iter()
            .any(|value| decided(matches(value), is_not, is_deny)),
        _ if values.is_empty() => is_not || if_exists,
        _ => decided(values.iter().flat_map(matches).collect(), is_not, is_deny),
    }
}

fn compare(
    operator: &str,
    value: &str,
    wanted: &str,
    ask: &ReferenceRequest,
    has_variables: bool,
) -> Maybe {
    let number = |text: &str| text.parse::<f64>().ok();
    Some(match operator {
        "StringEquals" => like(&filled(wanted, ask, has_variables, false)?, &letters(value)),
        "StringEqualsIgnoreCase" => {
            let wanted = filled(wanted, ask, has_variables, false)?;
            let lower = |symbol: &Symbol| match symbol {
                Symbol::Letter(letter) => Symbol::Letter(letter.to_ascii_lowercase()),
                other => *other,
            };
            let wanted: Vec<Symbol> = wanted.iter().map(lower).collect();
            like(&wanted, &letters(&value.to_ascii_lowercase()))
        }
        "StringLike" => like(&filled(wanted, ask, has_variables, true)?, &letters(value)),
        "ArnEquals" | "ArnLike" => {
            let value: Vec<&str> = value.splitn(6, ':').collect();
            // The patterns of the cases have variables in the last part only.
            let wanted: Vec<&str> = wanted.splitn(6, ':').collect();
            if value.len() != 6 {
                return Some(false);
            }
            let mut all = Vec::new();
            for (value, wanted) in value.iter().zip(wanted) {
                let wanted = filled(wanted, ask, has_variables, true);
                all.push(wanted.map(|wanted| like(&wanted, &letters(value))));
            }
            if all.contains(&Some(false)) {
                false
            } else if all.contains(&None) {
                return None;
            } else {
                true
            }
        }
        "NumericEquals" => number(value) == number(wanted),
        "NumericLessThan" => number(value) < number(wanted),
        "NumericLessThanEquals" => number(value) <= number(wanted),
        "NumericGreaterThan" => number(value) > number(wanted),
        "NumericGreaterThanEquals" => number(value) >= number(wanted),
        "DateEquals" => second(value) == second(wanted),
        "DateLessThan" => second(value) < second(wanted),
        "DateLessThanEquals" => second(value) <= second(wanted),
        "DateGreaterThan" => second(value) > second(wanted),
        "DateGreaterThanEquals" => second(value) >= second(wanted),
        "Bool" => value == wanted,
        "IpAddress" => {
            let (network, prefix) = wanted.split_once('/').unwrap_or((wanted, "128"));
            let (network, address) = (bits(network), bits(value));
            let prefix = prefix.parse::<usize>().unwrap().min(network.len());
            network.len() == address.len() && network[..prefix] == address[..prefix]
        }
        other => panic!("{other} is not in the manual"),
    })
}

/// The dates of the cases.
fn second(text: &str) -> i64 {
    match text {
        "2025-12-31" => 1_767_139_200,
        "2026"
        | "2026-01-01"
        | "2026-01-01T00:00:00Z"
        | "2026-01-01T02:00+02:00"
        | "1767225600" => 1_767_225_600,
        "2026-01-01T00:00:01Z" => 1_767_225_601,
        other => panic!("{other} is no date of the cases"),
    }
}

fn bits(address: &str) -> String {
    if address.contains(':') {
        let address: std::net::Ipv6Addr = address.parse().unwrap();
        let bytes = address.octets();
        bytes.iter().map(|byte| format!("{byte:08b}")).collect()
    } else {
        let bytes = address.split('.').map(|byte| byte.parse::<u8>().unwrap());
        bytes.map(|byte| format!("{byte:08b}")).collect()
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Symbol {
    Letter(char),
    Any,
    Many,
}

fn letters(text: &str) -> Vec<char> {
    text.chars().collect()
}

fn symbols(text: &str) -> Vec<Symbol> {
    let symbol = |letter| match letter {
        '*' => Symbol::Many,
        '?' => Symbol::Any,
        letter => Symbol::Letter(letter),
    };
    text.chars().map(symbol).collect()
}

fn exact(text: &str) -> Vec<Symbol> {
    text.chars().map(Symbol::Letter).collect()
}

/// The pattern with its variables replaced by their literal values.
fn filled(
    pattern: &str,
    ask: &ReferenceRequest,
    has_variables: bool,
    wildcards: bool,
) -> Option<Vec<Symbol>> {
    let plain = |text: &str| {
        if wildcards {
            symbols(text)
        } else {
            exact(text)
        }
    };
    if !has_variables {
        return Some(plain(pattern));
    }
    let mut all = Vec::new();
    for (number, piece) in pattern.split("${").enumerate() {
        if number == 0 {
            all.extend(plain(piece));
            continue;
        }
        let (name, rest) = piece.split_once('}').unwrap();
        if ["*", "?", "$"].contains(&name) {
            all.extend(exact(name));
        } else {
            let (name, default) = match name.split_once(", '") {
                Some((name, default)) => (name, Some(default.trim_end_matches('\'').to_owned())),
                None => (name, None),
            };
            let value = match ask.context.get(&name.to_lowercase()) {
                Some(values) if values.len() == 1 => Some(values[0].clone()),
                _ => default,
            };
            all.extend(exact(&value?));
        }
        all.extend(plain(rest));
    }
    Some(all)
}

fn like(pattern: &[Symbol], text: &[char]) -> bool {
    match (pattern, text) {
        ([], []) => true,
        ([Symbol::Many, rest @ ..], _) => (0..=text.len()).any(|taken| like(rest, &text[taken..])),
        ([Symbol::Any, rest @ ..], [_, text @ ..]) => like(rest, text),
        ([Symbol::Letter(wanted), rest @ ..], [letter, text @ ..]) if wanted == letter => {
            like(rest, text)
        }
        _ => false,
    }
}
