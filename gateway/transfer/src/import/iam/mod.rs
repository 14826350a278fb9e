//! `minikv import --iam`: copies MinIO's users, groups, policies, access keys and bucket quotas.

mod archive;
mod convert;

use std::path::Path;

use archive::{IamArchive, MAX_BYTES};
use http::Method;
use minikv_admin::providers::IdentityProviders;
use minikv_declared::apply::{ApplyOptions, ExistingItems};
use minikv_declared::{DeclaredBucket, DeclaredQuota, DeclaredState, TenantName};
use minikv_model::auth::external_name;
use minikv_service::store::Limit;
use serde::Deserialize;

use super::ImportArgs;
use super::minio::admin_call;
use super::report::MAX_NAMED;
use super::transfer::at_source;
use minikv_client::connection::ServerConnection;
use minikv_client::declared;
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};
use minikv_client::{CliClient, ClientCall};

const REMOVE_TOO: &str = "remove at the destination what was removed in MinIO";

pub struct IamImport<'a> {
    admin: CliClient,
    root_access_key: String,
    args: &'a ImportArgs,
    output: Output,
    skipped: usize,
    has_leftovers: bool,
}

/// Older versions of MinIO use `quota`, and newer ones `size`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct MinioQuota {
    quota: u64,
    size: u64,
}

/// Stands for no limit. A quota without an object limit would get one that MinIO does not have.
const ANY_OBJECTS: u64 = 1_000_000_000_000_000;

/// The object limit of a quota, unless it merely follows from the byte limit.
fn chosen_objects(DeclaredQuota { bytes, objects }: DeclaredQuota) -> Option<u64> {
    Limit { bytes, objects }.chosen_objects()
}

/// What still gives access in the default tenant, although the import does not have it.
fn leftovers(ours: &DeclaredState, imported: &DeclaredState) -> Vec<String> {
    let is_active = |tenant: &TenantName, enabled| tenant.is_default() && enabled != Some(false);
    let has_any = |names: &Option<Vec<String>>| names.as_ref().is_some_and(|all| !all.is_empty());
    let mut found = Vec::new();
    for group in ours
        .groups
        .iter()
        .filter(|it| is_active(&it.tenant, it.enabled))
    {
        if !imported.groups.iter().any(|it| it.name == group.name) {
            found.push(format!("group {}", group.name));
        }
    }
    for user in ours
        .users
        .iter()
        .filter(|it| is_active(&it.tenant, it.enabled))
    {
        // A sign-in creates a user without policies, and so does the import of a service account.
        let is_mapped = external_name::provider_of(&user.name).is_none() || has_any(&user.policies);
        let mut mapped = imported.users.iter().filter(|it| it.policies.is_some());
        if is_mapped && !mapped.any(|it| it.name == user.name) {
            found.push(format!("user {}", user.name));
        }
    }
    for key in ours
        .keys
        .iter()
        .filter(|it| is_active(&it.tenant, it.enabled))
    {
        let mut users = ours.users.iter().filter(|it| it.tenant.is_default());
        let is_blocked = users.any(|it| it.name == key.user && it.enabled == Some(false));
        if !is_blocked
            && !imported
                .keys
                .iter()
                .any(|it| it.access_key == key.access_key)
        {
            found.push(format!("access key {}", key.access_key));
        }
    }
    found
}

/// A first import has left nothing behind. MinIO's predefined policies are part of every import.
fn is_repeated(ours: &DeclaredState, imported: &DeclaredState) -> bool {
    let has_policy = |name: &String| ours.policies.iter().any(|it| it.name == *name);
    let has_key = |id: &String| ours.keys.iter().any(|it| it.access_key == *id);
    imported.policies.iter().any(|it| has_policy(&it.name))
        || imported.keys.iter().any(|it| has_key(&it.access_key))
}

pub(crate) fn read_archive(path: &Path) -> Result<Vec<u8>, Failure> {
    minikv_config::text_file::read_bytes(path, MAX_BYTES as u64 >> 20)
        .map_err(|cause| Failure::io(format!("cannot read {}", path.display()), &cause))
}

/// Fails if other machines could read the users' secret keys on their way to or from `endpoint`.
pub fn require_private(endpoint: &Endpoint, args: &ImportArgs) -> Result<(), Failure> {
    if args.allow_plaintext || !endpoint.url().is_exposed() {
        return Ok(());
    }
    let what = format!(
        "{endpoint} does not use TLS, so the users' secret keys would cross the network in plain text"
    );
    Err(Failure::new(Exit::Usage, what)
        .fix("use https:// or an SSH tunnel to localhost, or pass --allow-plaintext"))
}

pub(crate) async fn download_archive(source: &CliClient) -> Result<Vec<u8>, Failure> {
    let archive = source.download(admin_call("export-iam"), MAX_BYTES).await;
    archive
        .map(Vec::from)
        .map_err(|failure| match at_source(failure) {
            failure if failure.fix.is_some() => failure,
            failure => failure
                .fix("--iam requires a MinIO server, and a key that is allowed admin:ExportIAM"),
        })
}

impl<'a> IamImport<'a> {
    pub fn new(
        ours: ServerConnection,
        args: &'a ImportArgs,
        output: Output,
    ) -> Result<IamImport<'a>, Failure> {
        require_private(ours.http()?, args)?;
        Ok(IamImport {
            root_access_key: ours.keys()?.access_key.clone(),
            admin: CliClient::admin(ours)?.for_transfers()?,
            args,
            output,
            skipped: 0,
            has_leftovers: false,
        })
    }

    fn skip(&mut self, problem: &str) {
        self.skipped += 1;
        self.output.warn(&Failure::new(
            Exit::Failure,
            visible(&format!("skipped {problem}")),
        ));
    }

    async fn apply(&self, state: &DeclaredState, existing: ExistingItems) -> Result<(), Failure> {
        let options = ApplyOptions {
            dry_run: self.args.dry_run,
            existing,
        };
        declared::apply(&self.admin, state, options, self.output).await
    }

    /// minikv cannot tell what MinIO has removed from what was created here, so the user must say.
    fn report_leftovers(&mut self, ours: &DeclaredState, imported: &DeclaredState) {
        let others = leftovers(ours, imported);
        if !others.is_empty() {
            let named: Vec<_> = others.iter().take(MAX_NAMED).map(String::as_str).collect();
            let text = format!(
                "not part of this import, but still active at the destination ({} in all): {}",
                others.len(),
                named.join(", ")
            );
            self.output.hint(&visible(&text), REMOVE_TOO);
            self.has_leftovers = !self.args.keep_iam && is_repeated(ours, imported);
        }
    }

    /// `source_key`: the access key that the archive was downloaded with.
    pub async fn identities(
        &mut self,
        archive: &[u8],
        source_key: Option<&str>,
    ) -> Result<(), Failure> {
        let archive = IamArchive::parse(archive).map_err(|why| {
            Failure::new(
                Exit::Usage,
                format!("not an archive of MinIO's users: {why}"),
            )
            .fix("create one with: mc admin cluster iam export ALIAS")
        })?;
        let call = ClientCall::new(Method::GET)
            .path("/admin/v1/identity-providers")
            .service("minikv");
        let IdentityProviders { mut providers } = self.admin.send_json(call).await?;
        providers.retain(|provider| provider.enabled && provider.tenant == TenantName::default().0);
        let root_names: Vec<_> = source_key
            .into_iter()
            .chain([self.root_access_key.as_str()])
            .collect();
        let converted = convert::convert(&archive, &providers, &root_names).map_err(|why| {
            Failure::new(Exit::Failure, visible(&why))
                .fix("correct this and import again; nothing was imported")
        })?;
        let ours = declared::export(&self.admin).await?;
        self.report_leftovers(&ours, &converted.state);
        let existing = if self.args.overwrite_iam {
            ExistingItems::Update
        } else {
            ExistingItems::Reject
        };
        self.apply(&converted.state, existing).await.map_err(|failure| match failure.code.as_deref() {
            Some("Exists") => failure.fix("to take MinIO's values, add --overwrite-iam; add --dry-run too, to list the differences"),
            _ => failure,
        })?;
        for warning in &converted.warnings {
            self.output.hint(warning, super::policy::REVIEW);
        }
        for user in &converted.locked_out {
            self.output.hint(&format!("user {user} is imported as disabled, because MinIO denies all access to members of a disabled group"), &format!("to restore its other permissions, run minikv user enable {user}"));
        }
        converted
            .skipped
            .iter()
            .for_each(|problem| self.skip(problem));
        Ok(())
    }

    /// Runs after the objects are copied, because MinIO lets a bucket exceed its quota.
    pub async fn quotas(&mut self, source: &CliClient, buckets: &[String]) -> Result<(), Failure> {
        let (ours, mut state) = (
            declared::export(&self.admin).await?.buckets,
            DeclaredState::default(),
        );
        for bucket in buckets {
            let call = admin_call("get-bucket-quota").query("bucket", bucket);
            let bytes = match source.send_json(call).await {
                Ok(MinioQuota { size: 0, quota }) => quota,
                Ok(MinioQuota { size, .. }) => size,
                Err(failure) if failure.exit == Exit::NotFound => 0,
                Err(failure) => {
                    self.skip(&format!("the quota of {bucket}: {}", failure.what));
                    continue;
                }
            };
            let name = self.args.into.as_ref().unwrap_or(bucket);
            let here = ours
                .iter()
                .find(|here| here.name == *name && here.tenant.is_default());
            match here.map(|here| here.quota) {
                Some(Some(quota)) if bytes == 0 && quota.bytes.is_some() => self.output.hint(
                    &format!("{name} has no quota in MinIO, but still has one at the destination"),
                    REMOVE_TOO,
                ),
                _ if bytes == 0 => {}
                None if !self.args.dry_run => self.skip(&format!(
                    "the quota of {name}: the default tenant has no such bucket"
                )),
                Some(Some(quota)) if quota.bytes == Some(bytes) && chosen_objects(quota).is_some() => {}
                Some(Some(quota)) if quota.bytes == Some(bytes) && !self.args.overwrite_iam => self.output.hint(
                    &format!("the quota of {name} also limits the number of objects, unlike MinIO's"),
                    "to lift that limit, add --overwrite-iam",
                ),
                Some(Some(_)) if !self.args.overwrite_iam => self.skip(&format!(
                    "the quota of {name}: the bucket has a different quota; --overwrite-iam replaces it"
                )),
                _ => state.buckets.push(DeclaredBucket {
                    name: name.clone(),
                    quota: Some(DeclaredQuota {
                        bytes: Some(bytes),
                        objects: here.and_then(|here| chosen_objects(here.quota?)).or(Some(ANY_OBJECTS)),
                    }),
                    ..DeclaredBucket::default()
                }),
            }
        }
        if state.buckets.is_empty() {
            return Ok(());
        }
        self.apply(&state, ExistingItems::Update).await
    }

    /// Fails if any item was skipped, or is active only at the destination.
    pub fn finish(self) -> Result<(), Failure> {
        match self.skipped {
            0 if self.has_leftovers => Err(Failure::new(
                Exit::Precondition,
                "the destination has active users, groups or access keys that MinIO does not have",
            )
            .fix("disable or delete those that were removed in MinIO; add --keep-iam if the others are meant to stay")),
            0 => Ok(()),
            count => Err(Failure::new(
                Exit::Failure,
                format!(
                    "{count} of MinIO's users, groups, policies, keys and quotas could not be imported"
                ),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chosen_object_limit_is_kept() {
        let chosen = |objects| {
            chosen_objects(DeclaredQuota {
                bytes: Some(1 << 20),
                objects: Some(objects),
            })
        };
        assert_eq!(
            [1_024, 7, ANY_OBJECTS].map(chosen),
            [None, Some(7), Some(ANY_OBJECTS)]
        );
    }
}
