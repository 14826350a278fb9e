//! `minikv import --iam`: copies MinIO's users, groups, policies, access keys and bucket quotas.

mod archive;
mod convert;

use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;

use archive::{IamArchive, MAX_BYTES};
use http::Method;
use minikv_admin::http::providers::IdentityProviders;
use minikv_service::declared::{DeclaredBucket, DeclaredQuota, DeclaredState, TenantName};
use minikv_service::ops::apply::{ApplyOptions, ExistingItems};
use minikv_service::store::Limit;
use serde::Deserialize;

use super::ImportArgs;
use super::minio::admin_call;
use super::report::MAX_NAMED;
use super::transfer::at_source;
use crate::apply;
use crate::client::{CliClient, ClientCall};
use crate::connection::ServerConnection;
use crate::exit::{Exit, Failure};
use crate::output::{Output, visible};

const REMOVE_TOO: &str =
    "remove at the destination what was removed in MinIO; an import deletes nothing";

pub struct IamImport<'a> {
    admin: CliClient,
    root_access_key: String,
    args: &'a ImportArgs,
    output: Output,
    skipped: usize,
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

/// The default tenant's groups, users and access keys.
fn identities(state: &DeclaredState, with_disabled: bool) -> BTreeSet<String> {
    let groups = state
        .groups
        .iter()
        .map(|it| ("group", &it.name, &it.tenant, it.enabled));
    let users = state
        .users
        .iter()
        .map(|it| ("user", &it.name, &it.tenant, it.enabled));
    let keys = state
        .keys
        .iter()
        .map(|it| ("access key", &it.access_key, &it.tenant, it.enabled));
    groups
        .chain(users)
        .chain(keys)
        .filter(|(_, _, tenant, enabled)| {
            tenant.is_default() && (with_disabled || *enabled != Some(false))
        })
        .map(|(kind, name, ..)| format!("{kind} {name}"))
        .collect()
}

pub fn read_archive(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|cause| Failure::io(format!("cannot read {}", path.display()), &cause))?;
    Ok(bytes)
}

pub async fn download_archive(source: &CliClient) -> Result<Vec<u8>, Failure> {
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
        Ok(IamImport {
            root_access_key: ours.keys()?.access_key.clone(),
            admin: CliClient::admin(ours)?.for_transfers()?,
            args,
            output,
            skipped: 0,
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
        apply::apply(&self.admin, state, options, self.output).await
    }

    /// A tenant's own policy takes precedence over an imported one with the same name.
    fn check_not_shadowed(ours: &DeclaredState, imported: &DeclaredState) -> Result<(), Failure> {
        for own in &ours.policies {
            if own.tenant == Some(TenantName::default().0)
                && imported
                    .policies
                    .iter()
                    .any(|policy| policy.name == own.name)
            {
                let what = format!(
                    "the default tenant has its own policy {}, which imported users would get instead of MinIO's",
                    own.name
                );
                return Err(Failure::new(Exit::Failure, what).fix("rename one of the two policies"));
            }
        }
        Ok(())
    }

    fn warn_of_removed(&self, ours: &DeclaredState, imported: &DeclaredState) {
        let others = &identities(ours, false) - &identities(imported, true);
        if !others.is_empty() {
            let named: Vec<_> = others.iter().take(MAX_NAMED).map(String::as_str).collect();
            let text = format!(
                "not part of this import, but still active at the destination ({} in all): {}",
                others.len(),
                named.join(", ")
            );
            self.output.hint(&visible(&text), REMOVE_TOO);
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
        let ours = apply::export(&self.admin).await?;
        Self::check_not_shadowed(&ours, &converted.state)?;
        self.warn_of_removed(&ours, &converted.state);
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
            apply::export(&self.admin).await?.buckets,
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

    /// Fails if any item was skipped.
    pub fn finish(self) -> Result<(), Failure> {
        match self.skipped {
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
