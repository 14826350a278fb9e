//! The `Principal` and `NotPrincipal` elements of a bucket policy statement.

use super::error::{PolicySyntaxError, quoted, refusal};
use super::json::{JsonContent, JsonMember, Value};
use super::names::NameKind;
use super::request::{PolicyCaller, Request};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PolicyPrincipal {
    /// Includes anonymous requests.
    Everybody,
    Account(String),
    User {
        account: String,
        name: String,
    },
    CanonicalUser(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Principals {
    These(Vec<PolicyPrincipal>),
    /// `NotPrincipal`, which only a Deny can have.
    AllBut(Vec<PolicyPrincipal>),
}

/// How a statement applies to a caller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Reach {
    No,
    /// Through the caller's account. For an Allow, the account decides which of its users have
    /// access.
    Account,
    Yes,
}

const INVALID: &str = "Invalid principal in policy";
const WRITE: &str = "write \"*\", or {\"AWS\": \"arn:aws:iam::ACCOUNT:user/NAME\"}, where ACCOUNT is the tenant's 12-digit account number";

impl Principals {
    pub fn these(value: &Value) -> Result<Principals, PolicySyntaxError> {
        read(value).map(Principals::These)
    }

    pub(crate) fn all_but(value: &Value) -> Result<Principals, PolicySyntaxError> {
        read(value).map(Principals::AllBut)
    }

    pub fn reach(&self, request: &Request<'_>) -> Reach {
        match self {
            Principals::These(all) => {
                let all = all.iter().map(|one| one.reach(request));
                all.max().unwrap_or(Reach::No)
            }
            // Listing an account exempts the account itself but not its users, who must be listed
            // individually.
            Principals::AllBut(spared) => {
                match spared.iter().any(|one| one.reach(request) == Reach::Yes) {
                    true => Reach::No,
                    false => Reach::Yes,
                }
            }
        }
    }

    /// Whether all principals belong to this account. A canonical ID is assumed to belong to it.
    pub(crate) fn are_within(&self, account: &str) -> bool {
        match self {
            Principals::These(all) => all.iter().all(|one| match one {
                PolicyPrincipal::Everybody => false,
                PolicyPrincipal::Account(of) | PolicyPrincipal::User { account: of, .. } => {
                    of == account
                }
                PolicyPrincipal::CanonicalUser(_) => true,
            }),
            Principals::AllBut(_) => false,
        }
    }

    pub(crate) fn include_anonymous(&self) -> bool {
        match self {
            Principals::These(all) => all.contains(&PolicyPrincipal::Everybody),
            Principals::AllBut(spared) => !spared.contains(&PolicyPrincipal::Everybody),
        }
    }

    pub(crate) fn include_everybody(&self) -> bool {
        match self {
            Principals::These(all) => all.contains(&PolicyPrincipal::Everybody),
            Principals::AllBut(_) => true,
        }
    }
}

impl PolicyPrincipal {
    fn reach(&self, request: &Request<'_>) -> Reach {
        let PolicyCaller::Somebody {
            account,
            user,
            canonical_id,
        } = request.who
        else {
            return match self {
                PolicyPrincipal::Everybody => Reach::Yes,
                _ => Reach::No,
            };
        };
        let is_named = match self {
            PolicyPrincipal::Everybody => true,
            PolicyPrincipal::Account(named) if named != account => false,
            PolicyPrincipal::Account(_) if user.is_some() => return Reach::Account,
            PolicyPrincipal::Account(_) => true,
            PolicyPrincipal::User {
                account: named,
                name,
            } => named == account && user.is_some_and(|user| is_same_user(name, user, request)),
            PolicyPrincipal::CanonicalUser(id) => id == canonical_id,
        };
        if is_named { Reach::Yes } else { Reach::No }
    }
}

fn is_same_user(written: &str, user: &str, request: &Request<'_>) -> bool {
    written == user
        || NameKind::of_caller(request).is_some_and(|kind| kind.fold(written) == kind.fold(user))
}

fn read(value: &Value) -> Result<Vec<PolicyPrincipal>, PolicySyntaxError> {
    let members = match &value.content {
        JsonContent::Text(text) if text == "*" => return Ok(vec![PolicyPrincipal::Everybody]),
        JsonContent::Object(members) if !members.is_empty() => members,
        _ => return Err(refusal(value.at, INVALID, WRITE)),
    };
    let mut all = Vec::new();
    for JsonMember { at, name, value } in members {
        let read_one = match name.as_str() {
            "AWS" => read_aws,
            "CanonicalUser" => read_canonical_user,
            "Service" | "Federated" => {
                let advice =
                    format!("minikv does not support {name} principals; remove it, or {WRITE}");
                return Err(refusal(*at, INVALID, advice));
            }
            _ => {
                let advice = format!("{} is not a principal type; {WRITE}", quoted(name));
                return Err(refusal(*at, INVALID, advice));
            }
        };
        for (at, text) in value.texts(INVALID, WRITE)? {
            all.push(read_one(text).map_err(|advice| refusal(at, INVALID, advice))?);
        }
    }
    Ok(all)
}

fn read_aws(text: &str) -> Result<PolicyPrincipal, String> {
    if text == "*" {
        return Ok(PolicyPrincipal::Everybody);
    }
    let is_account = |text: &str| text.len() == 12 && text.bytes().all(|b| b.is_ascii_digit());
    if is_account(text) {
        return Ok(PolicyPrincipal::Account(text.to_owned()));
    }
    let unknown = || format!("{} is not a valid principal; {WRITE}", quoted(text));
    let arn = text.strip_prefix("arn:aws:iam::");
    let (account, rest) = arn
        .and_then(|arn| arn.split_once(':'))
        .ok_or_else(unknown)?;
    if !is_account(account) {
        return Err(unknown());
    }
    if text.contains(['*', '?']) {
        return Err(format!(
            "{} has a wildcard, which a principal cannot have; name each user, or use the condition ArnLike on \
             aws:PrincipalArn",
            quoted(text)
        ));
    }
    let account = account.to_owned();
    match rest.split_once('/') {
        None if rest == "root" => Ok(PolicyPrincipal::Account(account)),
        Some(("user", name)) if !name.is_empty() => Ok(PolicyPrincipal::User {
            account,
            name: name.to_owned(),
        }),
        Some(("role" | "group" | "federated-user", _)) => {
            Err(format!("minikv does not support roles or groups; {WRITE}"))
        }
        _ => Err(unknown()),
    }
}

fn read_canonical_user(text: &str) -> Result<PolicyPrincipal, String> {
    if text.is_empty() || text.contains(['*', '?']) {
        return Err("write the canonical ID of one user, as shown by GetBucketAcl".to_owned());
    }
    Ok(PolicyPrincipal::CanonicalUser(text.to_owned()))
}
