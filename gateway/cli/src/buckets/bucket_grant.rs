//! `minikv bucket grant` and `minikv bucket revoke`.

use clap::{ArgGroup, Args};
use http::Method;
use minikv_model::object::name::split_tenant;
use minikv_service::tenancy::identity::bucket_grants::{AccessLevel, BucketGrant};

use crate::access::identity::TenantScopeArgs;
use crate::operations::cluster::ask;
use minikv_client::exit::{Exit, Failure};
use minikv_client::flag_values::qualified;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("level").required(true)), after_help = "\
Examples:
  minikv bucket grant photos --user alice --read-write
  minikv bucket grant photos --group staff --read-only

A grant replaces the earlier one for this bucket. `minikv user ls` shows it as a policy.")]
pub struct GrantArgs {
    /// Allow listing and reading objects and their versions
    #[arg(long, group = "level")]
    read_only: bool,
    /// Also allow writing and deleting objects, but not deleting versions or changing settings
    #[arg(long, group = "level")]
    read_write: bool,
    #[command(flatten)]
    to: GranteeArgs,
}

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("grantee").required(true)))]
pub struct GranteeArgs {
    /// Bucket name
    #[arg(value_parser = super::bucket::bucket_name)]
    name: String,
    /// User name
    #[arg(long, value_name = "NAME", group = "grantee")]
    user: Option<String>,
    /// Group name
    #[arg(long, value_name = "NAME", group = "grantee")]
    group: Option<String>,
    #[command(flatten)]
    scope: TenantScopeArgs,
}

pub async fn grant(args: GrantArgs, output: Output) -> Result<(), Failure> {
    let level = if args.read_write {
        AccessLevel::ReadWrite
    } else {
        AccessLevel::ReadOnly
    };
    set(args.to, Some(level), output).await
}

pub async fn set(
    mut args: GranteeArgs,
    level: Option<AccessLevel>,
    output: Output,
) -> Result<(), Failure> {
    let bucket = take_tenant(&args.name, &mut args.scope)?;
    let kind = if args.user.is_some() { "user" } else { "group" };
    let name = args.user.or(args.group).unwrap_or_default();
    let grant = request(&args.scope, bucket, kind, &name, level).await?;
    let text = match level {
        Some(level) => format!("granted {kind} {name} {} access to {bucket}", level.name()),
        None if grant.changed => format!("revoked the grant of {kind} {name} for {bucket}"),
        None => format!("{kind} {name} has no grant for {bucket}"),
    };
    output.answer(|| text, || serde_json::json!(grant))?;
    let verb = level.map_or("access", |_| "write to");
    if !grant.other_policies.is_empty() {
        let policies = grant.other_policies.join(", ");
        let groups = match grant.groups.as_slice() {
            [] => String::new(),
            groups => format!(" (groups: {})", groups.join(", ")),
        };
        output.hint(
            &format!("other policies may still let {name} {verb} {bucket}: {policies}{groups}"),
            "detach them from the user or its groups: minikv policy detach",
        );
    }
    if grant.bucket_policy {
        output.hint(
            &format!("the bucket's policy may still let {name} {verb} {bucket}"),
            &format!("review it: aws s3api get-bucket-policy --bucket {bucket}"),
        );
    }
    Ok(())
}

/// Returns the bucket's own name. If `name` has a tenant, that becomes the tenant of `scope`.
pub(crate) fn take_tenant<'a>(
    name: &'a str,
    scope: &mut TenantScopeArgs,
) -> Result<&'a str, Failure> {
    let Some((named, bucket)) = split_tenant(name) else {
        return Ok(name);
    };
    let tenant = scope.tenant.get_or_insert_with(|| named.to_owned());
    qualified(tenant, name).map_err(|why| Failure::new(Exit::Usage, why))?;
    Ok(bucket)
}

/// Grants or revokes a bucket. `kind` is `user` or `group`.
pub(crate) async fn request(
    scope: &TenantScopeArgs,
    bucket: &str,
    kind: &'static str,
    name: &str,
    level: Option<AccessLevel>,
) -> Result<BucketGrant, Failure> {
    let call = |method| {
        scope
            .call(method, &["buckets", bucket, "access"])
            .query(kind, name)
    };
    let call = match level {
        Some(level) => call(Method::PUT).query("level", level.name()),
        None => call(Method::DELETE),
    };
    ask(&scope.target, call).await
}
