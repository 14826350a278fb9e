//! `minikv backup --verify`: reads a backup as a restore would, lists every damaged file, and checks
//! that its key ring has the keys that its data needs. It needs no server.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt};
use minikv_service::ops::missing_keys;
use minikv_service::tenancy::bandwidth::Bandwidth;

use super::destination::{BackupDestination, damage_failure, is_damage};
use super::manifest::{self, FINISHED, Manifest};
use super::page;
use super::restore::keyring_of;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};

/// Adds the pages and packs that it finds damaged to `damaged_files`.
pub async fn run(
    destination: &BackupDestination,
    backup: &Manifest,
    bandwidth: &Bandwidth,
    damaged_files: &mut BTreeSet<String>,
    output: Output,
) -> Result<(), Failure> {
    manifest::check_version(&backup.store)?;
    let bar = output.progress_bar(backup.bytes());
    let (mut damage, mut digests) = (Vec::new(), Vec::new());
    let (ring, mut missing_key) = (keyring_of(&backup.store)?, None);
    // The caller may have the manifest only from writing it.
    match Manifest::read(destination, FINISHED, &backup.name).await {
        Err(failure) if is_damage(&failure) => damage.push(failure),
        read => _ = read?,
    }

    page::read_all(destination, &backup.pages, async |mut pages| {
        while let Some((named, page)) = pages.next().await {
            let page = match page {
                Err(failure) if is_damage(&failure) => {
                    damaged_files.insert(named.file.clone());
                    damage.push(failure);
                    continue;
                }
                read => read?,
            };
            digests.push((named.group, page::digest(&page.rows)));
            if let (Some(ring), None) = (&ring, &missing_key) {
                let mut rows = page.rows.iter();
                missing_key = rows.find_map(|row| missing_keys::in_row(ring, &row.key, &row.row));
            }

            page::items(destination, &page, async |mut packs| {
                while let Some(unpacked) = packs.try_next().await? {
                    bar.inc(unpacked.bytes());
                    bandwidth.wait_for(unpacked.bytes() as usize).await;
                    if let Some(failure) = unpacked.damage {
                        damaged_files.insert(unpacked.file);
                        damage.push(failure);
                    }
                }
                Ok::<_, Failure>(())
            })
            .await?;
        }
        Ok::<_, Failure>(())
    })
    .await?;
    bar.finish_and_clear();
    let name = &backup.name;
    if !damage.is_empty() {
        if !manifest::names(destination, FINISHED).await?.contains(name) {
            let what =
                format!("backup {name} disappeared from {destination} while it was being verified");
            return Err(Failure::new(Exit::Failure, what));
        }
        damage.iter().for_each(|failure| output.warn(failure));
        let what =
            format!("backup {name} is damaged, and later backups would reuse the same files");
        let fix = format!("minikv backup {destination} --full");
        return Err(damage_failure(what).fix(fix));
    }
    backup.check_digests(&digests)?;
    if backup.lost() > 0 {
        let what = format!("backup {name} is missing objects that were damaged when it was taken");
        return Err(damage_failure(what));
    }
    // Not damage, because copying the files again would not help.
    if let Some((id, needer)) = missing_key {
        let what = format!(
            "backup {name} cannot be restored in full: its key ring lacks the master key {id}, which {} needs",
            visible(&needer)
        );
        return Err(Failure::new(Exit::Failure, what).fix(
            "put the store's newest key ring back or, if the key is lost, delete the data that needs it; then take a new backup",
        ));
    }
    Ok(())
}
