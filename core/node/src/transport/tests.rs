//! Timeouts, lanes and the matching of responses, on a network with one scripted peer.
#![allow(clippy::unwrap_used)]
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use minikv_sim::{SimDisk, run};
use tokio::sync::Notify;

use futures::future::BoxFuture;
use minikv_base::ids::GroupId;
use minikv_cluster::replica::peers::PeerFailure;
use minikv_proto::control;

use super::*;
use crate::boot::number::BootHistory;

/// A network with one peer that never responds, and whose send queue can be full.
#[derive(Default)]
struct Narrow {
    is_full: AtomicBool,
    room: Arc<Notify>,
    sent: Mutex<Vec<(TrafficClass, peer::Message)>>,
}

impl Net for Narrow {
    fn send(&self, _: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(NotSent::Full);
        }
        let message = peer::Message::decode(message).unwrap();
        self.sent.lock().push((lane, message));
        Ok(())
    }

    fn room(&self, _: u64, _: TrafficClass) -> BoxFuture<'static, ()> {
        let room = self.room.clone();
        Box::pin(async move { room.notified().await })
    }

    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
        Box::pin(futures::future::pending())
    }
}

fn transport(net: Arc<Narrow>) -> Transport {
    let disk = SimDisk::new(1);
    disk.plant_dir("/data").unwrap();
    let boots = BootHistory::of(1, &[1]);
    let (disk, dir) = (disk.env().disk, Path::new("/data"));
    let boots = BootExchange::open(disk, dir, NodeId(1), boots, BTreeSet::new()).unwrap();
    let (cache, gateways) = Default::default();
    Transport::start(net, 7, NodeId(1), boots, cache, gateways, [])
}

/// The peer must know how long a response is useful, even if the request was queued on this
/// side.
#[test]
fn queued_request_carries_its_remaining_timeout() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let peers = transport(net.clone()).peers();
        let ask = || {
            let what = peer_request::What::ReadIndex(peer::ReadIndex {});
            let timeout = Duration::from_millis(1_000);
            task::spawn(peers.ask(NodeId(2), GroupId(1), what, timeout))
        };
        net.is_full.store(true, Ordering::Relaxed);
        let (start, asked) = (clock::now(), ask());
        clock::sleep(Duration::from_millis(400)).await;
        assert!(net.sent.lock().is_empty());
        net.is_full.store(false, Ordering::Relaxed);
        net.room.notify_one();
        assert!(asked.await.unwrap().is_err());
        assert_eq!(start.elapsed().as_millis(), 1_000);
        let (lane, message) = net.sent.lock().pop().unwrap();
        assert_eq!(lane, TrafficClass::Urgent);
        let Some(Content::Request(ask)) = message.content else {
            panic!("{message:?}");
        };
        assert_eq!(ask.within_ms, 600);
    });
}

#[test]
fn frame_is_sent_without_a_copy_and_decodes_as_usual() {
    for len in [1, 122, 127, 128, 16_380, 1 << 20] {
        let bytes = Bytes::from(vec![7; len]);
        let what = Some(peer_request::What::StoreFrame(peer::StoreFrame {
            name: Some(peer::FrameName::default()),
            bytes: bytes.clone(),
            crc64: 9,
        }));
        let mut message = peer::Message {
            number: 5,
            content: Some(Content::Request(peer::PeerRequest {
                group: 3,
                what,
                within_ms: 100,
            })),
            ..Default::default()
        };
        let (head, frame) = wire::encode_frame(&mut message).unwrap();
        assert_eq!(frame.as_ptr(), bytes.as_ptr());
        let decoded = peer::Message::decode(&[head, frame].concat()[..]).unwrap();
        assert!(decoded == message, "{len}");
    }
}

#[test]
fn request_on_a_full_lane_times_out() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        net.is_full.store(true, Ordering::Relaxed);
        let peers = transport(net.clone()).peers();
        let what = peer_request::What::Touch(peer::Touch::default());
        let start = clock::now();
        let asked = peers.ask(NodeId(2), GroupId(1), what, Duration::from_secs(3));
        assert!(asked.await.unwrap_err().why.contains("in time"));
        assert_eq!(start.elapsed().as_secs(), 3);
        assert!(net.sent.lock().is_empty());
    });
}

#[test]
fn gateway_cannot_respond_on_behalf_of_a_node() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let what = peer_request::What::ReadIndex(peer::ReadIndex {});
        let timeout = Duration::from_secs(1);
        let asked = transport.peers().ask(NodeId(2), GroupId(1), what, timeout);
        let asked = task::spawn(asked);
        clock::sleep(Duration::from_millis(100)).await;
        let number = net.sent.lock()[0].1.number;
        for (from, index) in [(NodeId::of_gateway(1, &[7; 32]), 9), (NodeId(2), 5)] {
            let outcome = Some(peer::read_at::Outcome::Index(index));
            let what = Some(reply::What::ReadAt(peer::ReadAt { outcome }));
            let answer = peer::Message {
                from: from.0,
                content: Some(Content::Reply(peer::Reply { what })),
                ..transport.inner.message(number, 1)
            };
            let answer = answer.encode_to_vec().into();
            transport.inner.receive(from, answer);
        }
        let Ok(reply::What::ReadAt(answer)) = asked.await.unwrap() else {
            panic!("no response");
        };
        assert_eq!(answer.outcome, Some(peer::read_at::Outcome::Index(5)));
    });
}

/// Every boot of a node numbers its requests from the same start.
#[test]
fn response_to_another_boot_is_ignored() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let what = peer_request::What::ReadIndex(peer::ReadIndex {});
        let timeout = Duration::from_secs(1);
        let asked = task::spawn(transport.peers().ask(NodeId(2), GroupId(1), what, timeout));
        clock::sleep(Duration::from_millis(100)).await;
        let number = net.sent.lock()[0].1.number;
        let this_run = transport.inner.boots.own().number;
        for (asked_in_boot, index) in [(this_run - 1, 9), (this_run, 5)] {
            let outcome = Some(peer::read_at::Outcome::Index(index));
            let what = Some(reply::What::ReadAt(peer::ReadAt { outcome }));
            let response = peer::Message {
                from: 2,
                content: Some(Content::Reply(peer::Reply { what })),
                ..transport.inner.message(number, asked_in_boot)
            };
            transport
                .inner
                .receive(NodeId(2), response.encode_to_vec().into());
        }
        let Ok(reply::What::ReadAt(response)) = asked.await.unwrap() else {
            panic!("no response");
        };
        assert_eq!(response.outcome, Some(peer::read_at::Outcome::Index(5)));
    });
}

/// An election must not wait behind object data.
#[test]
fn votes_and_heartbeats_never_wait_behind_entries_or_frames() {
    use peer_request::What;
    let entry = peer::LogEntry::default();
    let entries = peer::Append {
        entries: vec![entry],
        ..Default::default()
    };
    let gets = |count| peer::Rows {
        gets: vec![Bytes::new(); count],
        ..Default::default()
    };
    for (what, lane) in [
        (What::Vote(Default::default()), TrafficClass::Urgent),
        (What::PreVote(Default::default()), TrafficClass::Urgent),
        (What::Append(Default::default()), TrafficClass::Urgent),
        (What::Boot(Default::default()), TrafficClass::Urgent),
        (What::Append(entries), TrafficClass::Log),
        (What::Propose(Default::default()), TrafficClass::Log),
        (What::StoreFrame(Default::default()), TrafficClass::Bulk),
        (What::FetchPayload(Default::default()), TrafficClass::Bulk),
        (What::Rows(gets(1)), TrafficClass::Log),
        (What::Rows(gets(100)), TrafficClass::Bulk),
    ] {
        assert_eq!(Request::Peer(what.clone()).lane(), lane, "{what:?}");
    }
}

#[test]
fn short_message_does_not_wait_behind_object_data() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let peers = transport(net.clone()).peers();
        for (len, lane) in [(100, TrafficClass::Log), (1 << 20, TrafficClass::Bulk)] {
            let frame = peer_request::What::StoreFrame(peer::StoreFrame {
                bytes: vec![0; len].into(),
                ..Default::default()
            });
            let asked = peers.ask(NodeId(2), GroupId(1), frame, Duration::from_secs(1));
            assert!(asked.await.is_err());
            assert_eq!(net.sent.lock().pop().unwrap().0, lane);
        }
    });
}

#[test]
fn older_build_sees_a_control_request_as_unsupported() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let request = control::request::What::ReadTime(Default::default());
        let timeout = Duration::from_secs(1);
        let pending = task::spawn(transport.peers().control(NodeId(2), request, timeout));
        clock::sleep(Duration::from_millis(100)).await;
        let (lane, sent) = net.sent.lock().pop().unwrap();
        assert_eq!(lane, TrafficClass::Urgent);
        assert!(matches!(
            sent.content,
            Some(Content::Request(peer::PeerRequest { what: None, .. }))
        ));
        let what = Some(peer_requests::not_known_here(NodeId(2)));
        let response = peer::Message {
            from: 2,
            content: Some(Content::Reply(peer::Reply { what })),
            ..transport.inner.message(sent.number, 1)
        };
        transport
            .inner
            .receive(NodeId(2), response.encode_to_vec().into());
        assert!(pending.await.unwrap().unwrap_err().is_unsupported());
    });
}

fn respond(transport: &Transport, number: u64, what: reply::What) {
    let response = peer::Message {
        from: 2,
        content: Some(Content::Reply(peer::Reply { what: Some(what) })),
        ..transport.inner.message(number, 1)
    };
    let response = response.encode_to_vec().into();
    transport.inner.receive(NodeId(2), response);
}

#[test]
fn queued_transfer_is_sent_after_an_earlier_one_and_never_after_its_cancellation() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let fetch = |frame| {
            let name = Some(peer::FrameName {
                frame,
                ..Default::default()
            });
            let what = peer_request::What::FetchFrame(peer::FetchFrame {
                name,
                ..Default::default()
            });
            let timeout = Duration::from_secs(2);
            task::spawn(transport.peers().ask(NodeId(2), GroupId(1), what, timeout))
        };
        let mut fetches = Vec::new();
        for frame in 0..18 {
            fetches.push(fetch(frame));
            clock::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(net.sent.lock().len(), 16);
        fetches[16].abort();
        let first = net.sent.lock().drain(..).next().unwrap().1.number;
        respond(&transport, first, reply::What::Fetched(Default::default()));
        clock::sleep(Duration::from_millis(1)).await;
        let Some(Content::Request(peer::PeerRequest {
            what: Some(peer_request::What::FetchFrame(next)),
            ..
        })) = net.sent.lock().remove(0).1.content
        else {
            panic!("no request was sent");
        };
        assert_eq!((next.name.unwrap().frame, net.sent.lock().len()), (17, 0));
    });
}

#[test]
fn transfer_is_resent_to_a_busy_peer() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let what = peer_request::What::StoreFrame(Default::default());
        let timeout = Duration::from_secs(2);
        let stored = task::spawn(transport.peers().ask(NodeId(2), GroupId(1), what, timeout));
        let busy = || peer_requests::failed(PeerFailure::Busy.to_wire(NodeId(2)));
        for what in [busy(), busy(), reply::What::FrameStored(Default::default())] {
            clock::sleep(Duration::from_millis(150)).await;
            let number = net.sent.lock().pop().unwrap().1.number;
            respond(&transport, number, what);
        }
        assert!(matches!(stored.await, Ok(Ok(reply::What::FrameStored(_)))));
    });
}

/// The responses cannot be sent, so every handler stays.
#[test]
fn node_rejects_transfers_beyond_its_budget_and_still_serves_raft() {
    run(1, async {
        let net = Arc::new(Narrow::default());
        let transport = transport(net.clone());
        let request = |number, what| {
            let request = peer::Message {
                from: 2,
                content: Some(Content::Request(peer::PeerRequest {
                    what: Some(what),
                    ..Default::default()
                })),
                ..transport.inner.message(number, 0)
            };
            let request = request.encode_to_vec().into();
            transport.inner.receive(NodeId(2), request);
        };
        let rejected = || {
            let is_busy = |(_, sent): &(_, peer::Message)| {
                let what = Some(peer_requests::failed(PeerFailure::Busy.to_wire(NodeId(2))));
                sent.content == Some(Content::Reply(peer::Reply { what }))
            };
            net.sent.lock().drain(..).filter(is_busy).count()
        };
        net.is_full.store(true, Ordering::Relaxed);
        (0..512)
            .for_each(|number| request(number, peer_request::What::FetchFrame(Default::default())));
        clock::sleep(Duration::from_millis(1)).await;
        net.is_full.store(false, Ordering::Relaxed);
        request(512, peer_request::What::FetchFrame(Default::default()));
        assert_eq!(rejected(), 1);
        request(513, peer_request::What::Append(Default::default()));
        request(514, peer_request::What::Rows(Default::default()));
        request(515, peer_request::What::Piece(Default::default()));
        clock::sleep(Duration::from_millis(1)).await;
        assert_eq!(net.sent.lock().len(), 3);
        assert_eq!(rejected(), 0);
    });
}
