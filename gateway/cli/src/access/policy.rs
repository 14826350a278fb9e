//! `minikv policy`: manages user permissions.

use std::net::IpAddr;
use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::explain::{Question, read_target};
use minikv_admin::identity::Policies;
use minikv_admin::whoami::OwnIdentity;
use minikv_model::auth::policy::Dialect;
use minikv_model::object::name::check_bucket_name;
use minikv_service::ops::Explained;
use minikv_service::tenancy::identity::list::PolicyDocument;
use minikv_service::tenancy::tenant::SHARED;
use serde_json::{Value, json};

use super::identity::{TenantScopeArgs, print};
use crate::arguments::value_file::read_bytes;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::body::CallBody;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct PolicyArgs {
    #[command(subcommand)]
    what: PolicyCommand,
}

#[derive(Debug, Subcommand)]
enum PolicyCommand {
    /// Create or replace a policy in the AWS JSON format
    #[command(
        after_help = "Examples:\n  minikv policy put only-photos only-photos.json\n  # Start from a built-in policy\n  minikv policy get readonly | minikv policy put mine -\n\nA new policy belongs to your own tenant, or to the one in --tenant. A shared policy stays shared when you replace it."
    )]
    Put {
        /// Policy name: 1 to 128 letters, digits or any of `-_.@+`
        name: String,
        /// Policy file; use `-` for standard input
        file: PathBuf,
        /// Whether a new policy follows AWS (the default) or MinIO evaluation rules. An existing policy keeps its dialect
        #[arg(long, value_name = "DIALECT", value_parser = ["aws", "minio"])]
        dialect: Option<String>,
        #[command(flatten)]
        scope: PolicyScopeArgs,
    },
    /// Print a policy
    #[command(after_help = "Examples:\n  minikv policy get readonly")]
    Get(PolicyNameArgs),
    /// List policies, starting with the built-in ones
    #[command(after_help = "Examples:\n  minikv policy ls")]
    Ls {
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// Attach a policy to a user or group
    #[command(after_help = "Examples:\n  minikv policy attach readonly --user alice")]
    Attach(PolicyAttachmentArgs),
    /// Detach a policy from a user or group
    #[command(after_help = "Examples:\n  minikv policy detach readonly --user alice")]
    Detach(PolicyAttachmentArgs),
    /// Show whether a request would be allowed, and why
    #[command(after_help = "\
Examples:
  minikv policy explain --user alice s3:GetObject photos/a.jpg
  minikv policy explain --user alice --tenant acme PUT photos/a.jpg
  minikv policy explain --anyone GET photos/a.jpg --source-ip 203.0.113.7
  minikv policy explain --key UNUQ3ZDAHJ2LQK6XZV5T s3:ListBucket photos/2026/

The request is evaluated as if it were sent now from this machine, or from the --source-ip address. No data is read or changed.")]
    Explain(Explain),
    /// Allow a user one action on one resource
    #[command(after_help = "\
Examples:
  minikv policy allow --user alice PUT photos/a.jpg
  minikv policy allow --user alice --tenant acme s3:ListBucket photos/2026/

This attaches a generated policy, which `minikv policy detach` removes. Names are taken literally, without wildcards. To give access to \
a whole bucket, use `minikv bucket grant`.")]
    Allow(AllowArgs),
    /// Delete a policy that is not in use
    #[command(after_help = "Examples:\n  minikv policy delete only-photos")]
    Delete(PolicyNameArgs),
}

#[derive(Args, Debug)]
struct PolicyNameArgs {
    /// Policy name
    name: String,
    #[command(flatten)]
    scope: PolicyScopeArgs,
}

#[derive(Args, Debug)]
struct PolicyScopeArgs {
    /// Select the policy that all tenants share. Their administrators can read and attach it
    #[arg(long, conflicts_with = "tenant")]
    all_tenants: bool,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

impl PolicyScopeArgs {
    fn into_tenant_scope(mut self) -> TenantScopeArgs {
        if self.all_tenants {
            self.tenant_scope.tenant = Some(SHARED.to_owned());
        }
        self.tenant_scope
    }
}

#[derive(Args, Debug)]
struct PolicyAttachmentArgs {
    /// Policy name
    name: String,
    /// User name
    #[arg(long, value_name = "NAME", required_unless_present = "group")]
    user: Option<String>,
    /// Group name
    #[arg(long, value_name = "NAME", conflicts_with = "user")]
    group: Option<String>,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

#[derive(Args, Debug)]
struct Explain {
    /// Action to evaluate, such as s3:GetObject, GET, PUT or DELETE
    action: String,
    /// BUCKET or BUCKET/KEY, or BUCKET/PREFIX for listings
    resource: Option<String>,
    /// Evaluate as this user; defaults to the user who runs the command
    #[arg(long, value_name = "NAME", conflicts_with_all = ["key", "anyone"])]
    user: Option<String>,
    /// Evaluate with the permissions of this access key
    #[arg(long, value_name = "ACCESS-KEY", conflicts_with = "anyone")]
    key: Option<String>,
    /// Evaluate as an anonymous user
    #[arg(long)]
    anyone: bool,
    /// Source IP address of the request
    #[arg(long, value_name = "ADDRESS")]
    source_ip: Option<IpAddr>,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

#[derive(Args, Debug)]
struct AllowArgs {
    /// Action to allow, such as s3:GetObject, GET, PUT or DELETE
    action: String,
    /// BUCKET or BUCKET/KEY, or BUCKET/PREFIX for listings
    resource: Option<String>,
    /// User name
    #[arg(long, value_name = "NAME")]
    user: String,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

pub async fn run(args: PolicyArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        PolicyCommand::Put {
            name,
            file,
            dialect,
            scope,
        } => {
            let tenant_scope = scope.into_tenant_scope();
            let text = Bytes::from(read_bytes(&file)?);
            let mut call = tenant_scope.call(Method::PUT, &["policies", &name]);
            if let Some(dialect) = &dialect {
                call = call.query("dialect", dialect);
            }
            let done: Value = tenant_scope
                .read(call.content(CallBody::Bytes(text), None))
                .await?;
            output.answer(|| format!("put policy {name}"), || done)
        }
        PolicyCommand::Get(PolicyNameArgs { name, scope }) => {
            let tenant_scope = scope.into_tenant_scope();
            let call = tenant_scope.call(Method::GET, &["policies", &name]);
            let found: PolicyDocument = tenant_scope.read(call).await?;
            output.answer(|| found.policy.clone(), || json!(found))
        }
        PolicyCommand::Ls { tenant_scope } => {
            let call = tenant_scope.call(Method::GET, &["policies"]);
            let Policies { policies } = tenant_scope.list(call).await?;
            print(output, ["policy", "tenant", ""], &policies, |policy| {
                let of = match (&policy.tenant, policy.built_in) {
                    (Some(tenant), _) => tenant.as_str(),
                    (None, true) => "built in",
                    (None, false) => "all",
                };
                let about = match (&policy.about, policy.dialect) {
                    (Some(about), _) => about.clone(),
                    (None, Dialect::Minio) => "MinIO dialect".to_owned(),
                    (None, Dialect::Aws) => String::new(),
                };
                [policy.name.clone(), of.to_owned(), about]
            })
        }
        PolicyCommand::Explain(question) => explain(question, output).await,
        PolicyCommand::Allow(args) => allow(args, output).await,
        PolicyCommand::Attach(of) => change(&of, "attach", "attached", "to", output).await,
        PolicyCommand::Detach(of) => change(&of, "detach", "detached", "from", output).await,
        PolicyCommand::Delete(PolicyNameArgs { name, scope }) => {
            let tenant_scope = scope.into_tenant_scope();
            let call = tenant_scope.call(Method::DELETE, &["policies", &name]);
            let done: Value = tenant_scope.change(call).await?;
            output.answer(|| format!("deleted policy {name}"), || done)
        }
    }
}

async fn evaluate(target: &ConnectionArgs, question: &Question) -> Result<Explained, Failure> {
    let mut call = ClientCall::new(Method::GET).path("/admin/v1/explain");
    if let Value::Object(words) = json!(question) {
        for (name, value) in words {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            call = call.query(&name, &text);
        }
    }
    ask(target, call).await
}

async fn allow(args: AllowArgs, output: Output) -> Result<(), Failure> {
    let mut tenant_scope = args.tenant_scope;
    // Without a tenant, this could replace a shared policy.
    if tenant_scope.tenant.is_none() {
        let own: OwnIdentity = tenant_scope
            .read(tenant_scope.call(Method::GET, &["whoami"]))
            .await?;
        tenant_scope.tenant = Some(own.tenant);
    }
    let question = Question {
        action: args.action,
        resource: args.resource,
        user: Some(args.user),
        tenant: tenant_scope.tenant.clone(),
        ..Question::default()
    };
    let target = read_target(&question).map_err(|why| Failure::new(Exit::Usage, why))?;
    // A policy for `*` or `TENANT:BUCKET` would match no request.
    if let Some(Err(error)) = target.bucket.map(check_bucket_name) {
        return Err(Failure::new(Exit::Usage, error.to_string())
            .fix("name one bucket, and select the user's tenant with --tenant"));
    }
    let (name, text) = target.policy();
    // This fails for an unknown user, before a policy is left behind.
    evaluate(&tenant_scope.target, &question).await?;
    let put = tenant_scope
        .call(Method::PUT, &["policies", &name])
        .query("dialect", "aws")
        .content(CallBody::Bytes(text.into()), None);
    tenant_scope.read::<Value>(put).await?;
    let attachment = PolicyAttachmentArgs {
        name,
        user: question.user,
        group: None,
        tenant_scope,
    };
    change(&attachment, "attach", "attached", "to", output).await
}

async fn explain(asked: Explain, output: Output) -> Result<(), Failure> {
    let question = Question {
        action: asked.action,
        resource: asked.resource,
        user: asked.user,
        tenant: asked.tenant_scope.tenant,
        key: asked.key,
        anyone: asked.anyone,
        source_ip: asked.source_ip,
    };
    let explained = evaluate(&asked.tenant_scope.target, &question).await?;
    let text = || {
        let word = if explained.allowed {
            "allowed"
        } else {
            "denied"
        };
        let mut text = format!("{word}: {}", explained.because);
        if let Some(dialect) = explained.dialect {
            text.push_str(&format!("\n  policy dialect: {dialect}"));
        }
        if let Some(instead) = &explained.instead {
            text.push_str(&format!("\n  what would allow it: {instead}"));
        }
        text
    };
    output.answer(text, || json!(explained))
}

async fn change(
    of: &PolicyAttachmentArgs,
    what: &str,
    done: &str,
    word: &str,
    output: Output,
) -> Result<(), Failure> {
    let PolicyAttachmentArgs {
        name,
        user,
        group,
        tenant_scope,
    } = of;
    let (kind, holder) = match group {
        Some(group) => ("group", group.as_str()),
        None => ("user", user.as_deref().unwrap_or_default()),
    };
    let call = tenant_scope.call(Method::POST, &["policies", name, what]);
    let answer: Value = tenant_scope.change(call.query(kind, holder)).await?;
    output.answer(
        || format!("{done} {name} {word} {kind} {holder}"),
        || answer,
    )
}
