//! `minikv explain`: what happened to one request.
//!
//! The server that handled it keeps the most detail, but only for a while. After that, the audit
//! trail has changes and denied requests, without timings.

use clap::Args;
use http::Method;
use minikv_admin::requests::RequestExplained;
use minikv_config::client_snippets::shell_quoted;
use minikv_service::tenancy::audit::search::Search;
use serde_json::{Value, json};

use super::cluster::ask;
use crate::access::audit::{find, line, who};
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv explain 6C1F0D9E3B7A4825
  # Search further back in the audit trail
  minikv explain 6C1F0D9E3B7A4825 --since 7d
  minikv explain 6C1F0D9E3B7A4825 --json | jq .steps

The request ID is in the x-amz-request-id header of every S3 response, and in the `<RequestId>` element of every error. In a cluster, \
query the node that handled the request: --http-endpoint http://NODE:9001.")]
pub struct ExplainArgs {
    /// Request ID
    #[arg(value_name = "REQUEST-ID")]
    request: String,
    /// How far back to search the audit trail if the server no longer has the request in memory
    #[arg(long, value_name = "WHEN", default_value = "1h", value_parser = crate::arguments::time_argument::parse)]
    since: u64,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: ExplainArgs, output: Output) -> Result<(), Failure> {
    let request = args.request.trim().to_ascii_uppercase();
    let is_id = request.len() == 16 && request.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_id {
        let words = "a request ID has 16 hexadecimal digits, such as 6C1F0D9E3B7A4825";
        return Err(Failure::new(Exit::Usage, words));
    }
    let call = ClientCall::new(Method::GET).path(&format!("/admin/v1/requests/{request}"));
    let forgotten = match ask::<RequestExplained>(&args.target, call).await {
        Ok(explained) => return output.answer(|| text(&explained), || json!(explained)),
        Err(failure) if failure.code.as_deref() == Some("NoSuchRequest") => failure,
        Err(failure) => return Err(failure),
    };
    let mut search = Search {
        request: Some(request),
        since: Some(args.since),
        ..Search::default()
    };
    let mut records = Vec::new();
    loop {
        // Without an audit trail, all there is to report is that the server no longer has the
        // request.
        let found = match find(&args.target, &search).await {
            Err(failure) if failure.code.as_deref() == Some("NoAudit") => return Err(forgotten),
            found => found?,
        };
        // The records of one request are stored together, but can fill several pages.
        let is_past = found.records.is_empty() && !records.is_empty();
        records.extend(found.records);
        match found.next {
            Some(next) if !is_past => search.after = Some(next),
            _ => break,
        }
    }
    if records.is_empty() {
        let words = format!(
            "{}. The audit trail has no record of it either: it records only changes and denied requests",
            forgotten.what.trim_end_matches(" (NoSuchRequest)")
        );
        let failure = Failure {
            what: words,
            ..forgotten
        };
        return Err(failure.fix("search further back with --since 7d"));
    }
    let from_trail = || {
        let lines: Vec<String> = records.iter().map(line).collect();
        format!(
            "{}\nfrom the audit trail; step timings are no longer available\n",
            lines.join("\n")
        )
    };
    output.answer(from_trail, || json!({ "records": records }))
}

fn text(explained: &RequestExplained) -> String {
    let record = &explained.record;
    let at = |path: &str| record.pointer(path).and_then(Value::as_str);
    let bucket = at("/requestParameters/bucketName").unwrap_or_default();
    let resource = match at("/requestParameters/key") {
        Some(key) => format!("{bucket}/{key}"),
        None => bucket.to_owned(),
    };
    let ended = match (explained.status, at("/errorCode")) {
        (0, _) => "the client disconnected before the response".to_owned(),
        (status, Some(code)) => format!("{status} {code}"),
        (status, None) => status.to_string(),
    };
    let operation = at("/eventName").unwrap_or_default();
    let head = format!("{operation} {resource}");
    let mut lines = vec![format!("{}: {ended}", head.trim_end())];
    let mut add = |name: &str, words: String| lines.push(format!("  {name:<9}{words}"));
    add("when", at("/eventTime").unwrap_or_default().to_owned());
    let from = at("/sourceIPAddress").map(|source| format!(" from {source}"));
    let key = at("/userIdentity/accessKeyId");
    let signed = match (at("/userIdentity/userName"), key) {
        (Some(_), Some(key)) => format!(", with the access key {key}"),
        _ => String::new(),
    };
    let asked = match at("/userIdentity/type") {
        Some("Unknown") => "an unauthenticated caller".to_owned(),
        _ => who(record),
    };
    add(
        "who",
        format!("{asked}{signed}{}", from.unwrap_or_default()),
    );
    if let Some(message) = &explained.message {
        add("message", message.clone());
    }
    if let (Some(action), Some(because)) = (&explained.action, &explained.because) {
        add("why", format!("{action} was denied: {because}"));
        if let Some(key) = key {
            let resource = match resource.is_empty() {
                true => String::new(),
                false => shell_quoted(&resource),
            };
            let key = shell_quoted(key);
            let ask = format!("minikv policy explain --key {key} {action} {resource}");
            add("more", ask);
        }
    }
    let bytes = |name| record.pointer(&format!("/additionalEventData/{name}"));
    let bytes = |name| bytes(name).and_then(Value::as_u64).unwrap_or_default();
    add(
        "took",
        format!(
            "{} ms until the response began, {} ms in total; {} bytes received, {} sent",
            explained.answered_ms,
            explained.took_ms,
            bytes("bytesTransferredIn"),
            bytes("bytesTransferredOut"),
        ),
    );
    for step in &explained.steps {
        let group = step.group.map(|group| format!(", group {group}"));
        let times = match step.times {
            1 => String::new(),
            times => format!(", {times} times"),
        };
        let (name, group) = (&step.step, group.unwrap_or_default());
        let words = format!("{:>9} ms  {name}{group}{times}", step.waited_ms);
        add("", words);
    }
    if let Some(trace) = &explained.trace {
        add("trace", trace.clone());
    }
    let lines: Vec<String> = lines.iter().map(|line| visible(line)).collect();
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use minikv_admin::requests::RequestStep;

    use super::*;

    #[test]
    fn request_is_explained_in_a_few_lines() {
        let explained = RequestExplained {
            record: json!({
                "eventTime": "2026-12-24T10:00:00.500Z", "eventName": "PutObject", "errorCode": "AccessDenied",
                "userIdentity": { "type": "IAMUser", "userName": "bob", "accessKeyId": "BOBSKEY" },
                "requestParameters": { "bucketName": "photos", "key": "a\u{1b}[2J.jpg" },
                "sourceIPAddress": "10.0.0.7", "additionalEventData": { "bytesTransferredIn": 10, "bytesTransferredOut": 300 },
            }),
            status: 403,
            message: Some("Access Denied".to_owned()),
            action: Some("s3:PutObject".to_owned()),
            because: Some("no policy allows it".to_owned()),
            answered_ms: 1.25,
            took_ms: 1.5,
            steps: vec![RequestStep {
                step: "read index".to_owned(),
                group: Some(0),
                began_ms: 0.1,
                waited_ms: 0.9,
                times: 2,
            }],
            trace: None,
        };
        let expected = [
            r"PutObject photos/a\u{1b}[2J.jpg: 403 AccessDenied",
            "  when     2026-12-24T10:00:00.500Z",
            "  who      bob, with the access key BOBSKEY from 10.0.0.7",
            "  message  Access Denied",
            "  why      s3:PutObject was denied: no policy allows it",
            r"  more     minikv policy explain --key BOBSKEY s3:PutObject 'photos/a\u{1b}[2J.jpg'",
            "  took     1.25 ms until the response began, 1.5 ms in total; 10 bytes received, 300 sent",
            "                 0.9 ms  read index, group 0, 2 times",
        ];
        assert_eq!(text(&explained).lines().collect::<Vec<_>>(), expected);
    }
}
