//! Expands `~` in paths that no shell has processed: those in files, variables and `--flag=~/x`.
//!
//! Always true: a path is not expanded if its literal form already holds data. An existing store or
//! key ring in a directory named `~` is therefore never replaced by an empty one.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use minikv_base::env::disk::{Disk, RealDisk};

use super::environment::Environment;
use super::error::ConfigError;

/// First components that stand for the home directory.
const HOME: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// Replaces a leading `~` or `$HOME` with the home directory. `setting` names the path in errors.
pub fn expand(
    setting: &str,
    path: &Path,
    environment: &Environment,
) -> Result<PathBuf, ConfigError> {
    let Some((first, rest)) = split(path) else {
        return Ok(path.to_owned());
    };
    if holds_data(path) {
        return Ok(path.to_owned());
    }
    let error = |reason| ConfigError::HomeDirectory {
        setting: setting.to_owned(),
        path: path.to_owned(),
        reason,
    };
    if !HOME.contains(&first) {
        return Err(error("`~USER` is not supported"));
    }
    let home = environment.get("HOME");
    let mut expanded = PathBuf::from(home.ok_or_else(|| error("HOME is not set"))?);
    expanded.extend(rest);
    Ok(expanded)
}

/// As `expand`, with a warning if the literal path is used.
pub(super) fn expand_setting(
    setting: &str,
    path: &Path,
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<PathBuf, ConfigError> {
    let expanded = expand(setting, path, environment)?;
    if split(&expanded).is_some() {
        let path = path.display();
        warnings.push(format!(
            "{setting}: using ./{path} in the working directory instead of the home directory, because it already exists; \
             stop the server and move it, or write ./{path} to keep it there"
        ));
    }
    Ok(expanded)
}

/// Whether the path starts with `~` or `$HOME`.
pub(super) fn is_in_home(path: &Path) -> bool {
    split(path).is_some_and(|(first, _)| HOME.contains(&first))
}

/// The first component and the rest, if the path refers to a home directory.
fn split(path: &Path) -> Option<(&str, &Path)> {
    let mut components = path.components();
    let Component::Normal(first) = components.next()? else {
        return None;
    };
    let first = first.to_str()?;
    (first.starts_with('~') || HOME.contains(&first)).then_some((first, components.as_path()))
}

/// Whether the path is a file or a non-empty directory. An unreadable path also counts, because it
/// might hold data.
fn holds_data(path: &Path) -> bool {
    match RealDisk.names(path) {
        Ok(names) => !names.is_empty(),
        Err(error) if error.kind() == ErrorKind::NotFound => false,
        // Check that something exists, because the error may come from an unsearchable working
        // directory.
        Err(_) => path.ancestors().any(Path::exists),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::load;
    use crate::sources::{ConfigArguments, data_dir};

    #[test]
    fn only_a_leading_home_component_is_expanded() {
        let environment = Environment::of(&[("HOME", "/home/ann")]);
        for (path, expected) in [
            ("~", "/home/ann"),
            ("~/a/b", "/home/ann/a/b"),
            ("~//a", "/home/ann/a"),
            ("$HOME/a", "/home/ann/a"),
            ("${HOME}/a", "/home/ann/a"),
            ("./~/a", "./~/a"),
            ("/a/~", "/a/~"),
            ("a~", "a~"),
        ] {
            let expanded = expand("data-dir", Path::new(path), &environment);
            assert_eq!(expanded.unwrap(), Path::new(expected));
        }
    }

    #[test]
    fn path_that_cannot_be_expanded_is_rejected() {
        let error = |path: &str, variables: &[(&str, &str)]| {
            let expanded = expand("data-dir", Path::new(path), &Environment::of(variables));
            expanded.unwrap_err().to_string()
        };
        assert!(error("~/a", &[]).contains("HOME is not set"));
        assert!(error("~bob/a", &[("HOME", "/home/ann")]).contains("~USER"));
    }

    #[test]
    fn every_path_setting_is_expanded_from_every_source() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path();
        for (name, text) in [
            ("minikv.toml", "data-dir = \"~/data\""),
            ("env", "MINIO_ROOT_USER=operator\nMINIO_CERTS_DIR=~"),
            ("secret", "long-enough"),
            ("public.crt", ""),
        ] {
            std::fs::write(home.join(name), text).unwrap();
        }
        let variables = |more: &[(&str, &str)]| {
            Environment::of(&[&[("HOME", home.to_str().unwrap())][..], more].concat())
        };
        let environment = variables(&[
            ("MINIKV_CONFIG", "~/minikv.toml"),
            ("MINIKV_KEYRING", "~/ring"),
            ("MINIO_CONFIG_ENV_FILE", "~/env"),
            ("MINIO_ROOT_PASSWORD_FILE", "~/secret"),
        ]);
        let config = load(&ConfigArguments::default(), &environment)
            .unwrap()
            .config;
        assert_eq!(config.data_dir, home.join("data"));
        assert_eq!(config.keyring, Some(home.join("ring")));
        assert_eq!(config.tls_cert, Some(home.join("public.crt")));
        assert_eq!(config.root_secret_key.unwrap().expose(), "long-enough");

        let flags = vec![
            ("tls-cert", "~/c".to_owned()),
            ("tls-key", "~/k".to_owned()),
        ];
        let given = ConfigArguments {
            flags,
            ..ConfigArguments::default()
        };
        let environment = variables(&[("MINIO_VOLUMES", "~/volume")]);
        let config = load(&given, &environment).unwrap().config;
        assert_eq!(config.tls_cert, Some(home.join("c")));
        assert_eq!(config.tls_key, Some(home.join("k")));
        assert_eq!(config.data_dir, home.join("volume"));
        assert_eq!(data_dir(None, &environment).unwrap(), config.data_dir);
    }
}
