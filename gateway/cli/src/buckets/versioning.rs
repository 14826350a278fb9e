//! `minikv bucket versioning`.

use clap::{Args, ValueEnum};
use http::Method;

use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv bucket versioning photos enable\n  minikv bucket versioning photos"
)]
pub struct VersioningArgs {
    /// Bucket name
    #[arg(value_parser = super::bucket::bucket_name)]
    name: String,
    /// Omit to show the current state
    change: Option<VersioningChange>,
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum VersioningChange {
    /// Keep overwritten and deleted objects as older versions
    #[value(aliases = ["enabled", "on"])]
    Enable,
    /// Stop creating versions, and keep the existing ones
    #[value(alias = "suspended")]
    Suspend,
}

pub async fn run(args: VersioningArgs, output: Output) -> Result<(), Failure> {
    let client = CliClient::new(args.target.connection()?)?;
    let call = |method| {
        ClientCall::new(method)
            .bucket(&args.name)
            .query("versioning", "")
    };
    let status = match args.change {
        Some(VersioningChange::Enable) => "Enabled".to_owned(),
        Some(VersioningChange::Suspend) => "Suspended".to_owned(),
        None => client
            .send_xml(call(Method::GET))
            .await?
            .text_of("Status")
            .to_owned(),
    };
    if args.change.is_some() {
        let xml =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        client.send(call(Method::PUT).document(xml.into())).await?;
    }
    let status = if status.is_empty() {
        "off".to_owned()
    } else {
        status.to_lowercase()
    };
    output.answer(
        || status.clone(),
        || serde_json::json!({ "bucket": args.name, "versioning": status }),
    )
}
