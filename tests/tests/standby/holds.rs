//! How long a follower keeps the primary from reclaiming space.

use std::pin::pin;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Fault, OpKind, run};

use super::Sites;

#[test]
fn follower_with_a_hung_disk_loses_its_hold() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.store.put_all(2..4).await;
        let primary = sites.store.node.clone();
        sites.disk.fail_rate(OpKind::Sync, 1_000_000, Fault::Hang);
        let mut round = pin!(sites.try_round());
        for (seconds, expected) in [(200, 1), (200, 0)] {
            let ended = clock::timeout(Duration::from_secs(seconds), round.as_mut()).await;
            assert!(ended.is_err(), "the round did not hang");
            let conditions = primary.conditions().await;
            let holds: usize = conditions.values().map(|node| node.holds.len()).sum();
            assert_eq!(holds, expected);
        }
    });
}
