//! Event notifications in a cluster, where one node delivers for all.

use bytes::Bytes;
use http::Method;
use minikv_tests::Poller;
use minikv_tests::server::Server;

use super::gateway_role::{gateway, gateway_invitation};
use super::receiver::Receiver;
use super::world::Cluster;

/// Retries a PUT until it gets 200, as clients do, because the leader may have just been killed.
async fn put(server: &Server, path: &str, body: &str) {
    Poller::within_secs(30)
        .until_async(&format!("PUT {path} succeeds"), || async {
            let body = Bytes::copy_from_slice(body.as_bytes());
            let answer = server.s3().send(Method::PUT, path, body).await;
            answer.ok().map(|_| ()).ok_or_else(|| answer.tell())
        })
        .await;
}

/// The node that leads group 0.
fn delivering(cluster: &Cluster) -> Option<usize> {
    let leads = |server: &Server| {
        let status = server.status().ok()?;
        Some(status["groups"][0]["leads"] == true)
    };
    let mut servers = cluster.servers.iter();
    servers.position(|server| server.as_ref().and_then(leads) == Some(true))
}

/// The rule is set through a gateway, which neither delivers events nor changes group 0 itself.
/// Then the delivering node is killed twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn another_node_takes_over_when_the_delivering_node_is_killed() {
    let mut cluster = Cluster::start().await;
    cluster.any().command(&["cluster", "upgrade"]).unwrap();
    let receiver = Receiver::start();
    let add = ["target", "add", "hooks", "--url", &receiver.url()];
    cluster.any().command(&add).unwrap();
    let invitation = gateway_invitation(cluster.any());
    let serving = gateway(&cluster.setups[0], &invitation);
    let serving = serving.start().await.unwrap();
    put(&serving, "/photos", "").await;
    let rule = "<NotificationConfiguration><QueueConfiguration><Queue>arn:minikv:sqs::hooks:webhook</Queue>\
                <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>";
    put(&serving, "/photos?notification", rule).await;
    let mut expected = Vec::new();
    for round in 0..3 {
        let killed = (round > 0).then(|| delivering(&cluster)).flatten();
        for number in 0..20 {
            if let (10, Some(node)) = (number, killed) {
                cluster.kill(node);
            }
            let key = format!("k{round}-{number}");
            put(&serving, &format!("/photos/{key}"), "x").await;
            expected.push(format!("ObjectCreated:Put {key}"));
        }
        let all: Vec<&str> = expected.iter().map(|event| &**event).collect();
        tokio::task::block_in_place(|| receiver.expect(&all));
        if let Some(node) = killed {
            cluster.restart(node).await;
            cluster.whole().await;
        }
    }
    serving.kill();
}
