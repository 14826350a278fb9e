//! With a bit flipped anywhere on the disk, no wrong byte is served, nothing that exists is
//! reported as absent, and nothing panics.
//!
//! Elsewhere: the exact impact of each kind of damage (`damage.rs`, docs/reference/damage-by-file.md).

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use minikv_tests::damaged::{DamageOutcome, by_kind, bytes_of, run_on_damaged, some};
use minikv_tests::phases::PreparedStore;

#[test]
#[ignore = "slow"]
fn flipped_bit_never_causes_a_wrong_response() {
    let store = PreparedStore::new().unwrap();
    let most = std::env::var("MINIKV_FLIPS").map_or(4, |most| most.parse().unwrap());
    let mut wrong = Vec::new();
    let kinds = by_kind(&store.copy().0);
    for (kind, spots) in kinds {
        let mut seen: BTreeMap<String, u64> = BTreeMap::new();
        for spot in some(spots, most) {
            for byte in bytes_of(&spot) {
                let (disk, ledger) = store.copy();
                disk.flip_bit(&spot.path, byte, (byte % 8) as u8).unwrap();
                match run_on_damaged(&disk, &ledger) {
                    Ok(outcome) => *seen.entry(told(&outcome)).or_default() += 1,
                    Err(what) => wrong.push(format!("{spot:?}, byte {byte}: {what}")),
                }
            }
        }
        println!("{kind:?}");
        seen.iter()
            .for_each(|(told, times)| println!("    {times} x {told}"));
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

fn told(outcome: &DamageOutcome) -> String {
    match &outcome.stopped {
        Some(why) => format!("does not start: {why}"),
        None => format!(
            "refused {:?}; status {:?}",
            outcome.found.refused, outcome.damage
        ),
    }
}
