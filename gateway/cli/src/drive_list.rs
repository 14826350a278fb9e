//! The flag `--drives` of the commands that work without a server.

use std::path::PathBuf;

use minikv_model::config::drives;

use super::exit::{Exit, Failure};

pub fn expand(list: &str) -> Result<Vec<PathBuf>, Failure> {
    drives::expand(list).map_err(|error| Failure::new(Exit::Usage, error.to_string()))
}
