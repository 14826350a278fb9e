//! `minikv watch`: lists existing keys, then streams their changes. Names are resolved as in
//! `minikv ls`.
//!
//! Always true: no change is missed when the connection breaks. If the server can no longer
//! guarantee that, the command fails.

use std::time::Duration;

use clap::Args;
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use minikv_admin::kv::watch::{Line, ValueLine};
use minikv_admin::kv::{Item, Items};
use minikv_config::Environment;
use minikv_model::object::json;
use minikv_service::kv::NOW;

use super::range::value_column;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::default_bucket;
use minikv_client::endpoint::Port;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, print, visible};
use minikv_client::{CliClient, ClientCall};

const PAGE: &str = "1000";
/// Delay before reconnecting, or before checking again for a bucket that does not exist yet.
const PAUSE: Duration = Duration::from_secs(1);
/// Read timeout. The server sends a line every 10 s, but never closes the connection if its machine
/// dies.
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # List your default bucket, then print each change
  minikv watch
  # Print only new changes under cfg/
  minikv watch kv/cfg/ --new
  # Print one line of JSON per event
  minikv watch photos/ --json
  # Resume after the last line processed
  minikv watch photos/ --json --after T

The command runs until you press Ctrl-C and continues across server restarts. A line of type `token` means that all earlier changes \
have been reported.")]
pub struct WatchArgs {
    /// BUCKET/ or BUCKET/PREFIX; without a slash, a prefix in your default bucket (usually kv)
    prefix: Option<String>,
    /// Skip existing keys and show only new changes
    #[arg(long)]
    new: bool,
    /// Show only changes after this token
    #[arg(
        long,
        value_name = "TOKEN",
        conflicts_with = "new",
        allow_hyphen_values = true
    )]
    after: Option<String>,
    /// Include values of up to 1 MiB, unless the key has already changed again
    #[arg(long)]
    values: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

struct PrefixWatcher<'a> {
    client: CliClient,
    bucket: &'a str,
    prefix: &'a str,
    with_values: bool,
    output: Output,
}

pub async fn run(args: WatchArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?;
    let name = args.prefix.as_deref().unwrap_or_default();
    let client = CliClient::admin(target)?;
    let name = default_bucket::prefix(&client, name).await?;
    name.hint_if_bucket(&client, Port::Http, "watch", output)
        .await;
    let watched = PrefixWatcher {
        client,
        bucket: &name.bucket,
        prefix: &name.key,
        with_values: args.values,
        output,
    };
    let mut progress = Progress {
        token: match args.new {
            true => Some(NOW.to_owned()),
            false => args.after,
        },
        ..Progress::default()
    };
    loop {
        match watched.go_on(&mut progress).await {
            Ok(()) => {}
            // Once the first write creates the bucket, everything in it is new.
            Err(failure) if name.is_not_created_yet(&failure) => {
                progress.token = None;
                progress.has_begun = true;
            }
            Err(failure) if progress.has_begun && failure.exit == Exit::Unavailable => {
                if std::mem::take(&mut progress.is_connected) {
                    output.hint(
                        &failure.what,
                        "wait for this command to reconnect automatically",
                    );
                }
            }
            Err(failure) if failure.code.as_deref() == Some("TokenTooOld") => {
                let fix = "run this command again without --after: it lists the keys first";
                return Err(failure.fix(fix));
            }
            Err(failure) => return Err(failure),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

#[derive(Default)]
struct Progress {
    /// The token to resume from. `None` means that the existing keys are listed first.
    token: Option<String>,
    /// The server has responded at least once. From then on, the command retries if it is
    /// unavailable.
    has_begun: bool,
    is_connected: bool,
}

impl PrefixWatcher<'_> {
    fn call(&self) -> ClientCall {
        let call = ClientCall::key_value(Method::GET, self.bucket).query("prefix", self.prefix);
        if self.with_values {
            call.query("values", "1")
        } else {
            call
        }
    }

    /// Returns when the server ends the response.
    async fn go_on(&self, progress: &mut Progress) -> Result<(), Failure> {
        let after = match progress.token.take() {
            Some(token) => token,
            None => self.list().await?,
        };
        progress.token = Some(after.clone());
        let answer = self.client.open(self.call().query("watch", &after)).await?;
        (progress.has_begun, progress.is_connected) = (true, true);
        self.follow(answer.into_body(), &mut progress.token).await
    }

    /// Prints the existing keys. Returns the token for subsequent changes.
    async fn list(&self) -> Result<String, Failure> {
        let mut watch = None;
        let mut next: Option<String> = None;
        loop {
            let mut call = self.call().query("limit", PAGE);
            if let Some(next) = &next {
                call = call.query("next", next);
            }
            let page: Items = self.client.send_json(call).await?;
            watch = watch.or(page.watch);
            let lines = page.items.into_iter().map(there);
            self.print(&lines.collect::<Vec<_>>())?;
            next = page.next;
            if next.is_none() {
                break;
            }
        }
        watch.ok_or_else(|| {
            let what = "the server cannot report changes at the moment";
            Failure::new(Exit::Unavailable, what).fix("run minikv watch --new to see why")
        })
    }

    async fn follow(&self, mut body: Incoming, token: &mut Option<String>) -> Result<(), Failure> {
        let mut unread = Vec::new();
        loop {
            let frame = tokio::time::timeout(SILENCE, body.frame()).await;
            let frame = frame.map_err(|silence| self.client.broken(&silence))?;
            let Some(frame) = frame else {
                return Ok(());
            };
            let frame = frame.map_err(|cause| self.client.broken(&cause))?;
            let Ok(bytes) = frame.into_data() else {
                continue;
            };
            unread.extend_from_slice(&bytes);
            let Some(end) = unread.iter().rposition(|byte| *byte == b'\n') else {
                continue;
            };
            let whole: Vec<u8> = unread.drain(..=end).collect();
            let lines = whole.split(|byte| *byte == b'\n');
            let lines = lines.filter(|line| !line.is_empty());
            let lines = lines
                .map(serde_json::from_slice)
                .collect::<Result<Vec<ValueLine>, _>>();
            let lines = lines.map_err(|cause| {
                Failure::new(Exit::Failure, format!("cannot parse the response: {cause}"))
                    .fix("use a minikv client of the same version as the server")
            })?;
            // Skip error lines: the server reports the same error on the next request.
            let changed: Vec<ValueLine> = lines
                .into_iter()
                .filter(|line| line.event.error.is_none())
                .collect();
            self.print(&changed)?;
            if let Some(last) = changed.into_iter().next_back() {
                *token = last.event.token;
            }
        }
    }

    fn print(&self, lines: &[ValueLine]) -> Result<(), Failure> {
        let text: String = lines.iter().map(|line| text(line, self.output)).collect();
        match text.is_empty() {
            true => Ok(()),
            false => print(&text),
        }
    }
}

/// Presents a listed key as a put event.
fn there(item: Item) -> ValueLine {
    let event = Line {
        kind: "put".to_owned(),
        key: Some(item.key),
        revision: item.revision,
        ..Line::default()
    };
    ValueLine {
        event,
        value: item.value,
        value64: item.value64,
    }
}

fn text(line: &ValueLine, output: Output) -> String {
    match &line.event.key {
        // Keeps the server's field order.
        _ if output.json => format!("{}\n", json::encode(line)),
        Some(key) => {
            let revision = line.event.revision.as_deref().unwrap_or_default();
            let value = value_column(line.value.as_deref(), line.value64.is_some());
            format!(
                "{revision}  {:<6}  {}{value}\n",
                line.event.kind,
                visible(key)
            )
        }
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_shows_changes_and_json_also_shows_tokens() {
        let put = Line {
            token: Some("T".to_owned()),
            ..there(Item {
                revision: Some("00000000002a1000".to_owned()),
                ..Item::absent("kv/a\n".to_owned())
            })
            .event
        };
        let quiet = Line {
            kind: "token".to_owned(),
            token: Some("T".to_owned()),
            ..Line::default()
        };
        let [put, quiet] = [put, quiet].map(|line| ValueLine::new(line, None));
        let people = Output { json: false };
        assert_eq!(text(&put, people), "00000000002a1000  put     kv/a\\n\n");
        assert_eq!(text(&quiet, people), "");
        let programs = Output { json: true };
        assert_eq!(
            text(&put, programs),
            "{\"type\":\"put\",\"key\":\"kv/a\\n\",\"revision\":\"00000000002a1000\",\"token\":\"T\"}\n"
        );
        assert_eq!(
            text(&quiet, programs),
            "{\"type\":\"token\",\"token\":\"T\"}\n"
        );
    }
}
