//! `minikv get`: writes an object to a file or standard output.
//!
//! Elsewhere: reading, verifying and writing it (`download`).

use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use minikv_config::Environment;

use super::download::DownloadSource;
use minikv_client::CliClient;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::default_bucket;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # Write to standard output
  minikv get hello
  # Replace the file only if the download completes
  minikv get photos/2026/a.jpg a.jpg
  # Get the first 100 bytes
  minikv get kv/log - --range 0-99")]
pub struct GetArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// Output file; use `-` or omit it for standard output
    file: Option<PathBuf>,
    /// Byte range to get: FIRST-LAST, FIRST- or -COUNT
    #[arg(long, value_name = "RANGE", allow_hyphen_values = true)]
    range: Option<String>,
    /// Get this version instead of the current one; `minikv ls --versions` shows the IDs
    #[arg(long, value_name = "ID")]
    version_id: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: GetArgs, output: Output) -> Result<(), Failure> {
    default_bucket::check_object("get", &args.object)?;
    let file = args
        .file
        .as_deref()
        .filter(|path| *path != Path::new("-") && !is_stdout(path));
    if output.json && file.is_none() {
        return Err(Failure::new(Exit::Usage, "--json requires an output file")
            .fix(format!("minikv get --json {} FILE", args.object)));
    }
    let client = CliClient::new(ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?)?;
    let name = default_bucket::prefix(&client, &args.object).await?;
    let (bucket, key) = (&name.bucket, &name.key);
    let source = DownloadSource {
        client: &client,
        bucket,
        key,
        version: args.version_id.as_deref(),
        range: args.range.as_deref(),
    };
    let download = match source.open().await {
        Ok(download) => download,
        Err(failure) => return Err(name.explain(&client, "get", failure).await),
    };
    let Some(path) = file else {
        let (out, bar) = (&mut std::io::stdout(), &ProgressBar::hidden());
        download.into_stream(out, "standard output", bar).await?;
        return Ok(());
    };
    let bar = output.progress_bar(download.size);
    let download = download.into_path(path, &bar);
    let size = if is_special(path) {
        download.await?
    } else {
        interrupt::with_cleanup(download, async {}).await?
    };
    bar.finish_and_clear();
    output.answer(
        || format!("{bucket}/{key} -> {}, {size} bytes", path.display()),
        || serde_json::json!({ "bucket": bucket, "key": key, "file": path, "size": size }),
    )
}

/// Standard output gets only the object's data. If the shell redirects it to a file, following
/// these links would replace that file.
pub(crate) fn is_stdout(path: &Path) -> bool {
    matches!(
        path.to_str(),
        Some("/dev/stdout" | "/dev/fd/1" | "/proc/self/fd/1")
    )
}

/// A device or pipe is written to, not replaced. That can block, and leaves nothing to clean up.
pub(crate) fn is_special(path: &Path) -> bool {
    path.metadata()
        .is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
}
