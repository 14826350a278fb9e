//! Warns before a command makes existing objects less safe.

use http::Method;
use minikv_admin::drives::impact::ChangeImpact;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::cluster::ask;
use super::erasure;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, note, visible};

/// Prints the server's warnings about a change, and then sends the `call` that makes it.
pub(crate) async fn warn_and_send<T: DeserializeOwned>(
    target: &ConnectionArgs,
    change: &str,
    subject: &str,
    call: ClientCall,
    output: Output,
) -> Result<T, Failure> {
    let warn = |message: &str| {
        if output.json {
            note(json!({ "warning": { "message": message } }));
        } else {
            note(format!("warning: {}", visible(message)));
        }
    };
    let check = ClientCall::new(Method::GET).path(&format!("{}/impact", erasure::PATH));
    let check = check.query("change", change).query("subject", subject);
    let impact = ask::<ChangeImpact>(target, check.once()).await;
    for warning in impact.iter().flat_map(|impact| &impact.warnings) {
        warn(warning);
    }
    let done = ask(target, call).await?;
    if impact.is_err() {
        warn("could not check the effect on existing objects; see `minikv erasure status`");
    }
    Ok(done)
}
