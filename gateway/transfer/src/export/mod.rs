//! `minikv export`: writes the objects of a bucket as plain files.
//!
//! Always true:
//! * a file appears under its name only when it is complete, and has its object's modification
//!   time;
//! * an existing file with the same size and time is skipped, so an interrupted export resumes;
//! * nothing is deleted; an unreadable object is reported, and the export continues.
//!
//! Elsewhere: which files may be replaced (`destination`), file names (`file_names`), reading the data
//! directory of a stopped server (`stopped`, `partial`) or a backup (`from_backup`).

mod destination;
mod file_names;
mod from_backup;
mod partial;
mod stopped;
pub mod tenant;

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use futures::stream::{self, StreamExt};
use http::Method;
use indicatif::ProgressBar;
use minikv_base::env::task::read_ahead_unordered;
use minikv_config::Environment;
use minikv_model::object::dates;
use minikv_model::object::record::ListedRecord;
use minikv_server::offline::OfflineAccess;
use minikv_service::outbound::xml::{Element, url_decoded};
use minikv_service::store::{ContentBytes, Version};
use tokio::sync::Semaphore;

use self::destination::{Destination, Survey, is_current};
use self::from_backup::BackupExport;
use self::partial::PartialExport;
use super::backup::BackupBucketArgs;
use super::backup::reader::BackupReader;
use crate::objects::download::DownloadSource;
use crate::objects::partial_file::PartialFile;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection, strip_scheme};
use minikv_client::default_bucket;
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::interrupt;
use minikv_client::output::{Output, visible};
use minikv_client::runtime::Work;
use minikv_client::{CliClient, ClientCall, presence};

/// The objects that are written at a time.
const PARALLEL: usize = 8;

#[derive(Args, Debug)]
#[command(after_help = "\
If an object has exactly the given key, other keys that begin with it are not exported, except those in a folder with the same name.

Running the command again writes only new and changed objects. Keys that are not usable as file names, or that look like escaped ones, are escaped with %. For example, if both `a` and `a/b` exist, object `a` is written to the file `a%`.

Examples:
  minikv export photos ./photos
  minikv export photos/2026/ ./photos
  minikv export photos ./photos --tenant acme
  # Export from a stopped server, even a damaged one
  minikv export photos ./photos --stopped --data-dir /mnt/old-disk
  # Get one file back from a backup, without a server
  minikv export photos/2026/a.jpg ./photos --backup /mnt/backup
  minikv export photos --backup /mnt/backup --name 20261224 --list")]
#[command(mut_group("BackupBucketArgs", |group| group.requires("backup")))]
pub struct ExportArgs {
    /// BUCKET, BUCKET/KEY or BUCKET/PREFIX to export
    #[arg(value_name = "BUCKET")]
    from: String,
    /// Output directory; created if necessary
    #[arg(required_unless_present = "list")]
    dir: Option<PathBuf>,
    /// List the objects instead of writing them
    #[arg(long, alias = "dry-run")]
    list: bool,
    /// Also replace files that were not exported from this store and bucket
    #[arg(long, conflicts_with = "list")]
    overwrite: bool,
    /// Read from a backup instead of a server: a directory, or s3://BUCKET/PREFIX
    #[arg(long, value_name = "DESTINATION", conflicts_with_all = ["stopped", "drives", "endpoint", "profile"])]
    backup: Option<String>,
    /// Name or name prefix of the backup; defaults to the latest
    #[arg(long, value_name = "NAME", requires = "backup", conflicts_with_all = ["stopped", "endpoint", "profile"])]
    name: Option<String>,
    /// Read directly from the data directory of a stopped server or standby, without modifying it
    #[arg(long, conflicts_with = "profile")]
    stopped: bool,
    /// Further drives to read: those that have moved, or those of other nodes of the cluster
    #[arg(long, value_name = "DIRS", requires = "stopped")]
    drives: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
    #[command(flatten)]
    bucket: BackupBucketArgs,
}

struct Object {
    key: String,
    size: u64,
    modified_ms: u64,
}

impl Object {
    fn from_version(version: &Version) -> Result<Object, Failure> {
        let key = String::from_utf8_lossy(&version.key).into_owned();
        let record = ListedRecord::decode(version.new.meta.clone())
            .map_err(|error| Failure::new(Exit::Failure, format!("{}: {error}", visible(&key))))?;
        Ok(Object {
            key,
            size: record.size(version.new.size),
            modified_ms: version.modified_ms,
        })
    }

    fn modified(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.modified_ms)
    }
}

/// The objects of a bucket that are exported.
#[derive(Clone, Copy, Default)]
struct Selection<'a> {
    prefix: &'a str,
    /// An object has the prefix as its key.
    is_key: bool,
}

impl Selection<'_> {
    /// A key also selects the folder with its name, because the object may only mark that folder.
    fn includes(&self, key: &[u8]) -> bool {
        key.strip_prefix(self.prefix.as_bytes())
            .is_some_and(|rest| !self.is_key || rest.is_empty() || rest.starts_with(b"/"))
    }
}

/// What is done with the objects that a listing returns.
enum Pass<'a> {
    /// Notes whether an object has this key.
    Find(&'a str, &'a mut bool),
    List,
    Survey(&'a Destination, &'a mut Survey),
    Write(&'a Destination),
}

impl<'a> Pass<'a> {
    /// Whether another pass follows, which reports what cannot be listed.
    fn is_preliminary(&self) -> bool {
        matches!(self, Pass::Find(..) | Pass::Survey(..))
    }

    /// Handles these objects, or returns where they must be written.
    fn visit(
        &mut self,
        objects: &[Object],
        output: Output,
    ) -> Result<Option<&'a Destination>, Failure> {
        match self {
            Pass::Find(key, found) => **found |= objects.iter().any(|object| object.key == *key),
            Pass::List => list(objects, output)?,
            Pass::Survey(destination, survey) => destination.survey(objects, survey),
            Pass::Write(destination) => return Ok(Some(*destination)),
        }
        Ok(None)
    }
}

#[derive(Default)]
struct ExportSummary {
    written: u64,
    bytes: u64,
    there: u64,
    failed: u64,
    /// Damage may have hidden some objects from the listing.
    is_incomplete: bool,
    /// The groups that a stopped cluster node could not supply.
    missing_groups: Vec<u16>,
}

impl ExportSummary {
    /// Counts the result of `write`, and reports a failure.
    fn count(
        &mut self,
        bucket: &str,
        object: &Object,
        written: Result<bool, Failure>,
        bar: &ProgressBar,
        output: Output,
    ) {
        match written {
            Ok(true) => {
                self.written += 1;
                self.bytes += object.size;
            }
            Ok(false) => self.there += 1,
            Err(mut failure) => {
                self.failed += 1;
                failure.what = format!("{bucket}/{}: {}", visible(&object.key), failure.what);
                bar.suspend(|| output.warn(&failure));
            }
        }
    }
}

pub async fn run(args: ExportArgs, output: Output) -> Result<(), Failure> {
    let dir = match &args.dir {
        Some(dir) if !args.list => Some(drive_list::one_directory("the output directory", dir)?),
        _ => None,
    };
    let dir = dir.as_deref();
    let from = strip_scheme(&args.from).unwrap_or(&args.from);
    let (bucket, prefix) = from.split_once('/').unwrap_or((from, ""));
    let (done, backup) = match &args.backup {
        Some(backup) => {
            let reader =
                BackupReader::open(backup, &args.bucket, args.name.as_deref(), output).await?;
            let export = BackupExport::new(&reader, bucket, output).await?;
            let store = presence::store_name(reader.cluster()?);
            let destination = dir.map(|dir| Destination::new(dir, &store, bucket, args.overwrite));
            let done = run_passes(prefix, destination, async |keys, pass| {
                export.all(keys, pass).await
            })
            .await?;
            let has_found_nothing = done.written + done.there + done.failed == 0;
            if has_found_nothing && dir.is_some() && !prefix.is_empty() && !done.is_incomplete {
                let what = format!("backup {} has no {}", reader.name(), visible(from));
                return Err(Failure::new(Exit::NotFound, what)
                    .fix("check the key, or choose an earlier backup with --name"));
            }
            (done, Some(reader.name().to_owned()))
        }
        None => (from_server(&args, bucket, prefix, dir, output).await?, None),
    };
    if let Some(dir) = dir {
        let mut json = serde_json::json!({ "written": done.written, "bytes": done.bytes, "there": done.there, "failed": done.failed });
        let mut from = from.to_owned();
        if let Some(name) = &backup {
            from.push_str(&format!(" in backup {name}"));
            json["backup"] = name.as_str().into();
        }
        if !done.missing_groups.is_empty() {
            from.push_str(" (partial)");
            json["missing_groups"] = done.missing_groups.clone().into();
        }
        let text = format!(
            "{from} -> {}: {} written ({} bytes), {} already present",
            dir.display(),
            done.written,
            done.bytes,
            done.there
        );
        output.answer(|| text, || json)?;
    }
    if !done.missing_groups.is_empty() {
        return Err(partial::failure(&done));
    }
    let what = match (done.failed, done.is_incomplete, backup) {
        (0, false, _) => return Ok(()),
        (0, true, None) => {
            "some requests were lost to the damage, so objects may be missing or outdated"
                .to_owned()
        }
        (0, true, Some(_)) => {
            "some of the backup's metadata cannot be read, so objects may be missing".to_owned()
        }
        (failed, ..) => format!("{failed} objects could not be written"),
    };
    Err(Failure::new(
        Exit::Failure,
        format!("{what}; see the lines above"),
    ))
}

/// Without a destination, only lists the objects.
async fn run_passes(
    prefix: &str,
    destination: Option<Destination>,
    run: impl AsyncFn(Selection<'_>, Pass<'_>) -> Result<ExportSummary, Failure>,
) -> Result<ExportSummary, Failure> {
    let mut keys = Selection {
        prefix,
        is_key: false,
    };
    if !prefix.is_empty() && !prefix.ends_with('/') {
        run(keys, Pass::Find(prefix, &mut keys.is_key)).await?;
    }
    let Some(destination) = &destination else {
        return run(keys, Pass::List).await;
    };
    if destination.needs_survey() {
        let mut survey = Survey::default();
        run(keys, Pass::Survey(destination, &mut survey)).await?;
        let fix = "export into a new directory, or add --overwrite to replace such files";
        survey
            .require_own_files()
            .map_err(|failure| failure.fix(fix))?;
    }
    into_directory(&destination.dir, run(keys, Pass::Write(destination))).await
}

/// Creates the directory and runs the export.
async fn into_directory(
    dir: &Path,
    export: impl Future<Output = Result<ExportSummary, Failure>>,
) -> Result<ExportSummary, Failure> {
    let cannot = |cause| Failure::io(format!("cannot create {}", dir.display()), &cause);
    fs::create_dir_all(dir).map_err(cannot)?;
    interrupt::with_cleanup(export, async {}).await
}

async fn from_server(
    args: &ExportArgs,
    bucket: &str,
    prefix: &str,
    dir: Option<&Path>,
    output: Output,
) -> Result<ExportSummary, Failure> {
    let environment = Environment::of_process();
    let (target, stopped, primary) = if args.stopped {
        let (stopped, primary) =
            stopped::open(&args.target, args.drives.as_deref(), &environment, output).await?;
        let target = match &stopped.access {
            OfflineAccess::Whole { address, root, .. } => {
                stopped::connection(*address, root, &environment)?
            }
            OfflineAccess::Partial(store) => {
                let export = PartialExport::new(store, bucket, output).await?;
                let name = presence::store_name(store.node.cluster_id());
                let to = dir.map(|dir| Destination::new(dir, &name, bucket, args.overwrite));
                return run_passes(prefix, to, async |keys, pass| export.all(keys, pass).await)
                    .await;
            }
        };
        (target, Some(stopped), primary)
    } else {
        let target = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
        (target, None, None)
    };
    let client = CliClient::new(target)?;
    let store = match primary {
        Some(cluster) => presence::store_name(cluster),
        None => presence::identify(&client).await?,
    };
    let name = default_bucket::full_name(&client, bucket).await?;
    let destination = dir.map(|dir| Destination::new(dir, &store, &name, args.overwrite));
    let export = ServerExport::new(client, output);
    let mut done = run_passes(prefix, destination, async |keys, pass| {
        export.all(bucket, keys, pass).await
    })
    .await?;
    done.is_incomplete = stopped.is_some_and(|stopped| !stopped.losses.is_empty());
    Ok(done)
}

fn list(objects: &[Object], output: Output) -> Result<(), Failure> {
    for Object {
        key,
        size,
        modified_ms,
    } in objects
    {
        let modified = dates::rfc3339(*modified_ms);
        output.answer_or_stop(
            || format!("{modified} {size:>12} {}", visible(key)),
            || serde_json::json!({ "key": key, "size": size, "modified": modified }),
        )?;
    }
    Ok(())
}

/// Reads buckets from a running server. They share one limit and one progress bar.
struct ServerExport {
    client: CliClient,
    writers: Semaphore,
    /// Cleared when it is dropped.
    bar: ProgressBar,
    output: Output,
}

impl ServerExport {
    fn new(client: CliClient, output: Output) -> ServerExport {
        ServerExport {
            client,
            writers: Semaphore::new(PARALLEL),
            bar: output.progress_bar(0),
            output,
        }
    }

    fn all<'a>(
        &'a self,
        bucket: &'a str,
        keys: Selection<'a>,
        mut pass: Pass<'a>,
    ) -> Work<'a, ExportSummary> {
        Box::pin(async move {
            let (mut done, mut token) = (ExportSummary::default(), String::new());
            loop {
                let objects;
                (objects, token) = self.page(bucket, keys, &token).await?;
                if let Some(to) = pass.visit(&objects, self.output)? {
                    self.write_page(bucket, &objects, to, &mut done).await?;
                }
                if token.is_empty() {
                    return Ok(done);
                }
            }
        })
    }

    /// Also returns the next page's token, which is empty after the last page.
    async fn page(
        &self,
        bucket: &str,
        keys: Selection<'_>,
        token: &str,
    ) -> Result<(Vec<Object>, String), Failure> {
        let mut call = ClientCall::new(Method::GET)
            .bucket(bucket)
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("prefix", keys.prefix);
        if !token.is_empty() {
            call = call.query("continuation-token", token);
        }
        let page = self.client.send_xml(call).await?;
        let mut objects: Vec<Object> = page.all("Contents").filter_map(object).collect();
        objects.retain(|object| keys.includes(object.key.as_bytes()));
        let next = match page.text_of("IsTruncated") {
            "true" => page.text_of("NextContinuationToken"),
            _ => "",
        };
        Ok((objects, next.to_owned()))
    }

    async fn write_page(
        &self,
        bucket: &str,
        objects: &[Object],
        to: &Destination,
        done: &mut ExportSummary,
    ) -> Result<(), Failure> {
        let (client, bar) = (&self.client, &self.bar);
        bar.inc_length(objects.iter().map(|object| object.size).sum());
        let writes = objects.iter().map(|object| async move {
            let source = DownloadSource {
                client,
                bucket,
                key: &object.key,
                version: None,
                range: None,
            };
            let fill = async |file: &mut File| {
                let download = source.open().await?;
                download.into_file(file, "its file", bar).await.map(drop)
            };
            // The semaphore is never closed.
            let _permit = self.writers.acquire().await;
            (object, write(object, to, bar, fill).await)
        });
        read_ahead_unordered(stream::iter(writes), PARALLEL, async |mut writes| {
            while let Some((object, written)) = writes.next().await {
                match written {
                    // The other objects would fail too.
                    Err(failure)
                        if failure.exit == Exit::Unavailable
                            && !is_served(client, bucket, object).await =>
                    {
                        return Err(failure);
                    }
                    written => done.count(bucket, object, written, bar, self.output),
                }
            }
            Ok(())
        })
        .await
    }
}

/// Whether the server still responds for this object. If so, only its data is unavailable, as when
/// too many of its drives are offline.
async fn is_served(client: &CliClient, bucket: &str, object: &Object) -> bool {
    let call = ClientCall::new(Method::HEAD)
        .bucket(bucket)
        .key(&object.key);
    client.send(call.once()).await.is_ok()
}

/// `None` if the listing entry cannot be parsed.
fn object(line: &Element) -> Option<Object> {
    Some(Object {
        key: url_decoded(line.text_of("Key")),
        size: line.text_of("Size").parse().ok()?,
        modified_ms: dates::parse_rfc3339(line.text_of("LastModified"))?,
    })
}

/// Writes content that this process decodes.
async fn copy(content: ContentBytes, file: &mut File, bar: &ProgressBar) -> Result<(), Failure> {
    let mut pieces = content.into_stream();
    while let Some(piece) = pieces.next().await {
        let bytes = piece.map_err(|error| Failure::new(Exit::Failure, chain(&error)))?;
        file.write_all(&bytes)
            .map_err(|cause| Failure::io("cannot write its file", &cause))?;
        bar.inc(bytes.len() as u64);
    }
    Ok(())
}

/// Writes an object's file with `fill`. Returns false if the file is already up to date.
async fn write(
    object: &Object,
    to: &Destination,
    bar: &ProgressBar,
    fill: impl AsyncFnOnce(&mut File) -> Result<(), Failure>,
) -> Result<bool, Failure> {
    let cannot = |cause| Failure::io("cannot write its file", &cause);
    let prepare_path = || file_names::create_parents(&to.dir, &object.key).map_err(cannot);
    let path = prepare_path()?;
    if fs::metadata(&path).is_ok_and(|file| is_current(&file, object)) {
        to.mark(&path);
        bar.inc(object.size);
        return Ok(false);
    }
    let mut partial = PartialFile::create(&path).map_err(cannot)?;
    fill(&mut partial.file).await?;
    partial
        .file
        .set_modified(object.modified())
        .map_err(cannot)?;
    // Another object may have created a directory with this name in the meantime. Nothing can
    // interleave from here on.
    let path = prepare_path()?;
    partial.finish(&path).map_err(cannot)?;
    to.mark(&path);
    Ok(true)
}
