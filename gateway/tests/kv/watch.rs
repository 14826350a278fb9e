//! Watching changes as they occur.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::process::{Server, minikv, ok};
use super::signed::Key;
use super::{World, basic};

/// A streaming response.
pub(super) struct Stream {
    lines: BufReader<TcpStream>,
    pub(super) head: String,
}

impl Stream {
    pub(super) fn open(address: &str, path: &str, headers: &[(&str, &str)]) -> Stream {
        let mut socket = TcpStream::connect(address).unwrap();
        let limit = Some(Duration::from_secs(60));
        socket.set_read_timeout(limit).unwrap();
        // HTTP/1.0 avoids chunked encoding, so each line read is a line of the body.
        let mut request = format!("GET {path} HTTP/1.0\r\nhost: {address}\r\n");
        for (name, value) in headers.iter().filter(|(name, _)| *name != "host") {
            request += &format!("{name}: {value}\r\n");
        }
        socket
            .write_all(format!("{request}\r\n").as_bytes())
            .unwrap();
        let mut stream = Stream {
            lines: BufReader::new(socket),
            head: String::new(),
        };
        while !stream.head.ends_with("\r\n\r\n") {
            assert!(stream.lines.read_line(&mut stream.head).unwrap() > 0);
        }
        stream
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        line
    }

    pub(super) fn json(&mut self) -> Value {
        let line = self.line();
        serde_json::from_str(&line).unwrap_or_else(|_| panic!("{line:?} after {}", self.head))
    }

    /// The next events, without lines that only have a token.
    pub(super) fn events(&mut self, number: usize) -> Vec<Value> {
        let mut events = Vec::new();
        while events.len() < number {
            let line = self.json();
            if line["type"] != "token" {
                events.push(line);
            }
        }
        events
    }

    pub(super) fn rest(mut self) -> String {
        let mut rest = String::new();
        self.lines.read_to_string(&mut rest).unwrap();
        rest
    }
}

impl World {
    pub(super) fn watch(&self, query: &str) -> Stream {
        let secret = basic(&self.root);
        let headers = [("authorization", &*secret)];
        Stream::open(&self.server.http, &format!("/kv/v1/{query}"), &headers)
    }

    pub(super) fn token(&self, bucket: &str) -> String {
        let page = self.get(&format!("/kv/v1/{bucket}")).json();
        page["watch"].as_str().unwrap().to_owned()
    }

    fn delete(&self, path: &str) {
        assert_eq!(self.ask("DELETE", path, &[], b"").status, 204);
    }
}

fn kinds(events: &[Value]) -> Vec<&str> {
    let kinds = events.iter().map(|event| event["type"].as_str());
    kinds.map(Option::unwrap).collect()
}

/// Groups events by key, in order. Events of keys in different groups are not ordered.
fn by_key(events: &[Value]) -> BTreeMap<String, Vec<Value>> {
    let mut of: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for event in events {
        let (key, mut event) = (event["key"].as_str().unwrap(), event.clone());
        // Ignore the token, which may have advanced further in other groups, and where the page ended.
        event["token"] = Value::Null;
        event["whole"] = Value::Null;
        of.entry(key.to_owned()).or_default().push(event);
    }
    of
}

#[test]
fn listing_and_then_watching_misses_nothing() {
    let world = World::start(&[]);
    let first = world.put("/kv/v1/kv/cfg/a", "1");
    let page = world.get("/kv/v1/kv?prefix=cfg/&limit=1").json();
    let token = page["watch"].as_str().unwrap().to_owned();
    let second = world.put("/kv/v1/kv/cfg/a", "2");
    world.put("/kv/v1/kv/other", "3");
    world.delete("/kv/v1/kv/cfg/a");
    let third = world.put("/kv/v1/kv/cfg/a", "4");
    let ttl = "/kv/v1/kv/cfg/b?ttl=1ms";
    world.put(ttl, "5");

    let mut stream = world.watch(&format!("kv?watch={token}&prefix=cfg/"));
    assert!(stream.head.contains("application/x-ndjson"));
    let events = stream.events(5);
    let of = by_key(&events);
    let a = &of["kv/cfg/a"];
    assert_eq!(kinds(a), ["put", "delete", "put"]);
    assert_eq!(
        (&a[0]["revision"], &a[0]["previous"]),
        (&json!(second), &json!(first))
    );
    assert_eq!(a[1]["previous"], json!(second));
    assert_eq!(
        (&a[2]["revision"], a[2].get("previous")),
        (&json!(third), None)
    );
    let b = &of["kv/cfg/b"];
    assert_eq!(kinds(b), ["put", "expire"]);
    assert_eq!(b[1]["previous"], b[0]["revision"]);

    // Resuming after any event continues with the next one.
    for (number, event) in events.iter().enumerate() {
        let token = event["token"].as_str().unwrap();
        let mut again = world.watch(&format!("kv?watch={token}&prefix=cfg/"));
        let left = again.events(events.len() - number - 1);
        let rest = &events[number + 1..];
        assert_eq!(by_key(&left), by_key(rest), "after event {number}");
    }

    // Later changes arrive immediately.
    let fourth = world.put("/kv/v1/kv/cfg/a", "6");
    let next = stream.events(1);
    assert_eq!(
        (&next[0]["revision"], &next[0]["previous"]),
        (&json!(fourth), &json!(third))
    );
}

/// They first read the feed themselves, and then share one reader with the others.
#[test]
fn watchers_that_join_during_heavy_writes_miss_nothing() {
    const WRITES: usize = 150;
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a0", "0");
    let token = world.token("kv");
    let follow = || {
        let mut stream = world.watch(&format!("kv?watch={token}"));
        let mut newest = BTreeMap::new();
        for event in stream.events(WRITES) {
            let key = event["key"].as_str().unwrap().to_owned();
            let revision = event["revision"].as_str().map(str::to_owned);
            let before = newest.insert(key, revision).flatten();
            // Each event arrives exactly once, although only "at least once" is guaranteed.
            if let Some(before) = before {
                assert_eq!(event["previous"], json!(before));
            }
        }
        newest
    };
    std::thread::scope(|scope| {
        let mut watchers = Vec::new();
        for number in 0..WRITES {
            if number % 15 == 0 {
                watchers.push(scope.spawn(follow));
            }
            world.put(&format!("/kv/v1/kv/a{}", number % 7), "1");
        }
        let seen: Vec<_> = watchers
            .into_iter()
            .map(|one| one.join().unwrap())
            .collect();
        assert_eq!(seen[0].len(), 7);
        assert!(seen.iter().all(|newest| *newest == seen[0]));
    });
}

/// Plain keys have no versions: a delete marker is a delete, and anything that restores an older
/// value is a write.
#[test]
fn version_changes_appear_as_plain_key_changes() {
    let world = World::start(&[]);
    let on = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(world.s3("PUT", "/demo?versioning=", on.as_bytes()).0, 200);
    let mut stream = world.watch("demo?watch=now");
    let start = stream.json();
    assert_eq!(start["type"], "token");
    let put = |value: &str| world.put("/kv/v1/demo/a", value);
    let version = |revision: &str| {
        let (_, listed) = world.s3("GET", "/demo?versions=", b"");
        let ids: Vec<String> = listed
            .split("<VersionId>")
            .skip(1)
            .map(|rest| rest.split('<').next().unwrap().to_owned())
            .collect();
        let read = |id: &String| {
            let path = format!("/demo/a?versionId={id}");
            world.s3("GET", &path, b"").1 == revision
        };
        ids.iter().find(|id| read(id)).unwrap().clone()
    };
    let (one, two) = (put("one"), put("two"));
    let old = version("one");
    world.delete("/kv/v1/demo/a");
    let (_, listed) = world.s3("GET", "/demo?versions=", b"");
    let marker = listed.split("<DeleteMarker>").nth(1).unwrap();
    let marker = marker.split("<VersionId>").nth(1).unwrap();
    let marker = marker.split('<').next().unwrap();
    let remove = |id: &str| {
        let path = format!("/demo/a?versionId={id}");
        assert_eq!(world.s3("DELETE", &path, b"").0, 204);
    };
    remove(marker);
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    assert_eq!(world.s3("PUT", "/demo/a?tagging=", tags.as_bytes()).0, 200);
    let newest = version("two");
    remove(&newest);
    remove(&old);

    let events = stream.events(6);
    let expected = ["put", "put", "delete", "put", "put", "delete"];
    assert_eq!(kinds(&events), expected);
    // A reader that starts after all versions were removed sees the same events.
    let mut late = world.watch(&format!("demo?watch={}", start["token"].as_str().unwrap()));
    assert_eq!(kinds(&late.events(6)), expected);
    let revisions = |at: usize| events[at]["revision"].clone();
    assert_eq!(revisions(0), json!(one));
    assert_eq!(revisions(1), json!(two));
    assert_eq!((revisions(3), revisions(4)), (json!(two), json!(one)));
    for pair in events.windows(2) {
        assert_eq!(pair[1]["previous"], pair[0]["revision"], "{}", pair[1]);
    }
}

#[test]
fn unusable_token_tells_the_client_to_list_again() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    let token = world.token("demo");
    for (query, status, code) in [
        ("kv?watch=", 400, "InvalidRequest"),
        ("kv?watch=abc", 400, "InvalidRequest"),
        ("kv?watch=now&limit=1", 400, "InvalidRequest"),
        ("none?watch=now", 404, "NoSuchBucket"),
        // A token from another bucket.
        (&*format!("kv?watch={token}"), 410, "TokenTooOld"),
    ] {
        let refused = world.get(&format!("/kv/v1/{query}"));
        assert_eq!(
            (refused.status, &*refused.code()),
            (status, code),
            "{query}"
        );
    }
    // The bucket is recreated under the same name, so the history of its keys is unknown.
    assert_eq!(world.s3("DELETE", "/demo", b"").0, 204);
    assert_eq!(world.s3("PUT", "/demo", b"").0, 200);
    let gone = world.get(&format!("/kv/v1/demo?watch={token}"));
    assert_eq!(gone.status, 410);
    let fix = gone.json()["error"]["fix"].as_str().unwrap().to_owned();
    assert!(fix.contains("list the keys again"), "{fix}");
}

/// The server allows one request at a time.
#[test]
fn watchers_hold_no_slot_and_do_not_delay_shutdown() {
    let limits = [("MINIKV_LIMITS_REQUESTS_IN_FLIGHT", "1")];
    let world = World::start_with(&[], &limits);
    let mut watchers: Vec<Stream> = (0..20).map(|_| world.watch("demo?watch=now")).collect();
    let path = "/demo?events=s3:ObjectCreated:*&ping=10";
    let address = &world.server.s3;
    let signed = world.root.sign(address, "s3", "GET", path, b"");
    let signed: Vec<(&str, &str)> = signed.iter().map(|(n, v)| (&**n, &**v)).collect();
    let listener = Stream::open(address, path, &signed);
    let revision = world.put("/kv/v1/demo/a", "1");
    for watcher in &mut watchers {
        assert_eq!(watcher.events(1)[0]["revision"], json!(revision));
    }
    let World { server, .. } = world;
    let began = Instant::now();
    assert_eq!(server.stop().0, Some(0));
    assert!(
        began.elapsed() < Duration::from_secs(10),
        "{:?}",
        began.elapsed()
    );
    for watcher in watchers {
        assert_eq!(watcher.rest(), "", "the last token says where to resume");
    }
    assert!(listener.rest().contains("s3:ObjectCreated:Put"));
}

#[test]
fn watch_ends_when_list_permission_is_lost() {
    let world = World::start(&[]);
    let user = ["user", "create", "ann", "--policy", "readonly"];
    ok(world.dir(), &user);
    let key = ["access-key", "create", "--user", "ann", "--json"];
    let made = ok(world.dir(), &key);
    let ann = basic(&Key::of(&serde_json::from_str(&made).unwrap()));
    let headers = [("authorization", &*ann), ("accept", "text/event-stream")];
    let mut stream = Stream::open(&world.server.http, "/kv/v1/demo?watch=now", &headers);
    assert!(stream.head.contains("text/event-stream"));
    assert_eq!(stream.line(), "event: token\n");
    assert!(stream.line().starts_with("id: "));
    ok(world.dir(), &["user", "disable", "ann"]);
    world.put("/kv/v1/demo/hidden", "1");
    let rest = stream.rest();
    assert!(rest.contains("event: error"), "{rest}");
    assert!(!rest.contains("hidden"), "{rest}");
}

#[test]
fn watches_and_listeners_end_when_the_bucket_owner_is_suspended() {
    let world = World::start(&[]);
    let [boss, guest] = crate::suspension::create_tenants(world.dir());
    let watches = [&boss, &guest].map(|key| {
        let secret = basic(key);
        let headers = [("authorization", &*secret)];
        Stream::open(&world.server.http, "/kv/v1/files?watch=now", &headers)
    });
    let (s3, path) = (&world.server.s3, "/files?events=s3:ObjectCreated:*");
    let signed = boss.sign(s3, "s3", "GET", path, b"");
    let signed: Vec<(&str, &str)> = signed.iter().map(|(n, v)| (&**n, &**v)).collect();
    let listener = Stream::open(s3, path, &signed);
    assert!(listener.head.contains(" 200 "), "{}", listener.head);

    ok(world.dir(), &["tenant", "suspend", "acme"]);
    world.put("/kv/v1/files/hidden", "1");
    for watch in watches {
        assert!(watch.head.contains(" 200 "), "{}", watch.head);
        let rest = watch.rest();
        assert!(rest.contains("is suspended"), "{rest}");
        assert!(!rest.contains("hidden"), "{rest}");
    }
    assert!(!listener.rest().contains("hidden"));
    let again = Stream::open(s3, path, &signed);
    assert!(again.head.contains(" 403 "), "{}", again.head);
}

/// The stream that `mc watch` reads.
#[test]
fn minio_listeners_receive_s3_event_records() {
    let world = World::start(&[]);
    // Signed with the values of `events` in this order.
    let path =
        "/demo?events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&prefix=a/&suffix=.jpg&ping=10";
    let address = &world.server.s3;
    let listen = |path: &str| {
        let signed = world.root.sign(address, "s3", "GET", path, b"");
        let signed: Vec<(&str, &str)> = signed.iter().map(|(n, v)| (&**n, &**v)).collect();
        Stream::open(address, path, &signed)
    };
    let mut stream = listen(path);
    assert_eq!(stream.json(), json!({ "Records": [] }));
    for key in ["a/b c.jpg", "a/other.png", "other.jpg"] {
        let path = format!("/demo/{}", key.replace(' ', "%20"));
        assert_eq!(world.s3("PUT", &path, b"hello").0, 200);
    }
    assert_eq!(world.s3("DELETE", "/demo/a/b%20c.jpg", b"").0, 204);
    let mut record = || loop {
        // A line without records means that an event was filtered out.
        if let Some(record) = stream.json()["Records"].get(0) {
            break record.clone();
        }
    };
    let put = record();
    assert_eq!(put["eventName"], "s3:ObjectCreated:Put");
    assert_eq!(put["s3"]["bucket"]["name"], "demo");
    let object = &put["s3"]["object"];
    assert_eq!(
        (&object["key"], &object["size"]),
        (&json!("a/b c.jpg"), &json!(5))
    );
    assert_eq!(object["eTag"], "5d41402abc4b2a76b9719d911017c592");
    let gone = record();
    assert_eq!(gone["eventName"], "s3:ObjectRemoved:Delete");
    let sequencer = |record: &Value| {
        record["s3"]["object"]["sequencer"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert!(sequencer(&gone) > sequencer(&put));

    assert!(listen("/demo?events=s3:Nothing:*").head.contains(" 400 "));
    assert!(
        listen("/none?events=s3:ObjectCreated:*")
            .head
            .contains(" 404 ")
    );
}

/// The command, and what it prints.
struct Command {
    child: Child,
    lines: BufReader<std::process::ChildStdout>,
}

impl Command {
    fn start(world: &World, args: &[&str]) -> Command {
        let mut command = minikv(world.dir(), args);
        let mut child = command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        Command { child, lines }
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        line
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn watch_command_follows_the_bucket_of_the_tenant_that_root_names() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start_node(home.path(), &[]);
    let root = Key::of_root(home.path());
    let world = World { home, server, root };
    ok(world.dir(), &["tenant", "create", "cora", "--own-names"]);
    ok(world.dir(), &["bucket", "create", "cora:demo"]);
    let mut watch = Command::start(&world, &["watch", "demo/", "--tenant", "cora"]);
    world.put("/kv/v1/demo/shared", "1");
    for key in ["a", "b"] {
        let revision = world.put(&format!("/kv/v1/cora%3Ademo/{key}"), "1");
        // A write that races with the command's first listing is reported twice.
        let mut line = watch.line();
        if key == "b" && line.ends_with("/a\n") {
            line = watch.line();
        }
        assert_eq!(line, format!("{revision}  put     cora:demo/{key}\n"));
    }
}

#[test]
fn watch_command_shows_existing_keys_and_survives_a_restart() {
    let port = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let fixed = ["--http-addr", &*port];
    let mut world = World::start(&fixed);
    // The first key creates the bucket kv.
    let mut watch = Command::start(&world, &["watch", "kv/cfg/"]);
    let first = world.put("/kv/v1/kv/cfg/a", "1");
    assert_eq!(watch.line(), format!("{first}  put     kv/cfg/a\n"));
    let mut new = Command::start(&world, &["watch", "kv/cfg/", "--new", "--json"]);
    assert!(new.line().starts_with("{\"type\":\"token\""));

    world.server.signal("TERM");
    assert!(world.server.child.wait().unwrap().success());
    world.server = Server::start(world.dir(), &fixed);
    let second = world.put("/kv/v1/kv/cfg/a", "2");
    // A write that races with the command's first listing is reported twice.
    let mut line = watch.line();
    if line.starts_with(&first) {
        line = watch.line();
    }
    assert_eq!(line, format!("{second}  put     kv/cfg/a\n"));
    let event = loop {
        let line: Value = serde_json::from_str(&new.line()).unwrap();
        if line["type"] != "token" {
            break line;
        }
    };
    assert_eq!(
        (&event["revision"], &event["previous"]),
        (&json!(second), &json!(first))
    );
}
