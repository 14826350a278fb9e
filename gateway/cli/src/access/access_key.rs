//! `minikv access-key`: the keys with which users sign their requests.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::identity::{AccessKeys, KeyAnswer, KeyRequest};
use minikv_client::flag_values::seconds;
use minikv_config::Environment;
use minikv_model::auth::bearer::{self, Audience};
use minikv_model::object::dates;
use minikv_model::object::text::{self, Syntax};
use minikv_service::tenancy::identity::rows::ROOT_USER;
use serde_json::{Value, json};

use super::identity::{TenantScopeArgs, print, with_json};
use minikv_client::ClientCall;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::output::to_the_second;

#[derive(Args, Debug)]
pub struct AccessKeyArgs {
    #[command(subcommand)]
    what: AccessKeyCommand,
}

#[derive(Debug, Subcommand)]
enum AccessKeyCommand {
    /// Create an access key. The secret key is shown only once.
    #[command(
        after_help = "Examples:\n  minikv access-key create --user alice\n  minikv access-key create --user ci --expires 30d\n  # Limited to what both the policies of alice and the file allow\n  minikv access-key create --user alice --policy only-photos.json"
    )]
    Create {
        /// User who owns the key; defaults to the user who runs the command
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Create an additional key for root, with the permissions of the policy `admin`
        #[arg(long, conflicts_with = "user")]
        root: bool,
        /// Lifetime of the key, such as 90m, 12h or 30d; by default the key does not expire
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        expires: Option<u64>,
        /// Policy file that further restricts the key's permissions
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// Short name that helps to recognize the key
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        /// What the key is used for
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// List access keys
    #[command(
        after_help = "Examples:\n  minikv access-key ls\n  minikv access-key ls --user alice"
    )]
    Ls {
        /// List only the keys of this user
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// Replace the secret of an access key. The old secret stops working immediately.
    #[command(
        after_help = "Examples:\n  minikv access-key rotate UNUQ3ZDAHJ2LQK6XZV5T\n\nTo rotate without downtime, create a second key, switch all clients to it, and then delete the first key."
    )]
    Rotate(AccessKeyIdArgs),
    /// Disable an access key, effective immediately
    #[command(after_help = "Examples:\n  minikv access-key disable UNUQ3ZDAHJ2LQK6XZV5T")]
    Disable(AccessKeyIdArgs),
    /// Enable a disabled access key
    #[command(after_help = "Examples:\n  minikv access-key enable UNUQ3ZDAHJ2LQK6XZV5T")]
    Enable(AccessKeyIdArgs),
    /// Delete an access key
    #[command(after_help = "Examples:\n  minikv access-key delete UNUQ3ZDAHJ2LQK6XZV5T")]
    Delete(AccessKeyIdArgs),
    /// Print a bearer token for the HTTP port (9001), for programs that cannot sign requests
    #[command(
        after_help = "Examples:\n  minikv access-key token --ttl 12h\n  curl -H \"Authorization: Bearer $(minikv access-key token)\" http://127.0.0.1:9001/admin/v1/status\n\nThe token is generated without contacting the server and has the permissions of the access key that signs it. To revoke the token, disable or rotate that key."
    )]
    Token {
        /// Lifetime of the token, such as 90m, 12h or 30d
        #[arg(long, value_name = "TIME", value_parser = seconds, default_value = "1h")]
        ttl: u64,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

#[derive(Args, Debug)]
struct AccessKeyIdArgs {
    /// Access key ID, as shown by `minikv access-key ls`
    access_key_id: String,
    #[command(flatten)]
    target: Box<ConnectionArgs>,
}

pub async fn run(args: AccessKeyArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        AccessKeyCommand::Create {
            user,
            root,
            expires,
            policy,
            name,
            description,
            tenant_scope,
        } => {
            let policy = match &policy {
                Some(path) => {
                    let bytes = crate::arguments::value_file::read_bytes(path)?;
                    let text = text::read(&bytes, Syntax::Json);
                    let text =
                        text.map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
                    Some(text.into_owned())
                }
                None => None,
            };
            let request = KeyRequest {
                user: user.or(root.then(|| ROOT_USER.to_owned())),
                tenant: tenant_scope.tenant.clone(),
                expires_seconds: expires,
                policy,
                name,
                description,
                ..KeyRequest::default()
            };
            show(&create(&tenant_scope, &request).await?, json!({}), output)
        }
        AccessKeyCommand::Ls { user, tenant_scope } => {
            let mut call = tenant_scope.call(Method::GET, &["access-keys"]);
            if let Some(user) = &user {
                call = call.query("user", user);
            }
            let AccessKeys { access_keys } = tenant_scope.list(call).await?;
            let header = [
                "access key",
                "user",
                "tenant",
                "created",
                "last used",
                "expires",
                "",
            ];
            print(output, header, &access_keys, |key| {
                let mut notes = Vec::new();
                notes.extend((!key.enabled).then_some("disabled"));
                notes.extend(key.policy.as_ref().map(|_| "restricted"));
                notes.extend(
                    [&*key.name, &*key.description]
                        .into_iter()
                        .filter(|text| !text.is_empty()),
                );
                let expires = key.expires.as_deref().map(to_the_second);
                [
                    key.access_key.clone(),
                    key.user.clone(),
                    key.tenant.clone(),
                    to_the_second(&key.created),
                    key.last_used
                        .clone()
                        .unwrap_or_else(|| "unknown".to_owned()),
                    expires.unwrap_or_default(),
                    notes.join(", "),
                ]
            })
        }
        AccessKeyCommand::Rotate(key) => {
            let made: KeyAnswer = change(&key, Method::POST, "rotate").await?;
            show(&made, json!({}), output)
        }
        AccessKeyCommand::Disable(key) => {
            done(&key, Method::POST, "disable", "disabled", output).await
        }
        AccessKeyCommand::Enable(key) => {
            done(&key, Method::POST, "enable", "enabled", output).await
        }
        AccessKeyCommand::Delete(key) => done(&key, Method::DELETE, "", "deleted", output).await,
        AccessKeyCommand::Token { ttl, target } => token(ttl, &target, output),
    }
}

fn token(ttl: u64, target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let keys = target.keys()?;
    if keys.session_token.is_some() {
        let what = "temporary credentials cannot sign tokens";
        return Err(Failure::new(Exit::Denied, what.to_owned()).fix(
            "use the access key that they were created from: --access-key KEY --secret-key SECRET",
        ));
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default().as_secs();
    let expires = now.saturating_add(ttl);
    let (access_key, secret_key) = (&keys.access_key, keys.secret_key.expose());
    let token = bearer::make(Audience::Port, access_key, secret_key, now, expires);
    output.answer(
        || token.clone(),
        || {
            let expires = dates::rfc3339(expires * 1_000);
            json!({ "token": token, "access_key": access_key, "expires": expires })
        },
    )
}

pub(super) async fn create(
    scope: &TenantScopeArgs,
    request: &KeyRequest,
) -> Result<KeyAnswer, Failure> {
    let call = ClientCall::new(Method::POST).path("/admin/v1/access-keys");
    scope.change(with_json(call, request)).await
}

/// Prints a key with its secret. Under `--json`, both are added to the fields of `json`.
pub(super) fn show(made: &KeyAnswer, mut json: Value, output: Output) -> Result<(), Failure> {
    let KeyAnswer {
        access_key,
        secret_key,
    } = made;
    json["access_key"] = json!(access_key);
    json["secret_key"] = json!(secret_key);
    let shown = output.answer_or_stop(
        || format!("access key  {access_key}\nsecret key  {secret_key}      (shown only once)"),
        || json,
    );
    shown.map_err(|_| {
        let what = format!("cannot write the secret of access key {access_key} to standard output");
        Failure::new(Exit::Failure, what).fix(format!("minikv access-key rotate {access_key}"))
    })
}

async fn change<T: serde::de::DeserializeOwned>(
    key: &AccessKeyIdArgs,
    method: Method,
    what: &str,
) -> Result<T, Failure> {
    let call = ClientCall::new(method).path("/admin/v1/access-keys");
    let call = call.part(&key.access_key_id);
    let call = match what {
        "" => call,
        what => call.part(what),
    };
    crate::operations::cluster::ask(&key.target, call.once()).await
}

async fn done(
    key: &AccessKeyIdArgs,
    method: Method,
    what: &str,
    word: &str,
    output: Output,
) -> Result<(), Failure> {
    let answer: Value = change(key, method, what).await?;
    output.answer(
        || format!("{word} access key {}", key.access_key_id),
        || answer,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_and_token_lifetimes_are_whole_seconds() {
        assert_eq!(seconds("90m"), Ok(5_400));
        assert!(seconds("1500").is_err() && seconds("20ms").is_err());
    }
}
