//! `minikv idp`: manages OpenID Connect and LDAP identity providers.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use http::Method;
use minikv_admin::providers::{IdentityProviders, ProviderFindings, ProviderRequest};
use minikv_config::provider::{LdapSettings, OidcSettings, ProviderProtocol, ProviderSettings};
use serde_json::{Value, json};

use super::identity::{print, with_json};
use crate::arguments::value_file;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::confirm;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};

pub const PATH: &str = "/admin/v1/identity-providers";

#[derive(Args, Debug)]
pub struct IdpArgs {
    #[command(subcommand)]
    what: IdpCommand,
}

#[derive(Debug, Subcommand)]
enum IdpCommand {
    /// Add an identity provider, or replace all of its settings
    #[command(after_help = "Examples:
  minikv idp add corp --issuer https://id.example.org --client-id minikv --groups-claim groups
  minikv idp add dir --ldap ldaps://ldap.example.org --user-base ou=people,dc=example,dc=org")]
    Add(Box<AddArgs>),
    /// List identity providers
    #[command(after_help = "Examples:\n  minikv idp ls")]
    Ls(ConnectionArgs),
    /// Check that the server can use an identity provider
    #[command(after_help = "Examples:\n  minikv idp test corp\n  minikv idp test dir --user alice")]
    Test {
        /// Provider name
        name: String,
        /// LDAP user whose entry and groups to show
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Delete an identity provider with its users, groups, sessions and access keys. Buckets are kept.
    #[command(after_help = "Examples:\n  minikv idp delete corp")]
    Delete {
        /// Provider name
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: ConnectionArgs,
    },
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("protocol").args(["issuer", "ldap"]).required(true))]
struct AddArgs {
    /// Provider name, which prefixes the names of its users and groups
    name: String,
    /// Tenant of the provider's users [default: default]
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Label on the console's sign-in page
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,
    /// Policy for all of the provider's users; can be repeated
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Let the provider's users create their own access keys
    #[arg(long)]
    self_service_keys: bool,
    /// File with the client secret, or with the password of --bind-dn
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Trust only this CA (a PEM file) for the provider
    #[arg(long, value_name = "FILE")]
    provider_ca_cert: Option<PathBuf>,
    /// Allow http:// URLs, and ldap:// without StartTLS
    #[arg(long)]
    allow_plaintext: bool,
    #[command(flatten)]
    oidc: OidcArgs,
    #[command(flatten)]
    directory: LdapArgs,
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "OpenID Connect")]
#[group(conflicts_with = "LdapArgs")]
struct OidcArgs {
    /// Issuer, or the URL of its discovery document
    #[arg(long, value_name = "URL", requires = "client_id")]
    issuer: Option<String>,
    /// Client ID, which tokens must have as their audience
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Claim that lists policy names
    #[arg(long, value_name = "CLAIM")]
    policy_claim: Option<String>,
    /// Claim that lists group names
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// Accept only tokens with this value, in which `*` matches any text; can be repeated
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = claim_and_value)]
    require_claim: Vec<(String, String)>,
    /// Scopes to request [default: profile, email and groups, if supported]
    #[arg(long, value_name = "SCOPE,...", value_delimiter = ',')]
    scopes: Vec<String>,
    /// Also read claims from the UserInfo endpoint
    #[arg(long)]
    userinfo: bool,
    /// Redirect URI [default: /oauth_callback at the console's address]
    #[arg(long, value_name = "URL")]
    redirect_uri: Option<String>,
    /// Do not offer the provider in the console or to `minikv login`
    #[arg(long)]
    programs_only: bool,
}

#[derive(Args, Debug)]
#[command(next_help_heading = "LDAP")]
struct LdapArgs {
    /// Directory server: ldaps://HOST, or ldap://HOST for StartTLS
    #[arg(long, value_name = "URL", requires = "user_base")]
    ldap: Option<String>,
    /// Account that searches the directory [default: anonymous]
    #[arg(long, value_name = "DN", requires = "secret_file")]
    bind_dn: Option<String>,
    /// Where to search for users; can be repeated
    #[arg(long, value_name = "DN")]
    user_base: Vec<String>,
    /// Filter for users; %s is the user name [default: (uid=%s)]
    #[arg(long, value_name = "FILTER")]
    user_filter: Option<String>,
    /// Where to search for groups; can be repeated
    #[arg(long, value_name = "DN")]
    group_base: Vec<String>,
    /// Filter for a user's groups; %d is its DN and %s its name [default: (member=%d)]
    #[arg(long, value_name = "FILTER", requires = "group_base")]
    group_filter: Option<String>,
    /// How often to check for removed users and changed groups [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = minikv_client::flag_values::seconds)]
    sync_interval: Option<u64>,
}

fn claim_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (claim, value) = text.split_once('=').ok_or("expected CLAIM=VALUE")?;
    Ok((claim.to_owned(), value.to_owned()))
}

fn protocol(oidc: OidcArgs, directory: LdapArgs) -> ProviderProtocol {
    if let Some(url) = directory.ldap {
        let defaults = LdapSettings::default();
        return ProviderProtocol::Ldap(LdapSettings {
            url,
            skip_tls_verify: false,
            bind_dn: directory.bind_dn.unwrap_or_default(),
            user_bases: directory.user_base,
            user_filter: directory.user_filter.unwrap_or(defaults.user_filter),
            group_bases: directory.group_base,
            group_filter: directory.group_filter.unwrap_or(defaults.group_filter),
            sync_seconds: directory.sync_interval.unwrap_or(defaults.sync_seconds),
        });
    }
    let mut required_claims: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (claim, value) in oidc.require_claim {
        required_claims.entry(claim).or_default().push(value);
    }
    ProviderProtocol::Oidc(OidcSettings {
        url: oidc.issuer.unwrap_or_default(),
        client_id: oidc.client_id.unwrap_or_default(),
        accept_authorized_party: false,
        scopes: oidc.scopes,
        policy_claim: oidc.policy_claim,
        groups_claim: oidc.groups_claim,
        required_claims,
        userinfo: oidc.userinfo,
        redirect_uri: oidc.redirect_uri,
        programs_only: oidc.programs_only,
    })
}

fn call(method: Method, name: &str) -> ClientCall {
    ClientCall::new(method).path(PATH).part(name)
}

async fn add(args: AddArgs, output: Output) -> Result<(), Failure> {
    let request = ProviderRequest {
        tenant: args.tenant,
        settings: ProviderSettings {
            display_name: args.display_name,
            policies: args.policies,
            self_service_keys: args.self_service_keys,
            ca: args
                .provider_ca_cert
                .as_deref()
                .map(value_file::read)
                .transpose()?,
            allow_plaintext: args.allow_plaintext,
            ..ProviderSettings::new(protocol(args.oidc, args.directory))
        },
        secret: args
            .secret_file
            .as_deref()
            .map(value_file::read)
            .transpose()?,
    };
    let name = &args.name;
    let response: Value = ask(&args.target, with_json(call(Method::PUT, name), &request)).await?;
    output.answer(
        || format!("saved identity provider {name}; check it with: minikv idp test {name}"),
        || response,
    )
}

pub async fn run(args: IdpArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        IdpCommand::Add(args) => add(*args, output).await,
        IdpCommand::Ls(target) => {
            let IdentityProviders { providers } =
                ask(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            print(
                output,
                ["provider", "tenant", "URL", "role ARN", ""],
                &providers,
                |provider| {
                    let status = if provider.enabled { "" } else { "disabled" };
                    [
                        &provider.name,
                        &provider.tenant,
                        provider.settings.url(),
                        provider.role_arn.as_deref().unwrap_or_default(),
                        status,
                    ]
                    .map(str::to_owned)
                },
            )
        }
        IdpCommand::Test { name, user, target } => {
            let mut call = call(Method::POST, &name).part("test");
            if let Some(user) = &user {
                call = call.query("user", user);
            }
            let result: ProviderFindings = ask(&target, call.once()).await?;
            let lines: Vec<String> = result.findings.iter().map(|line| visible(line)).collect();
            output.answer(
                || format!("{name} is reachable\n  {}", lines.join("\n  ")),
                || json!(result),
            )
        }
        IdpCommand::Delete { name, yes, target } => {
            let effect =
                format!("deleting {name} also deletes its users, groups, sessions and access keys");
            if !yes && !confirm::agrees(output, &format!("Note: {effect}.\n"))? {
                return Err(Failure::new(Exit::Usage, effect).fix("confirm with --yes"));
            }
            let response: Value = ask(&target, call(Method::DELETE, &name).once()).await?;
            output.answer(|| format!("deleted identity provider {name}"), || response)
        }
    }
}
