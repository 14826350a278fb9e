//! Exports and applies a declared state through the admin API.

use http::Method;
use minikv_admin::declared::{AppliedChanges, MAX_BYTES, PATH};
use minikv_declared::DeclaredState;
use minikv_declared::apply::{AppliedChange, ApplyOptions, ExistingItems, FieldChange};
use serde_json::{Value, json};

use crate::body::CallBody;
use crate::exit::{Exit, Failure};
use crate::output::{Output, visible};
use crate::{CliClient, ClientCall};

const MAX_RESPONSE_BYTES: usize = 256 << 20;

async fn send<T: serde::de::DeserializeOwned>(
    client: &CliClient,
    call: ClientCall,
) -> Result<T, Failure> {
    client
        .download_json(call.path(PATH).service("minikv"), MAX_RESPONSE_BYTES)
        .await
}

pub async fn export(client: &CliClient) -> Result<DeclaredState, Failure> {
    send(client, ClientCall::new(Method::GET)).await
}

/// Applies a state and prints the changes.
pub async fn apply(
    client: &CliClient,
    state: &DeclaredState,
    options: ApplyOptions,
    output: Output,
) -> Result<(), Failure> {
    let body = json!(state).to_string();
    if body.len() > MAX_BYTES {
        return Err(Failure::new(
            Exit::Usage,
            format!(
                "the items take up {} bytes as JSON, but the limit is {MAX_BYTES}",
                body.len()
            ),
        ));
    }
    let mut call = ClientCall::new(Method::POST).query("dry_run", &options.dry_run.to_string());
    if options.existing == ExistingItems::Reject {
        call = call.query("existing", "reject");
    }
    // A retry would list only the changes that the first attempt did not make.
    let call = call.content(CallBody::Bytes(body.into()), None).once();
    let applied: AppliedChanges = send(client, call).await?;
    output.answer(
        || describe(&applied.changes, options.dry_run),
        || json!(applied),
    )
}

/// A value on one line. A policy is shown as JSON, not as an escaped string.
fn shown(value: &Value) -> String {
    let document = value
        .as_str()
        .and_then(|text| serde_json::from_str(text).ok())
        .filter(Value::is_object);
    match document.as_ref().unwrap_or(value) {
        Value::Null => "(none)".to_owned(),
        value => value.to_string(),
    }
}

fn describe(changes: &[AppliedChange], is_dry_run: bool) -> String {
    let mut lines = Vec::new();
    for change in changes {
        lines.push(format!(
            "{} {}",
            if change.created { '+' } else { '~' },
            change.item()
        ));
        for FieldChange { field, old, new } in &change.fields {
            lines.push(match (shown(old), shown(new)) {
                (_, new) if change.created => format!("    {field}: {new}"),
                (old, new) if old == new => format!("    {field}: replaced"),
                (old, new) => format!("    {field}: {old} -> {new}"),
            });
        }
    }
    let created = changes.iter().filter(|change| change.created).count();
    lines.push(match (created, changes.len() - created) {
        (0, 0) => "no changes".to_owned(),
        (_, updated) if is_dry_run => format!("dry run: {created} to create, {updated} to update"),
        (_, updated) => format!("{created} created, {updated} updated"),
    });
    lines.iter().map(|line| visible(line) + "\n").collect()
}
