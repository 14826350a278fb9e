//! No secret reaches anyone but its owner: not through a log at `trace`, a response or the disk.
//!
//! ```text
//!   secrets of every kind ──> every call that takes one ──> search what the server wrote, for each in every encoding
//! ```

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use md5::{Digest, Md5};
use minikv_model::auth::canonical::encode;
use minikv_model::auth::signature_v2::{self, V2Signature};
use minikv_model::auth::signature_v4::{Signer, UNSIGNED_PAYLOAD};
use minikv_model::object::etag::hex;
use minikv_tests::Poller;
use process::{Server, http_whole, ok, run, text};
use serde_json::{Value, json};

use crate::process;

const ROOT: (&str, &str) = ("ROOTSKEY", "canary-of-root-Zq7Lw2");
const FROM_FILE: (&str, &str) = ("FILESKEY", "canary-of-the-file-Hx4Vn9");
const FROM_HTTP: (&str, &str) = ("HTTPSKEY", "canary-of-a-user-Jt3Bc8");
/// A key with which a client encrypts its objects (SSE-C): 32 bytes.
const CUSTOMER_KEY: &str = "canary-of-a-customer-key-Mk5Rd1!";
const OWN: [&str; 3] = [
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
];
const SOURCE: [&str; 3] = [
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];
/// Files that hold a secret because the server needs it at startup. Only their owner can read them.
const HOMES: [(&str, &str); 4] = [
    ("credentials.toml", ROOTS),
    ("keyring.toml", OF_RING),
    // Root's credentials are rows of group 0: a node reads them before it has a ring.
    ("groups/g0/", ROOTS),
    ("log/meta-", ROOTS),
];
const ROOTS: &str = "root's secret";
const OF_RING: &str = "a key of the ring";
/// Everything that can be logged.
const LOG: &str = "trace,openraft=trace,s3s=trace,hyper=trace";

/// A secret, and what it is.
struct Canary(&'static str, Vec<u8>);

impl Canary {
    /// Every encoding of the secret, on its own or inside a larger encoded text.
    fn spellings(&self) -> Vec<Vec<u8>> {
        let Canary(_, secret) = self;
        let mut all = vec![secret.clone(), hex(secret).into_bytes()];
        all.push(hex(secret).to_uppercase().into_bytes());
        all.push(encode(&String::from_utf8_lossy(secret), false).into_bytes());
        // What Rust prints for a list of bytes.
        let numbers: Vec<String> = secret.iter().map(u8::to_string).collect();
        all.push(numbers.join(", ").into_bytes());
        // Base64 has three forms, depending on the number of preceding bytes. The characters at
        // both ends also depend on the neighboring bytes.
        for before in 0..3 {
            let padded = [&vec![0; before][..], secret].concat();
            for base64 in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
                let whole = base64.encode(&padded);
                let start = (before * 8).div_ceil(6);
                all.push(whole.as_bytes()[start..padded.len() * 8 / 6].to_vec());
            }
        }
        all.sort();
        all.dedup();
        all
    }
}

/// Finds many texts in one pass.
struct Search<'a> {
    /// By their first two bytes.
    spellings: Vec<Vec<(Vec<u8>, &'a Canary)>>,
}

impl<'a> Search<'a> {
    fn of(canaries: &'a [Canary]) -> Search<'a> {
        let mut spellings = vec![Vec::new(); 1 << 16];
        for canary in canaries {
            for spelling in canary.spellings() {
                let start = usize::from(spelling[0]) << 8 | usize::from(spelling[1]);
                spellings[start].push((spelling, canary));
            }
        }
        Search { spellings }
    }

    /// The descriptions of the secrets found in `bytes`.
    fn found(&self, bytes: &[u8]) -> BTreeSet<&'static str> {
        let mut found = BTreeSet::new();
        let mut at = 0;
        while at + 1 < bytes.len() {
            // Most of a segment of the log is empty.
            if bytes[at] == 0 && bytes[at..].starts_with(&[0; 4096]) {
                at += 4095;
                continue;
            }
            let start = usize::from(bytes[at]) << 8 | usize::from(bytes[at + 1]);
            for (spelling, Canary(what, _)) in &self.spellings[start] {
                if bytes[at..].starts_with(spelling) {
                    found.insert(*what);
                }
            }
            at += 1;
        }
        found
    }
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap().as_secs()
}

/// Sends requests, and keeps every unsuccessful response.
struct Client<'a> {
    server: &'a Server,
    answers: Vec<String>,
    canaries: Vec<Canary>,
}

impl Client<'_> {
    fn send(
        &mut self,
        (access_key, secret_key): (&str, &str),
        method: Method,
        target: &str,
        more: &[(&str, &str)],
        body: &str,
    ) -> String {
        let (address, service) = match target.starts_with("/admin") {
            true => (&self.server.http, "minikv"),
            false => (&self.server.s3, "s3"),
        };
        let mut headers = HeaderMap::new();
        for (name, value) in [("host", address.as_str())].iter().chain(more) {
            let name = HeaderName::try_from(*name).unwrap();
            headers.insert(name, HeaderValue::try_from(*value).unwrap());
        }
        let signer = Signer {
            access_key,
            secret_key,
            region: "us-east-1",
            service,
        };
        let word = match service {
            "s3" => UNSIGNED_PAYLOAD.to_owned(),
            _ => hex(&sha2::Sha256::digest(body)),
        };
        let uri: Uri = target.parse().unwrap();
        signer
            .sign(&method, &uri, &mut headers, &word, now())
            .unwrap();
        let said = headers["authorization"].to_str().unwrap();
        let (_, signature) = said.split_once("Signature=").unwrap();
        self.canaries.push(Canary("a signature", signature.into()));
        self.deliver(address, method, target, &headers, body)
    }

    fn deliver(
        &mut self,
        address: &str,
        method: Method,
        target: &str,
        headers: &HeaderMap,
        body: &str,
    ) -> String {
        let headers = headers.iter();
        let headers: Vec<(&str, &str)> = headers
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
            .collect();
        let answer = http_whole(address, method.as_str(), target, &headers, body.as_bytes());
        if !answer.starts_with("HTTP/1.1 2") {
            self.answers.push(answer.clone());
        }
        answer
    }

    /// Requests a URL as a browser does.
    fn visit(&mut self, method: Method, target: &str, more: &[(&str, &str)], body: &str) -> String {
        let address = self.server.s3.clone();
        let headers = more.iter().map(|(name, value)| {
            let name = HeaderName::try_from(*name).unwrap();
            (name, HeaderValue::try_from(*value).unwrap())
        });
        self.deliver(&address, method, target, &headers.collect(), body)
    }
}

fn succeeds(answer: &str) {
    assert!(answer.starts_with("HTTP/1.1 2"), "{answer}");
}

/// Objects that a client encrypts with keys of its own, in every call that takes one.
fn use_customer_keys(client: &mut Client<'_>) {
    let key = STANDARD.encode(CUSTOMER_KEY);
    let md5 = STANDARD.encode(Md5::digest(CUSTOMER_KEY));
    let values = ["AES256", &key, &md5];
    let own: Vec<(&str, &str)> = OWN.into_iter().zip(values).collect();
    let object = "/demo/sealed";
    succeeds(&client.send(ROOT, Method::PUT, object, &own, "words"));
    for method in [Method::GET, Method::HEAD] {
        succeeds(&client.send(ROOT, method, object, &own, ""));
    }
    let source = SOURCE.into_iter().zip(values);
    let copy = own.iter().copied().chain(source);
    let copy: Vec<_> = copy.chain([("x-amz-copy-source", object)]).collect();
    succeeds(&client.send(ROOT, Method::PUT, "/demo/copy", &copy, ""));
    let begun = client.send(ROOT, Method::POST, "/demo/parts?uploads", &own, "");
    let (_, id) = begun.split_once("<UploadId>").unwrap();
    let id = id.split_once('<').unwrap().0;
    let part = format!("/demo/parts?partNumber=1&uploadId={id}");
    succeeds(&client.send(ROOT, Method::PUT, &part, &own, "words"));
    // Rejected: without the key, with another algorithm, and with a digest that does not match the
    // key.
    client.send(ROOT, Method::GET, object, &[], "");
    for (field, value) in [(0, "AES128"), (2, "AAAAAAAAAAAAAAAAAAAAAA==")] {
        let mut wrong = own.clone();
        wrong[field].1 = value;
        client.send(ROOT, Method::GET, object, &wrong, "");
    }
}

/// Presigned URLs, used correctly and incorrectly.
fn use_presigned_urls(client: &mut Client<'_>) {
    let address = client.server.s3.clone();
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::try_from(&address).unwrap());
    let signer = Signer {
        access_key: ROOT.0,
        secret_key: ROOT.1,
        region: "us-east-1",
        service: "s3",
    };
    for (method, body) in [(Method::PUT, "words"), (Method::GET, "")] {
        let uri = "/demo/linked".parse().unwrap();
        let url = signer.presign(&method, &uri, &headers, 600, now()).unwrap();
        let (_, signature) = url.split_once("X-Amz-Signature=").unwrap();
        client
            .canaries
            .push(Canary("a signature in a URL", signature.into()));
        succeeds(&client.visit(method.clone(), &url, &[], body));
        client.visit(Method::DELETE, &url, &[], "");
        client.visit(method, &format!("{url}&versionId=a"), &[], body);

        let expires = (now() + 600).to_string();
        let text = signature_v2::text(&Method::GET, &HeaderMap::new(), &expires, "/demo/linked");
        let signature = V2Signature::of(ROOT.1, &text).as_str().to_owned();
        let query = format!("AWSAccessKeyId={}&Expires={expires}", ROOT.0);
        let url = format!(
            "/demo/linked?{query}&Signature={}",
            encode(&signature, false)
        );
        client
            .canaries
            .push(Canary("a signature of version 2", signature.into()));
        succeeds(&client.visit(Method::GET, &url, &[], ""));
        client.visit(Method::PUT, &url, &[], "words");
    }
}

/// Secrets in the wrong place: users swap two fields, or omit a quote.
fn make_mistakes(client: &mut Client<'_>, dir: &Path, said: &mut Vec<u8>) {
    for (access_key, secret_key) in [ROOT, FROM_FILE, FROM_HTTP] {
        client.send((secret_key, access_key), Method::GET, "/demo/a", &[], "");
        client.send(
            (secret_key, access_key),
            Method::GET,
            "/admin/v1/users",
            &[],
            "",
        );
        client.send(
            (access_key, "wrong-secret"),
            Method::PUT,
            "/demo/a",
            &[],
            "",
        );
        let basic = format!(
            "Basic {}",
            STANDARD.encode(format!("{access_key}:{secret_key}"))
        );
        client.visit(Method::GET, "/demo/a", &[("authorization", &basic)], "");
        let bearer = format!("Bearer {secret_key}");
        client.visit(Method::GET, "/demo/a", &[("authorization", &bearer)], "");
    }
    let (key, secret) = FROM_FILE;
    for broken in [
        format!("root-access-key = \"{key}\"\nroot-secret-key = \"{secret}\n"),
        format!("root-access-key = \"{key}\"\nroot-secret-key = {secret}\n"),
        format!("root-access-key = \"{key}\"\nroot-secret-key = [\"{secret}\"]\n"),
        format!("root-secret-key = \"{secret}\"\n"),
        format!("[[users]]\naccess-key = \"a b\"\nsecret-key = \"{secret}\"\n"),
        format!("[[users]]\nsecret-key = \"{secret}\"\n"),
        format!(
            "[[users]]\naccess-key = \"{key}\"\nsecret-key = \"{secret}\"\nsecret = \"{secret}\"\n"
        ),
        format!("join = \"{secret}\"\n"),
    ] {
        std::fs::write(dir.join("broken.toml"), &broken).unwrap();
        let start = ["server", "--config", "broken.toml", "--data-dir", "other"];
        let output = run(dir, &start);
        assert!(!output.status.success(), "{broken}");
        said.extend([output.stdout, output.stderr].concat());
    }
}

/// All files below a directory.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| match path.is_dir() {
            true => files(&path),
            false => vec![path],
        })
        .collect()
}

/// A server's logs, responses and disk reveal nothing that can be used to sign or decrypt.
#[test]
fn no_secret_is_in_logs_responses_or_files() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (key, secret) = FROM_FILE;
    let config = format!("[[users]]\naccess-key = \"{key}\"\nsecret-key = \"{secret}\"\n");
    std::fs::write(dir.join("minikv.toml"), config).unwrap();
    let settings = ["--config", "minikv.toml", "--sse-c-over-http", "--log", LOG];
    let root = [
        ("MINIKV_ROOT_ACCESS_KEY", ROOT.0),
        ("MINIKV_ROOT_SECRET_KEY", ROOT.1),
    ];
    let server = Server::start_with(dir, &settings, &root).unwrap();
    let mut client = Client {
        server: &server,
        answers: Vec::new(),
        canaries: Vec::new(),
    };
    for (whose, secret) in [
        (ROOTS, ROOT.1),
        ("a secret of the config file", FROM_FILE.1),
        ("a secret that a client chose", FROM_HTTP.1),
        ("a customer's encryption key", CUSTOMER_KEY),
    ] {
        client.canaries.push(Canary(whose, secret.into()));
    }

    // Create, use and rotate users and keys.
    ok(dir, &["user", "create", "alice", "--policy", "readwrite"]);
    let (access_key, secret_key) = FROM_HTTP;
    let chosen = json!({ "user": "alice", "access_key": access_key, "secret_key": secret_key });
    let keys = "/admin/v1/access-keys";
    succeeds(&client.send(ROOT, Method::POST, keys, &[], &chosen.to_string()));
    client.send(ROOT, Method::POST, keys, &[], &chosen.to_string());
    client.send(ROOT, Method::POST, keys, &[], &format!("{chosen}x"));
    for who in [ROOT, FROM_FILE, FROM_HTTP] {
        client.send(who, Method::GET, "/demo?list-type=2", &[], "");
        client.send(who, Method::GET, "/admin/v1/status", &[], "");
    }
    let random = |args: &[&str]| -> Value { serde_json::from_str(&ok(dir, args)).unwrap() };
    let made = random(&["access-key", "create", "--user", "alice", "--json"]);
    let id = made["access_key"].as_str().unwrap();
    let rotated = random(&["access-key", "rotate", id, "--json"]);
    for made in [&made, &rotated] {
        let secret = made["secret_key"].as_str().unwrap();
        client
            .canaries
            .push(Canary("a secret that the server made", secret.into()));
        client.send((id, secret), Method::PUT, "/demo/a", &[], "words");
    }
    use_customer_keys(&mut client);
    use_presigned_urls(&mut client);
    let mut said = server.ready.to_string().into_bytes();
    make_mistakes(&mut client, dir, &mut said);

    // The ring that encrypts objects and users' secrets. `key` changes it while the server runs.
    ok(dir, &["key", "add", "second"]);
    let data = dir.join("minikv-data");
    let ring: toml::Table = std::fs::read_to_string(data.join("keyring.toml"))
        .unwrap()
        .parse()
        .unwrap();
    let mut ring_keys = Vec::new();
    collect_texts(&toml::Value::Table(ring), &mut ring_keys);
    assert!(ring_keys.len() >= 2, "{ring_keys:?}");
    for key in ring_keys {
        client
            .canaries
            .push(Canary(OF_RING, key.clone().into_bytes()));
        client
            .canaries
            .push(Canary(OF_RING, STANDARD.decode(key).unwrap()));
    }

    // The output that authorized users can see.
    wait_for_refusals(dir);
    for args in [
        &["status", "--json"][..],
        &["audit", "search", "--json"],
        &["access-key", "ls", "--json"],
        &["user", "ls", "--json"],
        &["usage", "--json"],
        &["config", "show", "--config", "minikv.toml"],
    ] {
        said.extend(ok(dir, args).into_bytes());
    }
    let metrics = client.visit(Method::GET, "/minio/v2/metrics/cluster", &[], "");
    succeeds(&metrics);
    said.extend(metrics.into_bytes());
    said.extend(client.answers.concat().into_bytes());
    let canaries = std::mem::take(&mut client.canaries);
    server.stop();

    let log = std::fs::read(dir.join("server.log")).unwrap();
    // Openraft writes what it does with each entry.
    let is_loud = text(&log).contains("\"target\":\"openraft");
    assert!(is_loud, "everything is logged");
    let search = Search::of(&canaries);
    let none = BTreeSet::new();
    assert_eq!(search.found(&log), none, "in the log");
    assert_eq!(search.found(&said), none, "in responses");
    for file in files(&data) {
        let found = search.found(&std::fs::read(&file).unwrap());
        let name = file.strip_prefix(&data).unwrap().display().to_string();
        let homes = HOMES.iter().filter(|(home, _)| name.starts_with(home));
        let at_home: Vec<_> = homes.map(|(_, what)| *what).collect();
        let lost: Vec<_> = found
            .iter()
            .filter(|what| !at_home.contains(what))
            .collect();
        assert!(lost.is_empty(), "{lost:?} in {name}");
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert!(
            found.is_empty() || mode & 0o077 == 0,
            "others can read {name}"
        );
    }
}

/// Tokens are stored in the settings of joining machines, and each node has a private key.
#[test]
#[ignore = "slow"]
fn no_join_token_or_node_key_is_logged() {
    let home = tempfile::tempdir().unwrap();
    let dirs = ["founder", "joined", "refused"].map(|name| home.path().join(name));
    dirs.iter()
        .for_each(|dir| std::fs::create_dir(dir).unwrap());
    let [founder, joined, refused] = &dirs;
    let start = |dir: &Path, join: &str| {
        let address = format!("127.0.0.1:{}", minikv_tests::server::free_port());
        let own = ["--rpc-addr", &address, "--advertise-addr", &address];
        let join = [("MINIKV_JOIN", join), ("MINIKV_LOG", LOG)];
        let join = if join[0].1.is_empty() {
            &join[1..]
        } else {
            &join
        };
        Server::start_with(dir, &own, join)
    };
    let first = start(founder, "").unwrap();
    let mut canaries = Vec::new();
    let mut invite = |role: &[&str]| {
        let args = [&["cluster", "token", "--json"][..], role].concat();
        let made: Value = serde_json::from_str(&ok(founder, &args)).unwrap();
        let [token, address] = ["token", "address"].map(|name| made[name].as_str().unwrap());
        // Not even half of it.
        canaries.push(Canary("a token", token[token.len() / 2..].into()));
        format!("{token}@{address}")
    };
    let (machine, gateway) = (invite(&[]), invite(&["--role", "gateway"]));
    let second = start(joined, &machine).unwrap();
    let said = start(refused, &gateway).err().unwrap();
    let listed = ok(founder, &["cluster", "token", "--list", "--json"]);
    let status = ok(joined, &["cluster", "status", "--json"]);
    first.stop();
    second.stop();

    for dir in [founder, joined] {
        let pem = std::fs::read_to_string(dir.join("minikv-data/node.pem")).unwrap();
        let (_, key) = pem.split_once("PRIVATE KEY-----\n").unwrap();
        let lines = key.lines().take_while(|line| !line.starts_with('-'));
        canaries.extend(lines.map(|line| Canary("a node's key", line.into())));
    }
    let search = Search::of(&canaries);
    let texts = [said, listed, status].concat();
    assert_eq!(
        search.found(texts.as_bytes()),
        BTreeSet::new(),
        "in responses"
    );
    for dir in &dirs {
        let log = std::fs::read(dir.join("server.log")).unwrap();
        assert_eq!(search.found(&log), BTreeSet::new(), "in {}", dir.display());
    }
}

fn collect_texts(value: &toml::Value, texts: &mut Vec<String>) {
    match value {
        toml::Value::Table(table) => table
            .iter()
            .for_each(|(_, value)| collect_texts(value, texts)),
        toml::Value::Array(list) => list.iter().for_each(|value| collect_texts(value, texts)),
        toml::Value::String(text) if STANDARD.decode(text).is_ok_and(|key| key.len() == 32) => {
            texts.push(text.clone())
        }
        _ => {}
    }
}

/// Records reach the trail about a second after the response.
fn wait_for_refusals(dir: &Path) {
    Poller::within_secs(30)
        .every_ms(200)
        .until_blocking("a denied request is in the trail", || {
            !ok(dir, &["audit", "search", "--outcome", "refused", "--json"]).is_empty()
        });
}
