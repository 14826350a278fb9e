//! `minikv user`: manages the users stored in the directory, which can be changed at run time.

use clap::{ArgGroup, Args, Subcommand};
use http::Method;
use minikv_admin::identity::{KeyAnswer, KeyRequest, UserRequest, Users};
use minikv_service::tenancy::identity::bucket_grants::{AccessLevel, BucketGrant};
use serde_json::{Value, json};

use super::access_key;
use super::identity::{TenantScopeArgs, print, with_json};
use crate::buckets::bucket::bucket_name;
use crate::buckets::bucket_grant;
use minikv_client::ClientCall;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::output::to_the_second;

#[derive(Args, Debug)]
pub struct UserArgs {
    #[command(subcommand)]
    what: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Create a user
    Create(CreateArgs),
    /// List users
    #[command(after_help = "Examples:\n  minikv user ls\n  minikv user ls --tenant acme --json")]
    Ls {
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// Disable a user. All of the user's access keys stop working immediately.
    #[command(after_help = "Examples:\n  minikv user disable alice")]
    Disable(UserNameArgs),
    /// Enable a disabled user
    #[command(after_help = "Examples:\n  minikv user enable alice")]
    Enable(UserNameArgs),
    /// Enable or disable self-service access keys for a user
    #[command(after_help = "Examples:\n  minikv user self-service alice off")]
    SelfService {
        #[command(flatten)]
        user: UserNameArgs,
        /// Whether it is allowed
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Delete a user and all of the user's access keys. Buckets are kept.
    #[command(after_help = "Examples:\n  minikv user delete alice")]
    Delete(UserNameArgs),
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("level").requires("bucket")), after_help = "\
Examples:
  # A user and a key for an application that needs one bucket
  minikv user create app --bucket photos --read-write --create-key
  minikv user create alice --policy readwrite
  minikv user create bob --tenant acme --policy tenant-admin

A user without a policy or a bucket has no permissions. The built-in policies are readonly, readwrite, writeonly, tenant-admin, operator and admin; `minikv policy ls` shows what each allows.")]
struct CreateArgs {
    /// User name: 1 to 128 letters, digits or any of `-_.@+`; PROVIDER:SUBJECT for a user of an identity provider
    name: String,
    /// Policy to attach to the user; can be repeated
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Bucket to grant to the user, as `minikv bucket grant` does
    #[arg(long, value_name = "NAME", value_parser = bucket_name, requires = "level")]
    bucket: Option<String>,
    /// Allow listing and reading the bucket's objects
    #[arg(long, group = "level")]
    read_only: bool,
    /// Also allow writing and deleting them
    #[arg(long, group = "level")]
    read_write: bool,
    /// Create an access key for the user. Its secret is shown only once
    #[arg(long)]
    create_key: bool,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

#[derive(Args, Debug)]
struct UserNameArgs {
    /// User name
    name: String,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

pub async fn run(args: UserArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        UserCommand::Create(args) => create(args, output).await,
        UserCommand::Ls { tenant_scope } => {
            let Users { users } = tenant_scope
                .list(tenant_scope.call(Method::GET, &["users"]))
                .await?;
            let header = ["user", "tenant", "policies", "keys", "created", ""];
            print(output, header, &users, |user| {
                let notes = [
                    (!user.enabled).then_some("disabled"),
                    user.removed.then_some("removed by the provider"),
                    user.display_name.as_deref(),
                ];
                [
                    user.name.clone(),
                    user.tenant.clone(),
                    user.policies.join(", "),
                    user.access_keys.to_string(),
                    to_the_second(&user.created),
                    notes.into_iter().flatten().collect::<Vec<_>>().join(", "),
                ]
            })
        }
        UserCommand::Disable(user) => {
            change(&user, Method::POST, &["disable"], "disabled", output).await
        }
        UserCommand::Enable(user) => {
            change(&user, Method::POST, &["enable"], "enabled", output).await
        }
        UserCommand::SelfService { user, state } => {
            let what = if state == "on" { "enable" } else { "disable" };
            change(
                &user,
                Method::POST,
                &["self-service", what],
                &format!("{what}d self-service for"),
                output,
            )
            .await
        }
        UserCommand::Delete(user) => change(&user, Method::DELETE, &[], "deleted", output).await,
    }
}

async fn create(mut args: CreateArgs, output: Output) -> Result<(), Failure> {
    if let Some(named) = &args.bucket {
        args.bucket = Some(bucket_grant::take_tenant(named, &mut args.tenant_scope)?.to_owned());
    }
    let (name, scope) = (&args.name, &args.tenant_scope);
    let request = UserRequest {
        name: name.clone(),
        tenant: scope.tenant.clone(),
        policies: args.policies.clone(),
    };
    let call = ClientCall::new(Method::POST).path("/admin/v1/users");
    let mut done: Value = scope.change(with_json(call, &request)).await?;
    let (grant, key) = match give_access(&args).await {
        Ok(access) => access,
        Err(failure) => return Err(undo_creation(&args, failure).await),
    };
    let mut text = format!("created user {name}");
    if let Some(grant) = &grant {
        text.push_str(&format!(
            " with {} access to {}",
            args.level().name(),
            grant.bucket
        ));
        done["grant"] = json!(grant);
    }
    match key {
        Some(key) => {
            if !output.json {
                output.answer(|| text, || Value::Null)?;
            }
            access_key::show(&key, done, output)?;
        }
        None => output.answer(|| text, || done)?,
    }
    if args.policies.is_empty() && grant.is_none() {
        let of_tenant = match &scope.tenant {
            Some(tenant) => format!(" --tenant {tenant}"),
            None => String::new(),
        };
        output.hint(
            &format!("{name} has no policy and therefore no permissions"),
            &format!("minikv bucket grant BUCKET --read-write --user {name}{of_tenant}, or for all buckets: minikv policy attach readwrite --user {name}{of_tenant}"),
        );
    }
    Ok(())
}

impl CreateArgs {
    fn level(&self) -> AccessLevel {
        if self.read_write {
            AccessLevel::ReadWrite
        } else {
            AccessLevel::ReadOnly
        }
    }
}

/// Grants the bucket and creates the key, if the arguments request them.
async fn give_access(
    args: &CreateArgs,
) -> Result<(Option<BucketGrant>, Option<KeyAnswer>), Failure> {
    let (name, scope) = (&args.name, &args.tenant_scope);
    let (mut grant, mut key) = (None, None);
    if let Some(bucket) = &args.bucket {
        grant = Some(bucket_grant::request(scope, bucket, "user", name, Some(args.level())).await?);
    }
    if args.create_key {
        let request = KeyRequest {
            user: Some(name.clone()),
            tenant: scope.tenant.clone(),
            ..KeyRequest::default()
        };
        key = Some(access_key::create(scope, &request).await?);
    }
    Ok((grant, key))
}

/// Deletes the user that this command has created, so that the corrected command can succeed.
async fn undo_creation(args: &CreateArgs, mut failure: Failure) -> Failure {
    let (name, scope) = (&args.name, &args.tenant_scope);
    let call = scope.call(Method::DELETE, &["users", name]);
    failure
        .what
        .push_str(&match scope.change::<Value>(call).await {
            Ok(_) => format!("; user {name} was not created"),
            Err(undo) => format!(
                "; user {name} remains, because deleting it failed: {}",
                undo.what
            ),
        });
    failure
}

async fn change(
    user: &UserNameArgs,
    method: Method,
    what: &[&str],
    done: &str,
    output: Output,
) -> Result<(), Failure> {
    let name = &user.name;
    let path = [&["users", name][..], what].concat();
    let call = user.tenant_scope.call(method, &path);
    let answer: Value = user.tenant_scope.change(call).await?;
    output.answer(|| format!("{done} user {name}"), || answer)
}
