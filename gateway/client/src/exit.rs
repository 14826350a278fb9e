//! How a command ends: an exit code for scripts, and a message for people.
//!
//! Always true: a failure says what happened, and names the command that fixes it, if there is one.

use std::process::ExitCode;

use minikv_service::outbound::retry::Transient;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum Exit {
    Ok = 0,
    Failure = 1,
    /// The command line is wrong. clap uses the same code.
    Usage = 2,
    /// No such bucket, key or file.
    NotFound = 3,
    /// Wrong or missing credentials.
    Denied = 4,
    Precondition = 5,
    Unavailable = 6,
    /// The configuration is invalid (EX_CONFIG in sysexits).
    Config = 78,
}

impl From<minikv_server::data_dir::MirrorError> for Failure {
    fn from(error: minikv_server::data_dir::MirrorError) -> Failure {
        Failure::new(Exit::Precondition, error.to_string())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

/// What a command needs to know about a failure beyond its exit code and error code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// The node has lost the snapshot of a running backup, so no retry can succeed.
    BackupEnded,
    /// The server has not loaded its master key.
    KeysLocked,
    /// The source of an import failed, not its destination.
    AtSource,
    /// A backup's store refuses downloads, for a reason that is not about the requested file.
    DownloadsRefused,
    Other,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub exit: Exit,
    pub kind: FailureKind,
    pub what: String,
    /// What the user can do about it; often a command.
    pub fix: Option<String>,
    /// S3 error code, when the server gave one.
    pub code: Option<String>,
    /// Set if the failure is transient and the client did not retry, because only its caller can repeat the request.
    pub retry: Option<Transient>,
}

impl Failure {
    pub fn new(exit: Exit, what: impl Into<String>) -> Failure {
        Failure {
            exit,
            kind: FailureKind::Other,
            what: what.into(),
            fix: None,
            code: None,
            retry: None,
        }
    }

    pub fn fix(mut self, fix: impl Into<String>) -> Failure {
        self.fix = Some(fix.into());
        self
    }

    pub fn io(what: impl Into<String>, cause: &std::io::Error) -> Failure {
        let exit = match cause.kind() {
            std::io::ErrorKind::NotFound => Exit::NotFound,
            std::io::ErrorKind::PermissionDenied => Exit::Denied,
            _ => Exit::Failure,
        };
        Failure::new(exit, format!("{}: {cause}", what.into()))
    }

    /// Whether the server could not answer, as opposed to rejecting the request.
    pub(crate) fn is_server_failure(&self) -> bool {
        self.exit == Exit::Unavailable || self.code.as_deref() == Some("InternalError")
    }

    /// Formats the failure as text for standard error.
    pub fn text(&self) -> String {
        let mut text = format!("error: {}\n", self.what);
        if let Some(fix) = &self.fix {
            for (at, line) in fix.lines().enumerate() {
                text.push_str(if at == 0 { "  fix: " } else { "       " });
                text.push_str(line);
                text.push('\n');
            }
        }
        text
    }

    /// Formats the failure for standard error under `--json`.
    pub fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "error": { "exit": self.exit as u8, "message": self.what, "fix": self.fix, "code": self.code }
        })
    }
}

impl From<minikv_config::ConfigError> for Failure {
    fn from(error: minikv_config::ConfigError) -> Failure {
        Failure::new(Exit::Config, error.to_string())
    }
}

/// Formats an error and its causes on one line, omitting causes that the message already contains.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let words = next.to_string();
        if !text.contains(&words) {
            text.push_str(&format!(": {words}"));
        }
        cause = next.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scripts test for these numbers.
    #[test]
    fn exit_codes_never_change() {
        let all = [
            Exit::Ok,
            Exit::Failure,
            Exit::Usage,
            Exit::NotFound,
            Exit::Denied,
        ];
        assert_eq!(all.map(|e| e as u8), [0, 1, 2, 3, 4]);
        assert_eq!(
            [Exit::Precondition, Exit::Unavailable, Exit::Config].map(|e| e as u8),
            [5, 6, 78]
        );
    }
}
