//! Measures what one merge thread and one bulk connection can do on this machine.
//!
//! `cargo run --release -p minikv-tests --example limits`
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a benchmark of real files and sockets"
)]

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{BoxFuture, join};
use minikv_base::env::net::{KnownPeer, Net, TrafficClass};
use minikv_base::env::{Env, clock};
use minikv_net::{
    Authority, ClusterNetwork, JoinAdmission, JoinReply, JoinRequest, Membership, NodeKey,
    NotAdmitted,
};
use minikv_storage::engine::block_cache::BlockCache;
use minikv_storage::engine::budget::OverlayBudget;
use minikv_storage::engine::merge::Merger;
use minikv_storage::engine::native::Native;
use minikv_storage::engine::sstable_store::{IfMissing, StoreOptions};
use minikv_storage::engine::{Engine, EngineBatch};
use minikv_tests::rng::Rng;
use tokio::net::TcpListener;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROWS_PER_SSTABLE: usize = 400_000;
const FRAMES: u32 = 4096;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    merge().await?;
    bulk_connection().await
}

async fn merge() -> Result<(), Box<dyn Error>> {
    let (dir, mut rng) = (tempfile::tempdir()?, Rng::new(1));
    let options = StoreOptions {
        disk: Env::real().disk,
        dir: dir.path().join("rows"),
        twins: false,
        if_missing: IfMissing::Create,
        cache: Arc::new(BlockCache::new(0)),
    };
    let engine = Native::open(options, OverlayBudget::new(1 << 30), Merger::new(0)).await?;
    let mut random = |len| Bytes::from_iter((0..len).map(|_| rng.below(256) as u8));
    for _ in 0..4 {
        let rows = (0..ROWS_PER_SSTABLE).map(|_| (random(30), Some(random(120))));
        engine.write(EngineBatch {
            changes: rows.collect(),
            ..EngineBatch::default()
        })?;
        engine.checkpoint(None).await?;
    }
    let began = Instant::now();
    engine.store().merge_all(0).await?;
    let rate = engine.written().merges as f64 / 1e6 / began.elapsed().as_secs_f64();
    println!("one thread merges {rate:.0} MB/s of 150-byte rows");
    Ok(())
}

struct NoJoins;

impl JoinAdmission for NoJoins {
    fn admit(&self, _: JoinRequest) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        Box::pin(async { Err(NotAdmitted::Refused("this is a benchmark".to_owned())) })
    }
}

async fn start(
    authority: &Authority,
    node: u64,
) -> Result<(Arc<ClusterNetwork>, KnownPeer), Box<dyn Error>> {
    let (key, listener) = (NodeKey::generate(), TcpListener::bind("127.0.0.1:0").await?);
    let known = KnownPeer {
        node,
        address: listener.local_addr()?.to_string(),
        key: Bytes::copy_from_slice(&key.name()),
    };
    let membership = Membership {
        cluster: 1,
        node,
        authority_pem: authority.certificate_pem().to_owned(),
        certificate_pem: authority.certify(node, &key.public_key(), clock::wall_ms() / 1000)?,
        key,
    };
    let network = ClusterNetwork::start(membership, listener, Arc::new(NoJoins))?;
    Ok((network, known))
}

async fn bulk_connection() -> Result<(), Box<dyn Error>> {
    let (authority, frame) = (Authority::generate(1), Bytes::from(vec![1; 1 << 20]));
    let ((sender, _), (receiver, known)) =
        (start(&authority, 1).await?, start(&authority, 2).await?);
    sender.know(vec![known]);
    let send = async {
        for _ in 0..FRAMES {
            // Waiting with `room` would open more connections.
            while sender.send(2, TrafficClass::Bulk, frame.clone()).is_err() {
                clock::sleep(Duration::from_millis(1)).await;
            }
        }
    };
    let receive = async {
        for _ in 0..FRAMES {
            receiver.receive().await;
        }
    };
    let began = Instant::now();
    clock::timeout(Duration::from_secs(120), join(send, receive)).await?;
    let rate = f64::from(FRAMES) * frame.len() as f64 / 1e6 / began.elapsed().as_secs_f64();
    println!("one bulk connection carries {rate:.0} MB/s");
    Ok(())
}
