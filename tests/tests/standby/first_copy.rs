//! A first copy over a link that is slow, or keeps failing.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_sim::run;

use super::*;
use crate::drives::machine::content;

/// Tracking, the hold, the incarnations of three groups, and the counter.
const OPENING_REQUESTS: u64 = 6;

async fn interrupted_round(sites: &mut Sites, requests: u64) -> Result<RoundReport, StandbyError> {
    sites.primary.link.lock().requests_left = Some(OPENING_REQUESTS + requests);
    let outcome = sites.try_round().await;
    sites.primary.link.lock().requests_left = None;
    outcome
}

#[test]
fn interrupted_first_copy_frees_the_data_that_the_primary_has_replaced() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        let limit = log_bytes(&sites.disk) + (3 << 20);
        for attempt in 0..8 {
            for key in 0..8 {
                sites
                    .store
                    .put(key, content(attempt, 200_000))
                    .await
                    .unwrap();
            }
            let outcome = interrupted_round(&mut sites, 9).await;
            assert!(matches!(outcome, Err(StandbyError::Primary(_))));
            assert!(log_bytes(&sites.disk) < limit, "attempt {attempt}");
            assert_eq!(sites.standby.status().missing_items, 0);
        }
        assert!(matches!(
            try_promote(&sites.disk.after_kill()).await,
            Err(StandbyError::NoCompleteRound)
        ));
        assert!(sites.round().await.bytes < 8 * 200_000);
        assert!(sites.take_over().await.get(7).await.unwrap() == content(7, 200_000));
    });
}

#[test]
fn first_copy_finishes_although_each_attempt_gets_only_two_responses() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        sites.store.put_all(2..8).await;
        let mut attempts = 0;
        while interrupted_round(&mut sites, 2).await.is_err() {
            attempts += 1;
            assert!(attempts < 30);
            sites.disk = sites.disk.after_kill();
            sites.standby = open(&sites.disk).await;
        }
        assert!(attempts > 2);
        sites.take_over().await.read_all(0..8).await;
    });
}

#[test]
fn first_copy_that_has_lost_its_references_is_rejected() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        assert!(interrupted_round(&mut sites, 2).await.is_err());
        let disk = sites.disk.after_kill();
        for (path, _) in disk.files() {
            if path.starts_with("/data/minikv-standby.index") {
                disk.remove(&path).unwrap();
            }
        }
        let opened = Standby::open(disk.env(), standby_options()).await;
        assert!(matches!(opened, Err(StandbyError::Damaged(_))));
    });
}

#[test]
fn only_silence_times_out() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        sites.primary.link.lock().data_delay = Duration::from_secs(150);
        let began = clock::now();
        let error = sites.try_round().await.unwrap_err();
        assert!(error.to_string().contains("sent nothing"), "{error}");
        assert!((120..135).contains(&began.elapsed().as_secs()));
        sites.primary.link.lock().is_trickling = true;
        sites.round().await;
        sites.take_over().await.read_all(0..2).await;
    });
}
