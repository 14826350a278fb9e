//! `minikv verify` on a standby whose follower has stopped.
//!
//! Always true:
//! * run by the directory's owner, it records what is damaged, so that the next update fetches it;
//! * run by another user or on a read-only mount, it writes only to memory. A file that root created
//!   would lock out the follower.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use indicatif::ProgressStyle;
use minikv_admin::maintenance::{Damage, Upkeep};
use minikv_base::env::Env;
use minikv_base::env::disk::{DirLock, MemoryDisk, RealDisk};
use minikv_node::StartError;
use minikv_node::standby::{Standby, StandbyError, StandbyStatus, VerifyReport};

use super::fitted_options;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, visible};
use minikv_client::runtime::Work;

const UPDATE: &str = "run the follower, which fetches the data from the primary again";
const AS_OWNER: &str =
    "repeat this command as the follower's user, on a writable disk, and then run the follower";

/// Returns the result, and what to do about damage.
pub fn run(dir: &Path, deep: bool, output: Output) -> Work<'_, (Upkeep, &'static str)> {
    Box::pin(verify(dir, deep, output))
}

async fn verify(dir: &Path, deep: bool, output: Output) -> Result<(Upkeep, &'static str), Failure> {
    let options = fitted_options(dir)?;
    let (env, _lock, fix) = if is_own(dir)? {
        (Env::real(), None, UPDATE)
    } else {
        let lock = keep_follower_out(dir)?;
        let disk = MemoryDisk::over(Arc::new(RealDisk), dir)
            .map_err(|cause| Failure::io(format!("cannot read {}", dir.display()), &cause))?;
        (Env::alone(Arc::new(disk)), lock, AS_OWNER)
    };
    let mut standby = Standby::open(env, options).await?;
    let bar = output.progress_bar(0);
    if let Ok(style) = ProgressStyle::with_template("reading {bytes} {bytes_per_sec}") {
        bar.set_style(style);
    }
    let show = |so_far: VerifyReport| bar.set_position(so_far.read_bytes);
    let verified = standby.verify_all(deep, &show).await;
    bar.finish_and_clear();
    let status = standby.status();
    let closed = standby.close().await;
    let report = verified?;
    closed?;
    Ok((upkeep(report, &status), fix))
}

fn is_own(dir: &Path) -> Result<bool, Failure> {
    let cannot = |cause| Failure::io(format!("cannot read {}", dir.display()), &cause);
    // The follower replaces its marker in every round. The directory may belong to a mount.
    let marker = dir.join("minikv-standby").metadata();
    let owner = marker.or_else(|_| dir.metadata()).map_err(cannot)?.uid();
    let is_writable = rustix::fs::access(dir, rustix::fs::Access::WRITE_OK).is_ok();
    Ok(is_writable && owner == rustix::process::geteuid().as_raw())
}

/// No follower can run on a read-only mount.
fn keep_follower_out(dir: &Path) -> Result<Option<Box<dyn DirLock>>, StandbyError> {
    match minikv_node::lock(&RealDisk, dir) {
        Err(StartError::Io { cause, .. })
            if cause.kind() == std::io::ErrorKind::ReadOnlyFilesystem =>
        {
            Ok(None)
        }
        lock => Ok(Some(lock?)),
    }
}

/// The status names only some objects, so the other items are counted.
fn upkeep(report: VerifyReport, status: &StandbyStatus) -> Upkeep {
    let damage = status.missing_objects.iter().map(|object| Damage {
        what: "its data is missing or damaged".to_owned(),
        object: Some(visible(object)),
        repaired: false,
        fix: None,
    });
    let named = status.missing_objects.len() as u64;
    Upkeep {
        running: false,
        phase: "comparing".to_owned(),
        done: report.objects,
        total: report.objects,
        objects: report.objects,
        read_bytes: report.read_bytes,
        damage: damage.collect(),
        more_damage: status.missing_items.saturating_sub(named),
        waits: Vec::new(),
        freed_bytes: 0,
        unreleased_bytes: 0,
        error: None,
    }
}
