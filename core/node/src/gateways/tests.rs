//! Which gateways a node serves, and which of their requests.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::Bytes;
use minikv_base::types::SharedSecret;
use minikv_proto::entry as wire;
use minikv_sim::run;
use minikv_state::keys;

use super::*;

const V1: ClusterVersion = ClusterVersion(1);
const V2: ClusterVersion = ClusterVersion(2);

fn greet(newest: ClusterVersion) -> peer::Greet {
    peer::Greet {
        address: "app-1:9000".to_owned(),
        newest: newest.0,
    }
}

fn with_tokens(valid: &[u32], next: u32) -> Gateways {
    let gateways = Gateways::default();
    let valid = valid.iter().copied().collect();
    *gateways.tokens.write() = Some(GatewayTokens { valid, next });
    gateways
}

/// Gateways come and go without deregistering.
#[test]
fn gateway_is_online_while_it_sends_greetings() {
    run(1, async {
        let (gateways, id) = (with_tokens(&[2], 3), NodeId::of_gateway(2, &[7; 32]));
        let directory = peer_request::What::Directory(peer::Directory::default());
        let asks = |needed| gateways.may_ask(id, GroupId(0), &directory, needed);
        assert_eq!(asks(V1), Err(NotServed::NotKnownYet));
        gateways.greeted(id, greet(V1), V1).unwrap();
        assert_eq!(asks(V1), Ok(()));
        assert_eq!(gateways.present()[0].token, 2);
        clock::sleep(2 * PRESENT_FOR).await;
        assert!(gateways.present().is_empty());
        assert!(gateways.forget_silent().is_empty());
        clock::sleep(REMEMBERED_FOR).await;
        assert_eq!(gateways.forget_silent(), [id]);
    });
}

#[test]
fn gateway_with_revoked_token_or_old_build_is_told_to_stop() {
    run(2, async {
        let gateways = with_tokens(&[2], 3);
        let says = |token, reads, needed| {
            let id = NodeId::of_gateway(token, &[7; 32]);
            gateways.greeted(id, greet(reads), needed)
        };
        assert_eq!(says(1, V1, V1), Err(NotServed::Revoked));
        assert_eq!(says(3, V1, V1), Err(NotServed::NotKnownYet));
        assert_eq!(says(2, V2, V1), Ok(()));
        let (reads, needed) = (V1, V2);
        let too_old = NotServed::TooOld { reads, needed };
        assert_eq!(says(2, V1, V2), Err(too_old));
        let unknown = Gateways::default();
        let id = NodeId::of_gateway(2, &[7; 32]);
        let early = unknown.greeted(id, greet(V1), V1);
        assert_eq!(early, Err(NotServed::NotKnownYet));
    });
}

/// A leaked gateway token must not grant more than gateway privileges.
#[test]
fn gateway_cannot_vote_change_the_cluster_or_read_its_ca() {
    use peer_request::What;
    let directory = GroupId::DIRECTORY;
    let proposes = |body| {
        let of = wire::Entry {
            body: Some(body),
            ..wire::Entry::default()
        };
        let entry = entry::encode(of, b"");
        let propose = peer::Propose {
            entry,
            ..peer::Propose::default()
        };
        serves_clients(directory, &What::Propose(propose))
    };
    assert!(proposes(Body::Put(Default::default())));
    assert!(proposes(Body::CreateBucket(Default::default())));
    assert!(proposes(Body::Renew(Default::default())));
    assert!(proposes(Body::SetLimited(Default::default())));
    assert!(proposes(Body::Deal(Default::default())));
    assert!(proposes(Body::Credit(Default::default())));
    let identities = minikv_state::identity::TABLE;
    for (table, key, is_served) in [
        (identities, "session", true),
        (identities, "x", true),
        (identities, "user", false),
        (identities, "key", false),
        (identities, "", false),
        (identities - 1, "secret", false),
        (tables::number(SharedTable::Destinations), "bucket", true),
        (tables::number(SharedTable::Sites), "site", false),
    ] {
        let put = minikv_proto::entry::PutOpaque {
            table: table.into(),
            key: key.into(),
            ..Default::default()
        };
        assert_eq!(proposes(Body::PutOpaque(put)), is_served, "{table} {key}");
    }
    for body in [
        Body::JoinNode(Default::default()),
        Body::SetNodeState(Default::default()),
        Body::PutOpaque(Default::default()),
        Body::PutCredential(Default::default()),
        Body::Admit(Default::default()),
        Body::FoundCluster(Default::default()),
    ] {
        assert!(!proposes(body.clone()), "{body:?}");
    }
    for what in [
        What::Vote(Default::default()),
        What::Append(Default::default()),
        What::Host(Default::default()),
        What::Join(Default::default()),
        What::Boot(Default::default()),
        What::Install(Default::default()),
    ] {
        assert!(!serves_clients(GroupId(1), &what), "{what:?}");
    }

    let reads = |gets: &[Bytes], scans: &[keys::KeyRange]| {
        let scans = scans.iter().map(|range| peer::Scan {
            from: range.from.clone(),
            to: range.to.clone(),
            most: 9,
        });
        let rows = peer::Rows {
            gets: gets.to_vec(),
            scans: scans.collect(),
            ..peer::Rows::default()
        };
        serves_clients(directory, &What::Rows(rows))
    };
    let secret = |name: &str| keys::opaque(secrets::TABLE, name.as_bytes());
    assert!(reads(
        &[secret(SharedSecret::KEYRING)],
        &[keys::credentials()]
    ));
    assert!(!reads(&[secret("authority")], &[]));
    assert!(!reads(&[], &[keys::opaques(secrets::TABLE)]));
    let everything = keys::KeyRange {
        from: Bytes::new(),
        to: Bytes::new(),
    };
    assert!(!reads(&[], &[everything]));
}
