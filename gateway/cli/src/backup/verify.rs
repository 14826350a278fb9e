//! `minikv backup --verify`: reads a backup as a restore would, and lists every damaged file. It
//! needs no server.

use std::pin::pin;

use futures::{StreamExt, TryStreamExt};

use super::destination::{BackupDestination, damage_failure, is_damage};
use super::manifest::{self, FINISHED, Manifest};
use super::page;
use crate::exit::{Exit, Failure};
use crate::output::Output;

pub async fn run(
    place: &BackupDestination,
    backup: &Manifest,
    output: Output,
) -> Result<(), Failure> {
    manifest::check_version(&backup.store)?;
    let bar = output.progress_bar(backup.bytes());
    let (mut damage, mut digests) = (Vec::new(), Vec::new());
    let mut pages = pin!(page::read_all(place, &backup.pages));
    while let Some((named, page)) = pages.next().await {
        let page = match page {
            Err(failure) if is_damage(&failure) => {
                damage.push(failure);
                continue;
            }
            read => read?,
        };
        digests.push((named.group, page::digest(&page.rows)));
        let mut packs = pin!(page::items(place, &page));
        while let Some(unpacked) = packs.try_next().await? {
            bar.inc(unpacked.bytes());
            damage.extend(unpacked.damage);
        }
    }
    bar.finish_and_clear();
    let name = &backup.name;
    if !damage.is_empty() {
        if !manifest::names(place, FINISHED).await?.contains(name) {
            let what =
                format!("backup {name} disappeared from {place} while it was being verified");
            return Err(Failure::new(Exit::Failure, what));
        }
        damage.iter().for_each(|failure| output.warn(failure));
        let what =
            format!("backup {name} is damaged, and later backups would reuse the same files");
        let fix = format!("minikv backup {place} --full");
        return Err(damage_failure(what).fix(fix));
    }
    backup.check_digests(&digests)?;
    if backup.lost() > 0 {
        let what = format!("backup {name} is missing objects that were damaged when it was taken");
        return Err(damage_failure(what));
    }
    Ok(())
}
