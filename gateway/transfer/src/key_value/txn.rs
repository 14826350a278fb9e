//! `minikv txn` and `minikv batch`: write multiple keys as described by a JSON document.
//!
//! Always true: the document is accepted in any common text encoding (`object::text`), and the
//! server validates it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use http::Method;
use minikv_admin::kv::transact::{MAX_VALUES, Outcome, Results};
use minikv_config::{Environment, text_file};
use minikv_model::object::text::{self, Syntax};
use serde_json::Value;

use minikv_client::body::CallBody;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv txn commit.json
  echo '{\"if\": [{\"key\": \"kv/head\", \"revision\": \"00000000002a1000\"}, {\"key\": \"kv/v2\", \"present\": false}],
   \"do\": [{\"put\": \"kv/v2\", \"value\": \"...\"}, {\"put\": \"kv/head\", \"value\": \"v2\"}, {\"delete\": \"kv/draft\"}]}' | minikv txn -

`minikv range` shows revisions. If any check fails, nothing is written and the exit code is 5. A document can contain up to 64 checks \
and writes.")]
pub struct TxnArgs {
    /// JSON document; use `-` for standard input
    file: PathBuf,
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv batch keys.json
  echo '{\"do\": [{\"put\": \"kv/a\", \"value\": \"1\"}, {\"put\": \"kv/b\", \"value64\": \"/wA=\"}, {\"delete\": \"kv/c\"}]}' | minikv batch -

Writes are independent: if some fail, the others are still applied and the exit code is 1. A document can contain up to 1000 writes.")]
pub struct BatchArgs {
    /// JSON document; use `-` for standard input
    file: PathBuf,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn txn(args: TxnArgs, output: Output) -> Result<(), Failure> {
    // Retried only with an idempotency key: the first attempt may have changed the result of the checks.
    let sent = send("/kv/v1/_txn", &args.file, &args.target, ClientCall::once).await?;
    show(&sent, output)
}

pub async fn batch(args: BatchArgs, output: Output) -> Result<(), Failure> {
    let sent = send("/kv/v1/_batch", &args.file, &args.target, |call| call).await?;
    show(&sent, output)?;
    let (all, failed) = (sent.results.len(), sent.failed());
    match failed {
        0 => Ok(()),
        _ => Err(Failure::new(
            Exit::Failure,
            format!("{failed} of {all} writes failed; the others were applied"),
        )),
    }
}

struct WriteReport {
    /// A description of each write, for text output.
    writes: Vec<String>,
    results: Vec<Outcome>,
}

async fn send(
    path: &str,
    file: &Path,
    target: &ConnectionArgs,
    with: impl FnOnce(ClientCall) -> ClientCall,
) -> Result<WriteReport, Failure> {
    let text = read(file)?;
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = CliClient::admin(target)?;
    let writes = writes_of(&text);
    let call = ClientCall::new(Method::POST)
        .service("minikv")
        .path(path)
        .header("content-type", "application/json")
        .content(CallBody::Bytes(Bytes::from(text)), None);
    let Results { results } = client
        .send_json(client.repeatable(with(call)).await)
        .await?;
    Ok(WriteReport { writes, results })
}

fn read(file: &Path) -> Result<String, Failure> {
    let name = if file == Path::new("-") {
        "standard input".to_owned()
    } else {
        file.display().to_string()
    };
    let too_large = || {
        Failure::new(
            Exit::Failure,
            format!(
                "{name} exceeds the limit of {} MiB for one request",
                MAX_VALUES >> 20
            ),
        )
        .fix("split it into several documents")
    };
    // A file in UTF-16 can be twice as large as the request, and has a byte-order mark.
    let max_mib = 2 * (MAX_VALUES as u64 >> 20) + 1;
    let bytes = text_file::read_argument(file, max_mib).map_err(|cause| match cause.kind() {
        ErrorKind::FileTooLarge => too_large(),
        _ => Failure::io(format!("cannot read {name}"), &cause),
    })?;
    let text = text::read(&bytes, Syntax::Json)
        .map_err(|cause| Failure::new(Exit::Usage, format!("{name}: {cause}")))?;
    if text.len() > MAX_VALUES {
        return Err(too_large());
    }
    Ok(text.into_owned())
}

/// Describes each write as `put KEY`, `delete KEY` or `renew KEY`. Empty if the document is invalid; the server
/// reports why.
fn writes_of(text: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    let writes = document["do"].as_array().into_iter().flatten();
    let what = |write: &Value| {
        let of = |verb: &str| Some(format!("{verb} {}", write[verb].as_str()?.escape_debug()));
        ["put", "delete", "renew"]
            .into_iter()
            .find_map(of)
            .unwrap_or_default()
    };
    writes.map(what).collect()
}

impl WriteReport {
    fn failed(&self) -> usize {
        let failed = self.results.iter().filter(|one| one.error.is_some());
        failed.count()
    }

    /// One line per write: the revision that it created, or why it failed.
    fn text(&self) -> String {
        let line = |(number, outcome): (usize, &Outcome)| {
            let write = self.writes.get(number).map_or("", String::as_str);
            match (&outcome.revision, &outcome.error) {
                (Some(revision), _) => format!("{revision}  {write}\n"),
                (None, Some(error)) => format!("{:<16}  {write}: {}\n", "failed", error.message),
                (None, None) => format!("{:<16}  {write}\n", "done"),
            }
        };
        self.results.iter().enumerate().map(line).collect()
    }
}

fn show(sent: &WriteReport, output: Output) -> Result<(), Failure> {
    output.answer(
        || sent.text(),
        || serde_json::json!({ "results": sent.results }),
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn each_write_is_printed_with_its_result() {
        let writes = writes_of(r#"{"do": [{"put": "kv/a", "value": "1"}, {"delete": "kv/b\n"}]}"#);
        assert_eq!(writes, ["put kv/a", "delete kv/b\\n"]);
        let of = |revision: Option<&str>| Outcome {
            revision: revision.map(str::to_owned),
            error: None,
        };
        let results = vec![of(Some("00000000002a1000")), of(None)];
        let sent = WriteReport { writes, results };
        assert_eq!(
            sent.text(),
            "00000000002a1000  put kv/a\ndone              delete kv/b\\n\n"
        );
    }

    /// Notepad starts a file with a byte-order mark and ends lines with CRLF.
    #[test]
    fn document_is_read_in_any_common_encoding() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("keys.json");
        let text = "{\n\"do\": []\n}\n";
        let windows = text.replace('\n', "\r\n");
        let wide = windows.encode_utf16().flat_map(u16::to_le_bytes);
        for saved in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", windows.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(wide).collect(),
        ] {
            std::fs::write(&file, saved).unwrap();
            assert_eq!(read(&file).unwrap(), text);
        }
    }
}
