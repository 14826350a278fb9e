//! `minikv drive flush`: has the server pack all loose data, and shows the progress.

use std::time::{Duration, Instant};

use http::Method;
use minikv_admin::drives::FlushState;
use serde_json::json;

use super::PATH;
use crate::operations::cluster::ask;
use crate::operations::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, note, visible};

/// Long enough for an election, or for a node to restart.
const MAX_BLOCKED: Duration = Duration::from_secs(60);

/// Without a mark, starts a flush. With one, the server waits a few seconds before it responds.
async fn request(target: &ConnectionArgs, mark: &str) -> Result<FlushState, Failure> {
    let call = ClientCall::new(Method::POST).path(&format!("{PATH}/flush"));
    ask(target, call.query("mark", mark)).await
}

pub(super) async fn run(target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let mut state = request(target, "").await?;
    let mut total = state.remaining_bytes;
    let bar = output.progress_bar(total);
    let mut last_unblocked = Instant::now();
    while !state.done {
        if state.mark.is_empty() {
            // No leader has responded yet, so the server does not wait.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        let next = request(target, &state.mark).await?;
        // Data from before the first drive is added to the total as the server finds it.
        total += next.remaining_bytes.saturating_sub(state.remaining_bytes);
        bar.set_length(total);
        bar.set_position(total - next.remaining_bytes);
        let left = format!("{} left to pack", size(next.remaining_bytes));
        match &next.blocked {
            Some(why) if next.remaining_bytes >= state.remaining_bytes => {
                if last_unblocked.elapsed() > MAX_BLOCKED {
                    bar.finish_and_clear();
                    let what = format!("the flush is blocked with {left}: {}", visible(why));
                    let fix = "`minikv erasure status` shows what is wrong; the data is still in the data directories";
                    return Err(Failure::new(Exit::Unavailable, what).fix(fix));
                }
                if !output.json && next.blocked != state.blocked {
                    bar.suspend(|| note(format!("waiting: {}", visible(why))));
                }
            }
            _ => {
                last_unblocked = Instant::now();
                if !output.json && bar.is_hidden() && !next.done {
                    note(&left);
                }
            }
        }
        state = next;
    }
    bar.finish_and_clear();
    let text = "all large objects that were stored before the flush are packed";
    output.answer(|| text.to_owned(), || json!(state))
}
