//! Usage for invoices: reports are compared with a client's own count of its requests.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::Path;
use std::time::UNIX_EPOCH;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use md5::{Digest, Md5};
use minikv_model::object::dates::rfc3339;
use minikv_proto::kv::{
    GetRequest, GetResponse, PutRequest, PutResponse, WatchRequest, WatchValuesResponse,
};
use minikv_tests::Poller;
use minikv_tests::server::{self, ACCESS_KEY, SECRET_KEY, Setup, free_port};
use serde_json::{Value, json};
use tonic::Streaming;

use crate::cluster::gateway_role::{gateway, gateway_invitation};
use crate::cluster::world::{Cluster, set, setup};
use crate::groups::{cli, rejected};
use crate::grpc::client::Client;
use crate::process::signed::Key;
use crate::process::{Server, http, http_whole, run_examples};

/// `bytes_in`, `bytes_out`, `reads` and `writes`.
type Counts = [u64; 4];

const PUBLIC: &str = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:PutObject"],"Resource":"arn:aws:s3:::files/pub/*"}}"#;
const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";

fn this_month() -> String {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    rfc3339(now_ms)[..7].to_owned()
}

/// The report of the current month. The server stores its own counts first.
fn report(key: &Key, address: &str, query: &str) -> Result<Value, String> {
    let path = format!("/admin/v1/metering{query}");
    match key.send(address, "minikv", "GET", &path, b"") {
        (200, text) => Ok(serde_json::from_str(&text).unwrap()),
        (status, text) => Err(format!("{status} {text}")),
    }
}

fn counts_of(row: &Value) -> Counts {
    ["bytes_in", "bytes_out", "reads", "writes"].map(|name| row[name].as_u64().unwrap())
}

/// Asks every server, so that all counts are stored, and returns those of one tenant.
fn reported(root: &Key, addresses: &[String], tenant: &str) -> Counts {
    let mut counts = Counts::default();
    for address in addresses {
        counts = Poller::within_secs(60).until_blocking("a report has no warnings", || {
            let report = report(root, address, &format!("?tenant={tenant}"))?;
            if report["warnings"] != json!([]) {
                return Err(report.to_string());
            }
            Ok(counts_of(&report["tenants"][0]))
        });
    }
    counts
}

/// Sends an S3 request, and repeats it after a 503, as clients do.
#[track_caller]
fn s3(
    key: &Key,
    address: &str,
    request: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, String) {
    let (method, path) = request.split_once(' ').unwrap();
    Poller::within_secs(60).until_blocking(request, || {
        let mut builder = ::http::Request::builder().method(method).uri(path);
        for (name, value) in headers {
            builder = builder.header(*name, *value);
        }
        let signed = key.sign_request(builder, address, "s3", body.as_bytes());
        let signed: Vec<_> = signed
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        match http(address, method, path, &signed, body.as_bytes()) {
            (503, text) => Err(text),
            response => Ok(response),
        }
    })
}

#[track_caller]
fn succeeded((status, text): (u16, String)) -> String {
    assert!(status < 400, "{status} {text}");
    text
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let (_, rest) = text
        .split_once(start)
        .unwrap_or_else(|| panic!("no {start} in {text}"));
    rest.split_once(end).unwrap().0
}

/// The owner of the bucket `files`, and its own count of all requests to that bucket.
struct Customer {
    key: Key,
    counts: Counts,
}

impl Customer {
    fn sign_up(key: Key, address: &str) -> Customer {
        succeeded(s3(&key, address, "PUT /files", &[], ""));
        let mut customer = Customer {
            key,
            counts: Counts::default(),
        };
        for (request, body) in [
            ("PUT /files?policy", PUBLIC),
            ("PUT /files?website", WEBSITE),
        ] {
            customer.s3(address, request, body, [0, 0, 0, 1]);
        }
        customer
    }

    fn add(&mut self, counts: Counts) {
        self.counts = std::array::from_fn(|at| self.counts[at] + counts[at]);
    }

    #[track_caller]
    fn s3(&mut self, address: &str, request: &str, body: &str, counts: Counts) -> String {
        self.add(counts);
        succeeded(s3(&self.key, address, request, &[], body))
    }

    fn put_and_get(&mut self, address: &str, key: &str, len: u64) {
        let body = "x".repeat(len as usize);
        self.s3(address, &format!("PUT /files/{key}"), &body, [len, 0, 0, 1]);
        let read = self.s3(address, &format!("GET /files/{key}"), "", [0, len, 1, 0]);
        assert!(read == body);
    }

    fn basic(&self) -> String {
        let pair = format!("{}:{}", self.key.access_key, self.key.secret_key);
        format!("Basic {}", BASE64.encode(pair))
    }

    fn use_s3(&mut self, address: &str) {
        self.put_and_get(address, "pub/small", 4_096);
        self.put_and_get(address, "large", 2_500_000);
        self.s3(address, "HEAD /files/large", "", [0, 0, 1, 0]);
        self.s3(address, "GET /files?list-type=2", "", [0, 0, 1, 0]);
        for (request, header, status, counts) in [
            (
                "GET /files/large",
                ("range", "bytes=10-109"),
                206,
                [0, 100, 1, 0],
            ),
            (
                "GET /files/large",
                ("if-none-match", "*"),
                304,
                [0, 0, 1, 0],
            ),
            (
                "PUT /files/copy",
                ("x-amz-copy-source", "/files/large"),
                200,
                [0, 0, 0, 1],
            ),
            ("GET /files/missing", ("range", "bytes=0-9"), 404, [0; 4]),
        ] {
            assert_eq!(s3(&self.key, address, request, &[header], "").0, status);
            self.add(counts);
        }

        let created = self.s3(address, "POST /files/parts?uploads", "", [0, 0, 0, 1]);
        let upload = format!(
            "/files/parts?uploadId={}",
            between(&created, "<UploadId>", "<")
        );
        self.s3(
            address,
            &format!("PUT {upload}&partNumber=1"),
            "a part",
            [6, 0, 0, 1],
        );
        let parts = self.s3(address, &format!("GET {upload}"), "", [0, 0, 1, 0]);
        let complete = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
            between(&parts, "<ETag>", "<")
        );
        self.s3(address, &format!("POST {upload}"), &complete, [0, 0, 0, 1]);

        let keys =
            "<Delete><Object><Key>copy</Key></Object><Object><Key>parts</Key></Object></Delete>";
        let digest = BASE64.encode(Md5::digest(keys));
        let headers = [("content-md5", &*digest)];
        // Every key is denied, so it costs nothing.
        let (_, denied) = http(address, "POST", "/files?delete", &headers, keys.as_bytes());
        assert!(denied.contains("AccessDenied"), "{denied}");
        succeeded(s3(&self.key, address, "POST /files?delete", &headers, keys));
        self.add([0, 0, 0, 2]);
    }

    /// The bucket's owner pays for anonymous users and for other tenants.
    fn serve_the_public(&mut self, address: &str, website: &str, other: &Key) {
        let form = "--b\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\npub/index.html\r\n\
            --b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nwelcome\r\n--b--\r\n";
        let headers = [("content-type", "multipart/form-data; boundary=b")];
        succeeded(http(address, "POST", "/files", &headers, form.as_bytes()));
        self.add([7, 0, 0, 1]);
        for page in [
            http(website, "GET", "/pub/", &[("host", "files.localhost")], b""),
            http(address, "GET", "/files/pub/index.html", &[], b""),
            s3(other, address, "GET /files/pub/index.html", &[], ""),
        ] {
            assert_eq!(succeeded(page), "welcome");
            self.add([0, 7, 1, 0]);
        }
        assert_eq!(http(address, "GET", "/files/large", &[], b"").0, 403);
        assert_eq!(s3(other, address, "PUT /files/large", &[], "denied").0, 403);
    }

    fn use_keys(&mut self, address: &str) {
        let authorization = self.basic();
        let writes = r#"{"do":[{"put":"files/k/b","value":"12"},{"put":"files/k/c","value":"123"},{"delete":"files/k/z"}]}"#;
        let reads = r#"{"keys":["files/k/a","files/k/b","files/k/z"]}"#;
        for (method, path, body, counts) in [
            ("PUT", "files/k/a", "1", [1, 0, 0, 1]),
            ("PATCH", "files/k/a?ttl=1h", "", [0, 0, 0, 1]),
            ("GET", "files/k/a", "", [0, 1, 1, 0]),
            ("HEAD", "files/k/a", "", [0, 0, 1, 0]),
            ("GET", "files/large", "", [0, 2_500_000, 1, 0]),
            ("POST", "_batch", writes, [5, 0, 0, 3]),
            ("POST", "_txn", writes, [5, 0, 0, 3]),
            ("POST", "_get", reads, [0, 3, 2, 0]),
            ("GET", "files?prefix=k/&values=1", "", [0, 6, 1, 0]),
            ("DELETE", "files/k/c", "", [0, 0, 0, 1]),
        ] {
            let (path, headers) = (
                format!("/kv/v1/{path}"),
                [("authorization", &*authorization)],
            );
            succeeded(http(address, method, &path, &headers, body.as_bytes()));
            self.add(counts);
        }
    }

    async fn use_grpc(&mut self, address: &str) {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let client = Client::on(stream, &format!("http://{address}")).await;
        let (client, name) = (client.with(&self.basic()), format!("grpc/{address}/"));
        let watch = WatchRequest {
            bucket: "files".to_owned(),
            prefix: name.clone(),
            after: "now".to_owned(),
        };
        let mut events: Streaming<WatchValuesResponse> =
            client.stream("WatchValues", watch).await.unwrap();
        let key = format!("files/{name}key");
        let put = PutRequest {
            key: key.clone(),
            value: "value".into(),
            ..PutRequest::default()
        };
        let _: PutResponse = client.call("Put", put).await.unwrap();
        while events.message().await.unwrap().unwrap().events.is_empty() {}
        let get = GetRequest {
            key,
            without_value: false,
        };
        let _: GetResponse = client.call("Get", get).await.unwrap();
        self.add([5, 10, 1, 1]);
    }

    fn download_zip(&mut self, address: &str) {
        let origin = format!("http://{address}");
        let keys = json!({ "access_key": self.key.access_key, "secret_key": self.key.secret_key });
        let (headers, keys) = ([("origin", &*origin)], keys.to_string());
        let session = http_whole(
            address,
            "POST",
            "/console/v1/session",
            &headers,
            keys.as_bytes(),
        );
        let form = format!(
            "proof={}&selection={}",
            between(&session, "\"proof\":\"", "\""),
            json!({ "prefix": "", "names": ["large", "pub/small"] })
        );
        let headers = [
            headers[0],
            ("cookie", between(&session, "set-cookie: ", ";")),
        ];
        let path = "/console/v1/archives/files";
        succeeded(http(address, "POST", path, &headers, form.as_bytes()));
        self.add([0, 2_504_096, 2, 0]);
    }
}

fn with_website(mut setup: Setup) -> Setup {
    let address = format!("127.0.0.1:{}", free_port());
    set(&mut setup, "MINIKV_WEBSITE_ADDR", &address);
    setup
}

fn website_of(setup: &Setup) -> &str {
    let mut settings = setup.settings.iter();
    &settings
        .find(|(name, _)| name == "MINIKV_WEBSITE_ADDR")
        .unwrap()
        .1
}

/// Creates a tenant through `run`, and returns the key of its administrator.
fn new_tenant(name: &str, run: impl Fn(&str) -> Value) -> Key {
    run(&format!("tenant create {name}"));
    run(&format!(
        "user create ann --tenant {name} --policy tenant-admin"
    ));
    Key::of(&run(&format!(
        "access-key create --user ann --tenant {name}"
    )))
}

fn http_addresses(cluster: &Cluster, gateway: &server::Server) -> Vec<String> {
    let running = cluster.servers.iter().flatten().chain([gateway]);
    running
        .map(|server| server.http_addr().to_string())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn report_equals_a_clients_count_and_is_never_higher_after_kills() {
    let mut cluster = Cluster::start_with(|_, data_dir| with_website(setup(data_dir))).await;
    let invitation = gateway_invitation(cluster.any());
    let gateway_setup = with_website(gateway(&cluster.setups[0], &invitation));
    let mut serving = gateway_setup.start().await.unwrap();
    let root = Key::of(&json!({ "access_key": ACCESS_KEY, "secret_key": SECRET_KEY }));
    let [acme, zoo] = ["acme", "zoo"].map(|name| {
        new_tenant(name, |line| {
            cluster
                .any()
                .command(&Vec::from_iter(line.split(' ')))
                .unwrap()
        })
    });
    let mut customer = Customer::sign_up(acme, &cluster.any().s3_addr().to_string());

    let servers = cluster.servers.iter().flatten().zip(&cluster.setups);
    for (server, setup) in servers.chain([(&serving, &gateway_setup)]) {
        let (s3_port, http_port) = (server.s3_addr().to_string(), server.http_addr().to_string());
        customer.use_s3(&s3_port);
        customer.serve_the_public(&s3_port, website_of(setup), &zoo);
        customer.use_keys(&http_port);
        customer.use_grpc(&http_port).await;
        customer.download_zip(&http_port);
        succeeded(s3(&root, &s3_port, "PUT /files/of-root", &[], "free"));
        succeeded(s3(&root, &s3_port, "GET /files/large", &[], ""));
    }
    let addresses = http_addresses(&cluster, &serving);
    assert_eq!(reported(&root, &addresses, "acme"), customer.counts);
    assert_eq!(reported(&root, &addresses, "zoo"), [0; 4]);

    // The gateway stores its counts without being asked.
    customer.put_and_get(&serving.s3_addr().to_string(), "unasked", 10);
    Poller::within_secs(90)
        .every_ms(500)
        .until("the gateway's counts arrive", || {
            reported(&root, &addresses[..1], "acme") == customer.counts
        })
        .await;

    let mut stored = customer.counts;
    for victim in 0..3 {
        let (before, survivor) = (customer.counts, cluster.server((victim + 1) % 3));
        customer.put_and_get(&survivor.s3_addr().to_string(), "kept", 1_000);
        let least: Counts = std::array::from_fn(|at| stored[at] + customer.counts[at] - before[at]);
        for server in [cluster.server(victim), &serving] {
            customer.put_and_get(&server.s3_addr().to_string(), "at-risk", 1_000);
        }
        // The kills interrupt the survivor's attempt to store its counts, or come just before or after it.
        let (asker, address) = (root.clone(), survivor.http_addr().to_string());
        let storing = std::thread::spawn(move || reported(&asker, &[address], "acme"));
        cluster.kill(victim);
        serving.kill();
        storing.join().unwrap();
        cluster.restart(victim).await;
        cluster.whole().await;
        serving = gateway_setup.start().await.unwrap();

        let now = reported(&root, &http_addresses(&cluster, &serving), "acme");
        for (at, count) in now.iter().enumerate() {
            let most = stored[at] + customer.counts[at] - before[at];
            assert!(
                (least[at]..=most).contains(count),
                "{now:?} after {stored:?}"
            );
        }
        stored = now;
    }
}

fn single_tenant(dir: &Path) -> Key {
    new_tenant("acme", |line| {
        serde_json::from_str(&cli(dir, &format!("{line} --json"))).unwrap()
    })
}

#[test]
fn interrupted_transfers_count_only_what_was_transferred() {
    const LEN: u64 = 32 << 20;
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mut customer = Customer::sign_up(single_tenant(dir), &server.s3);
    let body = "x".repeat(LEN as usize);
    customer.s3(&server.s3, "PUT /files/pub/large", &body, [LEN, 0, 0, 1]);

    let begin = |line: &str, rest: &str| {
        let mut stream = TcpStream::connect(&server.s3).unwrap();
        let request = format!("{line} HTTP/1.1\r\nhost: {}\r\n{rest}", server.s3);
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let mut download = begin("GET /files/pub/large", "\r\n");
    download.read_exact(&mut [0; 10_000]).unwrap();
    drop(download);
    let upload = begin("PUT /files/pub/cut", "content-length: 9000\r\n\r\n12345");
    upload.shutdown(Shutdown::Write).unwrap();
    customer.add([5, 0, 1, 0]);

    let (root, addresses) = (Key::of_root(dir), [server.http.clone()]);
    let counts = Poller::within_secs(60).until_blocking("the upload has failed", || {
        let counts = reported(&root, &addresses, "acme");
        (counts[0] > LEN)
            .then_some(counts)
            .ok_or(format!("{counts:?}"))
    });
    assert!((9_000..LEN).contains(&counts[1]), "{counts:?}");
    customer.counts[1] = counts[1];
    assert_eq!(counts, customer.counts);
}

#[test]
fn roots_work_and_a_suspended_tenants_denied_requests_are_free() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &["--audit=false"]);
    let mut customer = Customer::sign_up(single_tenant(dir), &server.s3);
    customer.put_and_get(&server.s3, "pub/a", 1_000);
    let root = Key::of_root(dir);
    succeeded(s3(&root, &server.s3, "PUT /acme%3Afiles/b", &[], "free"));
    succeeded(s3(&root, &server.s3, "GET /acme%3Afiles/pub/a", &[], ""));

    let (key, authorization) = (customer.key.clone(), customer.basic());
    let assert_denied = |method: &str| {
        let body = if method == "PUT" { "denied" } else { "" };
        let signed = s3(
            &key,
            &server.s3,
            &format!("{method} /files/pub/a"),
            &[],
            body,
        );
        let (body, headers) = (body.as_bytes(), [("authorization", &*authorization)]);
        let anonymous = http(&server.s3, method, "/files/pub/a", &[], body);
        let by_key = http(&server.http, method, "/kv/v1/files/pub/a", &headers, body);
        assert_eq!([signed.0, anonymous.0, by_key.0], [403; 3], "{method}");
    };
    cli(dir, "tenant suspend acme --read-only");
    assert_denied("PUT");
    customer.s3(&server.s3, "GET /files/pub/a", "", [0, 1_000, 1, 0]);
    cli(dir, "tenant suspend acme");
    assert_denied("PUT");
    assert_denied("GET");

    cli(dir, "backup vault");
    cli(dir, "tenant export acme out");
    cli(dir, "tenant delete acme --purge --yes");
    let addresses = [server.http.clone()];
    assert_eq!(reported(&root, &addresses, "acme"), customer.counts);
}

#[test]
fn usage_survives_a_shutdown_a_restore_and_the_tenants_deletion() {
    let (home, restored) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let mut customer = Customer::sign_up(single_tenant(dir), &server.s3);
    customer.put_and_get(&server.s3, "a", 1_000);
    assert_eq!(server.stop().0, Some(0));

    let server = Server::start_node(dir, &[]);
    let own = report(&customer.key, &server.http, "").unwrap();
    assert_eq!(own["tenants"].as_array().unwrap().len(), 1, "{own}");
    assert_eq!(counts_of(&own["tenants"][0]), customer.counts);
    let today = own["days"].as_array().unwrap().last().unwrap();
    assert_eq!(today["stored_bytes"], 1_000);
    let other = report(&customer.key, &server.http, "?tenant=default");
    assert!(other.unwrap_err().starts_with("404"));

    customer.s3(&server.s3, "DELETE /files/a", "", [0, 0, 0, 1]);
    customer.s3(&server.s3, "DELETE /files", "", [0, 0, 0, 1]);
    cli(dir, "user delete ann --tenant acme");
    cli(dir, "tenant delete acme");
    let successor = report(&single_tenant(dir), &server.http, "?tenant=acme").unwrap();
    assert_eq!(successor["tenants"].as_array().unwrap().len(), 1);
    assert_eq!(counts_of(&successor["tenants"][0]), [0; 4]);

    let backup = restored.path().join("backup");
    cli(dir, &format!("backup {}", backup.display()));
    assert_eq!(server.stop().0, Some(0));
    let dir = restored.path();
    cli(dir, "restore backup --data-dir minikv-data");
    let _server = Server::start(dir, &[]);
    let csv = cli(dir, &format!("usage --month {} --csv", this_month()));
    let rows = Vec::from_iter(csv.lines().map(|line| Vec::from_iter(line.split(','))));
    assert_eq!(
        rows[0].join(" "),
        "tenant gb_months bytes_in bytes_out reads writes"
    );
    assert_eq!(
        rows[1][2..6],
        customer.counts.map(|count| count.to_string())
    );
    assert_eq!(rows[2][2..6], ["0"; 4]);
    assert!(rows[1][0].starts_with("acme (deleted tenant "), "{csv}");
    assert_eq!(rows[2][0], "acme");
}

#[test]
fn examples_of_the_guide_run_and_bad_arguments_are_rejected() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    run_examples(dir, include_str!("../../docs/guides/invoices.md"));
    let csv = std::fs::read_to_string(dir.join("2027-01.csv")).unwrap();
    assert!(csv.starts_with("tenant,gb_months,"), "{csv}");
    rejected(dir, "usage --month 2027-13", "must have the form 2027-01");
    rejected(dir, "usage --csv", "--month");
    rejected(
        dir,
        "usage --month 2027-01 --csv --json",
        "cannot be used with",
    );
}
