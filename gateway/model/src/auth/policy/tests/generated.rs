//! Compares the evaluator with the naive one on generated policies and requests.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::naive::{self, ReferenceRequest, ReferenceVerdict};
use super::*;

/// xorshift: the same seed gives the same cases.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % sides as u64) as usize
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.roll(from.len())]
    }

    /// One of them, or a list.
    fn some(&mut self, from: &[&str]) -> Json {
        match self.roll(3) {
            0 => json!([self.pick(from), self.pick(from)]),
            _ => json!(self.pick(from)),
        }
    }
}

const ACCOUNTS: [&str; 2] = ["111111111111", "222222222222"];
const USERS: [&str; 4] = ["ann", "bob", "a*", "a"];
const PRINCIPALS: [&str; 7] = [
    "*",
    "111111111111",
    "222222222222",
    "arn:aws:iam::111111111111:root",
    "arn:aws:iam::111111111111:user/ann",
    "arn:aws:iam::222222222222:user/ann",
    "arn:aws:iam::111111111111:user/bob",
];
const ACTIONS: [&str; 10] = [
    "*",
    "s3:*",
    "s3:Get*",
    "s3:GetObject",
    "S3:getobject",
    "s3:GetObject*",
    "s3:???Object",
    "s3:PutObject",
    "s3:ListBucket",
    "s3:*Bucket*",
];
const RESOURCES: [&str; 14] = [
    "*",
    "arn:aws:s3:::box",
    "arn:aws:s3:::box/*",
    "arn:aws:s3:::box*",
    "arn:aws:s3:::b?x/a*",
    "arn:aws:s3:::box/*/b",
    "arn:aws:s3:::box/*a*b*",
    "arn:aws:s3:::box/?",
    "arn:aws:s3:::box/${aws:username}",
    "arn:aws:s3:::box/${aws:username}/*",
    "arn:aws:s3:::box/${aws:username, 'a'}/*",
    "arn:aws:s3:::box/${*}*",
    "arn:aws:s3:::box/${$}${?}",
    "arn:aws:s3:::box/${s3:prefix}*",
];
const KEYS: [&str; 14] = [
    "a", "b", "ä", "a/b", "a/a/b", "ann/x", "ann", "a*/x", "*a", "$?", "aXbXb", "ä/b", "bob",
    "pre/x",
];

fn condition(dice: &mut Dice) -> (String, &'static str, Json) {
    const TEXTS: [&str; 12] = [
        "",
        "a",
        "A",
        "a*",
        "?",
        "${*}",
        "ann",
        "${aws:username}",
        "${aws:username}*",
        "${aws:Referer, 'a'}",
        "${aws:Referer}/x",
        "ä",
    ];
    let kind = dice.roll(7);
    let (operators, keys, values): (&[&str], &[&str], &[&str]) = match kind {
        0 | 1 => (
            &[
                "StringEquals",
                "StringNotEquals",
                "StringEqualsIgnoreCase",
                "StringNotEqualsIgnoreCase",
                "StringLike",
                "StringNotLike",
            ],
            &[
                "s3:prefix",
                "aws:Referer",
                "aws:TagKeys",
                "aws:username",
                "aws:userid",
                "aws:PrincipalType",
            ],
            &TEXTS,
        ),
        2 => (
            &[
                "NumericEquals",
                "NumericNotEquals",
                "NumericLessThan",
                "NumericLessThanEquals",
                "NumericGreaterThan",
                "NumericGreaterThanEquals",
            ],
            &["s3:max-keys"],
            &["5", "10", "10.0", "-1"],
        ),
        3 => (
            &[
                "DateEquals",
                "DateNotEquals",
                "DateLessThan",
                "DateLessThanEquals",
                "DateGreaterThan",
                "DateGreaterThanEquals",
            ],
            &["aws:CurrentTime"],
            &[
                "2025-12-31",
                "2026",
                "2026-01-01",
                "2026-01-01T02:00+02:00",
                "1767225600",
                "2026-01-01T00:00:01Z",
            ],
        ),
        4 => (&["Bool"], &["aws:SecureTransport"], &["true", "false"]),
        5 => (
            &["IpAddress", "NotIpAddress"],
            &["aws:SourceIp"],
            &[
                "10.0.0.0/8",
                "10.1.2.3",
                "10.1.2.2/31",
                "0.0.0.0/0",
                "::1",
                "2001:db8::/32",
            ],
        ),
        _ => (
            &["ArnEquals", "ArnLike", "ArnNotEquals", "ArnNotLike"],
            &["aws:PrincipalArn"],
            &[
                "arn:aws:iam::111111111111:user/*",
                "arn:aws:iam::*:user/a?n",
                "arn:*:root",
                "arn:aws:iam::222222222222:root",
                "arn:aws:iam::111111111111:user/${aws:username}",
            ],
        ),
    };
    if dice.roll(8) == 0 {
        return (
            "Null".to_owned(),
            dice.pick(keys),
            dice.some(&["true", "false"]),
        );
    }
    let set = dice.pick(&["", "", "", "ForAllValues:", "ForAnyValue:"]);
    let if_exists = dice.pick(&["", "", "IfExists"]);
    // `arn:*:root` has too few parts to be an ARN.
    let values: Vec<&str> = values
        .iter()
        .copied()
        .filter(|value| *value != "arn:*:root")
        .collect();
    let operator = format!("{set}{}{if_exists}", dice.pick(operators));
    (operator, dice.pick(keys), dice.some(&values))
}

fn statement(dice: &mut Dice, is_of_user: bool) -> Json {
    let mut statement = json!({ "Effect": dice.pick(&["Allow", "Allow", "Deny"]) });
    if !is_of_user {
        let principal = match dice.roll(4) {
            0 => json!("*"),
            1 => {
                json!({ "CanonicalUser": dice.some(&["id-ann", "id-bob"]), "AWS": dice.pick(&PRINCIPALS) })
            }
            _ => json!({ "AWS": dice.some(&PRINCIPALS) }),
        };
        let is_not = statement["Effect"] == "Deny" && dice.roll(3) == 0;
        statement[if is_not { "NotPrincipal" } else { "Principal" }] = principal;
    }
    statement[dice.pick(&["Action", "Action", "Action", "NotAction"])] = dice.some(&ACTIONS);
    statement[dice.pick(&["Resource", "Resource", "Resource", "NotResource"])] =
        dice.some(&RESOURCES);
    for _ in 0..dice.roll(3) {
        let (operator, key, values) = condition(dice);
        statement["Condition"][operator][key] = values;
    }
    statement
}

fn request(dice: &mut Dice) -> (ReferenceRequest, Action, Option<&'static str>) {
    let mut context = BTreeMap::new();
    let mut put = |dice: &mut Dice, key: &str, values: &[&str]| {
        if dice.roll(3) > 0 {
            context.insert(key.to_owned(), vec![dice.pick(values).to_owned()]);
        }
    };
    put(dice, "s3:prefix", &["", "a", "ann", "ann/x", "pre", "*"]);
    put(dice, "aws:referer", &["a", "ann", "A", "ä"]);
    put(dice, "aws:tagkeys", &["a", "ann", "A", ""]);
    put(dice, "s3:max-keys", &["5", "7", "10", "1000"]);
    put(
        dice,
        "aws:currenttime",
        &["2026-01-01T00:00:00Z", "2026-01-01T00:00:01Z"],
    );
    put(dice, "aws:securetransport", &["true", "false"]);
    put(
        dice,
        "aws:sourceip",
        &["10.1.2.3", "11.0.0.1", "::1", "2001:db8::7"],
    );
    if dice.roll(3) == 0 {
        context.insert(
            "aws:tagkeys".to_owned(),
            vec!["a".to_owned(), dice.pick(&["b", "ann"]).to_owned()],
        );
    }
    let who = (dice.roll(5) > 0).then(|| {
        let user = (dice.roll(5) > 0).then(|| dice.pick(&USERS).to_owned());
        let id = format!("id-{}", user.as_deref().unwrap_or("root"));
        (dice.pick(&ACCOUNTS).to_owned(), user, id)
    });
    // Follows the manual's table of principals.
    let mut of_caller = |key: &str, value: String| context.insert(key.to_owned(), vec![value]);
    match &who {
        None => {
            of_caller("aws:principaltype", "Anonymous".to_owned());
            of_caller("aws:userid", "anonymous".to_owned());
        }
        Some((account, None, _)) => {
            of_caller("aws:principaltype", "Account".to_owned());
            of_caller("aws:userid", account.clone());
            of_caller("aws:principalarn", format!("arn:aws:iam::{account}:root"));
        }
        Some((account, Some(user), id)) => {
            of_caller("aws:principaltype", "User".to_owned());
            of_caller("aws:userid", id.clone());
            of_caller("aws:username", user.clone());
            of_caller(
                "aws:principalarn",
                format!("arn:aws:iam::{account}:user/{user}"),
            );
        }
    }
    let object_actions = [
        Action::GetObject,
        Action::PutObject,
        Action::GetObjectVersion,
    ];
    let (action, key) = match dice.roll(4) {
        0 => (Action::ListBucket, None),
        _ => (dice.pick(&object_actions), Some(dice.pick(&KEYS))),
    };
    let path = key.map(|key| format!("/{key}")).unwrap_or_default();
    let ask = ReferenceRequest {
        who,
        action: action.name().to_owned(),
        arn: format!("arn:aws:s3:::box{path}"),
        context,
    };
    (ask, action, key)
}

impl ConditionValues for ReferenceRequest {
    fn get(&self, key: &str) -> Option<Vec<Cow<'_, str>>> {
        let is_of_caller = key.starts_with("aws:principal") || key.starts_with("aws:user");
        assert!(!is_of_caller, "{key} is known from `who`");
        let values = self.context.get(key)?;
        Some(values.iter().map(|value| value.as_str().into()).collect())
    }

    fn source_address(&self) -> Option<std::net::IpAddr> {
        match self.context.get("aws:sourceip")?.as_slice() {
            [address] => address.parse().ok(),
            _ => None,
        }
    }
}

/// Set `MINIKV_POLICY_CASES=5000000` for more cases, or `MINIKV_POLICY_SEED` for different ones.
#[test]
fn evaluator_agrees_with_the_reference_evaluator() {
    let number = |name: &str, default: u64| {
        let set = std::env::var(name).ok();
        set.map_or(default, |text| text.parse().unwrap())
    };
    let cases = number("MINIKV_POLICY_CASES", 20_000);
    let mut dice = Dice(number("MINIKV_POLICY_SEED", 17).max(1));
    let mut seen = [0_u64; 4];
    let mut asked = 0;
    while asked < cases {
        let is_of_user = dice.roll(2) == 0;
        let statements: Vec<Json> = (0..=dice.roll(3))
            .map(|_| statement(&mut dice, is_of_user))
            .collect();
        let policy = json!({
            "Version": dice.pick(&["2012-10-17", "2012-10-17", "2012-10-17", "2008-10-17"]),
            "Statement": statements,
        });
        let kind = if is_of_user {
            PolicyKind::User
        } else {
            PolicyKind::Bucket("box")
        };
        let read = match Policy::parse(policy.to_string().as_bytes(), kind) {
            Ok(read) => read,
            // The generated policy makes no sense and was rightly rejected.
            Err(error) if error.message.contains("not apply to") => continue,
            Err(error) => panic!("{error}\n{policy:#}"),
        };
        for _ in 0..8 {
            asked += 1;
            let (ask, action, key) = request(&mut dice);
            let who = match &ask.who {
                None => PolicyCaller::Nobody,
                Some((account, user, canonical_id)) => PolicyCaller::Somebody {
                    account,
                    user: user.as_deref(),
                    canonical_id,
                },
            };
            let resource = match key {
                None => Resource::Bucket("box"),
                Some(key) => Resource::Object { bucket: "box", key },
            };
            let says = read.says(&PolicyQuery {
                who,
                action,
                resource,
                facts: &ask,
            });
            let says = match says {
                PolicyVerdict::Deny(_) => ReferenceVerdict::Deny,
                PolicyVerdict::Allow(_) => ReferenceVerdict::Allow,
                PolicyVerdict::AllowAccount(_) => ReferenceVerdict::AllowAccount,
                PolicyVerdict::Nothing => ReferenceVerdict::Nothing,
            };
            seen[says as usize] += 1;
            assert_eq!(says, naive::answer(&policy, &ask), "{policy:#}\n{ask:#?}");
        }
    }
    assert!(seen.iter().all(|times| *times > cases / 200), "{seen:?}");
}
