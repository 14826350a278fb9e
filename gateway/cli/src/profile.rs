//! Reads AWS profiles from `~/.aws/credentials` and `~/.aws/config`.
//!
//! ```text
//!   [default]                       [profile minio]          in `config`; `[minio]` in `credentials`
//!   aws_access_key_id = AK          region = eu-central-1
//!   aws_secret_access_key = …       s3 =
//!                                       addressing_style = path     (belongs to `s3`)
//! ```

use std::collections::BTreeMap;
use std::path::PathBuf;

use minikv_model::config::{Environment, Secret, text_file};
use minikv_model::object::text::Syntax;

use crate::connection::ClientCredentials;
use crate::exit::{Exit, Failure};

/// Settings of one profile, from both files.
#[derive(Default)]
pub struct Profile {
    name: String,
    values: BTreeMap<String, String>,
    /// The files that contain settings for this profile.
    found_in: Vec<PathBuf>,
}

impl Profile {
    /// Files that do not exist count as empty.
    pub fn read(name: &str, environment: &Environment) -> Result<Profile, Failure> {
        let mut profile = Profile {
            name: name.to_owned(),
            ..Profile::default()
        };
        // `credentials` takes precedence, as in the AWS tools.
        for (variable, file) in [
            ("AWS_CONFIG_FILE", "config"),
            ("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        ] {
            let Some(path) = place(variable, file, environment) else {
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
            let values = section(&text, name);
            if !values.is_empty() {
                profile.found_in.push(path);
                profile.values.extend(values);
            }
        }
        Ok(profile)
    }

    pub fn exists(&self) -> bool {
        !self.values.is_empty()
    }

    pub fn region(&self) -> Option<String> {
        self.values.get("region").cloned()
    }

    pub fn keys(&self) -> Result<ClientCredentials, Failure> {
        let value = |name: &str| self.values.get(name);
        let (Some(access_key), Some(secret_key)) =
            (value("aws_access_key_id"), value("aws_secret_access_key"))
        else {
            let name = &self.name;
            return Err(if self.exists() {
                // The AWS tools can export keys for roles, single sign-on and credential processes.
                Failure::new(
                    Exit::Denied,
                    format!("AWS profile {name} has no access keys"),
                )
                .fix(format!(
                    "eval \"$(aws configure export-credentials --profile {name} --format env)\""
                ))
            } else {
                Failure::new(Exit::Denied, format!("AWS profile {name} does not exist"))
                    .fix(format!("aws configure --profile {name}"))
            });
        };
        let files: Vec<String> = self
            .found_in
            .iter()
            .map(|path| path.display().to_string())
            .collect();
        Ok(ClientCredentials {
            access_key: access_key.clone(),
            secret_key: Secret::new(secret_key),
            session_token: value("aws_session_token").map(Secret::new),
            from: format!("profile {} in {}", self.name, files.join(", ")),
        })
    }
}

fn place(variable: &str, file: &str, environment: &Environment) -> Option<PathBuf> {
    let named = environment.get(variable).map(PathBuf::from);
    named.or_else(|| {
        Some(
            PathBuf::from(environment.get("HOME")?)
                .join(".aws")
                .join(file),
        )
    })
}

fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let mut values = BTreeMap::new();
    let mut inside = false;
    for line in text.lines() {
        // Indented lines belong to the setting above them.
        if line.starts_with([' ', '\t', '#', ';']) {
            continue;
        }
        let line = line.trim();
        if let Some(title) = line.strip_prefix('[').and_then(|l| l.split(']').next()) {
            let title = title.trim();
            let title = title.strip_prefix("profile ").unwrap_or(title);
            inside = title.trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| inside) {
            // A comment begins after white space.
            let value = value.split(" #").next().unwrap_or(value);
            values.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    values.retain(|_, value| !value.is_empty());
    values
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
