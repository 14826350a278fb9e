//! Sends signed requests that were modified in transit to a running server. None may be accepted.
//!
//! ```text
//!   request, as clients sign it ── one change that the signature covers ──> rejected, and nothing is stored
//!                               ── rewritten, with the same meaning ──> accepted
//! ```
//! `MINIKV_CHANGES=1000000 MINIKV_BINARY=$PWD/target/release/minikv cargo test -p minikv --test integration changed_requests::` sends a million of them.

mod change;
mod forms;
mod message;
mod plans;
use crate::process;
mod signed;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use change::{SAME, change};
use message::{Answer, Connection, Message};
use minikv_tests::rng::Rng;
use plans::{KINDS, SigningMethod};
use process::{Server, ok};
use signed::{ACCESS_KEY, OTHER_KEY, SECRET_KEY, Signed, SignedElement, request};

/// Error codes for a wrong or unparsable signature, or for a body other than the signed one.
/// Responses to HEAD have no code.
const REFUSALS: [&str; 15] = [
    "",
    "AccessDenied",
    "AuthorizationHeaderMalformed",
    "AuthorizationQueryParametersError",
    "BadDigest",
    "IncompleteBody",
    "InvalidAccessKeyId",
    "InvalidArgument",
    "InvalidRequest",
    "InvalidToken",
    "InvalidURI",
    "MalformedTrailerError",
    "RequestTimeTooSkewed",
    "SignatureDoesNotMatch",
    "XAmzContentSHA256Mismatch",
];
/// The number of changes per signed request.
const CHANGES: u64 = 40;
const THREADS: u64 = 4;

/// The number of changes at each location.
type Counts = BTreeMap<SignedElement, u64>;

fn start(dir: &Path) -> Server {
    let users =
        format!("[[users]]\naccess-key = \"{OTHER_KEY}\"\nsecret-key = \"others-secret\"\n");
    std::fs::write(dir.join("minikv.toml"), users).unwrap();
    std::fs::write(dir.join("file"), "some words").unwrap();
    let root = [
        ("MINIKV_ROOT_ACCESS_KEY", ACCESS_KEY),
        ("MINIKV_ROOT_SECRET_KEY", SECRET_KEY),
    ];
    let server = Server::start_with(dir, &["--config", "minikv.toml"], &root).unwrap();
    ok(dir, &["bucket", "create", "bucket"]);
    ok(dir, &["put", "bucket/dir/a key+ü", "file"]);
    server
}

fn now() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.unwrap().as_secs()
}

/// A connection to each port.
struct Client {
    s3: Connection,
    http: Connection,
}

impl Client {
    fn of(server: &Server) -> Client {
        Client {
            s3: Connection::to(&server.s3),
            http: Connection::to(&server.http),
        }
    }

    fn request(&self, kind: usize) -> Signed {
        request(kind, [self.s3.address(), self.http.address()], now())
    }

    fn send(&mut self, way: SigningMethod, message: &Message) -> Answer {
        match way {
            SigningMethod::Admin => self.http.send(message),
            _ => self.s3.send(message),
        }
    }
}

/// The names of all objects in the bucket.
fn objects(dir: &Path) -> Vec<String> {
    let listed = ok(dir, &["ls", "bucket", "--recursive", "--json"]);
    listed.lines().map(str::to_owned).collect()
}

fn is_refused(answer: &Answer) -> bool {
    // Without a signature, DeleteObjects reports an error for each key.
    let each_key = answer.status == 200 && !answer.body.contains("<Deleted>");
    (matches!(answer.status, 400 | 403) || each_key && answer.code() == "AccessDenied")
        && REFUSALS.contains(&answer.code())
}

/// Changes some signed requests and sends them. Returns the change counts by location, and the
/// changes that were not rejected.
fn attempt(mut client: Client, seeds: impl Iterator<Item = u64>) -> (Counts, Vec<String>) {
    let (mut counts, mut accepted) = (Counts::new(), Vec::new());
    for seed in seeds {
        let signed = client.request(seed as usize);
        let mut rng = Rng::named(seed, "change");
        for _ in 0..CHANGES {
            let (place, changed) = change(&signed, &mut rng);
            let answer = client.send(signed.way, &changed);
            *counts.entry(place).or_default() += 1;
            if !is_refused(&answer) {
                let name = signed.name;
                accepted.push(format!(
                    "{name}, {place:?}, seed {seed}: {answer:?}\n{changed:?}"
                ));
            }
        }
    }
    (counts, accepted)
}

/// An attacker sees a request, or is given a URL, and modifies it.
#[test]
fn no_changed_request_is_accepted() {
    let home = tempfile::tempdir().unwrap();
    let server = start(home.path());
    let wanted = std::env::var("MINIKV_CHANGES").map_or(3_000, |count| count.parse().unwrap());
    let seeds = wanted / CHANGES + 1;
    let before = objects(home.path());
    let began = Instant::now();
    let (mut counts, mut accepted) = (Counts::new(), Vec::new());
    std::thread::scope(|scope| {
        let client = || Client::of(&server);
        let threads = (0..THREADS).map(|first| {
            let seeds = (first..seeds).step_by(THREADS as usize);
            let client = client();
            scope.spawn(move || attempt(client, seeds))
        });
        for thread in threads.collect::<Vec<_>>() {
            let (some, mut wrong) = thread.join().unwrap();
            accepted.append(&mut wrong);
            for (place, count) in some {
                *counts.entry(place).or_default() += count;
            }
        }
    });
    let sent: u64 = counts.values().sum();
    println!(
        "{sent} changed requests in {:?}, {} not rejected: {counts:?}",
        began.elapsed(),
        accepted.len()
    );
    accepted.truncate(10);
    assert!(accepted.is_empty(), "{}", accepted.join("\n\n"));
    assert_eq!(counts.len(), 9, "each location was changed");
    assert_eq!(
        objects(home.path()),
        before,
        "nothing was stored or deleted"
    );
}

/// Proxies and libraries rewrite requests. An equivalent request is accepted, which shows that the
/// rejections above are caused by the change.
#[test]
fn equivalent_request_is_accepted() {
    let home = tempfile::tempdir().unwrap();
    let server = start(home.path());
    let mut client = Client::of(&server);
    for kind in 0..KINDS {
        for (how, rewrite) in SAME {
            let signed = client.request(kind);
            let mut message = signed.message.clone();
            rewrite(&mut message);
            let answer = client.send(signed.way, &message);
            assert!(
                answer.status < 300,
                "{}, {how}: {answer:?} {message:?}",
                signed.name
            );
        }
    }
}
