//! Gives a path in a command the meaning that it has in the server's settings.
//!
//! Elsewhere: what counts as a list of drives (`config::drives`), `~` in flags (`path_flags`).

use std::path::{Path, PathBuf};

use minikv_config::{Environment, drives, home};

use crate::exit::{Exit, Failure};

/// The flag `--drives` of the commands that work without a server, or else its variable.
pub fn given(flag: Option<&str>, environment: &Environment) -> Result<Option<String>, Failure> {
    Ok(match flag {
        Some(list) => Some(list.to_owned()),
        None => environment
            .get_or_file("MINIKV_DRIVES")?
            .map(|(list, _)| list),
    })
}

pub fn expand(list: &str) -> Result<Vec<PathBuf>, Failure> {
    drives::expand_with_home(list, &Environment::of_process())
        .map_err(|error| Failure::new(Exit::Usage, error.to_string()))
}

/// Expands `~`, and rejects a list of drives, which would become a directory with that literal name.
/// `what` names the path in errors.
pub fn one_directory(what: &str, path: &Path) -> Result<PathBuf, Failure> {
    let path = home::expand(what, path, &Environment::of_process())?;
    if drives::names_drives(&path) {
        let what = format!(
            "{what} must be one directory, but {} is a list of drives",
            path.display()
        );
        return Err(
            Failure::new(Exit::Usage, what).fix("specify one directory, without a range or commas")
        );
    }
    Ok(path)
}
