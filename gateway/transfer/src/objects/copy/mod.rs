//! `minikv cp`: copies files and folders to, from and between buckets.
//!
//! Always true:
//! * memory does not grow with the number of files;
//! * a file that cannot be copied is named and makes the command fail, but does not stop the others.

mod between_buckets;
mod from_snapshot;
mod location;
mod transfer;

use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;

use between_buckets::CopyContext;
use clap::Args;
use from_snapshot::SnapshotSource;
use futures::stream::{self, LocalBoxStream, StreamExt, TryStreamExt};
use indicatif::ProgressBar;
pub use location::CopyLocation;
use location::CopyLocation::{Local, Remote};
use serde_json::json;
use tokio::sync::OnceCell;
use transfer::{FileCopy, both_local};
use walkdir::WalkDir;

use super::multipart::OpenUploads;
use super::object_listing::{self, as_folder};
use super::{get, stat};
use minikv_base::env::task::read_ahead_unordered;
use minikv_client::CliClient;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt;
use minikv_client::output::{Output, visible};
use minikv_model::object::byte_size::size;

/// How many files or objects are discovered ahead of the copies, for the progress bar's total.
const LOOKAHEAD: usize = 10_000;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv cp a.jpg b.jpg s3://photos/2026/
  minikv cp -r ./site s3://www
  minikv cp -r s3://photos/2026 ./2026

With -r, the contents of the source are copied into the destination. Existing files and objects are overwritten. Symbolic links are \
followed, and content types are set from file extensions. Copies between buckets run on the server, and keep metadata, tags and encryption.")]
pub struct CopyArgs {
    /// A local path, or s3://BUCKET/KEY
    #[arg(required = true, value_parser = CopyLocation::parse)]
    source: Vec<CopyLocation>,
    /// A local path, or s3://BUCKET/KEY. End it with a slash to copy into a folder
    #[arg(value_parser = CopyLocation::parse_destination)]
    destination: CopyLocation,
    /// Copy folders with all their contents
    #[arg(short, long)]
    recursive: bool,
    /// Copy from this bucket snapshot of the source
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// Number of files to copy at a time
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=128))]
    parallel: u16,
    #[command(flatten)]
    target: ConnectionArgs,
}

type Copies<'a> = LocalBoxStream<'a, Result<FileCopy, Failure>>;

pub async fn run(mut args: CopyArgs, output: Output) -> Result<(), Failure> {
    for source in &mut args.source {
        if let (Remote { key, .. }, true) = (source, args.recursive) {
            *key = as_folder(key);
        }
    }
    args.check()?;
    let client = Rc::new(CliClient::new(args.target.connection()?)?.for_transfers()?);
    let uploads = OpenUploads::new(client.clone(), output);
    let context = CopyContext {
        client: &client,
        uploads: &uploads,
        bar: &output.progress_bar(0),
        destination_kms: OnceCell::new(),
    };
    let copies = copy_all(&args, &context, output);
    match &args.destination {
        Local(path) if get::is_special(path) => copies.await,
        _ => interrupt::with_cleanup(copies, uploads.abort_all()).await,
    }
}

async fn copy_all(
    args: &CopyArgs,
    context: &CopyContext<'_>,
    output: Output,
) -> Result<(), Failure> {
    let (client, bar) = (context.client, context.bar);
    let snapshot = match args.snapshot.clone() {
        Some(name) => Some(SnapshotSource {
            admin: CliClient::admin(args.target.connection()?)?.for_transfers()?,
            name,
        }),
        None => None,
    };
    let copies = args
        .copies(client, snapshot.as_ref(), bar)
        .map(|copy| async move { copy?.run(context).await });

    let (mut files, mut bytes, mut failed) = (0_u64, 0, 0_u64);
    read_ahead_unordered(copies, args.parallel.into(), async |mut results| {
        while let Some(result) = results.next().await {
            match result {
                Ok(size) => (files, bytes) = (files + 1, bytes + size),
                Err(failure) if affects_all(&failure) || !args.is_many() => return Err(failure),
                Err(failure) => {
                    bar.suspend(|| output.warn(&failure));
                    failed += 1;
                }
            }
        }
        Ok(())
    })
    .await?;
    bar.finish_and_clear();
    if files + failed == 0 {
        return Err(Failure::new(
            Exit::NotFound,
            "the source folder contains nothing to copy; to copy a single object, omit -r",
        ));
    }
    if failed == 0 && matches!(&args.destination, Local(path) if get::is_stdout(path)) {
        return Ok(());
    }
    let plural = if files == 1 { "" } else { "s" };
    output.answer(
        || {
            format!(
                "copied {files} file{plural}, {}, to {}",
                size(bytes),
                args.destination
            )
        },
        || json!({ "files": files, "bytes": bytes, "failed": failed }),
    )?;
    match failed {
        0 => Ok(()),
        _ => Err(Failure::new(
            Exit::Failure,
            format!("not all files were copied ({failed} failed)"),
        )),
    }
}

fn affects_all(failure: &Failure) -> bool {
    let codes = [
        "NoSuchBucket",
        "NoSuchSnapshot",
        "InvalidBucketName",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "QuotaExceeded",
        "InsufficientStorage",
    ];
    failure.exit == Exit::Unavailable
        || failure
            .code
            .as_deref()
            .is_some_and(|code| codes.contains(&code))
}

impl CopyArgs {
    fn is_many(&self) -> bool {
        self.recursive || self.source.len() > 1
    }

    fn check(&self) -> Result<(), Failure> {
        let invalid = |what: String| Err(Failure::new(Exit::Usage, what));
        let mut names = BTreeSet::new();
        for source in &self.source {
            match (source, &self.destination) {
                (Local(_), Local(_)) => return Err(both_local()),
                (Local(_), _) if self.snapshot.is_some() => {
                    return invalid(format!(
                        "--snapshot needs a source in a bucket, not {source}"
                    ));
                }
                _ if !names.insert(source.name()) => {
                    return invalid(format!(
                        "{source} would overwrite another source with the same name"
                    ));
                }
                _ if !source.is_folder() => {}
                _ if !self.recursive => {
                    return invalid(format!("{source} is a folder; add -r to copy its contents"));
                }
                // Their contents would overwrite each other.
                _ if self.source.len() > 1 => {
                    return invalid(format!(
                        "{source} is a folder, so it must be the only source"
                    ));
                }
                // The copies cannot change a snapshot.
                (Remote { .. }, Remote { .. }) if self.snapshot.is_none() => {
                    let [from, to] =
                        [source, &self.destination].map(|folder| as_folder(&folder.to_string()));
                    if from.starts_with(&to) || to.starts_with(&from) {
                        return invalid(format!(
                            "cannot copy {from} to {to}, because one contains the other"
                        ));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn copies<'a>(
        &'a self,
        client: &'a CliClient,
        snapshot: Option<&'a SnapshotSource>,
        bar: &'a ProgressBar,
    ) -> Copies<'a> {
        let all = stream::iter(&self.source).flat_map(move |source| match source {
            _ if !source.is_folder() => {
                stream::once(self.single(client, snapshot, source)).boxed_local()
            }
            Local(directory) => files_in(directory, &self.destination),
            Remote { bucket, key } => match snapshot {
                Some(snapshot) => snapshot.folder(bucket, key, &self.destination),
                None => objects_in(client, bucket, key, &self.destination),
            },
        });
        all.inspect_ok(|copy| bar.inc_length(copy.size))
            .chunks(LOOKAHEAD)
            .flat_map(stream::iter)
            .boxed_local()
    }

    async fn single(
        &self,
        client: &CliClient,
        snapshot: Option<&SnapshotSource>,
        source: &CopyLocation,
    ) -> Result<FileCopy, Failure> {
        let to = if self.source.len() > 1 || self.destination.is_folder() {
            self.destination.join(&source.name())?
        } else {
            self.destination.clone()
        };
        if let (Some(snapshot), Remote { bucket, key }) = (snapshot, source) {
            return snapshot.object(bucket, key, to).await;
        }
        let path = source.to_string();
        let size = match source {
            Local(file) => size_of(file)?,
            Remote { .. } => {
                let (_, headers) = stat::head(client, "cp", &path, None).await?;
                headers
                    .get("content-length")
                    .and_then(|length| length.to_str().ok()?.parse().ok())
                    .unwrap_or_default()
            }
        };
        Ok(FileCopy {
            from: source.clone(),
            version: None,
            to,
            size,
        })
    }
}

fn size_of(file: &Path) -> Result<u64, Failure> {
    let metadata = file
        .metadata()
        .map_err(|cause| Failure::io(format!("cannot read {file:?}"), &cause))?;
    if !metadata.is_file() {
        return Err(Failure::new(
            Exit::Failure,
            format!("cannot copy {file:?}: it is not a regular file"),
        ));
    }
    Ok(metadata.len())
}

fn files_in<'a>(directory: &'a Path, destination: &'a CopyLocation) -> Copies<'a> {
    let files = WalkDir::new(directory)
        .follow_links(true)
        .into_iter()
        .filter(|entry| !entry.as_ref().is_ok_and(|entry| entry.file_type().is_dir()));
    let copies = files.map(move |entry| {
        let path = entry
            .map_err(|error| Failure::new(Exit::Failure, visible(&error.to_string())))?
            .into_path();
        let name = path
            .strip_prefix(directory)
            .ok()
            .and_then(Path::to_str)
            .ok_or_else(|| {
                Failure::new(
                    Exit::Failure,
                    format!("cannot copy {path:?}: its name is not UTF-8"),
                )
            })?;
        Ok(FileCopy {
            to: destination.join(name)?,
            size: size_of(&path)?,
            from: Local(path),
            version: None,
        })
    });
    stream::iter(copies).boxed_local()
}

fn objects_in<'a>(
    client: &'a CliClient,
    bucket: &'a str,
    prefix: &'a str,
    destination: &'a CopyLocation,
) -> Copies<'a> {
    let pages = object_listing::pages(client, bucket, prefix).map_ok(move |page| {
        stream::iter(page).map(move |object| {
            Ok(FileCopy {
                to: destination.join(&object.key[prefix.len()..])?,
                size: object.size,
                version: None,
                from: Remote {
                    bucket: bucket.to_owned(),
                    key: object.key,
                },
            })
        })
    });
    pages.try_flatten().boxed_local()
}
