//! Watches that begin on a slow disk, in simulated time.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::kv::{
    self, KeyName, KvCallError, KvErrorKind, KvMutation, NOW, Range, Watch, Write,
};
use minikv_sim as sim;
use minikv_sim::SimDisk;

use crate::wire::long_copies::set_fsync_time;
use crate::wire::world::{ACCESS_KEY, World};

/// Enough to be in several groups.
const KEYS: usize = 16;
const FAST: Duration = Duration::from_millis(1);

fn root() -> Caller {
    Caller::alone(Principal::root(ACCESS_KEY))
}

async fn list(world: &World) -> Result<kv::Page, KvCallError> {
    let range = Range {
        bucket: "bucket".to_owned(),
        ..Range::default()
    };
    kv::range(&world.ops, &root(), range).await
}

async fn write_all_keys(world: &World) {
    let writes = Vec::from_iter((0..KEYS).map(|number| Write {
        name: KeyName::parse(&format!("bucket/{number}")).unwrap(),
        change: KvMutation::Put {
            value: "value".into(),
            headers: Default::default(),
            ttl: None,
        },
    }));
    kv::transact(&world.ops, &root(), &[], &writes)
        .await
        .unwrap();
}

async fn watch_from_now(world: &World) -> Result<Watch, KvCallError> {
    Watch::begin(&world.ops, &root(), "bucket".to_owned(), String::new(), NOW).await
}

/// Counts the events before that of the key `end`.
async fn count_events(world: &World, mut watch: Watch) -> usize {
    let mut count = 0;
    loop {
        for event in watch.next(&world.ops).await.unwrap().unwrap().events {
            if event.name.key == "end" {
                return count;
            }
            count += 1;
        }
    }
}

/// Begins watches all through a transaction. Returns how many events each got, or why it did not begin.
fn watch_during_a_transaction(stall: Duration) -> Vec<Result<usize, KvErrorKind>> {
    let watching = async move {
        let disk = SimDisk::new(1);
        set_fsync_time(&disk, FAST);
        let world = &World::on_simulated_disk(&disk).await;
        list(world).await.unwrap();
        set_fsync_time(&disk, stall);
        let watches = (0..40).map(async |step| {
            clock::sleep(stall / 8 * step).await;
            watch_from_now(world).await
        });
        let watches = futures::future::join_all(watches);
        let (watches, ()) = futures::join!(watches, write_all_keys(world));
        set_fsync_time(&disk, FAST);
        clock::sleep(stall * 5).await;
        world.store("/bucket/end", "end").await;
        let mut counts = Vec::new();
        for watch in watches {
            counts.push(match watch {
                Ok(watch) => Ok(count_events(world, watch).await),
                Err(error) => Err(error.why),
            });
        }
        counts
    };
    sim::run(1, Box::pin(watching))
}

#[test]
fn watch_from_now_waits_for_a_slow_transaction() {
    let mut counts = watch_during_a_transaction(Duration::from_secs(1));
    counts.dedup();
    assert_eq!(counts, [Ok(KEYS), Ok(0)]);
}

#[test]
fn watch_from_now_fails_rather_than_begin_inside_a_stalled_transaction() {
    let counts = watch_during_a_transaction(Duration::from_secs(7));
    let refused = Err(KvErrorKind::NotDone);
    assert!(counts.contains(&refused), "{counts:?}");
    let is_whole = |count| [Ok(KEYS), Ok(0), refused].contains(count);
    assert!(counts.iter().all(is_whole), "{counts:?}");
}

#[test]
fn first_page_fails_rather_than_omit_its_watch_token() {
    let listing = async {
        let disk = SimDisk::new(1);
        set_fsync_time(&disk, FAST);
        let world = World::with_stall_timeout(&disk, Duration::from_secs(2)).await;
        set_fsync_time(&disk, Duration::from_secs(60));
        list(&world).await
    };
    let error = sim::run(1, Box::pin(listing)).unwrap_err();
    assert_eq!(error.why, KvErrorKind::NotDone);
}
