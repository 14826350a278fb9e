//! Reads the server's record of backups, and reports to it.
//!
//! Always true: no backup or verification fails because it could not be recorded.

use http::Method;
use minikv_admin::backup_history::ROUTE;
use minikv_admin::backup_record::{BackupEvent, BackupReport, BackupStatus};

use super::source::in_time;
use minikv_client::body::CallBody;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

/// `None` if the server is too old to keep a record.
async fn send(
    server: &ServerConnection,
    call: ClientCall,
) -> Result<Option<BackupStatus>, Failure> {
    let client = CliClient::admin(server.clone())?;
    let sent = client.send_json::<BackupStatus>(call.service("minikv").path(ROUTE));
    match in_time(sent).await {
        Err(failure) if failure.exit == Exit::NotFound => Ok(None),
        status => status.map(Some),
    }
}

pub async fn read(server: &ServerConnection) -> Result<Option<BackupStatus>, Failure> {
    send(server, ClientCall::new(Method::GET)).await
}

async fn post(server: &ServerConnection, report: &BackupReport) -> Result<(), Failure> {
    let body = CallBody::Bytes(serde_json::json!(report).to_string().into());
    send(server, ClientCall::new(Method::POST).content(body, None))
        .await
        .map(drop)
}

pub async fn report(server: &ServerConnection, report: &BackupReport, output: Output) {
    if let Err(failure) = post(server, report).await {
        let what = format!("`minikv status` will not show this run: {}", failure.what);
        output.hint(
            &what,
            "to record it, use the root key and a running node of the store",
        );
    }
}

pub async fn forget(
    server: &ServerConnection,
    destination: String,
    output: Output,
) -> Result<(), Failure> {
    let known = read(server).await?.unwrap_or_default().destinations;
    if !known
        .iter()
        .any(|one| one.record.destination == destination)
    {
        let what = format!("the server has no record of {destination}");
        return Err(Failure::new(Exit::NotFound, what).fix("minikv doctor lists the destinations"));
    }
    let report = BackupReport {
        destination,
        store: None,
        event: BackupEvent::Forgotten,
    };
    post(server, &report).await?;
    output.answer(
        || {
            format!(
                "{} is no longer monitored; its backups were not deleted",
                report.destination
            )
        },
        || serde_json::json!({ "forgotten": report.destination }),
    )
}
