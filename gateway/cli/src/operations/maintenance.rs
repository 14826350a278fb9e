//! `minikv verify`, `repair` and `compact`: maintenance of one node. The server does the work;
//! these commands start it and show its progress.
//!
//! Always true: interrupting a command does not stop the task, and running the command again
//! reattaches to it.
//!
//! Elsewhere: verifying a standby, which has no server (`standby::verify`).

use std::time::Duration;

use clap::Args;
use http::Method;
use indicatif::{ProgressBar, ProgressStyle};
use minikv_admin::maintenance::{Damage, Upkeep};
use minikv_config::{Environment, sources};

use super::status::size;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};
use minikv_transfer::standby;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # Check that no object data is missing
  minikv verify
  # Also read and check every byte
  minikv verify --deep
  minikv verify --deep --json | jq .damage
  # Check a standby whose follower has stopped
  minikv verify --deep --data-dir /srv/minikv

Checks only the node that you connect to, and its drives. The exit code is 1 if any data is corrupt or missing, or a drive is offline; `minikv repair` repairs data that has \
another copy. If you interrupt the command, the check continues on the server; run the command again to see its progress.")]
pub struct VerifyArgs {
    /// Read and check every byte, leaving at least half of the disk time to clients
    #[arg(long)]
    deep: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv repair

Reads every byte on the node that you connect to, and restores corrupt or missing data from its mirror copy on the same disk or from \
other nodes. Damaged fragments on its drives are rebuilt from the other fragments. Nothing is deleted. If anything cannot be repaired, the command explains what to do and exits with code 1. If you interrupt the command, the \
repair continues on the server.")]
pub struct RepairArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  minikv compact

Reclaims all garbage on the node that you connect to. The server compacts automatically once garbage exceeds a quarter of the live data, \
and earlier as the disk fills. Deleted and overwritten objects become garbage after `store.release-after-seconds`, or much \
sooner on a nearly full disk; the command reports how much is still pending.")]
pub struct CompactArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn verify(args: VerifyArgs, output: Output) -> Result<(), Failure> {
    let task = if args.deep { "verify-deep" } else { "verify" };
    let (done, fix) = if minikv_client::local_standby::selected_by(&args.target)?.is_some() {
        let dir = sources::data_dir(args.target.data_dir.as_deref(), &Environment::of_process())?;
        standby::verify::run(&dir, args.deep, output).await?
    } else {
        (finish(task, &args.target, output).await?, "minikv repair")
    };
    output.answer(|| inspected(&done), || serde_json::json!(done))?;
    ended(&done)?;
    match done.damage.len() as u64 + done.more_damage {
        0 => Ok(()),
        count => {
            let what = format!("{count} damaged or missing, see above");
            Err(Failure::new(Exit::Failure, what).fix(distinct_fixes(&done, fix).join("\n")))
        }
    }
}

/// The server's advice for the damage that remains, and `usual` where it gives none.
fn distinct_fixes<'a>(done: &'a Upkeep, usual: &'a str) -> Vec<&'a str> {
    let mut fixes = Vec::new();
    for damage in done.damage.iter().filter(|damage| !damage.repaired) {
        let fix = damage.fix.as_deref().unwrap_or(usual);
        if !fixes.contains(&fix) {
            fixes.push(fix);
        }
    }
    if fixes.is_empty() {
        fixes.push(usual);
    }
    fixes
}

pub async fn repair(args: RepairArgs, output: Output) -> Result<(), Failure> {
    let done = finish("repair", &args.target, output).await?;
    output.answer(|| inspected(&done), || serde_json::json!(done))?;
    ended(&done)?;
    let left = done.damage.iter().filter(|damage| !damage.repaired).count() as u64;
    match left + done.more_damage {
        0 => Ok(()),
        left => {
            let what = format!("{left} could not be repaired");
            let mut fixes: Vec<&str> = Vec::new();
            for fix in done
                .damage
                .iter()
                .filter_map(|damage| damage.fix.as_deref())
            {
                if !fixes.contains(&fix) {
                    fixes.push(fix);
                }
            }
            if done.more_damage > 0 {
                fixes.push("run minikv repair again for the items that are not listed");
            }
            Err(Failure::new(Exit::Failure, what).fix(fixes.join("\n")))
        }
    }
}

pub async fn compact(args: CompactArgs, output: Output) -> Result<(), Failure> {
    let done = finish("compact", &args.target, output).await?;
    output.answer(|| compacted(&done), || serde_json::json!(done))?;
    ended(&done)
}

fn compacted(done: &Upkeep) -> String {
    let freed = match done.freed_bytes {
        0 => "nothing to reclaim".to_owned(),
        freed => format!("reclaimed {}", size(freed)),
    };
    match done.unreleased_bytes {
        0 => freed,
        waiting => format!(
            "{freed}; {} of deleted data is waiting for the release delay (store.release-after-seconds)",
            size(waiting)
        ),
    }
}

/// Starts the task on the server and waits for it to finish.
async fn finish(task: &str, target: &ConnectionArgs, output: Output) -> Result<Upkeep, Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = CliClient::admin(target)?;
    let path = format!("/admin/v1/upkeep/{task}");
    let bar = output.progress_bar(0);
    let mut method = Method::POST;
    loop {
        let call = ClientCall::new(method).path(&path).service("minikv");
        let now: Upkeep = client.send_json(call).await?;
        if !now.running {
            bar.finish_and_clear();
            return Ok(now);
        }
        show(&bar, &now);
        tokio::time::sleep(POLL_INTERVAL).await;
        method = Method::GET;
    }
}

fn show(bar: &ProgressBar, now: &Upkeep) {
    let words = match now.phase.as_str() {
        "reading" => "{msg} {bytes} of {total_bytes} {wide_bar} {bytes_per_sec} {eta}",
        "compacting" => "{msg} {bytes} of {total_bytes} {wide_bar}",
        _ => "{msg} {human_pos} of {human_len} {wide_bar}",
    };
    if let Ok(style) = ProgressStyle::with_template(words) {
        bar.set_style(style);
    }
    bar.set_message(now.phase.clone());
    bar.set_length(now.total);
    bar.set_position(now.done);
}

fn ended(done: &Upkeep) -> Result<(), Failure> {
    match &done.error {
        None => Ok(()),
        Some(why) => Err(Failure::new(
            Exit::Failure,
            format!("the task did not finish: {why}"),
        )),
    }
}

fn inspected(done: &Upkeep) -> String {
    let mut text = format!("{} objects checked against the disk", done.objects);
    if done.read_bytes > 0 {
        text.push_str(&format!(", {} read and checked", size(done.read_bytes)));
    }
    text.push('\n');
    for line in &done.waits {
        text.push_str(&format!("WAITS   {line}\n"));
    }
    for damage in &done.damage {
        text.push_str(&line(damage));
    }
    if done.more_damage > 0 {
        text.push_str(&format!("and {} more\n", done.more_damage));
    }
    if done.damage.is_empty() && done.error.is_none() {
        text.push_str("no damage\n");
    }
    text
}

fn line(damage: &Damage) -> String {
    let word = if damage.repaired { "HEALED" } else { "DAMAGE" };
    match &damage.object {
        Some(object) => format!("{word}  {object}: {}\n", damage.what),
        None => format!("{word}  {}\n", damage.what),
    }
}
