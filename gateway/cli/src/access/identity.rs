//! Helpers shared by the tenant, user, access key and policy commands.

use bytes::Bytes;
use clap::Args;
use comfy_table::{Table, presets};
use http::Method;
use minikv_model::object::json;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::operations::cluster::{ask, connect};
use minikv_client::ClientCall;
use minikv_client::body::CallBody;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, visible};
use minikv_client::pages::{Paged, read_list};

/// The server, and a tenant on it.
#[derive(Args, Debug)]
pub(crate) struct TenantScopeArgs {
    /// Tenant to operate on; defaults to your own
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    #[command(flatten)]
    pub target: Box<ConnectionArgs>,
}

impl TenantScopeArgs {
    /// Builds a request for this tenant. `path` holds the segments after `/admin/v1/`.
    pub fn call(&self, method: Method, path: &[&str]) -> ClientCall {
        let call = ClientCall::new(method).path("/admin/v1");
        let call = path.iter().fold(call, |call, part| call.part(part));
        match &self.tenant {
            Some(tenant) => call.query("tenant", tenant),
            None => call,
        }
    }

    /// Sends a change without retries, because a repeat would be rejected as already done.
    pub async fn change<T: DeserializeOwned>(&self, call: ClientCall) -> Result<T, Failure> {
        ask(&self.target, call.once()).await
    }

    /// Changes the items below `path` in order, and stops at the first failure. One client sends all
    /// requests, because each new one connects and identifies the server again.
    pub(crate) async fn change_each(
        &self,
        method: Method,
        path: &[&str],
        items: &[String],
        output: Output,
        done: impl Fn(&str) -> String,
    ) -> Result<(), Failure> {
        let client = connect(&self.target)?;
        for item in items {
            let call = self.call(method.clone(), &[path, &[item.as_str()]].concat());
            let response: serde_json::Value =
                client.send_json(call.once().service("minikv")).await?;
            output.answer(|| done(item), || response)?;
        }
        Ok(())
    }

    pub(crate) async fn list<T: Paged>(&self, call: ClientCall) -> Result<T, Failure> {
        read_list(&self.target, call).await
    }

    pub async fn read<T: DeserializeOwned>(&self, call: ClientCall) -> Result<T, Failure> {
        ask(&self.target, call).await
    }
}

pub(crate) fn with_json(call: ClientCall, body: &impl Serialize) -> ClientCall {
    let text = json::encode(body);
    call.content(CallBody::Bytes(Bytes::from(text)), None)
}

/// Prints lines in columns, or one JSON value for each.
pub fn print<T: Serialize, const N: usize>(
    output: Output,
    header: [&str; N],
    lines: &[T],
    row: impl Fn(&T) -> [String; N],
) -> Result<(), Failure> {
    if output.json {
        for line in lines {
            output.answer(String::new, || serde_json::json!(line))?;
        }
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header);
    for line in lines {
        table.add_row(row(line).map(|cell| visible(&cell)));
    }
    output.answer(|| table.to_string(), || serde_json::Value::Null)
}
