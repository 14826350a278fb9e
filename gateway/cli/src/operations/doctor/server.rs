//! Checks the server from a client's view: reachability, readiness, clock, and an object round trip.

use std::time::{Duration, Instant, SystemTime};

use http::header::DATE;
use http::{Method, StatusCode};
use minikv_base::env::random;
use minikv_model::object::dates;

use super::{Finding, Verdict};
use minikv_client::body::CallBody;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

/// Servers reject signatures that are more than 15 minutes old.
const REFUSED_FROM: u64 = 15 * 60;
const DOUBTFUL_FROM: u64 = 30;
const OBJECT: &str = "there-and-back";
const OBJECT_BYTES: usize = 4_096;

/// `has_summary`: the summary is known, and lists the readiness checks that fail.
pub async fn look(target: &ServerConnection, has_summary: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    match of_http_port(target, has_summary).await {
        Ok(more) => found.extend(more),
        Err(failure) => found.push(Finding::fails("server", &failure)),
    }
    found.push(match there_and_back(target).await {
        Ok(what) => Finding::ok("objects", what),
        Err(failure) => Finding::fails("objects", &failure),
    });
    found
}

async fn of_http_port(
    target: &ServerConnection,
    has_summary: bool,
) -> Result<Vec<Finding>, Failure> {
    let client = CliClient::unsigned(target.clone())?;
    let mut found = ready(&client, has_summary).await?;
    let (headers, _) = client
        .send(ClientCall::new(Method::GET).path("/livez"))
        .await?;
    let date = headers.get(DATE).and_then(|date| date.to_str().ok());
    if let Some(theirs) = date.and_then(dates::parse_http_date) {
        let ours = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        found.push(clocks(ours.unwrap_or_default().as_secs(), theirs));
    }
    Ok(found)
}

async fn ready(client: &CliClient, has_summary: bool) -> Result<Vec<Finding>, Failure> {
    let call = ClientCall::new(Method::GET)
        .path("/readyz")
        .query("verbose", "");
    let (status, text) = client.try_once(&call).await?;
    let mut found = vec![if status == StatusCode::OK {
        Finding::ok("server", "reachable and ready")
    } else {
        let what = format!("reachable but not ready ({status})");
        Finding::new("server", Verdict::Fails, what).fix("minikv status")
    }];
    if !has_summary {
        found.extend(failed_checks(&String::from_utf8_lossy(&text)));
    }
    Ok(found)
}

/// The lines of `/readyz?verbose` that report a problem.
fn failed_checks(text: &str) -> Vec<Finding> {
    let failed = text.lines().filter(|line| !line.starts_with("[+]"));
    let vital = failed.clone().filter_map(|line| line.strip_prefix("[-]"));
    let others = failed.filter_map(|line| line.strip_prefix("[!]"));
    let vital = vital.map(|line| Finding::fails("server", &Failure::new(Exit::Unavailable, line)));
    vital
        .chain(others.map(|line| Finding::warns("server", line, "minikv status")))
        .collect()
}

fn clocks(ours: u64, theirs: u64) -> Finding {
    let apart = ours.abs_diff(theirs);
    let what = format!("the local and server clocks are {apart} s apart");
    let fix = "synchronize both with NTP: timedatectl set-ntp true";
    match apart {
        REFUSED_FROM.. => Finding::fails("clocks", &Failure::new(Exit::Failure, what)).fix(fix),
        DOUBTFUL_FROM.. => Finding::warns("clocks", what, fix),
        _ => Finding::ok("clocks", "the local and server clocks agree"),
    }
}

/// Writes, reads and deletes an object in a temporary bucket.
async fn there_and_back(target: &ServerConnection) -> Result<String, Failure> {
    let client = CliClient::new(target.clone())?;
    let bucket = format!("minikv-doctor-{:016x}", random::u64());
    let made = client
        .send(ClientCall::new(Method::PUT).bucket(&bucket))
        .await;
    match made {
        Ok(_) => {}
        Err(denied)
            if denied.exit == Exit::Denied && denied.code.as_deref() == Some("AccessDenied") =>
        {
            client.send(ClientCall::new(Method::GET)).await?;
            return Ok("skipped: this key is not allowed to create buckets".to_owned());
        }
        Err(failure) => return Err(failure),
    }
    let object = |method| ClientCall::new(method).bucket(&bucket).key(OBJECT);
    let times = async {
        let body: Vec<u8> = (0..OBJECT_BYTES).map(|at| at as u8).collect();
        let content = CallBody::Bytes(body.clone().into());
        let begun = Instant::now();
        client
            .send(object(Method::PUT).content(content, None))
            .await?;
        let put = begun.elapsed();
        let begun = Instant::now();
        let (_, read) = client.send(object(Method::GET)).await?;
        let get = begun.elapsed();
        match read == body {
            true => Ok((put, get)),
            false => Err(Failure::new(
                Exit::Failure,
                "the object read back differs from the one written",
            )
            .fix("check for a proxy that modifies request or response bodies")),
        }
    };
    let times = times.await;
    // Always clean up, and report the first failure.
    let deleted = client.send(object(Method::DELETE)).await;
    let unmade = client
        .send(ClientCall::new(Method::DELETE).bucket(&bucket))
        .await;
    let (put, get) = times?;
    deleted.and(unmade)?;
    let ms = |time: Duration| format!("{:.1} ms", time.as_secs_f64() * 1_000.0);
    Ok(format!("stored in {}, read in {}", ms(put), ms(get)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::doctor::Verdict::{Fails, Ok, Warns};

    #[test]
    fn small_clock_skew_is_tolerated() {
        let verdicts = [1_000, 1_029, 1_030, 1_900].map(|theirs| clocks(1_000, theirs).verdict);
        assert_eq!(verdicts, [Ok, Ok, Warns, Fails]);
    }

    #[test]
    fn failed_readiness_checks_become_findings() {
        let text = "[+]serving ok\n[-]groups failed: 2 of 17\n[!]room failed: full\nnot ready\n";
        let found = failed_checks(text);
        let found: Vec<_> = found.iter().map(|f| (f.verdict, &*f.what)).collect();
        assert_eq!(
            found,
            [
                (Fails, "groups failed: 2 of 17"),
                (Warns, "room failed: full")
            ]
        );
    }
}
