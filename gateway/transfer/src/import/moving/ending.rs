//! Says what the move has achieved, and what the operator does next.
//!
//! Always true: MinIO's directories are named only if it is the move's source, lists no version in any bucket,
//! and has no object on its drives.

use futures::stream::TryStreamExt;
use indicatif::HumanBytes;
use minikv_client::exit::{Exit, Failure};

use super::source::{another_source, drives};
use super::sweep::Remains;
use super::unlisted::{Search, can_search};
use super::{Mover, MovingBucket};
use crate::import::listing::BucketListing;
use crate::import::passes::bucket_names;
use crate::import::report::{MAX_NAMED, versions};
use crate::import::transfer::at_source;

fn lines(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["\n  ", line]).collect()
}

impl Mover<'_> {
    pub(super) async fn report_end(&self, remains: &[Remains]) -> Result<(), Failure> {
        let named = remains.iter().flat_map(|remains| &remains.named);
        let mut left = Vec::from_iter(named.take(MAX_NAMED).cloned());
        let count: u64 = remains.iter().map(|remains| remains.count).sum();
        if count > left.len() as u64 {
            left.push(format!("and {} more keys", count - left.len() as u64));
        }
        if remains.iter().any(|remains| remains.missing > 0) {
            let what = format!("the move is incomplete; MinIO still has:{}", lines(&left));
            let fix =
                "resolve this and run the command again, or give up these keys with --exclude";
            return Err(Failure::new(Exit::Failure, what).fix(fix));
        }

        let (source, deletes) = (self.import.source, self.args.delete_source);
        let names = bucket_names(source).await.map_err(at_source)?;
        let mut refilled = Vec::new();
        for bucket in names.iter().filter(|_| deletes && count == 0) {
            let listing = BucketListing {
                bucket,
                ..self.source_listing("")
            };
            let page = listing.page(None).await.map_err(at_source)?;
            let mut has_objects = !page.lines.is_empty();
            if let Some(moved) = self.buckets.get(bucket.as_str())
                && !has_objects
            {
                let mut unlisted = self.unlisted(moved, Search::Everywhere);
                has_objects = unlisted.try_next().await?.is_some();
            }
            refilled.extend(has_objects.then_some(bucket));
        }
        let info = self.source_info().await?;
        let is_from_here =
            |bucket: &MovingBucket<'_>| info["deploymentID"] == **bucket.deployment.borrow();
        if !self.buckets.is_empty() && !self.buckets.values().any(is_from_here) {
            return Err(another_source());
        }
        for name in &names {
            if !self.buckets.get(name.as_str()).is_some_and(is_from_here) {
                left.push(format!("bucket {name}: not moved"));
            } else if refilled.contains(&name) {
                left.push(format!("bucket {name}: it is not empty"));
            }
        }
        let mut directories = Vec::new();
        if deletes && left.is_empty() && self.args.exclude.is_empty() {
            for drive in drives(&info).filter_map(|drive| drive["endpoint"].as_str()) {
                let folders = names.iter().map(String::as_str).chain([".minio.sys"]);
                directories.extend(folders.map(|folder| format!("{drive}/{folder}")));
            }
        }

        let moved = self.progress.moved.get();
        let mut text = format!(
            "The move is finished. This command has moved {} ({}).",
            versions(moved.versions),
            HumanBytes(moved.bytes)
        );
        if !left.is_empty() {
            text += &format!(
                "\nKeep MinIO's directories, because it still has:{}",
                lines(&left)
            );
        } else if !deletes {
            text += "\nMinIO has kept its objects. To delete them, run the command again with --delete-source.";
        }
        let is_searched = can_search(&info);
        if !is_searched && directories.is_empty() {
            text += "\nThis command cannot read MinIO's drives, so it has not moved an object such as a/b if MinIO still has the object a. Search for those first (docs/guides/import.md#hidden-objects).";
        }
        text += "\nStop this command, and restart minikv on the address of --listen.";
        if !is_searched && !std::mem::take(&mut directories).is_empty() {
            text += "\nMinIO lists no objects, but this command cannot read its drives to confirm that. Check them before you remove anything (docs/guides/from-minio.md#hidden-objects).";
        } else if !directories.is_empty() {
            text += "\nMinIO is empty. Stop it, and remove these directories and no others:";
            text += &lines(&directories);
        }
        let json = || {
            serde_json::json!({
                "type": "finished",
                "versions": moved.versions,
                "bytes": moved.bytes,
                "remaining": left,
                "directories": directories,
                "drives_searched": is_searched,
            })
        };
        self.import
            .bar
            .suspend(|| self.import.output.answer(|| text, json))
    }
}
