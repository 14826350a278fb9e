//! `--stopped` on a cluster node that lacks some groups: exports the objects of those that it has.
//!
//! Only group 0 has the names of buckets, so a bucket can also be given as `@ID`.
//!
//! Always true: such an export says that it is partial, and exits with code 1.

use std::error::Error;
use std::fs::File;

use indicatif::ProgressBar;
use minikv_base::ids::{BucketId, GroupId};
use minikv_server::offline::PartialStore;
use minikv_service::ops::decode_version;
use minikv_service::store::{GatewayStore, ListItem, ListPoint, ListRequest, Version};

use super::{ExportSummary, Object, Pass, Selection};
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::output::{Output, visible};

pub(super) struct PartialExport<'a> {
    source: &'a PartialStore,
    store: GatewayStore,
    bucket: &'a str,
    id: BucketId,
    output: Output,
}

fn unreadable(error: impl Error + 'static) -> Failure {
    Failure::new(Exit::Failure, chain(&error))
}

pub(super) fn failure(done: &ExportSummary) -> Failure {
    let groups = Vec::from_iter(done.missing_groups.iter().map(u16::to_string));
    let mut what = format!(
        "the export is partial: this node has no usable replica of groups {}, so objects may be missing or outdated",
        groups.join(", ")
    );
    if done.failed > 0 || done.is_incomplete {
        what.push_str(". Some of its own objects could not be read; see the lines above");
    }
    Failure::new(Exit::Failure, what)
        .fix("for the other objects, export from a running node without --stopped")
}

impl<'a> PartialExport<'a> {
    pub async fn new(
        source: &'a PartialStore,
        bucket: &'a str,
        output: Output,
    ) -> Result<PartialExport<'a>, Failure> {
        Ok(PartialExport {
            id: find_bucket(source, bucket).await?,
            store: GatewayStore::local(source.node.kv()),
            source,
            bucket,
            output,
        })
    }

    pub async fn all(
        &self,
        keys: Selection<'_>,
        mut pass: Pass<'_>,
    ) -> Result<ExportSummary, Failure> {
        let (mut done, bar) = (ExportSummary::default(), self.output.progress_bar(0));
        done.missing_groups = self.source.missing.iter().map(|id| id.0).collect();
        for group in self.store.kv().local_groups() {
            let mut next = Some(ListPoint::default());
            while let Some(from) = next.take() {
                let mut versions;
                (versions, next) = match page(self.source, group, self.id, keys.prefix, from).await
                {
                    Ok(page) => page,
                    // The next pass reports it.
                    Err(_) if pass.is_preliminary() => break,
                    Err(failure) => {
                        done.is_incomplete = true;
                        bar.suspend(|| self.output.warn(&failure));
                        break;
                    }
                };
                versions.retain(|version| keys.includes(&version.key));
                let objects = versions.iter().map(Object::from_version);
                let objects = objects.collect::<Result<Vec<Object>, Failure>>()?;
                let Some(to) = pass.visit(&objects, self.output)? else {
                    continue;
                };
                bar.inc_length(objects.iter().map(|object| object.size).sum());
                for (object, version) in objects.iter().zip(&versions) {
                    let fill = async |file: &mut File| self.copy(version, file, &bar).await;
                    let written = super::write(object, to, &bar, fill).await;
                    done.count(self.bucket, object, written, &bar, self.output);
                }
            }
        }
        bar.finish_and_clear();
        Ok(done)
    }

    async fn copy(
        &self,
        version: &Version,
        file: &mut File,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let parts = self.store.kv().version_parts(version).await;
        let (parts, stored) = (parts.map_err(unreadable)?, self.store.stored(version));
        let content = decode_version(&self.source.ring, self.bucket, version, &parts, stored);
        super::copy(content.await.map_err(unreadable)?, file, bar).await
    }
}

/// Also returns where the next page begins.
async fn page(
    source: &PartialStore,
    group: GroupId,
    bucket: BucketId,
    prefix: &str,
    from: ListPoint,
) -> Result<(Vec<Version>, Option<ListPoint>), Failure> {
    let request = ListRequest {
        prefix: prefix.to_owned().into(),
        after: from.after,
        after_hidden: from.after_hidden,
        max: 1_000,
        ..ListRequest::default()
    };
    let page = source.node.kv().list_local(group, bucket, request).await;
    let page = page.map_err(unreadable)?;
    let versions = page.items.into_iter().filter_map(|item| match item {
        ListItem::Version(version) => Some(*version),
        ListItem::Prefix(_) => None,
    });
    Ok((versions.collect(), page.resume))
}

/// The error lists the IDs, each with a key by which the user can recognize its bucket.
async fn find_bucket(source: &PartialStore, name: &str) -> Result<BucketId, Failure> {
    let kv = source.node.kv();
    let has_names = !source.missing.contains(&GroupId::DIRECTORY);
    if has_names
        && let Some(bucket) = kv
            .bucket(&name.replace(':', "/"))
            .await
            .map_err(unreadable)?
    {
        return Ok(bucket.id);
    }
    let ids = kv.local_buckets().await.map_err(unreadable)?;
    if let Some(id) = ids.iter().find(|id| format!("@{}", id.0) == name) {
        return Ok(*id);
    }
    let mut fix = "give a bucket's ID instead of its name. This node has objects of:".to_owned();
    for id in ids {
        'search: for group in kv.local_groups() {
            let mut next = Some(ListPoint::default());
            while let Some(from) = next.take() {
                let versions;
                (versions, next) = page(source, group, id, "", from).await?;
                if let Some(version) = versions.first() {
                    let key = visible(&String::from_utf8_lossy(&version.key));
                    fix.push_str(&format!("\n@{}, such as {key}", id.0));
                    break 'search;
                }
            }
        }
    }
    let what = if has_names {
        format!("this node knows no bucket {name}")
    } else {
        format!("cannot find {name}: this node lacks group 0, which has the names of buckets")
    };
    Err(Failure::new(Exit::NotFound, what).fix(fix))
}
