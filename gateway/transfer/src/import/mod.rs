//! `minikv import`: copies buckets from another S3 store, with versions, tags, metadata and locks.
//!
//! ```text
//!   each bucket: compare the two listings ──> does it all fit? ──> each bucket: copy what is missing
//! ```
//! Always true:
//! * the two stores hold all of an import's state, so it can be stopped and restarted at any time,
//!   from any machine;
//! * the versions of a key are copied oldest first;
//! * nothing is deleted unless `--delete` is given, and nothing that was changed at the destination
//!   is replaced unless `--overwrite` is given;
//! * the exit code is 0 only if the destination has the source's versions, and no imported one besides.
//!
//! Elsewhere: the order of the steps (`passes`, `survey`), which versions are missing (`history`, `plan`), how they are
//! copied and checked (`keys`, `transfer`, `parts`), keys that a listing omits (`cross_check`), changes under the same
//! ETag (`refresh`, `ttl`), deletions (`deleted`), buckets (`bucket`, `settings`), users (`iam`),
//! `--move` (`moving`).

mod access;
mod attributes;
mod bucket;
mod changes;
mod cross_check;
mod deleted;
mod details;
mod documents;
mod expiry;
mod headers;
mod history;
mod iam;
mod join;
mod key_iterator;
mod keys;
mod layout;
mod listing;
mod minio;
mod moving;
mod notifications;
mod omissions;
pub mod parsers;
mod parts;
mod passes;
mod plan;
mod policy;
mod product;
mod refresh;
mod report;
mod settings;
mod source;
mod space;
mod survey;
mod transfer;
mod ttl;

use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
use http::Method;
use iam::IamImport;
use minikv_config::Environment;
use minikv_model::object::import::{self, ImportRequest};
use minikv_model::object::moving::HEADER as MOVE_HEADER;
use minikv_model::object::token::TokenKey;
use passes::Import;
use settings::is_denied;
use source::{Servers, SourceArgs};
use tokio::sync::{OnceCell, Semaphore};

use crate::objects::multipart::OpenUploads;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::flag_values;
use minikv_client::interrupt::until_stopped;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "\
Running the command again copies only missing and changed objects. Nothing is deleted from the source without --delete-source. Anything that could not be copied, or that the source no longer has, is listed at the end, and the exit code is then nonzero.

Examples:
  minikv import --from https://minio.example.org:9000 --from-profile minio --preserve
  # Show what would be copied
  minikv import --from http://old:9000 --dry-run
  minikv import --from http://old:9000 --bucket photos --prefix 2026/
  minikv import --from http://old:9000 --bucket photos --into archive
  minikv import --from https://old:9000 --iam
  minikv import --iam minio-iam-info.zip
  # Take over the address of MinIO, and move the objects while clients use them
  minikv import --move --from http://127.0.0.1:9100 --listen :9000 --delete-source")]
pub struct ImportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Copy only this bucket; can be repeated
    #[arg(long, value_name = "NAME")]
    bucket: Vec<String>,
    /// Copy only keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Name of the destination bucket, if different from the source bucket
    #[arg(long, value_name = "NAME", requires = "bucket")]
    into: Option<String>,
    /// Tenant that owns the destination buckets; requires the root key
    #[arg(long, value_name = "NAME", value_parser = flag_values::tenant_name, conflicts_with = "iam")]
    tenant: Option<String>,
    /// Also copy MinIO's users, groups, policies, access keys and quotas; FILE is an archive from `mc admin cluster iam export`
    #[arg(long, value_name = "FILE")]
    iam: Option<Option<PathBuf>>,
    /// Keep version IDs, modification times and ETags; requires the root key
    #[arg(long, requires = "from")]
    preserve: bool,
    /// Show what would be copied without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Copy only objects, not bucket settings
    #[arg(long)]
    no_settings: bool,
    /// Also overwrite objects that were modified at the destination
    #[arg(long)]
    overwrite: bool,
    /// Remove imported versions and settings that the source no longer has, unless they are changed or locked
    #[arg(long, requires = "from")]
    delete: bool,
    /// Start even if the objects exceed the destination's free space or quotas
    #[arg(long)]
    no_space_check: bool,
    /// Also overwrite users, groups, policies, access keys and quotas that differ from MinIO's
    #[arg(long, requires = "iam")]
    overwrite_iam: bool,
    /// Succeed although minikv has active users, groups or access keys that MinIO does not have
    #[arg(long, requires = "iam")]
    keep_iam: bool,
    /// Allow http:// URLs of other machines, although secret keys then cross the network in plain text
    #[arg(long)]
    allow_plaintext: bool,
    /// Skip versions to which the source denies access; a later import cannot add them
    #[arg(long)]
    skip_denied: bool,
    /// Succeed even if lifecycle rules expire versions that the source still has
    #[arg(long)]
    allow_expiry: bool,
    /// Number of objects and parts to copy concurrently
    #[arg(long, value_name = "COUNT", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1024))]
    parallel: u16,
    #[command(flatten)]
    target: ConnectionArgs,
    #[command(flatten)]
    moving: moving::MoveArgs,
}

pub async fn run(mut args: ImportArgs, output: Output) -> Result<(), Failure> {
    args.preserve |= args.moving.is_on;
    args.moving.confirm(args.dry_run, output)?;
    if args.into.is_some() && args.bucket.len() != 1 {
        let what = "--into can be used with only one --bucket";
        return Err(Failure::new(Exit::Usage, what).fix("run one import for each --bucket"));
    }
    let (environment, archive) = (Environment::of_process(), args.iam.clone().flatten());
    let archive = archive.map(|path| iam::read_archive(&path)).transpose()?;
    if let (Some(archive), None) = (&archive, &args.source.from) {
        let ours = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
        let mut iam = IamImport::new(ours, &args, output)?;
        iam.identities(archive, None).await?;
        return iam.finish();
    }
    let servers = Servers::find(&args.source, &args.target, &environment)?;
    let (ours, source_keys) = (servers.ours.clone(), servers.source.keys()?.clone());
    if args.iam == Some(None) {
        iam::require_private(&servers.source.s3, &args)?;
    }
    let address = servers.source.s3.authority();
    let admin = CliClient::admin(ours.clone());
    let (source, mut here) = servers.connect()?;
    let tokens = TokenKey::derive(ours.keys()?.secret_key.expose().as_bytes());
    if args.moving.is_on {
        iam::require_private(&ours.s3, &args)?;
        here = here.with_header(MOVE_HEADER, moving::own_pass(&tokens));
    }
    if args.preserve {
        check_destination(&here).await?;
    }
    let new_iam = || {
        (args
            .iam
            .as_ref()
            .map(|_| IamImport::new(ours.clone(), &args, output)))
        .transpose()
    };
    let identities = async || {
        let Some(mut iam) = new_iam()? else {
            return Ok(None);
        };
        match &archive {
            Some(archive) => iam.identities(archive, None).await?,
            None => {
                iam.identities(
                    &iam::download_archive(&source).await?,
                    Some(&source_keys.access_key),
                )
                .await?
            }
        }
        Ok::<_, Failure>(Some(iam))
    };
    let here = Rc::new(here);
    let uploads = OpenUploads::new(here.clone(), output);
    let import = Import {
        source: &source,
        source_keys: &source_keys,
        address: &address,
        minio: OnceCell::new(),
        admin,
        turns: Semaphore::new(args.parallel.into()),
        bar: report::progress_bar(output),
        here: &here,
        uploads: &uploads,
        permits: Semaphore::new(args.parallel.into()),
        args: &args,
        output,
    };
    let again = "run the same command again to copy what is missing";
    let done = if args.moving.is_on {
        let identities = async || identities().await?.map_or(Ok(()), IamImport::finish);
        Box::pin(moving::run(&import, &tokens, identities, new_iam()?)).await
    } else {
        until_stopped(import.all(identities().await?), again).await
    };
    import.bar.finish_and_clear();
    uploads.abort_all().await;
    done
}

/// Fails unless the destination lets this key preserve history.
async fn check_destination(here: &CliClient) -> Result<(), Failure> {
    let request = ImportRequest::Check;
    let call = ClientCall::new(Method::GET)
        .query("max-buckets", "1")
        .header(import::HEADER, request.to_string());
    match here.send(call).await {
        Ok((headers, _)) if headers.contains_key(import::HEADER) => Ok(()),
        Ok(_) => Err(
            Failure::new(Exit::Failure, "the destination does not support --preserve")
                .fix("upgrade the minikv server, or omit --preserve"),
        ),
        Err(failure) if is_denied(&failure) => {
            Err(failure.fix("use minikv's root key, or omit --preserve"))
        }
        Err(failure) => Err(failure),
    }
}
