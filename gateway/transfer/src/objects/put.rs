//! `minikv put`: stores a file or standard input.
//!
//! Always true: the output says what was stored where. After `put backup.tgz </dev/null`, or
//! `put BUCKET FILE` without a key, it also suggests the command that was probably meant.

use std::fs::File;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use clap::Args;
use futures::FutureExt;
use minikv_service::kv::parse_ttl;

use super::condition;
use super::get;
use super::multipart::OpenUploads;
use super::upload::{DEFAULT_TYPE, ObjectUpload};
use minikv_client::CliClient;
use minikv_client::connection::ConnectionArgs;
use minikv_client::default_bucket;
use minikv_client::endpoint::Port;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt::with_cleanup;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv put photos/2026/a.jpg ./a.jpg
  # Use the name of the file
  minikv put photos/2026/ ./a.jpg
  # Store in your default bucket, creating it if necessary
  echo hi | minikv put hello
  # Exit with code 5 if the key exists
  minikv put --no-overwrite kv/lock - <me
  # Expire after 30 seconds unless written again
  minikv put --ttl 30s sessions/ann ./ann")]
pub struct PutArgs {
    /// BUCKET/KEY, BUCKET/FOLDER/, or a bare KEY in your default bucket (usually kv)
    object: String,
    /// File to store; use `-` or omit it for standard input
    file: Option<PathBuf>,
    /// Media type of the object
    #[arg(long, value_name = "TYPE", default_value = DEFAULT_TYPE)]
    content_type: String,
    /// Store only if the key does not exist; otherwise exit with code 5
    #[arg(long, conflicts_with = "if_match")]
    no_overwrite: bool,
    /// Store only if the object has this ETag or revision; otherwise exit with code 5
    #[arg(long, value_name = "ETAG_OR_REVISION", value_parser = condition::parse)]
    if_match: Option<String>,
    /// Delete the object after this time, such as 30s, 5m, 12h or 7d
    #[arg(long, value_name = "TIME", value_parser = time_to_live)]
    ttl: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

fn time_to_live(text: &str) -> Result<String, String> {
    let ttl = parse_ttl(text).map_err(|refused| refused.message)?;
    ttl.map(|_| text.to_owned())
        .ok_or_else(|| "omit --ttl to store an object that does not expire".to_owned())
}

/// The name that a file gets in a folder. Standard input, devices and pipes have none.
fn name_in_folder(file: &Path) -> Result<&str, Failure> {
    let is_stream = matches!(file.to_str(), Some("-" | "/dev/stdin"))
        || file.starts_with("/dev/fd")
        || get::is_special(file);
    let name = file.file_name().filter(|_| !is_stream).unwrap_or_default();
    name.to_str().ok_or_else(|| {
        let what = format!("the name of {} is not UTF-8", file.display());
        Failure::new(Exit::Usage, what).fix("minikv put BUCKET/KEY FILE")
    })
}

pub async fn run(mut args: PutArgs, output: Output) -> Result<(), Failure> {
    if let Some(file) = &args.file
        && args.object.ends_with('/')
    {
        args.object.push_str(name_in_folder(file)?);
    }
    default_bucket::check_object("put", &args.object)?;
    let has_revision = args.if_match.as_deref().is_some_and(condition::is_revision);
    if args.ttl.is_some() && !has_revision && args.if_match.as_ref().is_some_and(|tag| tag != "*") {
        return Err(Failure::new(
            Exit::Usage,
            "with --ttl, --if-match takes a revision, not an ETag",
        )
        .fix(format!("minikv stat {}", args.object)));
    }
    let target = args.target.connection()?;
    let key_value = (has_revision || args.ttl.is_some())
        .then(|| CliClient::admin(target.clone()))
        .transpose()?;
    let client = Rc::new(CliClient::new(target)?);
    let uploads = OpenUploads::new(client.clone(), output);
    let writer = key_value.as_ref().unwrap_or(&client);
    let explain = async |failure: Failure| {
        if failure.exit == Exit::Denied
            && default_bucket::is_bucket(&client, Port::S3, &args.object).await
        {
            return failure.fix(default_bucket::instead_of_bucket("put", &args.object));
        }
        failure
    };
    let (bucket, key) = match default_bucket::for_write(writer, &args.object).await {
        Ok(name) => name,
        Err(failure) => return Err(explain(failure).await),
    };
    let bar = output.progress_bar(0);
    let put = ObjectUpload {
        client: &client,
        uploads: &uploads,
        bucket: &bucket,
        key: &key,
        content_type: &args.content_type,
        no_overwrite: args.no_overwrite,
        if_match: args.if_match.as_deref(),
        key_value,
        ttl: args.ttl.as_deref(),
        bar,
    };

    let file = args.file.as_deref().filter(|path| *path != Path::new("-"));
    let upload = match file {
        Some(path) => {
            let cannot = |cause| Failure::io(format!("cannot read {}", path.display()), &cause);
            let file = File::open(path).map_err(cannot)?;
            let meta = file.metadata().map_err(cannot)?;
            if meta.is_dir() {
                return Err(Failure::new(
                    Exit::Usage,
                    format!("{} is a directory", path.display()),
                )
                .fix("minikv cp -r DIRECTORY s3://BUCKET/FOLDER"));
            }
            if meta.is_file() {
                put.bar.set_length(meta.len());
                put.file(Arc::new(file), meta.len()).boxed_local()
            } else {
                put.stream(file).boxed_local()
            }
        }
        None if std::io::stdin().is_terminal() => {
            return Err(Failure::new(
                Exit::Usage,
                "nothing to store: standard input is a terminal",
            )
            .fix(format!("minikv put {} FILE", args.object)));
        }
        None => put.stream(std::io::stdin()).boxed_local(),
    };
    let (size, etag) = match with_cleanup(upload, uploads.abort_all()).await {
        Ok(stored) => stored,
        Err(failure) => return Err(explain(failure).await),
    };
    put.bar.finish_and_clear();
    let etag = etag.trim_matches('"').to_owned();
    output.answer(
        || format!("stored {bucket}/{key}, {size} bytes"),
        || match put.key_value {
            Some(_) => {
                serde_json::json!({ "bucket": bucket, "key": key, "size": size, "revision": etag })
            }
            None => serde_json::json!({ "bucket": bucket, "key": key, "size": size, "etag": etag }),
        },
    )?;
    if size > 0 && key.ends_with('/') {
        output.hint(
            "the key ends with a slash, so most clients show it as a folder and hide its data",
            "minikv put BUCKET/FOLDER/NAME",
        );
    }
    if size == 0 && args.file.is_none() {
        output.hint(
            &format!(
                "no file was specified and standard input is empty, so {bucket}/{key} has 0 bytes"
            ),
            &format!("minikv put {} FILE", args.object),
        );
    }
    if args.object == key && default_bucket::is_bucket(&client, Port::S3, &key).await {
        let name = file.and_then(Path::file_name);
        let name = name.map_or("KEY".into(), |name| name.to_string_lossy());
        let file = file.map_or("-".into(), |path| path.to_string_lossy());
        output.hint(
            &format!("{key} is also a bucket; a bare key is stored in bucket {bucket}"),
            &format!("minikv put {key}/{name} {file}"),
        );
    }
    Ok(())
}
