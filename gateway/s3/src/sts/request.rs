//! Parses an STS request form and enforces AWS's limits.
//!
//! Always true: a parameter that would affect permissions either takes effect or is rejected with
//! an error that names it, and no parameter may be repeated.

use http::StatusCode;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::{Principal, PrincipalRole, account_number};

use crate::error::WireError;

/// The maximum length of a session policy, in characters.
const LONGEST_POLICY: usize = 2_048;
const LONGEST_NAME: usize = 64;
/// Fields that any request may have. `TokenRevokeType` labels a session for a call of MinIO's admin
/// API that minikv rejects.
const COMMON_FIELDS: [&str; 3] = ["Action", "Version", "TokenRevokeType"];
pub const HOUR: u64 = 3_600;

#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    GetCallerIdentity,
    GetSessionToken {
        seconds: u64,
    },
    AssumeRole {
        seconds: u64,
        /// `ROLE/NAME`
        role: String,
        policy: Option<Policy>,
    },
}

/// The fields of a form, by name.
pub(crate) struct StsForm<'a>(pub &'a [(String, String)]);

/// A `ValidationError` with AWS's message.
fn unfit(value: &str, parameter: &str, constraint: &str) -> WireError {
    WireError::bad(
        "ValidationError",
        format!(
            "1 validation error detected: Value '{value}' at '{parameter}' failed to satisfy constraint: Member must {constraint}"
        ),
    )
}

fn denied(message: impl Into<String>) -> WireError {
    WireError::new("AccessDenied", StatusCode::FORBIDDEN, message)
}

impl StsForm<'_> {
    /// Treats empty fields as absent, because templates send them when they have no value.
    pub fn get(&self, wanted: &str) -> Option<&str> {
        let mut fields = self.0.iter();
        let found = fields.find(|(name, value)| name == wanted && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    pub fn action(&self) -> &str {
        self.get("Action").unwrap_or_default()
    }

    /// Rejects unknown and repeated fields.
    pub fn check_fields(&self, known: &[&str]) -> Result<(), WireError> {
        let said = |(_, value): &&(String, String)| !value.is_empty();
        for (number, (name, _)) in self.0.iter().enumerate().filter(|(_, pair)| said(pair)) {
            if self.0[..number].iter().any(|(other, _)| other == name) {
                let message = format!("The parameter {name} was sent more than once.");
                return Err(WireError::bad("ValidationError", message));
            }
            if !COMMON_FIELDS.contains(&name.as_str()) && !known.contains(&name.as_str()) {
                let message = format!(
                    "minikv does not support the parameter {name} of {}: omit it",
                    self.action()
                );
                return Err(WireError::bad("NotImplemented", message));
            }
        }
        Ok(())
    }

    pub fn seconds(&self, default: u64, most: u64) -> Result<u64, WireError> {
        const LEAST: u64 = 900;
        let Some(text) = self.get("DurationSeconds") else {
            return Ok(default);
        };
        let of = |constraint: &str| unfit(text, "durationSeconds", constraint);
        match text.parse::<u64>() {
            Ok(seconds) if seconds < LEAST => {
                Err(of(&format!("have value greater than or equal to {LEAST}")))
            }
            Ok(seconds) if seconds > most => {
                Err(of(&format!("have value less than or equal to {most}")))
            }
            Ok(seconds) => Ok(seconds),
            Err(_) => Err(of("be a number")),
        }
    }

    /// Parses the request for caller `who`.
    pub fn read(&self, who: &Principal) -> Result<Request, WireError> {
        match self.action() {
            "GetCallerIdentity" => Ok(Request::GetCallerIdentity),
            "GetSessionToken" => {
                self.check_fields(&["DurationSeconds"])?;
                if who.session.is_some() {
                    return Err(denied(
                        "Cannot call GetSessionToken with session credentials",
                    ));
                }
                let seconds = self.seconds(12 * HOUR, 36 * HOUR)?;
                // As in AWS, root sessions are short regardless of the requested duration.
                let most = if who.role == PrincipalRole::Root {
                    HOUR
                } else {
                    u64::MAX
                };
                let seconds = seconds.min(most);
                Ok(Request::GetSessionToken { seconds })
            }
            "AssumeRole" => {
                self.check_fields(&["DurationSeconds", "RoleArn", "RoleSessionName", "Policy"])?;
                Ok(Request::AssumeRole {
                    seconds: self.seconds(HOUR, 12 * HOUR)?,
                    role: self.role(who)?,
                    policy: self.policy()?,
                })
            }
            "" => Err(WireError::bad(
                "MissingAction",
                "The Action field is missing.",
            )),
            other => Err(WireError::missing_operation(&format!("{other} of STS"))),
        }
    }

    /// minikv has no roles: the caller can name any role in its account, and the session has the
    /// caller's own permissions. MinIO clients do not name a role.
    fn role(&self, who: &Principal) -> Result<String, WireError> {
        let arn = self.get("RoleArn").unwrap_or_default();
        let account = arn.split(':').nth(4).unwrap_or_default();
        let own = account_number(who.tenant);
        if account.len() == own.len()
            && account.bytes().all(|byte| byte.is_ascii_digit())
            && account != own
        {
            return Err(denied(format!(
                "User: {} is not authorized to perform: sts:AssumeRole on resource: {arn}. Use a role of account {own}",
                super::arn(who)
            )));
        }
        let (role, name) = self.role_and_session()?;
        Ok(format!(
            "{}/{name}",
            if role.is_empty() { "self" } else { role }
        ))
    }

    /// The name in the role's ARN, which may be empty, and the session's name. MinIO accepts any
    /// session name, and some of its SDKs send a timestamp. That name is therefore made fit for an
    /// ARN instead of being rejected.
    pub(crate) fn role_and_session(&self) -> Result<(&str, String), WireError> {
        let role = self
            .get("RoleArn")
            .and_then(|arn| arn.splitn(6, ':').nth(5))
            .unwrap_or_default();
        let role = role.rsplit('/').next().unwrap_or_default();
        let fits = |c: char| c.is_ascii_alphanumeric() || "_+=,.@-".contains(c);
        if !role.chars().all(fits) {
            let constraint = r"satisfy regular expression pattern: [\w+=,.@-]*";
            return Err(unfit(role, "roleArn", constraint));
        }
        if role.len() > LONGEST_NAME {
            let constraint = format!("have length less than or equal to {LONGEST_NAME}");
            return Err(unfit(role, "roleArn", &constraint));
        }
        let name = self.get("RoleSessionName").unwrap_or("session").chars();
        let name = name.map(|c| if fits(c) { c } else { '-' });
        Ok((role, name.take(LONGEST_NAME).collect()))
    }

    pub fn policy(&self) -> Result<Option<Policy>, WireError> {
        let Some(text) = self.get("Policy") else {
            return Ok(None);
        };
        if text.chars().count() > LONGEST_POLICY {
            let constraint = format!("have length less than or equal to {LONGEST_POLICY}");
            return Err(unfit("...", "policy", &constraint));
        }
        Policy::parse_session(text)
            .map(Some)
            .map_err(|error| WireError::bad("MalformedPolicyDocument", error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::TenantId;
    use minikv_model::auth::canonical::query_pairs;

    use super::*;

    fn read(who: &Principal, form: &str) -> Result<Request, WireError> {
        StsForm(&query_pairs(form).unwrap()).read(who)
    }

    fn alice() -> Principal {
        Principal::user("ALICE", TenantId(7), "alice")
    }

    fn role_of(form: &str) -> Result<String, &'static str> {
        match read(&alice(), &format!("Action=AssumeRole&{form}")) {
            Ok(Request::AssumeRole { role, .. }) => Ok(role),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.code),
        }
    }

    #[test]
    fn session_duration_follows_aws_limits() {
        let token = |who: &Principal, form: &str| {
            let asked = read(
                who,
                &format!("Action=GetSessionToken&Version=2011-06-15{form}"),
            );
            match asked {
                Ok(Request::GetSessionToken { seconds }) => Ok(seconds),
                Ok(other) => panic!("{other:?}"),
                Err(error) => Err(error.code),
            }
        };
        assert_eq!(token(&alice(), ""), Ok(43_200));
        assert_eq!(token(&alice(), "&DurationSeconds=900"), Ok(900));
        assert_eq!(token(&alice(), "&DurationSeconds=129600"), Ok(129_600));
        assert_eq!(
            token(&Principal::root("R"), "&DurationSeconds=7200"),
            Ok(3_600)
        );
        for bad in ["899", "129601", "-1", "1h"] {
            let bad = token(&alice(), &format!("&DurationSeconds={bad}"));
            assert_eq!(bad, Err("ValidationError"));
        }
        assert_eq!(role_of("DurationSeconds=43200"), Ok("self/session".into()));
        assert_eq!(role_of("DurationSeconds=43201"), Err("ValidationError"));
    }

    /// Programs written for AWS specify a role in their account. Those written for MinIO specify
    /// anything or nothing.
    #[test]
    fn foreign_account_role_is_rejected_and_any_other_maps_to_the_caller() {
        for (form, role) in [
            ("", Ok("self/session")),
            (
                "RoleArn=arn:aws:iam::000000000007:role/ci/reader&RoleSessionName=build-1",
                Ok("reader/build-1"),
            ),
            (
                "RoleArn=arn:x:ignored:by:minio:&RoleSessionName=ignored-by-minio",
                Ok("self/ignored-by-minio"),
            ),
            ("RoleArn=arn:minio:iam:::role/reader", Ok("reader/session")),
            (
                "RoleArn=arn:aws:iam::000000000008:role/reader",
                Err("AccessDenied"),
            ),
            ("RoleSessionName=a&TokenRevokeType=app", Ok("self/a")),
            ("RoleSessionName=a/b", Ok("self/a-b")),
            (
                "RoleSessionName=2026-01-02T03:04:05Z",
                Ok("self/2026-01-02T03-04-05Z"),
            ),
            ("RoleArn=arn:minio:iam:::role/a*", Err("ValidationError")),
        ] {
            assert_eq!(role_of(form), role.map(str::to_owned), "{form}");
        }
    }

    #[test]
    fn unsupported_parameter_is_rejected_and_named() {
        for name in [
            "ExternalId",
            "SerialNumber",
            "PolicyArns.member.1.arn",
            "Tags.member.1.Key",
        ] {
            let error = read(&alice(), &format!("Action=AssumeRole&{name}=x")).unwrap_err();
            assert_eq!(error.code, "NotImplemented");
            assert!(error.message.contains(name), "{}", error.message);
            assert_eq!(role_of(&format!("{name}=")), Ok("self/session".into()));
        }
        let mfa = read(&alice(), "Action=GetSessionToken&TokenCode=123456");
        assert_eq!(mfa.unwrap_err().code, "NotImplemented");
        // The second policy could grant more.
        assert_eq!(role_of("Policy=x&Policy=y"), Err("ValidationError"));
    }

    #[test]
    fn invalid_policy_creates_no_session() {
        assert_eq!(role_of("Policy=%7B%7D"), Err("MalformedPolicyDocument"));
        let long = "x".repeat(2_049);
        assert_eq!(role_of(&format!("Policy={long}")), Err("ValidationError"));
    }
}
