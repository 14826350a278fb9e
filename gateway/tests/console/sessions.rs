//! Console sessions that begin at an identity provider, run out, or span a cluster.

use minikv_tests::Poller;
use minikv_tests::s3::S3;
use serde_json::{Value, json};

use super::{Key, Page, start, user};
use crate::cluster::world::Cluster;
use crate::groups::cli;
use crate::sso::code_flow::authorize;
use crate::sso::issuer::Issuer;

impl Page {
    fn sign_in_at(address: &str, key: &Key) -> Page {
        let body = json!({ "access_key": key.access_key, "secret_key": key.secret_key });
        Page::start(address, "/console/v1/session", &body).0
    }

    /// The same session, when a load balancer sends its requests to another server.
    fn through(&self, address: &str) -> Page {
        let port = |address: &str| format!("{}=", address.rsplit(':').next().unwrap());
        Page {
            server: address.to_owned(),
            origin: format!("http://{address}"),
            // The name of the cookie contains the port.
            cookie: self.cookie.replace(&port(&self.server), &port(address)),
            proof: self.proof.clone(),
            place: Value::Null,
        }
    }

    fn has_ended(&self) -> bool {
        let answer = self.ask("GET", "/console/v1/clients", "");
        answer.status != 200 && answer.code() == "SessionEnded"
    }

    /// Waits for this many matching audit records, and returns their users.
    pub(super) fn audited_users(&self, filters: &str, count: usize) -> Vec<Value> {
        Poller::within_secs(60).until_blocking(filters, || {
            let found = self.ask("GET", &format!("/admin/v1/audit?{filters}"), "");
            let records = found.json()["records"].as_array().cloned();
            let records = records.filter(|records| records.len() == count);
            let name = |record: &Value| record["userIdentity"]["userName"].clone();
            let names = records.map(|records| records.iter().map(name).collect::<Vec<_>>());
            names.ok_or(found.body)
        })
    }
}

#[test]
fn session_from_a_provider_has_the_claimed_permissions_and_can_be_ended() {
    let (home, server, _) = start();
    let (dir, issuer) = (home.path(), Issuer::start());
    issuer.add(dir, "corp --policy-claim policy");
    let sign_in = || {
        let request = authorize(&server, &issuer, json!({}), json!({})).unwrap();
        let (page, answer) =
            Page::start(&server.http, "/console/v1/providers/corp/session", &request);
        assert!(!answer.body.contains("secret_key"), "{}", answer.body);
        page
    };
    let page = sign_in();
    let session = &page.place["session"];
    assert_eq!(session["user"], "corp:ann");
    assert_eq!(session["single_sign_on"], true);
    assert_eq!(page.ask("PUT", "/kv/v1/demo/a", "x").status, 200);
    assert_eq!(
        page.ask("GET", "/admin/v1/users", "").code(),
        "AccessDenied"
    );

    let boss = Page::sign_in(&server, &user(&home, "boss", "tenant-admin"));
    assert_eq!(
        boss.audited_users("action=sign%20in", 2),
        ["corp:ann", "boss"]
    );

    assert_eq!(page.ask("DELETE", "/console/v1/session", "").status, 204);
    assert!(page.has_ended());
    for end in ["session revoke --user corp:ann", "user disable corp:ann"] {
        let page = sign_in();
        assert!(!page.has_ended());
        cli(dir, end);
        assert!(page.has_ended(), "{end}");
    }
}

#[test]
fn session_ends_when_its_key_expires() {
    let (home, server, root) = start();
    cli(home.path(), "user create ann --policy readwrite");
    let request = json!({ "user": "ann", "expires_seconds": 5 });
    let key = crate::groups::create_key(&server, &root, request).unwrap();
    let page = Page::sign_in_at(&server.http, &key);
    Poller::within_secs(60)
        .every_ms(250)
        .until_blocking("the session ends", || page.has_ended());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_node_shows_a_tenant_its_usage_audit_trail_and_suspension() {
    let mut cluster = Cluster::start().await;
    let command = |line: &str| {
        cluster
            .any()
            .command(&Vec::from_iter(line.split(' ')))
            .unwrap()
    };
    let [acme, zoo] = ["acme", "zoo"].map(|tenant| {
        command(&format!("tenant create {tenant}"));
        command(&format!(
            "user create {tenant}-boss --tenant {tenant} --policy tenant-admin"
        ));
        Key::of(&command(&format!(
            "access-key create --user {tenant}-boss --tenant {tenant}"
        )))
    });
    let addresses = [0, 1, 2].map(|node| cluster.server(node).http_addr().to_string());
    for (key, bucket) in [(&acme, "files"), (&zoo, "animals")] {
        let s3 = S3::new(cluster.any().s3_addr(), &key.access_key, &key.secret_key);
        assert!(s3.create_bucket(bucket).await.ok().is_some());
    }
    let stranger = Page::sign_in_at(&addresses[1], &zoo);
    assert_eq!(stranger.ask("PUT", "/kv/v1/animals/a", "x").status, 200);
    let first = Page::sign_in_at(&addresses[0], &acme);
    let pages = addresses.each_ref().map(|address| first.through(address));
    for (node, page) in pages.iter().enumerate() {
        let put = page.ask("PUT", &format!("/kv/v1/files/{node}"), "12345");
        assert_eq!(put.status, 200, "{}", put.body);
    }
    for page in &pages {
        let usage = page.ask("GET", "/admin/v1/usage", "").json();
        let [tenant] = usage["tenants"].as_array().unwrap().as_slice() else {
            panic!("{usage}");
        };
        assert_eq!(
            (&tenant["bytes"], &tenant["objects"]),
            (&json!(15), &json!(3))
        );
        assert_eq!(page.audited_users("key=*", 3), ["acme-boss"; 3]);
        assert_eq!(page.audited_users("action=Sign*", 1), ["acme-boss"]);
    }

    let statuses = |method| {
        pages
            .each_ref()
            .map(|page| page.ask(method, "/kv/v1/files/0", "").status)
    };
    command("tenant suspend acme --read-only");
    assert_eq!((statuses("GET"), statuses("PUT")), ([200; 3], [403; 3]));
    for page in &pages {
        let shown = page.ask("GET", "/console/v1/session", "").json();
        assert_eq!(shown["suspension"]["read_only"], true, "{shown}");
    }
    command("tenant suspend acme");
    assert_eq!(statuses("GET"), [403; 3]);
    command("tenant resume acme");
    assert_eq!(statuses("PUT"), [200; 3]);
    assert_eq!(
        pages[2].ask("DELETE", "/console/v1/session", "").status,
        204
    );
    assert!(pages.iter().all(Page::has_ended));

    // Only a leader that is cut off learns which nodes have confirmed it.
    let leader = cluster.status()["groups"][0]["leader"].as_u64().unwrap() as usize - 1;
    for node in (0..3).filter(|node| *node != leader) {
        cluster.kill(node);
    }
    let failed = stranger
        .through(&addresses[leader])
        .ask("GET", "/admin/v1/users", "");
    assert_eq!(failed.code(), "ServiceUnavailable");
    let message = failed.json()["error"]["message"].to_string();
    assert!(
        !message.contains(['{', '[']) && !message.contains("None"),
        "{message}"
    );
}
