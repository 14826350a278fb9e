//! https, as operators and commands see it.

use std::io::{Read, Write};
use std::time::Duration;

use minikv_tests::Poller;

use process::{Server, fails, http, ok};

use crate::process;

fn write_pair(dir: &std::path::Path, name: &str) -> String {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    std::fs::write(dir.join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(dir.join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    made.cert.pem()
}

/// Writes a chain whose certificates are valid between these days, counted from today. Only the
/// dates matter, so each certificate is self-signed.
fn write_chain(dir: &std::path::Path, days: &[(i64, i64)]) {
    let now = minikv_server::tls::renew::now();
    let at = |day: i64| {
        let seconds = now.checked_add_signed(day * 86_400).unwrap();
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut chain = String::new();
    for &(first, last) in days {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.not_before = at(first);
        params.not_after = at(last);
        chain.push_str(&params.self_signed(&key).unwrap().pem());
    }
    std::fs::write(dir.join("cert.pem"), chain).unwrap();
    std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
}

/// Also for a command that does not trust the certificate, and so gets no response from the server.
#[test]
fn status_and_doctor_report_certificates_that_are_invalid_or_expire_soon() {
    let [dir, other] = [(), ()].map(|()| tempfile::tempdir().unwrap());
    let dir = dir.path();
    write_pair(other.path(), "other.example");
    let other_ca = other.path().join("cert.pem");
    let untrusted = |command| [command, "--ca-cert", other_ca.to_str().unwrap()];
    let stdout = |args: &[&str]| process::text(&process::run(dir, args).stdout);
    write_chain(dir, &[(-100, -10)]);
    let flags = ["--tls-cert", "cert.pem", "--tls-key", "key.pem"];
    let _server = Server::spawn(dir, &flags, &[]).unwrap();
    assert!(ok(dir, &["status"]).contains("the TLS certificate of this server expired on"));
    for (days, state, verdict, words) in [
        (vec![(1, 90)], "degraded", "FAILS", "is not valid until"),
        (vec![(-85, 5)], "warning", "WARNS", "expires on"),
        (
            vec![(-1, 90), (-100, -1)],
            "degraded",
            "FAILS",
            "certificate 2 in the TLS chain",
        ),
        (vec![(-100, -10)], "degraded", "FAILS", "expired on"),
    ] {
        write_chain(dir, &days);
        Poller::within_secs(20).until_blocking(words, || {
            let json = stdout(&["status", "--json"]);
            json.contains(words) && json.contains(state)
        });
        let status = ok(dir, &["status"]);
        assert!(status.contains("needs attention"), "{status}");
        let (code, error) = fails(dir, &untrusted("status"));
        assert!(code == 1 && error.contains(words), "{error}");
        for report in [stdout(&["doctor"]), stdout(&untrusted("doctor"))] {
            let mut lines = report.lines();
            assert!(
                lines.any(|line| line.starts_with(verdict) && line.contains(words)),
                "{report}"
            );
            assert!(!report.contains("the certificate is valid"), "{report}");
        }
    }
    write_chain(dir, &[(-1, 90), (-1, 900)]);
    Poller::within_secs(20).until_blocking("a renewal ends the problem", || {
        stdout(&["status"]).contains("online and healthy")
    });
}

/// With one flag, every command and every snippet uses https and the local CA.
#[test]
fn tls_auto_needs_one_flag_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start(dir, &["--tls", "auto"]);
    assert!(server.ready["s3"].as_str().unwrap().starts_with("https://"));
    let ca = server.ready["ca_cert"].as_str().unwrap().to_owned();
    std::fs::write(dir.join("hello.txt"), "hello\n").unwrap();
    ok(dir, &["put", "hello", "hello.txt"]);
    assert_eq!(ok(dir, &["get", "hello"]), "hello\n");
    ok(dir, &["health"]);
    assert!(ok(dir, &["doctor"]).contains("https       the certificate is valid"));
    assert!(!ok(dir, &["bucket", "ls"]).contains("doctor"));
    assert!(ok(dir, &["env"]).contains(&format!("AWS_CA_BUNDLE={ca}")));
    assert!(ok(dir, &["client-config", "boto3"]).contains(&ca));
    let (status, words) = http(&server.s3, "GET", "/", &[], b"");
    assert!(status == 400 && words.contains("https://"), "{words}");
    // Another CA does not help.
    write_pair(dir, "localhost");
    let (code, words) = fails(dir, &["ls", "--ca-cert", "cert.pem"]);
    assert!(code == 1 && words.contains("--ca-cert"), "{words}");
    let (_, words) = fails(dir, &["ls", "--ca-cert", "no-such.pem"]);
    assert!(words.contains("no-such.pem"), "{words}");
    drop(server);
    // The CA is the same after a restart.
    let server = Server::start(dir, &["--tls", "auto"]);
    assert_eq!(server.ready["ca_cert"].as_str().unwrap(), ca);
    assert_eq!(ok(dir, &["get", "hello"]), "hello\n");
}

#[test]
fn ip_address_as_the_server_name_is_not_logged() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start_node(dir.path(), &["--tls", "auto"]);
    let with_length = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
    let names = with_length(&[&[0][..], &with_length(b"127.0.0.1")].concat());
    let extensions = with_length(&[&[0, 0][..], &with_length(&names)].concat());
    // The version, a random value, no session, one cipher suite and no compression.
    let fields = [&[3, 3][..], &[7; 32], &[0, 0, 2, 0xc0, 0x2b, 1, 0]].concat();
    let client_hello = [&[1, 0][..], &with_length(&[fields, extensions].concat())].concat();
    let record = [&[22, 3, 1][..], &with_length(&client_hello)].concat();
    let mut connection = std::net::TcpStream::connect(&server.s3).unwrap();
    connection.write_all(&record).unwrap();
    connection.read_exact(&mut [0]).unwrap();
    let log = std::fs::read_to_string(dir.path().join("server.log")).unwrap();
    assert!(!log.contains("SNI"), "{log}");
}

/// Commands on this machine trust the certificate in the file of --tls-cert, whatever name it has.
#[test]
fn replaced_certificate_is_used_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_pair(dir, "first.example");
    let server = Server::start_node(dir, &["--tls-cert", "cert.pem", "--tls-key", "key.pem"]);
    std::fs::write(dir.join("hello.txt"), "hello\n").unwrap();
    ok(dir, &["put", "hello", "hello.txt"]);
    write_pair(dir, "second.example");
    // Commands trust the new certificate already, and fail until the server uses it.
    Poller::within_secs(20).until_blocking("the new certificate is used", || {
        process::run(dir, &["get", "hello"]).status.success()
    });
    std::fs::write(dir.join("key.pem"), "rubbish").unwrap();
    std::thread::sleep(Duration::from_secs(3));
    ok(dir, &["get", "hello"]);
    let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
    assert!(
        log.contains("a new TLS certificate is in use") && log.contains("the old one stays"),
        "{log}"
    );
    assert!(
        !log.contains("PRIVATE KEY") && !log.contains("rubbish"),
        "{log}"
    );
    drop(server);
}

/// The exit code is that of an invalid configuration.
#[test]
fn invalid_certificate_prevents_startup() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    write_pair(dir, "one.example");
    std::fs::rename(dir.join("key.pem"), dir.join("other.pem")).unwrap();
    write_pair(dir, "two.example");
    for (cert, key, words) in [
        ("cert.pem", "other.pem", "does not match the private key"),
        ("none.pem", "key.pem", "none.pem"),
        ("key.pem", "key.pem", "no certificate"),
        ("cert.pem", "cert.pem", "no unencrypted private key"),
    ] {
        let (code, said) = fails(dir, &["server", "--tls-cert", cert, "--tls-key", key]);
        assert!(code == 78 && said.contains(words), "{code} {said}");
    }
    std::fs::write(
        dir.join("minikv.toml"),
        "[[users]]\naccess-key = \"alice\"\nsecret-key = \"a-users-secret\"\n".repeat(2),
    )
    .unwrap();
    let (code, said) = fails(dir, &["server", "--config", "minikv.toml"]);
    assert!(
        code == 78 && said.contains("user 2") && !said.contains("a-users-secret"),
        "{code} {said}"
    );
}
