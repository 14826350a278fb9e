//! `minikv clock`: shows a server's time and floor, and confirms its clock.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::clock::ClockStatus;
use minikv_model::object::dates::rfc3339;
use serde_json::json;

use super::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::confirm::agrees;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct ClockArgs {
    #[command(subcommand)]
    what: ClockCommand,
}

#[derive(Debug, Subcommand)]
enum ClockCommand {
    /// Show the server's time, and the time by which data expires
    #[command(after_help = "Examples:\n  minikv clock status")]
    Status {
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Confirm that the server's clock is right, so that expiry catches up with it
    #[command(
        after_help = "Examples:\n  minikv clock confirm\n\nCheck the date first: everything that is due by it is deleted or unlocked."
    )]
    Confirm {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: ConnectionArgs,
    },
}

pub async fn run(args: ClockArgs, output: Output) -> Result<(), Failure> {
    let status = match args.what {
        ClockCommand::Status { target } => read(&target).await?,
        ClockCommand::Confirm { yes, target } => confirm(&target, yes, output).await?,
    };
    output.answer(|| text(&status), || json!(status))
}

async fn read(target: &ConnectionArgs) -> Result<ClockStatus, Failure> {
    ask(target, ClientCall::new(Method::GET).path("/admin/v1/clock")).await
}

async fn confirm(
    target: &ConnectionArgs,
    yes: bool,
    output: Output,
) -> Result<ClockStatus, Failure> {
    let status = read(target).await?;
    let follows_clock = status.clock_ms.abs_diff(status.floor_ms) <= 1_000;
    if status.trusted && status.problem.is_none() && follows_clock {
        return Ok(status);
    }
    let time = rfc3339(status.clock_ms);
    let plan = format!(
        "The server's clock shows {time}. Everything that is due by then will be deleted or unlocked.\n"
    );
    if !(yes || agrees(output, &plan)?) {
        let what = format!("the server's time, {time}, was not confirmed");
        return Err(Failure::new(Exit::Failure, what)
            .fix("if it is right, run the command again with --yes"));
    }
    let call = ClientCall::new(Method::POST)
        .path("/admin/v1/clock/confirm")
        .query("time_ms", &status.clock_ms.to_string());
    ask(target, call).await
}

fn text(status: &ClockStatus) -> String {
    let (clock, floor) = (rfc3339(status.clock_ms), rfc3339(status.floor_ms));
    let time = rfc3339(status.time_ms.unwrap_or(status.floor_ms));
    let trust = if status.trusted {
        "trusted"
    } else {
        "UNTRUSTED"
    };
    let mut text = format!("clock  {clock}\ntime   {time}, {trust}\nfloor  {floor}\n");
    text.extend(
        status
            .problem
            .iter()
            .map(|problem| format!("WARNS  {problem}\n")),
    );
    text
}
