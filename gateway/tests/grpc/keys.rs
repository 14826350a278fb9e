//! The calls of the key-value API.

use std::time::{Duration, Instant};

use minikv_proto::kv::condition::Must;
use minikv_proto::kv::renew_request::Lasts;
use minikv_proto::kv::write::{self, Change};
use minikv_proto::kv::{
    BatchRequest, BatchResponse, Check, Condition, DeleteRequest, DeleteResponse, GetManyRequest,
    GetManyResponse, GetRequest, GetResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RenewRequest, RenewResponse, TransactRequest, TransactResponse, WatchRequest, Write,
};
use tonic::{Code, Status};

use super::client::Client;
use super::{World, basic};
use crate::groups::cli;
use crate::suspension::{STATES, create_tenants};

pub fn get(key: &str) -> GetRequest {
    GetRequest {
        key: key.to_owned(),
        ..GetRequest::default()
    }
}

pub fn put(key: &str, value: impl Into<bytes::Bytes>) -> PutRequest {
    PutRequest {
        key: key.to_owned(),
        value: value.into(),
        ..PutRequest::default()
    }
}

fn must(must: Must) -> Option<Condition> {
    Some(Condition { must: Some(must) })
}

fn writes(list: &[(&str, Option<&'static str>)]) -> Vec<Write> {
    let write = |(key, value): &(&str, Option<&'static str>)| {
        let key = (*key).to_owned();
        let change = match value {
            Some(value) => Change::Put(write::Put {
                key,
                value: (*value).into(),
                ..write::Put::default()
            }),
            None => Change::Delete(write::Delete { key }),
        };
        Write {
            change: Some(change),
        }
    };
    list.iter().map(write).collect()
}

async fn read(client: &Client, key: &str) -> Result<GetResponse, Status> {
    client.call("Get", get(key)).await
}

/// A machine-readable field of a rejection.
fn told(status: &Status, name: &str) -> Option<String> {
    let value = status.metadata().get(name)?;
    Some(value.to_str().unwrap().to_owned())
}

#[tokio::test]
async fn key_is_the_same_over_grpc_and_http() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let none = read(client, "kv/a").await.unwrap_err();
    assert_eq!(none.code(), Code::NotFound);
    assert_eq!(told(&none, "minikv-code").unwrap(), "NoSuchKey");

    let asked = PutRequest {
        content_type: "text/x".to_owned(),
        ..put("kv/a", &b"\xff\0"[..])
    };
    let made: PutResponse = client.call("Put", asked).await.unwrap();
    let over_http = world.http("HEAD", "/kv/v1/kv/a", b"").to_lowercase();
    assert!(over_http.contains("content-type: text/x"), "{over_http}");
    assert!(over_http.contains(&made.revision), "{over_http}");
    let got = read(client, "kv/a").await.unwrap();
    assert_eq!((&got.value[..], got.size), (&b"\xff\0"[..], 2));
    assert_eq!(
        (&*got.content_type, &got.revision),
        ("text/x", &made.revision)
    );

    let over_http = world.http("PUT", "/kv/v1/kv/a", b"newer");
    let got = read(client, "kv/a").await.unwrap();
    assert_eq!(&got.value[..], b"newer");
    assert!(got.revision > made.revision && over_http.contains(&got.revision));
    let head = GetRequest {
        without_value: true,
        ..get("kv/a")
    };
    let head: GetResponse = client.call("Get", head).await.unwrap();
    assert_eq!((head.value.len(), head.size), (0, 5));

    let delete = DeleteRequest {
        key: "kv/a".to_owned(),
        condition: None,
    };
    for _ in 0..2 {
        let gone: DeleteResponse = client.call("Delete", delete.clone()).await.unwrap();
        assert_eq!(gone.revision, "");
    }
    let none = read(client, "kv/a").await.unwrap_err();
    assert_eq!(told(&none, "minikv-code").unwrap(), "NoSuchKey");
}

/// Of two clients that saw the same revision, one writes and the other gets the current revision.
#[tokio::test]
async fn failed_condition_reports_the_current_revision() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let first: PutResponse = client.call("Put", put("kv/a", "1")).await.unwrap();
    let if_seen = PutRequest {
        condition: must(Must::HaveRevision(first.revision)),
        ..put("kv/a", "2")
    };
    let second: PutResponse = client.call("Put", if_seen.clone()).await.unwrap();
    let late = client
        .call::<PutResponse>("Put", if_seen)
        .await
        .unwrap_err();
    assert_eq!(late.code(), Code::FailedPrecondition);
    assert_eq!(told(&late, "minikv-revision").unwrap(), second.revision);

    for (key, present, now) in [("kv/a", false, &*second.revision), ("kv/b", true, "")] {
        let asked = PutRequest {
            condition: must(Must::BePresent(present)),
            ..put(key, "3")
        };
        let refused = client.call::<PutResponse>("Put", asked).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(told(&refused, "minikv-revision").unwrap(), now);
    }
    // An empty condition may come from a later protocol version.
    let unclear = PutRequest {
        condition: Some(Condition::default()),
        ..put("kv/a", "3")
    };
    let refused = client.call::<PutResponse>("Put", unclear).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(&read(client, "kv/a").await.unwrap().value[..], b"2");
}

#[tokio::test]
async fn lock_expires_unless_renewed() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let lock = |ttl_ms| PutRequest {
        ttl_ms: Some(ttl_ms),
        condition: must(Must::BePresent(false)),
        ..put("kv/lock", "ann")
    };
    let wrong = client
        .call::<PutResponse>("Put", lock(0))
        .await
        .unwrap_err();
    assert_eq!(wrong.code(), Code::InvalidArgument);
    let held: PutResponse = client.call("Put", lock(600_000)).await.unwrap();
    let renew = |lasts| RenewRequest {
        key: "kv/lock".to_owned(),
        condition: must(Must::HaveRevision(held.revision.clone())),
        lasts,
    };
    for lasts in [None, Some(Lasts::TtlMs(0)), Some(Lasts::ForEver(false))] {
        let refused = client.call::<RenewResponse>("Renew", renew(lasts)).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
    }
    let lasts = Some(Lasts::TtlMs(100));
    let renewed: RenewResponse = client.call("Renew", renew(lasts)).await.unwrap();
    assert_eq!(renewed.revision, held.revision);
    let began = Instant::now();
    while client
        .call::<PutResponse>("Put", lock(600_000))
        .await
        .is_err()
    {
        assert!(began.elapsed() < Duration::from_secs(30), "it stays");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn several_keys_change_atomically_or_independently() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let list = writes(&[
        ("kv/a", Some("1")),
        ("kv/b", Some("2")),
        ("absent/c", Some("3")),
    ]);
    let made: BatchResponse = client
        .call("Batch", BatchRequest { writes: list })
        .await
        .unwrap();
    let revisions: Vec<&str> = made.outcomes.iter().map(|made| &*made.revision).collect();
    assert!(
        revisions[0].len() == 16 && revisions[1].len() == 16,
        "{made:?}"
    );
    let failure = made.outcomes[2].failure.as_ref().unwrap();
    assert_eq!(
        (failure.status, &*failure.code),
        (Code::NotFound as i32, "NoSuchBucket")
    );
    assert!(failure.message.contains("minikv bucket create absent"));

    let transact = |key: &str| TransactRequest {
        checks: vec![
            Check {
                key: "kv/a".to_owned(),
                condition: must(Must::HaveRevision(revisions[0].to_owned())),
            },
            Check {
                key: key.to_owned(),
                condition: must(Must::BePresent(false)),
            },
        ],
        writes: writes(&[("kv/c", Some("3")), ("kv/b", None)]),
    };
    let refused = client
        .call::<TransactResponse>("Transact", transact("kv/b"))
        .await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(told(&refused, "minikv-at").unwrap(), "checks[1]");
    assert_eq!(told(&refused, "minikv-revision").unwrap(), revisions[1]);
    let done: TransactResponse = client.call("Transact", transact("kv/c")).await.unwrap();
    assert_eq!((done.revisions[0].len(), &*done.revisions[1]), (16, ""));

    let keys = ["kv/b", "kv/c", "kv/a"].map(str::to_owned).into();
    let read: GetManyResponse = client
        .call("GetMany", GetManyRequest { keys })
        .await
        .unwrap();
    let values: Vec<Option<&[u8]>> = read
        .items
        .iter()
        .map(|item| item.value.as_deref())
        .collect();
    assert_eq!(values, [None, Some(&b"3"[..]), Some(b"1")]);
    assert_eq!(
        (&*read.items[0].key, &*read.items[0].revision),
        ("kv/b", "")
    );
}

/// A page never exceeds the clients' default message limit of 4 MiB.
#[tokio::test]
async fn range_pages_fit_the_default_client_message_limit() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let value = vec![7; 900 << 10];
    for number in 0..6 {
        let asked = put(&format!("kv/big/{number}"), value.clone());
        client.call::<PutResponse>("Put", asked).await.unwrap();
    }
    let mut asked = RangeRequest {
        bucket: "kv".to_owned(),
        prefix: "big/".to_owned(),
        end: "big/5".to_owned(),
        with_values: true,
        ..RangeRequest::default()
    };
    let mut found = Vec::new();
    loop {
        let page: RangeResponse = client.call("Range", asked.clone()).await.unwrap();
        assert!(prost::Message::encoded_len(&page) < 4 << 20);
        for item in page.items {
            assert_eq!(item.value.unwrap().len(), value.len());
            found.push(item.key);
        }
        if page.next.is_empty() {
            break;
        }
        asked.next = page.next;
    }
    let expected: Vec<String> = (0..5).map(|number| format!("kv/big/{number}")).collect();
    assert_eq!(found, expected);

    let keys = expected;
    let read: GetManyResponse = client
        .call("GetMany", GetManyRequest { keys })
        .await
        .unwrap();
    assert!(prost::Message::encoded_len(&read) < 4 << 20);
    let whole = read.items.iter().filter(|item| item.value.is_some());
    assert!(
        (1..5).contains(&whole.count()),
        "values that do not fit are omitted"
    );
}

fn watch_files() -> WatchRequest {
    WatchRequest {
        bucket: "files".to_owned(),
        after: "now".to_owned(),
        ..WatchRequest::default()
    }
}

/// Makes a call that succeeds if the caller may use the bucket `files`.
async fn sample_call(client: &Client, name: &str) -> Result<(), Status> {
    let key = "files/a".to_owned();
    let writes = writes(&[("files/a", Some("v"))]);
    match name {
        "Get" => client.call(name, get(&key)).await,
        "GetMany" => client.call(name, GetManyRequest { keys: vec![key] }).await,
        "Range" => {
            let range = RangeRequest {
                bucket: "files".to_owned(),
                ..RangeRequest::default()
            };
            client.call(name, range).await
        }
        "Put" => client.call(name, put(&key, "v")).await,
        "Renew" => {
            let renew = RenewRequest {
                key,
                lasts: Some(Lasts::ForEver(true)),
                condition: None,
            };
            client.call(name, renew).await
        }
        "Delete" => {
            let condition = None;
            client.call(name, DeleteRequest { key, condition }).await
        }
        "Batch" => client.call(name, BatchRequest { writes }).await,
        "Transact" => {
            let checks = Vec::new();
            client.call(name, TransactRequest { checks, writes }).await
        }
        "Watch" | "WatchValues" => client.stream::<()>(name, watch_files()).await.map(drop),
        _ => panic!("add {name} to this test"),
    }
}

#[tokio::test]
async fn every_call_follows_the_suspension_of_the_bucket_owner() {
    let world = World::start(&[]).await;
    let dir = world.home.path();
    let clients = create_tenants(dir).map(|key| world.client.with(&basic(&key)));
    let names = include_str!("../../../proto/minikv/kv.proto")
        .lines()
        .filter_map(|line| line.trim_start().strip_prefix("rpc ")?.split('(').next());
    for (command, may_read, may_write) in STATES {
        cli(dir, command);
        for name in names.clone() {
            let is_read = ["Get", "Range", "Watch"]
                .iter()
                .any(|verb| name.starts_with(verb));
            let is_allowed = if is_read { may_read } else { may_write };
            let denial = (Code::PermissionDenied, Some("AccountProblem".to_owned()));
            for client in &clients {
                sample_call(&world.client, "Put").await.unwrap();
                let refused = sample_call(client, name).await.err();
                assert_eq!(
                    refused.map(|status| (status.code(), told(&status, "minikv-code"))),
                    (!is_allowed).then(|| denial.clone()),
                    "{command}: {name}"
                );
            }
        }
    }

    let mut streams = Vec::new();
    for name in ["Watch", "WatchValues"] {
        streams.push(clients[0].stream::<()>(name, watch_files()).await.unwrap());
    }
    cli(dir, "tenant suspend acme");
    sample_call(&world.client, "Put").await.unwrap();
    for mut stream in streams {
        let end = loop {
            match stream.message().await {
                Ok(message) => assert!(message.is_some()),
                Err(status) => break status,
            }
        };
        assert!(end.message().contains("is suspended"), "{end:?}");
    }
}

#[tokio::test]
async fn repeat_returns_the_first_result_and_a_failed_condition_the_value() {
    let world = World::start(&[]).await;
    let secret = basic(&world.root);
    let once = |key| {
        let metadata = [("authorization", &*secret), ("idempotency-key", key)];
        world.client.with_metadata(&metadata)
    };
    let first: PutResponse = once("1").call("Put", put("kv/a", "first")).await.unwrap();
    let later: PutResponse = once("2")
        .call("Put", put("kv/a", vec![0xff]))
        .await
        .unwrap();
    let repeat: PutResponse = once("1").call("Put", put("kv/a", "first")).await.unwrap();
    assert_eq!(repeat, first);
    let other = once("1")
        .call::<PutResponse>("Put", put("kv/a", "other"))
        .await
        .unwrap_err();
    assert_eq!(other.code(), Code::InvalidArgument);
    assert_eq!(told(&other, "minikv-code").unwrap(), "IdempotencyKeyReused");

    let stale = PutRequest {
        condition: must(Must::HaveRevision(first.revision)),
        ..put("kv/a", "stale")
    };
    let failed = world
        .client
        .call::<PutResponse>("Put", stale)
        .await
        .unwrap_err();
    let value = failed.metadata().get_bin("minikv-value-bin").unwrap();
    assert_eq!(value.to_bytes().unwrap(), [0xff][..]);

    let renewal = Change::Renew(RenewRequest {
        key: "kv/a".to_owned(),
        lasts: Some(Lasts::TtlMs(60_000)),
        condition: None,
    });
    let renew = TransactRequest {
        checks: Vec::new(),
        writes: vec![Write {
            change: Some(renewal),
        }],
    };
    let renewed: TransactResponse = once("3").call("Transact", renew).await.unwrap();
    assert_eq!(renewed.revisions, [later.revision]);
    assert!(
        world
            .http("HEAD", "/kv/v1/kv/a", b"")
            .contains("x-minikv-ttl-ms")
    );
}
