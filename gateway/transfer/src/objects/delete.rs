//! `minikv delete`: deletes an object or a folder. As in S3, a missing object is not an error.

use clap::Args;
use futures::{StreamExt, TryStreamExt};
use http::Method;
use minikv_base::env::task::read_ahead;
use minikv_config::client_snippets::shell_quoted;
use minikv_service::outbound::xml::escaped;
use serde_json::json;

use super::condition;
use super::object_listing::{self, ObjectEntry, as_folder};
use minikv_client::confirm;
use minikv_client::connection::{ConnectionArgs, split_bucket};
use minikv_client::default_bucket;
use minikv_client::endpoint::Port;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};
use minikv_client::{CliClient, ClientCall};

const PARALLEL_PAGES: usize = 4;
/// Keeps a request within the server's limit, even if every character of a key must be escaped.
const KEYS_PER_REQUEST: usize = 250;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv delete photos/2026/a.jpg
  minikv rm -r photos/2025/ --dry-run

In a versioned bucket, deleting adds a delete marker and keeps the older versions.")]
pub struct DeleteArgs {
    /// BUCKET/KEY, or a bare KEY in your default bucket (usually kv). With -r: BUCKET/FOLDER, or BUCKET/ for all objects
    object: String,
    /// Delete only if the object has this ETag or revision; otherwise exit with code 5
    #[arg(long, value_name = "ETAG_OR_REVISION", value_parser = condition::parse, conflicts_with_all = ["recursive", "dry_run"])]
    if_match: Option<String>,
    /// Delete all objects in a folder
    #[arg(short, long)]
    recursive: bool,
    /// With -r, list the objects without deleting them
    #[arg(long, requires = "recursive")]
    dry_run: bool,
    /// With -r, do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: DeleteArgs, output: Output) -> Result<(), Failure> {
    if args.recursive {
        return delete_folder(&args, output).await;
    }
    default_bucket::check_object("rm", &args.object)?;
    let has_revision = args.if_match.as_deref().is_some_and(condition::is_revision);
    let connect = if has_revision {
        CliClient::admin
    } else {
        CliClient::new
    };
    let client = connect(args.target.connection()?)?;
    let name = default_bucket::prefix(&client, &args.object).await?;
    let (bucket, key) = (&name.bucket, &name.key);
    let call = if has_revision {
        ClientCall::key_value(Method::DELETE, bucket).key(key)
    } else {
        ClientCall::new(Method::DELETE).bucket(bucket).key(key)
    };
    // S3 reports a missing object only to a conditional request.
    let call = match args.if_match.as_deref() {
        None => call.header("if-match", "*"),
        revision if has_revision => {
            client
                .repeatable(call.header_if("if-match", revision))
                .await
        }
        etag => call.header_if("if-match", etag),
    };
    let deleted = match client.send(call).await {
        Ok(_) => true,
        Err(failure)
            if args.if_match.is_none()
                && matches!(
                    failure.code.as_deref(),
                    Some("NoSuchKey" | "PreconditionFailed")
                ) =>
        {
            if name.is_bucket(&client, Port::S3).await {
                output.hint(
                    &name.not_a_key(),
                    &default_bucket::instead_of_bucket("rm", key),
                );
            }
            false
        }
        Err(failure) if has_revision => return Err(failure),
        Err(failure) => return Err(name.explain(&client, "rm", failure).await),
    };
    let folder = as_folder(key);
    let is_folder = (!deleted || *key == folder) && has_objects(&client, bucket, &folder).await;
    if is_folder {
        let path = shell_quoted(&format!("{bucket}/{folder}"));
        output.hint(
            "a folder's contents are deleted only with -r",
            &visible(&format!("minikv rm -r {path}")),
        );
    }
    let text = match (deleted, is_folder) {
        (true, false) => format!("deleted {bucket}/{key}"),
        (true, true) => format!("deleted {bucket}/{key}, but not the objects in it"),
        (false, false) => format!("{bucket}/{key} does not exist"),
        (false, true) => format!("{bucket}/{key} is a folder, so nothing was deleted"),
    };
    output.answer(
        || text,
        || json!({ "bucket": bucket, "key": key, "deleted": deleted }),
    )
}

/// Only for messages, so any failure counts as no.
async fn has_objects(client: &CliClient, bucket: &str, folder: &str) -> bool {
    let call = ClientCall::new(Method::GET)
        .bucket(bucket)
        .query("list-type", "2")
        .query("encoding-type", "url")
        .query("max-keys", "1")
        .query("prefix", folder);
    let page = client.send_xml(call.once()).await;
    page.is_ok_and(|page| page.all("Contents").next().is_some())
}

async fn delete_folder(args: &DeleteArgs, output: Output) -> Result<(), Failure> {
    let (bucket, folder) = split_bucket(&args.object)
        .filter(|(bucket, _)| !bucket.is_empty())
        .ok_or_else(|| {
            Failure::new(
                Exit::Usage,
                "with -r, specify BUCKET/FOLDER, or BUCKET/ for all objects",
            )
        })?;
    let (connection, prefix) = (args.target.connection()?, as_folder(folder));
    let plan = format!(
        "This deletes all objects in {bucket}/{prefix} at {}.\n",
        connection.s3
    );
    if !args.dry_run && !args.yes && !confirm::agrees(output, &plan)? {
        return Err(
            Failure::new(Exit::Precondition, "not confirmed, so nothing was deleted")
                .fix("add --dry-run to list the objects, or --yes to delete them"),
        );
    }
    let (client, progress) = (&CliClient::new(connection)?, output.spinner());
    let pages = object_listing::pages(client, bucket, &prefix).map(|page| async move {
        let page = page?;
        let failures = if args.dry_run {
            Vec::new()
        } else {
            delete_all(client, bucket, &page).await?
        };
        Ok::<_, Failure>((page, failures))
    });

    let (mut deleted, mut failed) = (0, 0);
    read_ahead(pages, PARALLEL_PAGES, async |mut pages| {
        while let Some((page, failures)) = pages.try_next().await? {
            progress.suspend(|| {
                failures.iter().for_each(|failure| output.warn(failure));
                page.iter().filter(|_| args.dry_run).try_for_each(|object| {
                    output.answer_or_stop(|| visible(&object.key), || json!({ "key": object.key }))
                })
            })?;
            deleted += page.len().saturating_sub(failures.len());
            failed += failures.len();
            progress.set_message(format!("objects: {deleted}"));
        }
        Ok::<_, Failure>(())
    })
    .await?;
    progress.finish_and_clear();
    let done = if args.dry_run { "to delete" } else { "deleted" };
    output.answer(
        || format!("objects {done} in {bucket}/{prefix}: {deleted}"),
        || json!({ "bucket": bucket, "prefix": prefix, "objects": deleted, "failed": failed, "dry_run": args.dry_run }),
    )?;
    match failed {
        0 => Ok(()),
        _ => Err(Failure::new(
            Exit::Failure,
            format!("not all objects were deleted ({failed} failed)"),
        )),
    }
}

/// Returns the failures of individual keys.
async fn delete_all(
    client: &CliClient,
    bucket: &str,
    objects: &[ObjectEntry],
) -> Result<Vec<Failure>, Failure> {
    let failure = |key: &str, why: &str| {
        Failure::new(
            Exit::Failure,
            visible(&format!("cannot delete {key}: {why}")),
        )
    };
    let mut failures = Vec::new();
    // XML cannot carry these characters, or turns them into others.
    let (unusual, plain): (Vec<_>, Vec<_>) = objects.iter().partition(|object| {
        object
            .key
            .contains(|c: char| c.is_control() || "\u{2028}\u{fffe}\u{ffff}".contains(c))
    });
    for object in unusual {
        let deleted = client
            .send(
                ClientCall::new(Method::DELETE)
                    .bucket(bucket)
                    .key(&object.key),
            )
            .await;
        failures.extend(deleted.err().map(|error| failure(&object.key, &error.what)));
    }
    for batch in plain.chunks(KEYS_PER_REQUEST) {
        let keys: String = batch
            .iter()
            .map(|object| format!("<Object><Key>{}</Key></Object>", escaped(&object.key)))
            .collect();
        let xml = format!("<Delete><Quiet>true</Quiet>{keys}</Delete>");
        let result = client
            .send_xml(
                ClientCall::new(Method::POST)
                    .bucket(bucket)
                    .query("delete", "")
                    .document(xml.into()),
            )
            .await?;
        failures.extend(
            result
                .all("Error")
                .map(|error| failure(error.text_of("Key"), error.text_of("Message"))),
        );
    }
    Ok(failures)
}
