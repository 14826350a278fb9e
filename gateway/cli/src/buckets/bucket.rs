//! `minikv bucket`: lists, creates and deletes buckets, and sets their compression.

use std::collections::HashSet;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::buckets::{AllBuckets, BucketDeletion, Compression, Listed};
use minikv_config::Environment;
use minikv_model::auth::principal::{DEFAULT_TENANT, owner_id};
use minikv_model::object::compression::Codec;
use minikv_model::object::name::is_tenant_bucket;

use super::{bucket_grant, bucket_snapshot, rewind, versioning};
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection, strip_scheme};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::output::to_the_second;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
pub struct BucketArgs {
    #[command(subcommand)]
    what: BucketCommand,
}

#[derive(Debug, Subcommand)]
enum BucketCommand {
    /// List your buckets, or all buckets if you use the root key
    #[command(after_help = "Examples:\n  minikv bucket ls")]
    Ls {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Create a bucket
    #[command(after_help = "Examples:\n  minikv bucket create photos")]
    Create {
        /// Bucket name: 3 to 63 lowercase letters, digits, dots and hyphens
        #[arg(value_parser = bucket_name)]
        name: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Give a user or group access to a bucket
    Grant(bucket_grant::GrantArgs),
    /// Revoke the access that `bucket grant` gave
    #[command(after_help = "Examples:\n  minikv bucket revoke photos --user alice")]
    Revoke(bucket_grant::GranteeArgs),
    /// Show or set the compression of new objects in a bucket
    #[command(
        after_help = "Compression is transparent to clients: sizes, ETags and ranges refer to the uncompressed data. Existing objects are not changed.\n\nExamples:\n  minikv bucket compression logs zstd\n  minikv bucket compression logs"
    )]
    Compression {
        /// Bucket name
        #[arg(value_parser = bucket_name)]
        name: String,
        /// zstd (smaller), lz4 (faster) or off; omit to show the current setting
        #[arg(value_name = "CODEC", value_parser = compression_word)]
        set: Option<String>,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Show, enable or suspend the versioning of a bucket
    Versioning(Box<versioning::VersioningArgs>),
    /// Manage the snapshots of a versioned bucket; `bucket rewind` restores one
    Snapshot(Box<bucket_snapshot::BucketSnapshotArgs>),
    /// Restore a versioned bucket or a prefix to an earlier time or a bucket snapshot
    Rewind(Box<rewind::RewindArgs>),
    /// Delete an empty bucket, or any bucket with --force
    #[command(
        after_help = "Examples:\n  minikv bucket delete photos\n  minikv bucket delete photos --force"
    )]
    Delete {
        /// Bucket name
        #[arg(value_parser = bucket_name)]
        name: String,
        /// Permanently delete all objects and versions in the bucket first. Requires the root key.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

pub async fn run(args: BucketArgs, output: Output) -> Result<(), Failure> {
    let (method, name, target, done) = match args.what {
        BucketCommand::Ls { target } => return list(&target, output).await,
        BucketCommand::Compression { name, set, target } => {
            return compression(&name, set, &target, output).await;
        }
        BucketCommand::Grant(args) => return bucket_grant::grant(args, output).await,
        BucketCommand::Revoke(args) => return bucket_grant::set(args, None, output).await,
        BucketCommand::Versioning(args) => return versioning::run(*args, output).await,
        BucketCommand::Snapshot(args) => return bucket_snapshot::run(*args, output).await,
        BucketCommand::Rewind(args) => return rewind::run(*args, output).await,
        BucketCommand::Create { name, target } => (Method::PUT, name, target, "created"),
        BucketCommand::Delete {
            name,
            force: true,
            target,
        } => return force_delete(&name, &target, output).await,
        BucketCommand::Delete { name, target, .. } => (Method::DELETE, name, target, "deleted"),
    };
    let client = CliClient::new(ServerConnection::find(
        &target,
        &Environment::of_process(),
        Prefer::Environment,
    )?)?;
    client.send(ClientCall::new(method).bucket(&name)).await?;
    output.answer(
        || format!("{done} {name}"),
        || serde_json::json!({ "bucket": name, "done": done }),
    )
}

/// The server deletes the objects. Each request does a few seconds of that work.
async fn force_delete(name: &str, target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = CliClient::admin(target)?;
    let progress = output.spinner();
    let (mut deleted, mut after) = (0, None::<String>);
    loop {
        let mut call = ClientCall::new(Method::DELETE)
            .path("/admin/v1/buckets")
            .part(name)
            .service("minikv");
        if let Some(key) = &after {
            call = call.query("after", key);
        }
        let step: BucketDeletion = client.send_json(call).await?;
        (deleted, after) = (deleted + step.deleted, step.after);
        if step.done {
            progress.finish_and_clear();
            return output.answer(
                || format!("deleted {name} (object versions: {deleted})"),
                || serde_json::json!({ "bucket": name, "done": "deleted", "versions": deleted }),
            );
        }
        progress.set_message(format!("object versions deleted: {deleted}"));
    }
}

/// Root sees the buckets of all owners, others their own.
async fn list(target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = CliClient::new(target.clone())?;
    let first = ClientCall::new(Method::GET).query("max-buckets", "1000");
    let (mut next, mut pages) = (Some(first.clone()), Vec::new());
    while let Some(call) = next {
        let page = client.send_xml(call).await?;
        let token = page.text_of("ContinuationToken");
        next = (!token.is_empty()).then(|| first.clone().query("continuation-token", token));
        pages.push(page);
    }
    let lists = pages
        .iter()
        .flat_map(|page| page.all("Buckets"))
        .flat_map(|list| list.all("Bucket"));
    let own: Vec<(&str, &str)> = lists
        .map(|bucket| (bucket.text_of("Name"), bucket.text_of("CreationDate")))
        .collect();
    let owner = pages[0].all("Owner").next();
    if owner.is_some_and(|owner| owner.text_of("ID") == owner_id(DEFAULT_TENANT)) {
        match of_all_owners(target, &own).await {
            Ok(all) => return print_with_owners(&all, output),
            Err(failure) => output.hint(
                &format!("only root's own buckets are listed: {}", failure.what),
                "specify both ports: minikv bucket ls --endpoint URL --http-endpoint URL",
            ),
        }
    }
    for (name, created) in own {
        output.answer(
            || format!("{}  {name}", to_the_second(created)),
            || serde_json::json!({ "type": "bucket", "name": name, "created": created }),
        )?;
    }
    Ok(())
}

/// Only the HTTP port can list the buckets of all owners.
async fn of_all_owners(
    target: ServerConnection,
    own: &[(&str, &str)],
) -> Result<Vec<Listed>, Failure> {
    let http = target.http.clone();
    let call = ClientCall::new(Method::GET).path("/admin/v1/buckets");
    let client = CliClient::admin(target)?;
    let call = call.service("minikv").once();
    let AllBuckets { buckets } = client.send_paged(call).await?;
    // The two endpoints may come from different sources, so check that they are the same server.
    let all: HashSet<(&str, &str)> = buckets
        .iter()
        .map(|bucket| (&*bucket.name, &*bucket.created))
        .collect();
    match own.iter().all(|bucket| all.contains(bucket)) {
        true => Ok(buckets),
        false => Err(Failure::new(
            Exit::Failure,
            format!("{http} belongs to another server"),
        )),
    }
}

fn print_with_owners(all: &[Listed], output: Output) -> Result<(), Failure> {
    let width = all.iter().map(|bucket| bucket.name.len()).max();
    let width = width.unwrap_or_default();
    for Listed {
        name,
        created,
        owner,
    } in all
    {
        output.answer(
            || format!("{}  {name:width$}  {owner}", to_the_second(created)),
            || serde_json::json!({ "type": "bucket", "name": name, "created": created, "owner": owner }),
        )?;
    }
    Ok(())
}

/// Accepts `BUCKET` and `TENANT/BUCKET`. Any other slash suggests that the user means an object.
pub(crate) fn bucket_name(text: &str) -> Result<String, &'static str> {
    let path = strip_scheme(text).unwrap_or(text);
    match path.strip_suffix('/').unwrap_or(path) {
        "" => Err("the bucket name is missing"),
        name if name.contains('/') && !is_tenant_bucket(name) => {
            Err("a bucket name cannot contain a slash, except in TENANT/BUCKET")
        }
        name => Ok(name.to_owned()),
    }
}

fn compression_word(text: &str) -> Result<String, String> {
    match text {
        "off" => Ok(text.to_owned()),
        word => word.parse::<Codec>().map(|codec| codec.to_string()),
    }
}

async fn compression(
    name: &str,
    set: Option<String>,
    target: &ConnectionArgs,
    output: Output,
) -> Result<(), Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = CliClient::admin(target)?;
    let call = |method| minikv_client::bucket_snapshots::bucket_call(method, name, "compression");
    let call = match set {
        None => call(Method::GET),
        Some(word) => call(Method::PUT).query("to", &word),
    };
    let is: Compression = client.send_json(call).await?;
    output.answer(
        || is.compression.clone(),
        || serde_json::json!({ "bucket": name, "compression": is.compression }),
    )
}
