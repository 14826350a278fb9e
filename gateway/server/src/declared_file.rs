//! Reads a declared state from a TOML or JSON file, with the secrets that it refers to.
//!
//! Always true: an error never quotes a line of the file, which could contain a secret.

use std::path::Path;

use minikv_config::{Environment, text_file};
use minikv_declared::{DeclaredKey, DeclaredState, DeclaredTarget};
use minikv_model::object::text::Syntax;
use serde::de::DeserializeOwned;

/// The server applies its file without a request, so it can be larger than one.
const MAX_MIB: u64 = 64;

pub fn read(path: &Path, environment: &Environment) -> Result<DeclaredState, String> {
    let text = text_file::read_bytes(path, MAX_MIB)
        .and_then(|bytes| text_file::decode(&zeroize::Zeroizing::new(bytes), Syntax::Toml))
        .map_err(|cause| format!("cannot read {}: {cause}", path.display()))?;
    from_text(&text, path, environment)
}

/// `path` names the text in errors, and other files are relative to it.
pub fn from_text(
    text: &str,
    path: &Path,
    environment: &Environment,
) -> Result<DeclaredState, String> {
    let mut state: DeclaredState =
        parse(text).map_err(|why| format!("{}: {why}", path.display()))?;
    for key in &mut state.keys {
        read_secret(key, path, environment)
            .map_err(|why| format!("{}: access key {}: {why}", path.display(), key.access_key))?;
    }
    for target in &mut state.targets {
        read_options(target, path, environment)
            .map_err(|why| format!("{}: target {}: {why}", path.display(), target.name))?;
    }
    Ok(state)
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text).map_err(|error| without_value(&error.to_string()));
    }
    toml::from_str(text).map_err(|error| {
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = before.filter(|byte| *byte == b'\n').count() + 1;
        format!("line {line}: {}", without_value(error.message()))
    })
}

fn without_value(message: &str) -> String {
    match message.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid type") => {
            format!("invalid type, expected {expected}")
        }
        _ => message.to_owned(),
    }
}

fn read_secret(
    key: &mut DeclaredKey,
    document: &Path,
    environment: &Environment,
) -> Result<(), String> {
    key.secret = match (
        key.secret.take(),
        key.secret_env.take(),
        key.secret_file.take(),
    ) {
        (secret, None, None) => secret,
        (None, Some(name), None) => Some(read_variable(&name, "secret-env", environment)?),
        (None, None, Some(file)) => Some(read_file(&file, document)?),
        _ => return Err("specify only one of secret, secret-env and secret-file".to_owned()),
    };
    Ok(())
}

fn read_options(
    target: &mut DeclaredTarget,
    document: &Path,
    environment: &Environment,
) -> Result<(), String> {
    let mut values = Vec::new();
    for (option, name) in std::mem::take(&mut target.options_env) {
        let field = format!("options-env.{option}");
        values.push((option, read_variable(&name, &field, environment)?));
    }
    for (option, file) in std::mem::take(&mut target.options_file) {
        values.push((option, read_file(&file, document)?));
    }
    for (option, value) in values {
        if value.is_empty() {
            return Err(format!("the file for the option {option} is empty"));
        }
        if target
            .options
            .get_or_insert_default()
            .insert(option.clone(), value)
            .is_some()
        {
            return Err(format!("the option {option} is specified twice"));
        }
    }
    Ok(())
}

fn read_variable(name: &str, field: &str, environment: &Environment) -> Result<String, String> {
    match environment.get_or_file(name) {
        Ok(Some((value, _))) => Ok(value),
        Ok(None) => Err(format!("the variable that {field} names is not set")),
        Err(error) => Err(error.to_string()),
    }
}

fn read_file(file: &str, document: &Path) -> Result<String, String> {
    let path = document.with_file_name(file);
    let text = text_file::read(&path, Syntax::Plain)
        .map_err(|cause| format!("cannot read {}: {cause}", path.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
