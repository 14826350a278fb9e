//! `minikv profile`: saves, lists and deletes profiles.
//!
//! Always true: only its owner can read a profile.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use minikv_client::saved_profile::{ServerProfile, directory, inaccessible, path_of, read};
use minikv_config::Environment;
use minikv_server::atomic_file;
use serde_json::json;

use crate::access::{identity, login};
use crate::arguments::value_file;
use minikv_client::connection::DEFAULT_REGION;
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct ProfileArgs {
    #[command(subcommand)]
    what: ProfileCommand,
}

#[derive(Debug, Subcommand)]
enum ProfileCommand {
    /// Add or replace a profile
    #[command(after_help = "\
Examples:
  minikv profile add prod --endpoint https://s3.example.org:9000 --access-key alice
  minikv whoami --profile prod

The secret key is read from standard input, or prompted for. It is saved unencrypted in ~/.config/minikv/profiles, readable only by you.")]
    Add(NewProfile),
    /// List profiles, without their secret keys
    #[command(after_help = "Examples:\n  minikv profile ls")]
    Ls,
    /// Delete a profile
    #[command(after_help = "Examples:\n  minikv profile delete prod")]
    Delete {
        /// Profile name
        name: String,
    },
}

#[derive(Args, Debug)]
struct NewProfile {
    /// Profile name: letters, digits, `-` and `_`
    name: String,
    /// Address of the S3 port
    #[arg(long, value_name = "URL")]
    endpoint: String,
    /// Address of the HTTP port; defaults to the port after the S3 port
    #[arg(long, value_name = "URL")]
    http_endpoint: Option<String>,
    /// Access key
    #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
    access_key: String,
    /// Read the secret key from this file
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// Trust only this CA (a PEM file) for HTTPS
    #[arg(long, value_name = "FILE")]
    ca_cert: Option<PathBuf>,
    /// Region of the server
    #[arg(long, value_name = "REGION", default_value = DEFAULT_REGION)]
    region: String,
}

pub fn run(args: ProfileArgs, output: Output) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let (name, done) = match args.what {
        ProfileCommand::Ls => return list(&directory(&environment)?, output),
        ProfileCommand::Add(new) => {
            save(&new, &environment)?;
            (new.name, "saved")
        }
        ProfileCommand::Delete { name } => {
            let path = path_of(&name, &environment)?;
            std::fs::remove_file(&path).map_err(|cause| inaccessible(&path, &cause))?;
            (name, "deleted")
        }
    };
    output.answer(
        || format!("{done} profile {name}"),
        || json!({ "profile": name, "done": done }),
    )
}

fn save(new: &NewProfile, environment: &Environment) -> Result<(), Failure> {
    let (path, s3) = (
        path_of(&new.name, environment)?,
        new.endpoint.parse::<Endpoint>()?,
    );
    let http = match &new.http_endpoint {
        Some(url) => url.parse()?,
        None => s3.next_port().ok_or_else(|| {
            Failure::new(
                Exit::Usage,
                format!("cannot derive the HTTP port from {s3}"),
            )
            .fix("add --http-endpoint with the address of the console")
        })?,
    };
    let ca_cert = new
        .ca_cert
        .as_ref()
        .map(|path| {
            path.canonicalize()
                .map_err(|cause| Failure::io(format!("cannot read {}", path.display()), &cause))
        })
        .transpose()?;
    let secret_key = match &new.secret_key_file {
        Some(file) => value_file::read(file)?,
        None => login::prompt_for_secret("Secret key")
            .map_err(|cause| Failure::io("cannot read the secret key", &cause))?,
    };
    if secret_key.is_empty() {
        return Err(Failure::new(Exit::Usage, "the secret key is empty"));
    }
    let profile = ServerProfile {
        endpoint: s3.to_string(),
        http_endpoint: http.to_string(),
        access_key: new.access_key.clone(),
        secret_key,
        ca_cert,
        region: Some(new.region.clone()),
    };
    std::fs::create_dir_all(directory(environment)?)
        .and_then(|()| toml::to_string(&profile).map_err(std::io::Error::other))
        .and_then(|text| atomic_file::write(&path, text.as_bytes(), 0o600))
        .map_err(|cause| Failure::io(format!("cannot write {}", path.display()), &cause))
}

fn list(directory: &Path, output: Output) -> Result<(), Failure> {
    let mut paths: Vec<PathBuf> = match std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
    {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Vec::new(),
        listed => listed.map_err(|cause| inaccessible(directory, &cause))?,
    };
    paths.retain(|path| {
        path.extension()
            .is_some_and(|extension| extension == "toml")
    });
    paths.sort();
    let mut lines = Vec::new();
    for path in paths {
        let (name, profile) = (
            path.file_stem().unwrap_or_default().to_string_lossy(),
            read(&path)?,
        );
        lines.push(json!({ "name": name, "endpoint": profile.endpoint, "http_endpoint": profile.http_endpoint, "access_key": profile.access_key }));
    }
    identity::print(
        output,
        ["profile", "endpoint", "HTTP endpoint", "access key"],
        &lines,
        |line| {
            ["name", "endpoint", "http_endpoint", "access_key"]
                .map(|field| line[field].as_str().unwrap_or_default().to_owned())
        },
    )
}
