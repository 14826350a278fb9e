//! `minikv export`: writes the objects of a bucket as plain files.
//!
//! Always true:
//! * a file appears under its name only when it is complete, and has its object's modification
//!   time;
//! * an existing file with the same size and time is skipped, so an interrupted export resumes;
//! * nothing is deleted; an unreadable object is reported, and the export continues.
//!
//! Elsewhere: file names (`file_names`), reading the data directory of a stopped server (`stopped`).

mod file_names;
mod stopped;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use futures::stream::{self, StreamExt};
use http::Method;
use indicatif::ProgressBar;
use minikv_model::config::Environment;
use minikv_model::object::dates;
use minikv_service::outbound::xml::{Element, url_decoded};

use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, Prefer, ServerConnection, strip_scheme};
use super::exit::{Exit, Failure};
use super::output::{Output, visible};
use super::partial_file::PartialFile;
use super::{drive_list, get, interrupt};

const PARALLEL: usize = 8;

#[derive(Args, Debug)]
#[command(after_help = "\
Running the command again writes only new and changed objects. Keys that are not usable as file names are escaped with %. For example, if both `a` and `a/b` exist, object `a` is written to the file `a%`.

Examples:
  minikv export photos ./photos
  minikv export photos/2026/ ./photos
  # Export from a stopped server, even a damaged one
  minikv export photos ./photos --stopped --data-dir /mnt/old-disk")]
pub struct ExportArgs {
    /// BUCKET or BUCKET/PREFIX to export
    #[arg(value_name = "BUCKET")]
    from: String,
    /// Output directory; created if necessary
    dir: PathBuf,
    /// Read directly from the data directory of a stopped server or standby, without modifying it
    #[arg(long, conflicts_with = "profile")]
    stopped: bool,
    /// Further drives to read: those that have moved, or those of other nodes of the cluster
    #[arg(long, value_name = "DIRS", requires = "stopped")]
    drives: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

struct Object {
    key: String,
    size: u64,
    modified: SystemTime,
}

#[derive(Default)]
struct ExportSummary {
    written: u64,
    bytes: u64,
    there: u64,
    failed: u64,
}

pub async fn run(mut args: ExportArgs, output: Output) -> Result<(), Failure> {
    args.dir = drive_list::one_directory("the output directory", &args.dir)?;
    let environment = Environment::of_process();
    let (target, stopped) = match args.stopped {
        true => {
            let (target, stopped) =
                stopped::open(&args.target, args.drives.as_deref(), &environment, output).await?;
            (target, Some(stopped))
        }
        false => {
            let target = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
            (target, None)
        }
    };
    let client = CliClient::new(target)?;
    let from = strip_scheme(&args.from).unwrap_or(&args.from);
    let (bucket, prefix) = from.split_once('/').unwrap_or((from, ""));
    let cannot = |cause| Failure::io(format!("cannot create {}", args.dir.display()), &cause);
    fs::create_dir_all(&args.dir).map_err(cannot)?;
    let export = all(&client, bucket, prefix, &args.dir, output);
    let done = interrupt::with_cleanup(export, async {}).await?;
    let text = format!(
        "{from} -> {}: {} written ({} bytes), {} already present",
        args.dir.display(),
        done.written,
        done.bytes,
        done.there
    );
    let json = serde_json::json!({ "written": done.written, "bytes": done.bytes, "there": done.there, "failed": done.failed });
    output.answer(|| text, || json)?;
    match done.failed {
        0 if stopped.is_some_and(|stopped| !stopped.losses.is_empty()) => Err(Failure::new(
            Exit::Failure,
            "some requests were lost to the damage, so objects may be missing or outdated; see the lines above",
        )),
        0 => Ok(()),
        failed => Err(Failure::new(
            Exit::Failure,
            format!("{failed} objects could not be written; see the lines above"),
        )),
    }
}

async fn all(
    client: &CliClient,
    bucket: &str,
    prefix: &str,
    dir: &Path,
    output: Output,
) -> Result<ExportSummary, Failure> {
    let mut done = ExportSummary::default();
    let mut token = String::new();
    let bar = output.progress_bar(0);
    loop {
        let mut call = ClientCall::new(Method::GET)
            .bucket(bucket)
            .query("list-type", "2")
            .query("encoding-type", "url")
            .query("prefix", prefix);
        if !token.is_empty() {
            call = call.query("continuation-token", &token);
        }
        let page = client.send_xml(call).await?;
        let objects: Vec<Object> = page.all("Contents").filter_map(object).collect();
        bar.inc_length(objects.iter().map(|object| object.size).sum());
        let bar = &bar;
        let writes = objects
            .iter()
            .map(|object| async move { (object, write(client, bucket, object, dir, bar).await) });
        let mut writes = stream::iter(writes).buffer_unordered(PARALLEL);
        while let Some((object, written)) = writes.next().await {
            match written {
                Ok(true) => {
                    done.written += 1;
                    done.bytes += object.size;
                }
                Ok(false) => done.there += 1,
                // The other objects would fail too.
                Err(failure)
                    if failure.exit == Exit::Unavailable
                        && !is_served(client, bucket, object).await =>
                {
                    return Err(failure);
                }
                Err(mut failure) => {
                    done.failed += 1;
                    failure.what = format!("{bucket}/{}: {}", visible(&object.key), failure.what);
                    bar.suspend(|| output.warn(&failure));
                }
            }
        }
        token = page.text_of("NextContinuationToken").to_owned();
        if page.text_of("IsTruncated") != "true" || token.is_empty() {
            bar.finish_and_clear();
            return Ok(done);
        }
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
    let modified = dates::parse_rfc3339(line.text_of("LastModified"))?;
    Some(Object {
        key: url_decoded(line.text_of("Key")),
        size: line.text_of("Size").parse().ok()?,
        modified: SystemTime::UNIX_EPOCH + Duration::from_millis(modified),
    })
}

/// Returns false if the file is already up to date.
async fn write(
    client: &CliClient,
    bucket: &str,
    object: &Object,
    dir: &Path,
    bar: &ProgressBar,
) -> Result<bool, Failure> {
    let cannot = |cause| Failure::io("cannot write its file", &cause);
    let path = file_names::path(&object.key);
    let place = || file_names::make_place(dir, &path).map_err(cannot);
    let is_there = fs::metadata(place()?).is_ok_and(|there| {
        there.len() == object.size && there.modified().is_ok_and(|time| time == object.modified)
    });
    if is_there {
        bar.inc(object.size);
        return Ok(false);
    }
    let call = ClientCall::new(Method::GET)
        .bucket(bucket)
        .key(&object.key)
        .header("x-amz-checksum-mode", "ENABLED");
    let (head, body) = client.open(call).await?.into_parts();
    let mut partial = PartialFile::create(&place()?).map_err(cannot)?;
    get::copy(
        client,
        &head.headers,
        body,
        &mut partial.file,
        bar,
        "its file",
    )
    .await?;
    partial.file.set_modified(object.modified).map_err(cannot)?;
    // Another object may have created a directory with this name in the meantime. Nothing can
    // interleave from here on.
    partial.finish(&place()?).map_err(cannot)?;
    Ok(true)
}
