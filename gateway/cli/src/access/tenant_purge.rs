//! `minikv tenant delete --purge`: shows what a suspended tenant owns, and deletes it.
//!
//! Always true: each step quotes the account number that was shown, so the command cannot delete a
//! later tenant with the same name.
//!
//! Elsewhere: the deletion itself (`ops::purge_tenant`).

use http::Method;
use minikv_model::object::byte_size::size;
use minikv_service::ops::purge_tenant::{LockedVersions, PurgePlan, PurgeRequest, PurgeStep};

use super::identity::with_json;
use super::tenant;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::to_the_second;
use minikv_client::output::{Output, fields, note, visible};
use minikv_client::{CliClient, ClientCall};
use minikv_client::{confirm, interrupt};

const REPEAT: &str = "repeat the command to continue";

fn describe(plan: &PurgePlan) -> String {
    let mut buckets = plan.bucket_names.join(", ");
    match plan.buckets.saturating_sub(plan.bucket_names.len() as u64) {
        0 => {}
        more => buckets += &format!(" and {more} more"),
    }
    let counts = [
        ("object versions", plan.versions),
        ("incomplete uploads", plan.uploads),
        ("users", plan.users),
        ("groups", plan.groups),
        ("access keys", plan.access_keys),
        ("policies", plan.policies),
        ("identity providers", plan.identity_providers),
    ];
    let mut lines = vec![("buckets", buckets), ("size", size(plan.bytes))];
    for (name, count) in counts {
        if count > 0 {
            lines.push((name, count.to_string()));
        }
    }
    let mut text = format!(
        "This permanently deletes tenant {} (account {}):\n",
        plan.tenant, plan.account
    );
    text += &fields(lines.iter().map(|(name, value)| (*name, value.as_str())));
    if plan.buckets_with_lock > 0 {
        text += "Versions that object lock protects will remain.\n";
    }
    text
}

fn describe_locked(locked: &LockedVersions) -> String {
    let mut line = format!(
        "bucket {}: locked versions: {}",
        locked.bucket, locked.versions
    );
    if let Some(until) = &locked.until {
        line += &format!(", retained until {} UTC", to_the_second(until));
    }
    if locked.legal_holds > 0 {
        line += &format!(", under legal hold: {}", locked.legal_holds);
    }
    visible(&format!("{line}; first keys: {}", locked.keys.join(", ")))
}

/// Runs all steps, and returns their sum.
async fn run_steps(
    client: &CliClient,
    call: &ClientCall,
    plan: &PurgePlan,
    output: Output,
) -> Result<PurgeStep, Failure> {
    let (mut total, progress) = (PurgeStep::default(), output.spinner());
    loop {
        let request = PurgeRequest {
            account: plan.account.clone(),
            after: total.next.take(),
        };
        let step: PurgeStep = client.send_json(with_json(call.clone(), &request)).await?;
        total.deleted_versions += step.deleted_versions;
        total.deleted_buckets += step.deleted_buckets;
        (total.done, total.next) = (step.done, step.next);
        for locked in step.locked {
            total.add_locked(locked);
        }
        if total.next.is_none() {
            progress.finish_and_clear();
            return Ok(total);
        }
        progress.set_message(format!(
            "deleted {} of {} object versions, {} of {} buckets",
            total.deleted_versions, plan.versions, total.deleted_buckets, plan.buckets
        ));
    }
}

pub async fn run(
    name: &str,
    is_confirmed: bool,
    target: &ConnectionArgs,
    output: Output,
) -> Result<(), Failure> {
    let client = CliClient::admin(target.connection()?)?.for_transfers()?;
    let call = |method| tenant::call(method, name, "purge").service("minikv");
    let plan: PurgePlan = client.send_json(call(Method::GET)).await?;
    if output.json {
        note(serde_json::json!({ "plan": plan }));
    } else {
        note(describe(&plan).trim_end());
    }
    if !is_confirmed && !confirm::agrees(output, "")? {
        let what = "not confirmed, so nothing was deleted";
        return Err(Failure::new(Exit::Precondition, what).fix("add --yes to delete the tenant"));
    }
    let step = call(Method::POST);
    let total = interrupt::until_stopped(run_steps(&client, &step, &plan, output), REPEAT).await?;
    let deleted = format!(
        "buckets: {}, object versions: {}",
        total.deleted_buckets, total.deleted_versions
    );
    let text = if total.done {
        format!("deleted tenant {name} ({deleted})")
    } else {
        let remaining: Vec<String> = total.locked.iter().map(describe_locked).collect();
        format!(
            "deleted all that is not locked ({deleted}); these remain:\n{}",
            remaining.join("\n")
        )
    };
    let json = serde_json::json!({
        "done": if total.done { "deleted" } else { "locked" }, "tenant": name,
        "buckets": total.deleted_buckets, "versions": total.deleted_versions, "locked": total.locked,
    });
    output.answer(|| text, || json)?;
    if total.done {
        return Ok(());
    }
    let what = format!("tenant {name} was not deleted, because object lock protects some versions");
    Err(Failure::new(Exit::Precondition, what)
        .fix("repeat the command after the retentions have ended and the legal holds are removed"))
}
