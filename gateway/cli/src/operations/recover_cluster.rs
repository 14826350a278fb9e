//! `minikv cluster recover`: continues with the surviving nodes after the permanent loss of a
//! majority.
//!
//! Always true: recovery accepts only the loss that was shown to the operator. The server rejects
//! the request if the cluster has changed since then.

use std::io::{IsTerminal, Write};

use clap::Args;
use http::Method;
use minikv_admin::recover::{PATH, Recovery, UnreadableObjects};
use minikv_model::object::dates::rfc3339;
use serde_json::json;

use super::cluster::{ask, node_id};
use super::status::size;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

const MOVE_DRIVES: &str = "if drives of the lost nodes are intact, move them to a surviving node and run `minikv drive add PATH`";

pub const HELP: &str = "\
Examples:
  # Show what would be lost and ask for confirmation
  minikv cluster recover --lost 2,3
  # Only show what would be lost
  minikv cluster recover --lost 2,3 --dry-run
  # For scripts: confirm that the lost nodes are off and will stay off
  minikv cluster recover --lost 2,3 --yes

Run this command on a surviving node while its server is running. It fails if a lost node still responds or if a majority of the nodes \
remains. To replace a lost node afterward: minikv server --join TOKEN@HOST:9002 --replace 2

With erasure coding, the surviving nodes may hold too few fragments of some objects. The command counts those objects before it acts. \
They are not deleted, and become readable again if you add the drives of the lost nodes to a surviving node.";

#[derive(Args, Debug)]
pub struct RecoverClusterArgs {
    /// Comma-separated IDs or host names of all permanently lost nodes
    #[arg(long, value_name = "NODE,...", required = true, value_delimiter = ',')]
    lost: Vec<String>,
    /// Show what would be lost without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Confirm, without a prompt, that the lost nodes are powered off and will stay off
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: RecoverClusterArgs, output: Output) -> Result<(), Failure> {
    let mut lost = Vec::new();
    for name in &args.lost {
        lost.push(node_id(&args.target, name).await?);
    }
    let lost = list(&lost, ",");
    let call = |method| ClientCall::new(method).path(PATH).query("lost", &lost);
    let plan: Recovery = ask(&args.target, call(Method::GET)).await?;
    if args.dry_run {
        return output.answer(|| text(&plan), || json!(plan));
    }
    if !args.yes {
        let is_terminal = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if output.json || !is_terminal || !agrees(&plan)? {
            output.answer(|| text(&plan), || json!(plan))?;
            let again = format!("minikv cluster recover --lost {lost} --yes");
            output.hint("nothing was changed", &again);
            return Ok(());
        }
    } else if let Some(unreadable) = &plan.unreadable {
        output.warn(&Failure::new(Exit::Failure, unreadable_text(unreadable)).fix(MOVE_DRIVES));
    }
    let incarnation = plan.incarnation.to_string();
    let run = call(Method::POST).query("incarnation", &incarnation);
    let mut done: Recovery = ask(&args.target, run).await?;
    done.unreadable = plan.unreadable;
    output.answer(|| done_text(&done), || json!(done))
}

fn list(nodes: &[u64], between: &str) -> String {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    nodes.join(between)
}

/// Requires the operator to type the node IDs, so that a habitual "yes" is not enough.
fn agrees(plan: &Recovery) -> Result<bool, Failure> {
    let failed = |cause| Failure::io("cannot prompt for confirmation", &cause);
    let lost = list(&plan.lost, ",");
    let mut asked = std::io::stderr().lock();
    write!(
        asked,
        "{}\nAre these nodes powered off, and will they stay off? If they are running anywhere, the store will split into two.\nType {lost} to remove them permanently: ",
        text(plan)
    )
    .map_err(failed)?;
    asked.flush().map_err(failed)?;
    let said = minikv_client::confirm::read_line().map_err(failed)?;
    let said: String = said.chars().filter(|c| !c.is_whitespace()).collect();
    Ok(said == lost)
}

fn text(plan: &Recovery) -> String {
    let mut text = format!(
        "Nodes to remove permanently:  {}\nSurviving nodes:              {}\n\nData stored only on the lost nodes is gone. The surviving nodes have every write up to:\n",
        list(&plan.lost, ", "),
        list(&plan.survivors, ", ")
    );
    for one in &plan.groups {
        let until = one.complete_until_ms.map(rfc3339);
        let until = until.unwrap_or_else(|| "(unknown)".to_owned());
        text.push_str(&format!("  group {:<3} {until}", one.group));
        if one.missing_contents > 0 {
            text.push_str(&format!(
                "; the data of {} large objects had not been copied here",
                one.missing_contents
            ));
        }
        text.push('\n');
    }
    text.push_str(
        "Each time is that of the last surviving write. A group with no later writes has lost nothing.\n",
    );
    if let Some(unreadable) = &plan.unreadable {
        let what = unreadable_text(unreadable);
        text.push_str(&format!(
            "\nWARNING: {what}.\nThey are not deleted: {MOVE_DRIVES}.\n"
        ));
    }
    text
}

fn unreadable_text(unreadable: &UnreadableObjects) -> String {
    if unreadable.pack_bytes == 0 {
        return "the fragments on the surviving nodes could not be counted, so objects may be unreadable".to_owned();
    }
    format!(
        "{}{} object{} cannot be read, because too few fragments are on the surviving nodes ({} of objects are in the affected packs)",
        if unreadable.partial { "at least " } else { "" },
        unreadable.objects,
        if unreadable.objects == 1 { "" } else { "s" },
        size(unreadable.pack_bytes)
    )
}

fn done_text(done: &Recovery) -> String {
    let mut text = format!(
        "The cluster continues with nodes {}. Nodes {} can never rejoin.\nTo replace them, run the command that `minikv cluster token` prints and add --replace {}\n",
        list(&done.survivors, ", "),
        list(&done.lost, ", "),
        done.lost.first().copied().unwrap_or_default()
    );
    if done.unreadable.is_some() {
        text.push_str("`minikv verify` lists the objects that cannot be read.\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use minikv_admin::recover::GroupToRecover;

    use super::*;

    #[test]
    fn recovery_plan_shows_what_would_be_lost() {
        let group = |group, complete_until_ms, missing_contents| GroupToRecover {
            group,
            node: 1,
            members: vec![1],
            complete_until_ms,
            missing_contents,
        };
        let plan = Recovery {
            incarnation: 1,
            lost: vec![2, 3],
            survivors: vec![1],
            groups: vec![group(0, Some(1_767_225_600_000), 0), group(1, None, 2)],
            unreadable: Some(UnreadableObjects {
                objects: 7,
                pack_bytes: 1 << 30,
                partial: true,
            }),
        };
        let text = text(&plan);
        assert!(
            text.contains("Nodes to remove permanently:  2, 3"),
            "{text}"
        );
        assert!(text.contains("group 0   2026-01-01T00:00:00"), "{text}");
        assert!(text.contains("2 large objects"), "{text}");
        assert!(text.contains("at least 7 objects cannot be read"), "{text}");
    }
}
