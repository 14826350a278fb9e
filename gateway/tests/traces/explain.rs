//! `minikv explain`: a user has a request ID and wants to know what happened to the request.

use serde_json::Value;

use super::process::{Server, fails, five_nodes, http_whole, ok, run, text};
use super::signed::Key;

struct World {
    home: tempfile::TempDir,
    server: Server,
}

impl World {
    fn run(&self, args: &[&str]) -> String {
        ok(self.home.path(), args)
    }

    /// Sends a request, and returns the request ID from its response.
    fn send(&self, key: &Key, method: &str, path: &str, body: &[u8]) -> String {
        let address = &self.server.s3;
        let signed = key.sign(address, "s3", method, path, body);
        let signed: Vec<_> = signed
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        let answer = http_whole(address, method, path, &signed, body);
        let id = answer
            .lines()
            .find_map(|line| line.strip_prefix("x-amz-request-id: "));
        id.unwrap_or_else(|| panic!("no id in {answer}"))
            .trim()
            .to_owned()
    }

    fn user(&self, name: &str, tenant: &str, policy: &str) -> Key {
        self.run(&[
            "user", "create", name, "--tenant", tenant, "--policy", policy,
        ]);
        let made = self.run(&[
            "access-key",
            "create",
            "--user",
            name,
            "--tenant",
            tenant,
            "--json",
        ]);
        Key::of(&serde_json::from_str(&made).unwrap())
    }

    fn explain(&self, id: &str, by: &Key) -> Result<Value, String> {
        let keys = [
            "--access-key",
            &by.access_key,
            "--secret-key",
            &by.secret_key,
        ];
        let args = [&["explain", id, "--json"][..], &keys].concat();
        let output = run(self.home.path(), &args);
        match output.status.success() {
            true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
            false => Err(text(&output.stderr)),
        }
    }
}

/// A team's program gets 403. The team's administrator can see why, but another team's
/// administrator learns nothing.
#[test]
fn denial_is_explained_only_to_the_affected_tenant() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start_node(home.path(), &[]);
    let world = World { home, server };
    let root = Key::of_root(world.home.path());
    for tenant in ["acme", "umbrella"] {
        world.run(&["tenant", "create", tenant]);
    }
    let reader = world.user("reader", "acme", "readonly");
    let boss = world.user("boss", "acme", "tenant-admin");
    let stranger = world.user("boss", "umbrella", "tenant-admin");
    world.send(&boss, "PUT", "/acme-photos", b"");
    let refused = world.send(&reader, "PUT", "/acme-photos/a.jpg", b"some words");

    let said = world.explain(&refused, &boss).unwrap();
    assert_eq!(said["status"], 403, "{said}");
    assert_eq!(said["action"], "s3:PutObject", "{said}");
    assert_eq!(said["because"], "no policy allows it", "{said}");
    assert_eq!(said["record"]["userIdentity"]["userName"], "reader");
    assert_eq!(said["record"]["requestParameters"]["key"], "a.jpg");
    assert_eq!(said["record"]["requestID"], *refused);
    let hidden = world.explain(&refused, &stranger).unwrap_err();
    let absent = world.explain("00000000000000AB", &stranger).unwrap_err();
    assert_eq!(
        hidden.contains("does not know"),
        absent.contains("does not know")
    );
    assert!(
        !hidden.contains("reader") && !hidden.contains("acme"),
        "{hidden}"
    );
    let denied = world.explain(&refused, &reader).unwrap_err();
    assert!(denied.contains("minikv:ReadAudit"), "{denied}");

    let put = world.send(&boss, "PUT", "/acme-photos/a.jpg", b"some words");
    let shown = world.run(&["explain", &put.to_lowercase()]);
    for words in [
        "PutObject acme-photos/a.jpg: 200",
        "boss",
        "10 bytes received",
    ] {
        assert!(shown.contains(words), "{words} in {shown}");
    }
    let is_forwarded = five_nodes::is_enabled() && shown.contains("ask the leader, group");
    assert!(
        is_forwarded || shown.contains("fsync and commit, group"),
        "{shown}"
    );
    // A wrong signature, and a read, which the trail does not record.
    let forger = Key {
        secret_key: "not-the-secret".to_owned(),
        ..reader
    };
    let forged = world.send(&forger, "GET", "/acme-photos/a.jpg", b"");
    let said = world.explain(&forged, &root).unwrap();
    assert_eq!(said["record"]["errorCode"], "SignatureDoesNotMatch");
    assert_eq!(said["record"]["userIdentity"]["type"], "Unknown");
    let read = world.send(&boss, "GET", "/acme-photos/a.jpg", b"");
    assert_eq!(
        world.explain(&read, &root).unwrap()["record"]["eventName"],
        "GetObject"
    );

    // After a restart, the trail still has the denied request.
    let World { home, server } = world;
    assert_eq!(server.stop().0, Some(0));
    let server = Server::start_node(home.path(), &[]);
    let world = World { home, server };
    let shown = world.run(&["explain", &refused]);
    assert!(
        shown.contains("AccessDenied") && shown.contains("no longer available"),
        "{shown}"
    );
    let (code, words) = fails(world.home.path(), &["explain", &read]);
    assert_eq!(code, 3);
    assert!(
        words.contains("does not know the request") && words.contains("--since"),
        "{words}"
    );
    assert_eq!(fails(world.home.path(), &["explain", "a.jpg"]).0, 2);
}
