//! Environment variables, and the origin of a setting's value.
//!
//! Always true: an empty variable is treated as unset, because Compose files pass `${FOO:-}`
//! through.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use super::error::ConfigError;
use super::{home, minio, text_file};
use minikv_model::object::text::Syntax;

/// The environment variables of the process, or of a test.
#[derive(Clone, Debug, Default)]
pub struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Skips variables that are not valid UTF-8.
    pub fn of_process() -> Environment {
        let vars = std::env::vars_os();
        Environment(
            vars.filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
                .collect(),
        )
    }

    pub fn of(pairs: &[(&str, &str)]) -> Environment {
        Environment(
            pairs
                .iter()
                .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
                .collect(),
        )
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    /// Names and values of the variables that are set.
    pub fn starting_with(&self, prefix: &str) -> impl Iterator<Item = (&str, &str)> {
        let all = self
            .0
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        all.filter(move |(name, value)| name.starts_with(prefix) && !value.is_empty())
    }

    /// The value of `name`, or the content of the file that `name_FILE` names.
    pub fn get_or_file(&self, name: &str) -> Result<Option<(String, SettingOrigin)>, ConfigError> {
        let file_variable = format!("{name}_FILE");
        let file = self.get(&file_variable);
        let file = file.and_then(|value| minio::files::path_of(&file_variable, value));
        let file = file.map(|path| home::expand(&file_variable, &path, self));
        match (self.get(name), file.transpose()?) {
            (Some(_), Some(_)) => Err(ConfigError::BothForms {
                variable: name.to_owned(),
            }),
            (Some(value), None) => Ok(Some((
                value.to_owned(),
                SettingOrigin::Variable(name.to_owned()),
            ))),
            (None, Some(path)) => match text_file::read(&path, Syntax::Plain) {
                // Editors and `echo` add a newline that does not belong to the secret.
                Ok(text) => Ok(Some((
                    text.trim_end_matches(['\r', '\n']).to_owned(),
                    SettingOrigin::Variable(file_variable),
                ))),
                Err(cause) => Err(ConfigError::ValueFile {
                    variable: file_variable,
                    path,
                    cause,
                }),
            },
            (None, None) => Ok(None),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SettingOrigin {
    Default,
    /// Includes the line number, if known.
    File(PathBuf, Option<usize>),
    Variable(String),
    Flag(String),
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SettingOrigin::Default => write!(f, "default"),
            SettingOrigin::File(path, Some(line)) => write!(f, "{}:{line}", path.display()),
            SettingOrigin::File(path, None) => write!(f, "{}", path.display()),
            SettingOrigin::Variable(name) => write!(f, "{name}"),
            SettingOrigin::Flag(name) => write!(f, "--{name}"),
        }
    }
}
