//! `minikv tenant export`: writes a tenant's declared state, and a directory for each of its buckets.
//!
//! Always true:
//! * the export has no secrets, and nothing of another tenant;
//! * a bucket that cannot be read is reported, and the export continues.

use std::io::Write;
use std::path::Path;

use minikv_model::object::byte_size::size;
use minikv_service::declared::DeclaredState;

use super::file_names::make_place;
use super::{ExportSummary, all, into_directory};
use crate::client::CliClient;
use crate::connection::ConnectionArgs;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::partial_file::PartialFile;
use crate::{apply, drive_list};

/// No bucket can have this name.
const STATE_FILE: &str = "_state.toml";

/// Removes the items of other tenants. Returns the names of the policies for all tenants that this
/// one uses. They are removed too, because they can name other tenants' buckets.
fn keep_only(state: &mut DeclaredState, tenant: &str) -> Vec<String> {
    state.tenants.retain(|one| one.name == tenant);
    state.groups.retain(|one| one.tenant.0 == tenant);
    state.users.retain(|one| one.tenant.0 == tenant);
    state.keys.retain(|one| one.tenant.0 == tenant);
    state.buckets.retain(|one| one.tenant.0 == tenant);
    let (own, others): (Vec<_>, Vec<_>) = std::mem::take(&mut state.policies)
        .into_iter()
        .partition(|one| one.tenant.as_deref() == Some(tenant));
    let is_used = |name: &String| {
        let of_users = state.users.iter().map(|user| &user.policies);
        let attached = of_users.chain(state.groups.iter().map(|group| &group.policies));
        attached.flatten().any(|names| names.contains(name))
            && own.iter().all(|one| one.name != *name)
    };
    let shared = others
        .into_iter()
        .filter(|one| one.tenant.is_none() && is_used(&one.name))
        .map(|one| one.name)
        .collect();
    state.policies = own;
    shared
}

fn left_out(state: &DeclaredState, shared_policies: &[String]) -> Vec<String> {
    let mut lines = vec![
        "secret keys, object metadata and tags, and incomplete uploads".to_owned(),
        "settings that minikv apply lacks, such as ACLs, notifications and replication".to_owned(),
    ];
    let versioned = state.buckets.iter().filter(|one| one.versioning.is_some());
    let versioned: Vec<&str> = versioned.map(|one| one.name.as_str()).collect();
    if !versioned.is_empty() {
        lines.push(format!("old versions in {}", versioned.join(", ")));
    }
    if !shared_policies.is_empty() {
        let names = shared_policies.join(", ");
        lines.push(format!("policies of all tenants: {names}"));
    }
    lines
}

fn write_state(state: &DeclaredState, path: &Path) -> Result<(), Failure> {
    let text = toml::to_string(state)
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot write TOML: {error}")))?;
    let cannot = |cause| Failure::io(format!("cannot write {}", path.display()), &cause);
    let mut partial = PartialFile::create(path).map_err(cannot)?;
    partial.file.write_all(text.as_bytes()).map_err(cannot)?;
    partial.finish(path).map_err(cannot)
}

async fn write_all(
    client: &CliClient,
    state: &DeclaredState,
    dir: &Path,
    output: Output,
) -> Result<ExportSummary, Failure> {
    write_state(state, &dir.join(STATE_FILE))?;
    let mut total = ExportSummary::default();
    for bucket in &state.buckets {
        let name = format!("{}:{}", bucket.tenant.0, bucket.name);
        let cannot = |cause| Failure::io(format!("cannot create a directory for {name}"), &cause);
        // The place of a folder marker is inside its directory.
        let mut folder = make_place(dir, &format!("{}/", bucket.name)).map_err(cannot)?;
        folder.pop();
        match all(client, &name, "", Some(&folder), output).await {
            Ok(done) => {
                total.written += done.written;
                total.bytes += done.bytes;
                total.there += done.there;
                total.failed += done.failed;
            }
            Err(failure) if failure.exit == Exit::Unavailable => return Err(failure),
            Err(mut failure) => {
                total.is_incomplete = true;
                failure.what = format!("bucket {name}: {}", failure.what);
                output.warn(&failure);
            }
        }
    }
    Ok(total)
}

pub async fn run(
    tenant: &str,
    dir: &Path,
    target: &ConnectionArgs,
    output: Output,
) -> Result<(), Failure> {
    let dir = drive_list::one_directory("the output directory", dir)?;
    let connection = target.connection()?;
    let mut state = apply::export(&CliClient::admin(connection.clone())?).await?;
    let shared_policies = keep_only(&mut state, tenant);
    if state.tenants.is_empty() {
        let what = format!("there is no tenant {tenant}");
        return Err(Failure::new(Exit::NotFound, what).fix("minikv tenant ls"));
    }
    let client = CliClient::new(connection)?;
    let done = into_directory(Some(&dir), write_all(&client, &state, &dir, output)).await?;
    let left_out = left_out(&state, &shared_policies);
    let text = format!(
        "tenant {tenant} -> {}: {} written ({}), {} already present\nnot exported:\n  {}",
        dir.display(),
        done.written,
        size(done.bytes),
        done.there,
        left_out.join("\n  ")
    );
    let json = serde_json::json!({
        "tenant": tenant, "buckets": state.buckets.len(), "written": done.written, "bytes": done.bytes,
        "there": done.there, "failed": done.failed, "left_out": left_out,
    });
    output.answer(|| text, || json)?;
    if done.failed > 0 || done.is_incomplete {
        let what = "the export is incomplete; the lines above name what could not be written";
        return Err(Failure::new(Exit::Failure, what));
    }
    Ok(())
}
