//! An idle node with a separate data directory lets its drives sleep.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{MountHealth, run};

use super::machine::{Machine, options};

/// Reads the status every `step` seconds, for `total` seconds. A scrub has 32 slices.
async fn assert_only_scrubbed(slice: u64, step: u64, total: u64) {
    let mut options = options(3);
    options.limits.scrub_every = Duration::from_secs(32 * slice);
    options.limits.packs.check_every = options.limits.scrub_every / 14;
    let machine = Machine::packed(options, 0..4).await;
    // The last snapshot follows within five minutes.
    clock::sleep(Duration::from_secs(480)).await;
    let drives = machine.disks.mounts();
    drives.iter().for_each(|(_, disk)| disk.count_reads(true));
    let mut counts: Vec<u64> = drives.iter().map(|(_, disk)| disk.op_count()).collect();
    let mut touched = vec![vec![0]; drives.len()];
    for now in (step..=total).step_by(step as usize) {
        machine.node.drives().status().await.unwrap();
        clock::sleep(Duration::from_secs(step)).await;
        for (at, (_, disk)) in drives.iter().enumerate() {
            if std::mem::replace(&mut counts[at], disk.op_count()) != disk.op_count() {
                touched[at].push(now);
            }
        }
    }
    for times in touched {
        let wakes = times.windows(2).filter(|pair| pair[1] - pair[0] > 2 * step);
        let wakes: Vec<u64> = wakes.map(|pair| pair[1]).collect();
        // The first scrub runs at twice the usual pace.
        let is_next_slice = |pair: &[u64]| pair[1] - pair[0] + 2 * step >= slice / 2;
        assert!(
            !wakes.is_empty() && wakes.windows(2).all(is_next_slice),
            "{times:?}"
        );
        // The status reads a drive for two minutes after it was used.
        assert!(
            times.len() as u64 <= (wakes.len() as u64 + 1) * (120 / step + 3),
            "{times:?}"
        );
    }
    machine.set_health(&[0], MountHealth::Failing);
    let status = machine.node.drives().status().await.unwrap();
    assert_eq!(
        status.drive_tolerance, 0,
        "the status misses a failed drive"
    );
}

#[test]
fn idle_drives_are_touched_only_by_the_scrub() {
    run(1, assert_only_scrubbed(600, 20, 1_100));
}

#[test]
#[ignore = "slow"]
fn idle_drives_are_touched_only_by_the_scrub_for_a_day() {
    run(2, assert_only_scrubbed(37_800, 300, 86_400));
}

#[test]
fn command_notices_an_idle_drive_that_failed_silently() {
    run(3, async {
        let machine = Machine::packed(options(3), 0..1).await;
        clock::sleep(Duration::from_secs(480)).await;
        let (_, disk) = machine.disks.mounts().remove(0);
        for (file, len) in disk.files() {
            if file.to_string_lossy().contains("label") {
                disk.overwrite(&file, 0, &vec![7; len as usize]).unwrap();
            }
        }
        let drives = machine.node.drives();
        assert_eq!(
            drives.status().await.unwrap().drive_tolerance,
            1,
            "the status reads the drive"
        );
        // Only the removal of the failed drive itself could pass.
        assert!(drives.remove(2, false).await.is_err() || drives.remove(3, false).await.is_err());
        assert_eq!(drives.online_drives().await.len(), 2);
    });
}
