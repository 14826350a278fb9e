//! `minikv get`: writes an object to a file or standard output.
//!
//! Always true:
//! * a file appears under its name only after every byte has arrived with the right checksum
//!   (`partial_file`);
//! * a failure leaves the old file unchanged.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use clap::Args;
use http::{HeaderMap, Method};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use indicatif::ProgressBar;
use minikv_config::Environment;

use super::partial_file::PartialFile;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::default_bucket;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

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
    let mut call = ClientCall::new(Method::GET)
        .bucket(bucket)
        .key(key)
        .version(args.version_id.as_deref())
        .header("x-amz-checksum-mode", "ENABLED");
    if let Some(range) = &args.range {
        call = call.header("range", format!("bytes={range}"));
    }
    let (parts, body) = match client.open(call).await {
        Ok(response) => response.into_parts(),
        Err(failure) => return Err(name.explain(&client, "get", failure).await),
    };
    let Some(path) = file else {
        copy(
            &client,
            &parts.headers,
            body,
            &mut std::io::stdout(),
            &ProgressBar::hidden(),
            "standard output",
        )
        .await?;
        return Ok(());
    };
    let length = parts.headers.get(http::header::CONTENT_LENGTH);
    let length = length.and_then(|value| value.to_str().ok()?.parse().ok());
    let bar = output.progress_bar(length.unwrap_or_default());
    let download = into_file(&client, &parts.headers, body, path, &bar);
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

pub(crate) async fn into_file(
    client: &CliClient,
    headers: &HeaderMap,
    body: Incoming,
    path: &Path,
    bar: &ProgressBar,
) -> Result<u64, Failure> {
    let name = path.display().to_string();
    let cannot = |cause| Failure::io(format!("cannot write {name}"), &cause);
    if is_stdout(path) {
        return copy(client, headers, body, &mut std::io::stdout(), bar, &name).await;
    }
    if is_special(path) {
        let mut out = File::options().write(true).open(path).map_err(cannot)?;
        return copy(client, headers, body, &mut out, bar, &name).await;
    }
    let mut partial = PartialFile::create(path).map_err(cannot)?;
    let size = copy(client, headers, body, &mut partial.file, bar, &name).await?;
    partial.finish(path).map_err(cannot)?;
    Ok(size)
}

/// Returns the number of bytes copied. `to` describes the destination in errors.
pub async fn copy(
    client: &CliClient,
    headers: &HeaderMap,
    mut body: Incoming,
    out: &mut impl Write,
    bar: &ProgressBar,
    to: &str,
) -> Result<u64, Failure> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let unwritable = |cause: std::io::Error| match cause.kind() {
        std::io::ErrorKind::BrokenPipe => Failure::new(Exit::Ok, ""),
        _ => Failure::io(format!("cannot write to {to}"), &cause),
    };
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
    let mut size = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|cause| client.broken(&cause))?;
        if let Some(bytes) = frame.data_ref() {
            digest.update(bytes);
            size += bytes.len() as u64;
            bar.inc(bytes.len() as u64);
            out.write_all(bytes).map_err(unwritable)?;
        }
    }
    out.flush().map_err(unwritable)?;
    // Skip the check for a range response, which carries the checksum of the whole object, and for
    // the composite checksum of a multipart upload.
    if let (Some(expected), None) = (text("x-amz-checksum-crc64nvme"), text("content-range")) {
        let got = base64::engine::general_purpose::STANDARD.encode(digest.finalize().to_be_bytes());
        if text("x-amz-checksum-type") != Some("COMPOSITE") && got != expected {
            return Err(Failure::new(
                Exit::Failure,
                format!("the download is corrupt: its CRC64NVME is {got}, expected {expected}"),
            ));
        }
    }
    Ok(size)
}
