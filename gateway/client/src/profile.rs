//! Reads AWS profiles from `~/.aws/credentials` and `~/.aws/config`, as botocore does.
//!
//! ```text
//!   [default]                       [profile minio]          in `config`; `[minio]` in `credentials`
//!   aws_access_key_id = AK          region = eu-central-1
//!   aws_secret_access_key = …       s3 =
//!                                       addressing_style = path     (belongs to `s3`)
//! ```
//! Always true:
//! * nothing is cached, so `Profile::read(…)?.keys()` returns the current credentials;
//! * no error contains the arguments or the standard output of a `credential_process`.

use std::collections::BTreeMap;
use std::io::{self, PipeReader};
use std::panic::resume_unwind;
use std::path::PathBuf;
use std::process::{Command, Output};
use std::thread;

use minikv_config::{Environment, Secret, text_file};
use minikv_model::object::text::Syntax;
use serde_json::Value;

use crate::connection::ClientCredentials;
use crate::exit::{Exit, Failure};

/// Settings for sources of credentials that only the AWS tools can use.
const UNSUPPORTED: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];

type Settings = BTreeMap<String, String>;

/// Settings of one profile, from both files.
#[derive(Default)]
pub struct Profile {
    name: String,
    /// Those in `credentials` take precedence.
    values: Settings,
    /// Whether `credentials` has an access key, which takes precedence over `credential_process`.
    has_shared_keys: bool,
    /// The files that contain settings for this profile.
    found_in: Vec<String>,
}

impl Profile {
    /// Files that do not exist count as empty.
    pub fn read(name: &str, environment: &Environment) -> Result<Profile, Failure> {
        let mut profile = Profile {
            name: name.to_owned(),
            ..Profile::default()
        };
        for (variable, file) in [
            ("AWS_CONFIG_FILE", "config"),
            ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        ] {
            let Some(path) = locate(variable, file, environment) else {
                continue;
            };
            let text = match text_file::read(&path, Syntax::Plain) {
                Ok(text) => text,
                Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => continue,
                Err(cause) => {
                    return Err(Failure::io(
                        format!("cannot read {}", path.display()),
                        &cause,
                    ));
                }
            };
            let values = settings_of(&sections(&text), name, file == "config");
            if file == "credentials" && values.contains_key("aws_access_key_id") {
                profile.has_shared_keys = true;
                // A token is valid only with the key in its own file.
                profile
                    .values
                    .retain(|setting, _| !setting.ends_with("_token"));
            }
            if !values.is_empty() {
                profile.found_in.push(path.display().to_string());
                profile.values.extend(values);
            }
        }
        Ok(profile)
    }

    pub fn exists(&self) -> bool {
        !self.values.is_empty()
    }

    pub fn region(&self) -> Option<String> {
        self.word("region").map(str::to_owned)
    }

    /// A value of one line. Unlike in botocore, a comment may follow it.
    fn word(&self, setting: &str) -> Option<&str> {
        let line = self.values.get(setting)?.lines().next()?;
        Some(line.split(" #").next()?.trim()).filter(|word| !word.is_empty())
    }

    /// Runs the profile's `credential_process`, if it has one.
    pub fn keys(&self) -> Result<ClientCredentials, Failure> {
        let from = format!("profile {} in {}", self.name, self.found_in.join(", "));
        if !self.has_shared_keys
            && let Some(command) = self.values.get("credential_process")
        {
            return run_process(command, &format!("the credential_process of {from}"));
        }
        let access_key = self.word("aws_access_key_id");
        let Some((access_key, secret_key)) = access_key.zip(self.word("aws_secret_access_key"))
        else {
            return Err(self.missing_keys());
        };
        let token = self
            .word("aws_security_token")
            .or(self.word("aws_session_token"));
        Ok(ClientCredentials {
            access_key: access_key.to_owned(),
            secret_key: Secret::new(secret_key),
            session_token: token.map(Secret::new),
            from,
        })
    }

    fn missing_keys(&self) -> Failure {
        let name = &self.name;
        let quoted =
            |text: &str| shlex::try_quote(text).map_or_else(|_| text.to_owned(), String::from);
        let unsupported = UNSUPPORTED
            .into_iter()
            .find(|setting| self.values.contains_key(*setting));
        let Some(setting) = unsupported else {
            let state = if self.exists() {
                "has no access keys"
            } else {
                "does not exist"
            };
            return Failure::new(Exit::Denied, format!("AWS profile {name} {state}"))
                .fix(format!("aws configure --profile {}", quoted(name)));
        };
        let export = format!(
            "aws configure export-credentials --profile {}",
            quoted(name)
        );
        let what = format!("AWS profile {name} uses {setting}, which minikv does not support");
        Failure::new(Exit::Denied, what).fix(format!(
            "create a profile that gets its keys from the AWS CLI, and use that one:\n\
             aws configure set credential_process {} --profile {}",
            quoted(&export),
            quoted(&format!("{name}-keys"))
        ))
    }
}

/// Runs the command without a shell. `from` names it in messages.
fn run_process(command: &str, from: &str) -> Result<ClientCredentials, Failure> {
    let failed = |why: &str| {
        Failure::new(Exit::Denied, format!("{from} {why}"))
            .fix("run the command yourself; it must print JSON with Version 1, AccessKeyId and SecretAccessKey")
    };
    let words = shlex::split(command).unwrap_or_default();
    let Some((program, arguments)) = words.split_first() else {
        return Err(failed("is empty or has an unclosed quote"));
    };
    let done = output_of(program, arguments).map_err(|cause| match cause.kind() {
        io::ErrorKind::FileTooLarge => failed(&format!("printed too much: {cause}")),
        _ => failed(&format!("cannot run {program}: {cause}")),
    })?;
    if !done.status.success() {
        let error = String::from_utf8_lossy(&done.stderr);
        return Err(failed(&format!(
            "failed ({}): {}",
            done.status,
            error.trim()
        )));
    }
    let printed: Value = serde_json::from_slice(&done.stdout)
        .map_err(|cause| failed(&format!("printed invalid JSON: {cause}")))?;
    if printed["Version"].as_u64() != Some(1) {
        return Err(failed("did not print Version 1"));
    }
    let field = |name: &str| printed[name].as_str().filter(|text| !text.is_empty());
    let required = |name: &str| field(name).ok_or_else(|| failed(&format!("printed no {name}")));
    Ok(ClientCredentials {
        access_key: required("AccessKeyId")?.to_owned(),
        secret_key: Secret::new(required("SecretAccessKey")?),
        session_token: field("SessionToken").map(Secret::new),
        from: from.to_owned(),
    })
}

/// Closes each output at its limit. Standard input stays open, because the program may ask for a one-time password.
fn output_of(program: &str, arguments: &[String]) -> io::Result<Output> {
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (io::pipe()?, io::pipe()?);
    let mut child = Command::new(program)
        .args(arguments)
        .stdout(stdout_writer)
        .stderr(stderr_writer)
        .spawn()?;
    let read = |mut pipe: PipeReader| text_file::read_to_end(&mut pipe, 0, text_file::MAX_MIB);
    let stderr = thread::spawn(move || read(stderr));
    let stdout = match read(stdout) {
        Ok(stdout) => stdout,
        Err(cause) => return child.kill().and_then(|()| child.wait()).and(Err(cause)),
    };
    let stderr = stderr.join().unwrap_or_else(|cause| resume_unwind(cause));
    Ok(Output {
        status: child.wait()?,
        stdout,
        stderr: stderr?,
    })
}

fn locate(variable: &str, file: &str, environment: &Environment) -> Option<PathBuf> {
    let default = format!("~/.aws/{file}");
    let path = environment.get(variable).unwrap_or(&default);
    match path.strip_prefix("~/") {
        Some(rest) => Some(PathBuf::from(environment.get("HOME")?).join(rest)),
        None => Some(PathBuf::from(path)),
    }
}

/// Parses the syntax of Python's `configparser` into titles and their settings. A line that is indented
/// more than the setting above it continues that setting.
fn sections(text: &str) -> Vec<(&str, Settings)> {
    let mut sections: Vec<(&str, Settings)> = Vec::new();
    let mut above: Option<(String, usize)> = None;
    for line in text.lines() {
        let (indent, line) = (line.len() - line.trim_start().len(), line.trim());
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let (Some((name, depth)), Some((_, settings))) = (&above, sections.last_mut())
            && indent > *depth
        {
            settings
                .entry(name.clone())
                .or_default()
                .extend(["\n", line]);
        } else if let Some((title, _)) =
            line.strip_prefix('[').and_then(|rest| rest.split_once(']'))
        {
            sections.push((title.trim(), Settings::new()));
            above = None;
        } else if let (Some((name, value)), Some((_, settings))) =
            (line.split_once(['=', ':']), sections.last_mut())
        {
            let name = name.trim().to_ascii_lowercase();
            settings.insert(name.clone(), value.trim().to_owned());
            above = Some((name, indent));
        }
    }
    sections
}

/// The settings of a profile in one file. Unlike in botocore, the other file's form of title is accepted
/// too, with a lower precedence.
fn settings_of(sections: &[(&str, Settings)], name: &str, is_config: bool) -> Settings {
    let precedence = |title: &str| {
        let is_prefixed = title
            .strip_prefix("profile ")
            .is_some_and(|rest| rest.trim() == name)
            || shlex::split(title).is_some_and(|words| words == ["profile", name]);
        if is_prefixed || title == name {
            Some(1 + u8::from(is_prefixed == is_config))
        } else {
            (title == "DEFAULT").then_some(0)
        }
    };
    let mut found: Vec<(u8, &Settings)> = sections
        .iter()
        .filter_map(|(title, settings)| Some((precedence(title)?, settings)))
        .collect();
    if found.iter().all(|(precedence, _)| *precedence == 0) {
        return Settings::new();
    }
    found.sort_by_key(|(precedence, _)| *precedence);
    let mut merged = Settings::new();
    for (_, settings) in found {
        merged.extend(settings.clone());
    }
    merged.retain(|_, value| !value.is_empty());
    merged
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn profile_is_parsed_like_the_aws_tools_do() {
        let dir = tempfile::tempdir().unwrap();
        let aws = dir.path().join(".aws");
        std::fs::create_dir(&aws).unwrap();
        let config = "[default]\nregion = us-west-2\n[profile minio]\nregion=eu-central-1 # here\ns3 =\n    region = no\n\
                      [profile sso]\nsso_session = x\n";
        let credentials = "# keys\n[minio]\naws_access_key_id = AK\nAWS_SECRET_ACCESS_KEY = a=b\n";
        std::fs::write(aws.join("config"), config).unwrap();
        std::fs::write(aws.join("credentials"), credentials).unwrap();
        let environment = Environment::of(&[("HOME", dir.path().to_str().unwrap())]);
        let profile = |name| Profile::read(name, &environment).unwrap();

        let keys = profile("minio").keys().unwrap();
        assert_eq!((&*keys.access_key, keys.secret_key.expose()), ("AK", "a=b"));
        assert_eq!(profile("minio").region().unwrap(), "eu-central-1");
        assert_eq!(profile("default").region().unwrap(), "us-west-2");
        let fix = |name| profile(name).keys().unwrap_err().fix.unwrap();
        assert!(fix("sso").contains("export-credentials --profile sso"));
        assert_eq!(fix("nobody"), "aws configure --profile nobody");
    }

    /// The keys of the profile `p`, separated by spaces.
    fn keys(config: &str, credentials: &str) -> Result<String, Failure> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a"), config).unwrap();
        std::fs::write(dir.path().join("b"), credentials).unwrap();
        let environment = Environment::of(&[
            ("HOME", dir.path().to_str().unwrap()),
            ("AWS_CONFIG_FILE", "~/a"),
            ("AWS_SHARED_CREDENTIALS_FILE", "~/b"),
        ]);
        let keys = Profile::read("p", &environment)?.keys()?;
        let token = keys
            .session_token
            .as_ref()
            .map_or("-", |token| token.expose());
        Ok(format!(
            "{} {} {token}",
            keys.access_key,
            keys.secret_key.expose()
        ))
    }

    #[test]
    fn profile_may_use_the_whole_syntax_of_configparser() {
        for config in [
            "[profile p]\n  ID = A\n  SECRET = S",
            "\t[profile p]\n\tID: A\n\t\t; comment\n\nSECRET:S",
            "[profile  \"p\"] # comment\nID=A\nSECRET=S",
            "[profile p]\n ID = A\n s3 =\n  ID = no\n\n  [profile q]\n SECRET = S",
            "[DEFAULT]\nID = no\nSECRET = S\n[profile p]\nID = A",
            "[profile p]\nID = A\nSECRET = S\n[p]\nID = no",
            "[p]\nID = A\nSECRET = S # comment",
        ] {
            let config = config
                .replace("ID", "aws_access_key_id")
                .replace("SECRET", "aws_secret_access_key");
            assert_eq!(keys(&config, "").unwrap(), "A S -", "{config}");
        }
    }

    #[test]
    fn credential_process_ranks_between_the_keys_of_the_two_files() {
        let config = r#"[profile p]
aws_access_key_id = no
aws_secret_access_key = no
aws_session_token = no
credential_process = echo '{"Version": 1, "AccessKeyId": "A",'
    '"SecretAccessKey": "$S", "SessionToken": "T"}'"#;
        assert_eq!(keys(config, "").unwrap(), "A $S T");
        let credentials = "[p]\naws_access_key_id = B\naws_secret_access_key = C";
        assert_eq!(keys(config, credentials).unwrap(), "B C -");
    }

    #[test]
    fn failed_credential_process_is_explained_without_its_secrets() {
        for (command, why) in [
            ("/nonexistent hunter2", "cannot run /nonexistent"),
            ("echo 'hunter2", "unclosed quote"),
            (
                "sh -c 'echo hunter2; echo locked >&2; exit 3'",
                "3): locked",
            ),
            ("echo hunter2", "invalid JSON"),
            ("sh -c 'yes; exec sleep 9999'", "the limit of 16 MiB"),
            (
                "sh -c 'head -c 20000000 /dev/zero >&2'",
                "the limit of 16 MiB",
            ),
            (
                r#"echo '{"Version": "hunter2"}'"#,
                "did not print Version 1",
            ),
            (
                r#"echo '{"Version": 1, "SecretAccessKey": "hunter2"}'"#,
                "printed no AccessKeyId",
            ),
        ] {
            let config = format!("[profile p]\ncredential_process = {command}");
            let text = keys(&config, "").unwrap_err().text();
            assert!(text.contains(why) && !text.contains("hunter2"), "{text}");
        }
    }

    #[test]
    fn profile_saved_by_notepad_or_powershell_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        let environment =
            Environment::of(&[("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap())]);
        let marked =
            "\u{feff}[default]\r\naws_access_key_id = AK\r\naws_secret_access_key = SK\r\n";
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [marked.as_bytes(), &wide] {
            std::fs::write(&path, saved).unwrap();
            let profile = Profile::read("default", &environment).unwrap();
            let keys = profile.keys().unwrap();
            assert_eq!((&*keys.access_key, keys.secret_key.expose()), ("AK", "SK"));
        }
    }
}
