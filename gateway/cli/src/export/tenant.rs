//! `minikv tenant export`: writes a tenant's declared state, and a directory for each of its buckets.
//!
//! Always true:
//! * the export has no secrets, and nothing of another tenant;
//! * a repeated export keeps the earlier state, because a purge may have deleted most of it since;
//! * a bucket that cannot be read is reported, and the export continues.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

use minikv_model::object::byte_size::size;
use minikv_service::declared::DeclaredState;
use minikv_service::tenancy::identity::list::TenantLine;

use super::file_names::make_place;
use super::{ExportSummary, all, into_directory};
use crate::client::CliClient;
use crate::connection::ConnectionArgs;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::partial_file::PartialFile;
use crate::{apply, drive_list, tenant};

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

fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let cannot = |cause| Failure::io(format!("cannot write {}", path.display()), &cause);
    let mut partial = PartialFile::create(path).map_err(cannot)?;
    partial.file.write_all(bytes).map_err(cannot)?;
    partial.finish(path).map_err(cannot)
}

/// Fails if `dir` holds another tenant's export.
fn write_state(
    owner: &TenantLine,
    state: &DeclaredState,
    dir: &Path,
    output: Output,
) -> Result<(), Failure> {
    let toml = toml::to_string(state)
        .map_err(|error| Failure::new(Exit::Failure, format!("cannot write TOML: {error}")))?;
    let heading = format!("# Tenant {}, account {}", owner.name, owner.account);
    let (path, text) = (dir.join(STATE_FILE), format!("{heading}\n{toml}"));
    let earlier = match fs::read(&path) {
        Ok(earlier) if earlier == text.as_bytes() => return Ok(()),
        Ok(earlier) => earlier,
        Err(cause) if cause.kind() == ErrorKind::NotFound => {
            return write_file(&path, text.as_bytes());
        }
        Err(cause) => {
            return Err(Failure::io(
                format!("cannot read {}", path.display()),
                &cause,
            ));
        }
    };
    if !String::from_utf8_lossy(&earlier).contains(&heading) {
        let what = format!("{} holds the export of another tenant", dir.display());
        return Err(Failure::new(Exit::Precondition, what).fix("export into a new directory"));
    }
    let mut names = (1_u64..).map(|number| dir.join(format!("_state.{number}.toml")));
    let kept = names.find(|name| !name.exists());
    let kept = kept.expect("a directory has fewer than 2^64 files");
    write_file(&kept, &earlier)?;
    output.warning(&format!(
        "the tenant's state has changed since the last export; the earlier one is in {}",
        kept.display()
    ));
    write_file(&path, text.as_bytes())
}

async fn write_all(
    client: &CliClient,
    owner: &TenantLine,
    state: &DeclaredState,
    dir: &Path,
    output: Output,
) -> Result<ExportSummary, Failure> {
    write_state(owner, state, dir, output)?;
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
    let tenants = tenant::list(target).await?;
    let owner = tenants.iter().find(|one| one.line.name == tenant);
    let Some(owner) = owner.filter(|_| !state.tenants.is_empty()) else {
        let what = format!("there is no tenant {tenant}");
        return Err(Failure::new(Exit::NotFound, what).fix("minikv tenant ls"));
    };
    if owner.suspension.is_none() {
        output.warning(&format!(
            "tenant {tenant} is not suspended, so the export may miss changes that its clients make"
        ));
    }
    let client = CliClient::new(connection)?;
    let writing = write_all(&client, &owner.line, &state, &dir, output);
    let done = into_directory(Some(&dir), writing).await?;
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
