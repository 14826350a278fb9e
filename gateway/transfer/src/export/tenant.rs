//! `minikv tenant export`: writes a tenant's declared state, and a directory for each of its buckets.
//!
//! Always true:
//! * the export has no secrets, and nothing of another tenant;
//! * a directory is never shared with the export of another tenant or store;
//! * a repeated export keeps the earlier state, because a purge may have deleted most of it since;
//! * a bucket that cannot be read is reported, and the export continues.

use std::io::{self, ErrorKind, Write};
use std::path::Path;

use futures::stream::{self, StreamExt};
use minikv_base::env::task::read_ahead_unordered;
use minikv_config::text_file;
use minikv_declared::DeclaredState;
use minikv_model::object::byte_size::size;
use minikv_service::tenancy::identity::list::TenantLine;
use walkdir::WalkDir;

use super::destination::{Destination, Survey};
use super::file_names::{create_parents, file_path};
use super::{ExportSummary, Pass, Selection, ServerExport, into_directory};
use crate::objects::partial_file::PartialFile;
use minikv_client::connection::ConnectionArgs;
use minikv_client::declared;
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::pages;
use minikv_client::runtime::Work;
use minikv_client::{CliClient, presence};

/// No bucket can have this name.
const STATE_FILE: &str = "_state.toml";
/// Begins the second line of that file. Release 0.6 did not write this line.
const STORE_LINE: &str = "# Store ";
/// As for the response that the state comes from.
const MAX_STATE_MIB: u64 = 256;
const PARALLEL_BUCKETS: usize = 32;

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
        .filter(|one| one.is_shared() && is_used(&one.name))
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

fn read_state(path: &Path) -> io::Result<String> {
    String::from_utf8(text_file::read_bytes(path, MAX_STATE_MIB)?).map_err(io::Error::other)
}

fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let cannot = |cause| Failure::io(format!("cannot write {}", path.display()), &cause);
    let mut partial = PartialFile::create(path).map_err(cannot)?;
    partial.file.write_all(bytes).map_err(cannot)?;
    partial.finish(path).map_err(cannot)
}

struct TenantExport<'a> {
    server: ServerExport,
    store: String,
    owner: &'a TenantLine,
    state: &'a DeclaredState,
    dir: &'a Path,
    output: Output,
}

impl TenantExport<'_> {
    /// The lines of the state file that identify the tenant, and its store.
    fn headings(&self) -> [String; 2] {
        let TenantLine {
            name,
            account,
            created,
            ..
        } = self.owner;
        [
            format!("# Tenant {name}, account {account}"),
            format!("{STORE_LINE}{}, tenant created {created}", self.store),
        ]
    }

    /// Root's name for a bucket, and its directory.
    fn destination(&self, bucket: &str) -> (String, Destination) {
        let name = format!("{}:{bucket}", self.owner.name);
        // The place of a folder marker is inside its directory.
        let mut folder = file_path(self.dir, &format!("{bucket}/"));
        folder.pop();
        let destination = Destination::new(&folder, &self.store, &name, false);
        (name, destination)
    }

    /// Fails if the directory holds another export. `earlier` is its state file.
    async fn require_own_directory(&self, earlier: Option<&str>) -> Result<(), Failure> {
        let refuse = |whose: &str| {
            let what = format!("{} holds the export of {whose}", self.dir.display());
            Err(Failure::new(Exit::Precondition, what).fix("export into a new directory"))
        };
        if let Some(earlier) = earlier {
            let [tenant, store] = self.headings();
            if !earlier.contains(&tenant) {
                return refuse("another tenant");
            } else if earlier.contains(&store) {
                return Ok(());
            } else if earlier.contains(STORE_LINE) {
                return refuse("another store");
            }
        }
        let survey = self.survey().await?;
        let mut entries = WalkDir::new(self.dir).min_depth(2).into_iter();
        if earlier.is_some()
            && !survey.has_earlier_export
            && entries.any(|entry| !entry.is_ok_and(|entry| entry.file_type().is_dir()))
        {
            return refuse("an unknown store: none of its files matches an object of this one");
        }
        survey.require_own_files()
    }

    async fn survey(&self) -> Result<Survey, Failure> {
        let surveys = self.state.buckets.iter().map(|bucket| async {
            let (name, destination) = self.destination(&bucket.name);
            let mut survey = Survey::default();
            let pass = Pass::Survey(&destination, &mut survey);
            // A bucket that cannot be listed is not written either. The next pass reports it.
            if destination.needs_survey()
                && let Err(failure) = self.server.all(&name, Selection::default(), pass).await
                && failure.exit == Exit::Unavailable
            {
                return Err(failure);
            }
            Ok(survey)
        });
        let surveys = stream::iter(surveys);
        read_ahead_unordered(surveys, PARALLEL_BUCKETS, async |mut surveys| {
            let mut total = Survey::default();
            while let Some(survey) = surveys.next().await {
                total.add(survey?);
            }
            Ok(total)
        })
        .await
    }

    fn write_state(&self, earlier: Option<&str>) -> Result<(), Failure> {
        let toml = toml::to_string(self.state)
            .map_err(|error| Failure::new(Exit::Failure, format!("cannot write TOML: {error}")))?;
        let [tenant, store] = self.headings();
        let text = format!("{tenant}\n{store}\n{toml}");
        if earlier == Some(text.as_str()) {
            return Ok(());
        }
        if let Some(earlier) = earlier.filter(|earlier| *earlier != format!("{tenant}\n{toml}")) {
            let mut names = (1_u64..).map(|number| self.dir.join(format!("_state.{number}.toml")));
            let kept = names.find(|name| !name.exists());
            let kept = kept.expect("a directory has fewer than 2^64 files");
            write_file(&kept, earlier.as_bytes())?;
            self.output.warning(&format!(
                "the tenant's state has changed since the last export; the earlier one is in {}",
                kept.display()
            ));
        }
        write_file(&self.dir.join(STATE_FILE), text.as_bytes())
    }

    async fn write_all(&self) -> Result<ExportSummary, Failure> {
        let path = self.dir.join(STATE_FILE);
        let earlier = match read_state(&path) {
            Ok(earlier) => Some(earlier),
            Err(cause) if cause.kind() == ErrorKind::NotFound => None,
            Err(cause) => {
                return Err(Failure::io(
                    format!("cannot read {}", path.display()),
                    &cause,
                ));
            }
        };
        self.require_own_directory(earlier.as_deref()).await?;
        self.write_state(earlier.as_deref())?;
        let exports = self.state.buckets.iter();
        let exports = stream::iter(exports.map(|bucket| self.write_bucket(&bucket.name)));
        read_ahead_unordered(exports, PARALLEL_BUCKETS, async |mut exports| {
            let mut total = ExportSummary::default();
            while let Some(done) = exports.next().await.transpose()? {
                total.written += done.written;
                total.bytes += done.bytes;
                total.there += done.there;
                total.failed += done.failed;
                total.is_incomplete |= done.is_incomplete;
            }
            Ok(total)
        })
        .await
    }

    /// Fails only if the other buckets would fail too.
    async fn write_bucket(&self, bucket: &str) -> Result<ExportSummary, Failure> {
        let (name, destination) = self.destination(bucket);
        let cannot = |cause| Failure::io(format!("cannot create a directory for {name}"), &cause);
        create_parents(self.dir, &format!("{bucket}/")).map_err(cannot)?;
        let pass = Pass::Write(&destination);
        match self.server.all(&name, Selection::default(), pass).await {
            Err(mut failure) if failure.exit != Exit::Unavailable => {
                failure.what = format!("bucket {name}: {}", failure.what);
                self.server.bar.suspend(|| self.output.warn(&failure));
                Ok(ExportSummary {
                    is_incomplete: true,
                    ..ExportSummary::default()
                })
            }
            done => done,
        }
    }
}

pub fn run<'a>(
    tenant: &'a str,
    dir: &'a Path,
    target: &'a ConnectionArgs,
    output: Output,
) -> Work<'a> {
    Box::pin(export(tenant, dir, target, output))
}

async fn export(
    tenant: &str,
    dir: &Path,
    target: &ConnectionArgs,
    output: Output,
) -> Result<(), Failure> {
    let dir = drive_list::one_directory("the output directory", dir)?;
    let connection = target.connection()?;
    let mut state = declared::export(&CliClient::admin(connection.clone())?).await?;
    let shared_policies = keep_only(&mut state, tenant);
    let tenants = pages::tenants(target).await?;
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
    let export = TenantExport {
        store: presence::identify(&client).await?,
        server: ServerExport::new(client, output),
        owner: &owner.line,
        state: &state,
        dir: &dir,
        output,
    };
    let done = into_directory(&dir, export.write_all()).await?;
    export.server.bar.finish_and_clear();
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
