//! LDAP, against OpenLDAP's `slapd`, or a mock for the result codes of other directories.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use minikv_tests::server::free_port;
use serde_json::json;

use super::code_flow::post;
use super::{TemporaryKey, assert_error, eventually, sts};
use crate::apply::key;
use crate::groups::{cli, create_key, may_write, put_policy, rejected};
use crate::import_iam::{account, policy, write_archive};
use crate::process::signed::Key;
use crate::process::{Server, all_metrics};

const SLAPD: &str = "/usr/sbin/slapd";
const SEARCH: &str =
    "--bind-dn cn=admin,dc=corp --secret-file bind --user-base dc=corp --group-base dc=corp";
const ANN: &str = r"cn=Lee\, Ann (HR),dc=corp";

fn person(dn: &str, uid: &str) -> String {
    format!(
        "dn: {dn}\nobjectClass: inetOrgPerson\nsn: x\nuid: {uid}\nuserPassword: pässword-4711\n\n"
    )
}

/// Killed when dropped.
struct Slapd {
    child: Child,
    dir: PathBuf,
    plain: u16,
    secure: u16,
}

impl Slapd {
    /// Ann and Bob are in the group Staff.
    fn start(dir: &Path, settings: &str) -> Option<Slapd> {
        if !Path::new(SLAPD).exists() || Command::new("ldapmodify").arg("-VV").output().is_err() {
            minikv_base::skipped::report("slapd and ldap-utils are not installed");
            return None;
        }
        let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        let schemas = ["core", "cosine", "inetorgperson", "nis"]
            .map(|name| format!("include /etc/ldap/schema/{name}.schema\n"))
            .concat();
        // Like Active Directory, it accepts a bind with an empty password.
        let config = format!(
            "{schemas}{settings}\nallow bind_anon_dn\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\ndatabase mdb\nsuffix dc=corp\nrootdn cn=admin,dc=corp\nrootpw bind-4711\ndirectory .\ndbnosync\n"
        );
        for (name, text) in [
            ("slapd.conf", config),
            ("ca.pem", certified.cert.pem()),
            ("key.pem", certified.signing_key.serialize_pem()),
            ("bind", "bind-4711\n".to_owned()),
        ] {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let (plain, secure) = (free_port(), free_port());
        let urls = format!("ldap://127.0.0.1:{plain} ldaps://127.0.0.1:{secure}");
        let child = Command::new(SLAPD)
            .args(["-d", "0", "-f", "slapd.conf", "-h", &urls])
            .current_dir(dir)
            .spawn()
            .unwrap();
        let slapd = Slapd {
            child,
            dir: dir.to_owned(),
            plain,
            secure,
        };
        eventually("slapd listens", || {
            TcpStream::connect(("127.0.0.1", plain)).is_ok()
        });
        slapd.modify(&format!(
            "dn: dc=corp\nobjectClass: domain\n\n{}{}dn: cn=Staff,dc=corp\nobjectClass: groupOfNames\nmember: {ANN}\nmember: cn=bob,dc=corp\n",
            person(ANN, "ann"),
            person("cn=bob,dc=corp", "bob")
        ));
        Some(slapd)
    }

    fn modify(&self, ldif: &str) {
        std::fs::write(self.dir.join("ldif"), ldif).unwrap();
        let status = Command::new("ldapmodify")
            .args([
                "-a",
                "-x",
                "-D",
                "cn=admin,dc=corp",
                "-w",
                "bind-4711",
                "-f",
                "ldif",
                "-H",
            ])
            .arg(format!("ldap://127.0.0.1:{}", self.plain))
            .current_dir(&self.dir)
            .stdout(Stdio::null())
            .status();
        assert!(status.unwrap().success(), "{ldif}");
    }
}

impl Drop for Slapd {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn assume(server: &Server, user: &str) -> Result<TemporaryKey, String> {
    sts(
        server,
        "AssumeRoleWithLDAPIdentity",
        &[("LDAPUsername", user), ("LDAPPassword", "pässword-4711")],
    )
}

#[test]
fn sign_in_needs_a_trusted_certificate_the_exact_user_and_a_password() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let tls = "TLSCertificateFile ca.pem\nTLSCertificateKeyFile key.pem";
    let Some(slapd) = Slapd::start(dir, tls) else {
        return;
    };
    let server = Server::start(dir, &["--log", "debug,minikv=trace,ldap3=trace"]);
    for url in [
        format!("ldap://127.0.0.1:{}", slapd.plain),
        format!("ldaps://127.0.0.1:{}", slapd.secure),
    ] {
        cli(dir, &format!("idp add dir --ldap {url} {SEARCH}"));
        rejected(dir, "idp test dir", "certificate");
        cli(
            dir,
            &format!("idp add dir --ldap {url} {SEARCH} --provider-ca-cert ca.pem"),
        );
        assert!(cli(dir, "idp test dir --user ann").contains("group: dir:cn=staff,dc=corp"));
    }
    assert_error(assume(&server, "ann"), "no policy applies");
    put_policy(
        dir,
        "home",
        "Allow",
        "s3:PutObject",
        "arn:aws:s3:::demo/${ldap:username}/*",
    );
    cli(dir, "group create dir:CN=Staff,DC=corp --policy home");
    cli(dir, "user create dir:CN=Bob,DC=corp --policy readwrite");
    let ann = assume(&server, "ANN").unwrap();
    assert!(ann.may_write(&server, "ann/a") && !ann.may_write(&server, "bob/a"));
    assert!(assume(&server, "bob").unwrap().may_write(&server, "ann/a"));

    for user in ["a*", "*", "ann)(uid=*", r"\61nn", "ann%d", "nobody"] {
        assert_error(assume(&server, user), "Incorrect user name or password");
    }
    for password in ["", "\0", "wrong"] {
        let request = json!({ "ldap": { "user": "ann", "password": password } });
        assert_error(
            post(&server, "dir/credentials", request),
            "Incorrect user name or password",
        );
    }
    let wrong = [("LDAPUsername", "bob"), ("LDAPPassword", "wrong")];
    assert_error(
        sts(&server, "AssumeRoleWithLDAPIdentity", &wrong),
        "Incorrect user name or password",
    );
    eventually("the audit trail names the users that exist", || {
        let trail = cli(dir, "audit search --json");
        assert!(!trail.contains("nobody"));
        let names = |user: &str, event: &str| {
            let field = format!(r#""userName":"{user}""#);
            trail
                .lines()
                .any(|line| line.contains(&field) && line.contains(event))
        };
        names("ann", "dir/credentials") && names("bob", "AssumeRole")
    });
    slapd.modify("dn: cn=bob,dc=corp\nchangetype: modrdn\nnewrdn: cn=rob\ndeleteoldrdn: 1\n");
    assert_error(assume(&server, "bob"), "its earlier name");

    slapd.modify(&person("cn=twin,dc=corp", "zed\nuid: ann"));
    cli(dir, "user create dir:cn=twin,dc=corp --policy home");
    let twin = assume(&server, "zed").unwrap();
    assert!(twin.may_write(&server, "zed/a") && !twin.may_write(&server, "ann/a"));
    assert_error(assume(&server, "ann"), "IDPCommunicationError");
    let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
    assert!(log.contains("matches 2 entries") && !log.contains("d-4711"));
}

#[test]
fn removal_from_the_directory_or_a_group_ends_access_but_an_outage_does_not() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let Some(slapd) = Slapd::start(dir, "") else {
        return;
    };
    let server = Server::start(dir, &[]);
    let add = format!(
        "idp add dir --ldap ldap://127.0.0.1:{} {SEARCH} --self-service-keys --sync-interval 5s",
        slapd.plain
    );
    cli(dir, &add);
    rejected(dir, "idp test dir", "connecting to");
    cli(dir, &format!("{add} --allow-plaintext"));
    cli(dir, "group create dir:cn=staff,dc=corp --policy readwrite");
    for name in ["cat", "dan"] {
        slapd.modify(&person(&format!("cn={name},dc=corp"), name));
        cli(
            dir,
            &format!("user create dir:cn={name},dc=corp --policy readwrite"),
        );
    }
    std::fs::write(dir.join("password"), "pässword-4711\n").unwrap();
    let [ann, bob, cat, dan] = ["ann", "bob", "cat", "dan"].map(|user| {
        let variables: serde_json::Value = serde_json::from_str(&cli(dir, &format!("login --user {user} --password-file password --json"))).unwrap();
        let session = Key::of(&json!({ "access_key": variables["AWS_ACCESS_KEY_ID"], "secret_key": variables["AWS_SECRET_ACCESS_KEY"] }));
        let key = create_key(&server, &session, json!({})).unwrap();
        assert!(may_write(&server, &key, "a"));
        key
    });
    let temporary = assume(&server, "ann").unwrap();
    // Ann leaves the group, Bob leaves the directory, and another person gets Cat's DN.
    slapd.modify(&format!(
        "dn: cn=Staff,dc=corp\nchangetype: modify\ndelete: member\nmember: {ANN}\n\ndn: cn=bob,dc=corp\nchangetype: delete\n\ndn: cn=cat,dc=corp\nchangetype: delete\n\n{}",
        person("cn=cat,dc=corp", "cat")
    ));
    for key in [&ann, &bob, &cat] {
        eventually("the key loses access", || !may_write(&server, key, "a"));
    }
    assert!(!temporary.may_write(&server, "a"));
    assert_error(assume(&server, "cat"), "earlier issuer or directory entry");

    let errors = || {
        let metrics = all_metrics(dir, &server);
        metrics
            .lines()
            .find(|line| line.starts_with("minikv_job_errors_total") && line.contains("ldap-sync"))
            .unwrap()
            .to_owned()
    };
    let before = errors();
    drop(slapd);
    eventually("a sync fails", || errors() != before);
    assert_error(assume(&server, "dan"), "IDPCommunicationError");
    assert!(may_write(&server, &dan, "a"));
}

#[test]
fn sync_follows_aliases_unicode_names_and_expiry() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let Some(slapd) = Slapd::start(dir, "") else {
        return;
    };
    let (turkish, greek) = ("cn=İpek,dc=corp", "cn=Νίκος ΠΑΠΑΣ,dc=corp");
    slapd.modify(&format!(
        "{}{}dn: cn=unix,dc=corp\nobjectClass: posixGroup\ngidNumber: 1\nmemberUid: ipek\nmemberUid: nikos\nmemberUid: bob\n",
        person(turkish, "ipek\nuid: alias"),
        person(greek, "nikos")
    ));
    let server = Server::start(dir, &[]);
    cli(
        dir,
        &format!(
            "idp add dir --ldap ldap://127.0.0.1:{} {SEARCH} --allow-plaintext --group-filter (memberUid=%s) --sync-interval 5s",
            slapd.plain
        ),
    );
    cli(dir, "group create dir:cn=unix,dc=corp --policy readwrite");
    let [ipek, bob] = ["alias", "bob"].map(|user| assume(&server, user).unwrap());
    slapd.modify("dn: cn=bob,dc=corp\nchangetype: modify\nadd: objectClass\nobjectClass: shadowAccount\n-\nadd: shadowExpire\nshadowExpire: 1\n");
    let imported = account(greek, json!({ "ldapUser": greek }));
    write_archive(dir, &json!({ "svcaccts": { "of-nikos": imported } }));
    cli(dir, "import --iam iam.zip");
    eventually("the directory confirms Nikos but not Bob", || {
        may_write(&server, &key("of-nikos"), "a") && !bob.may_write(&server, "a")
    });
    assert!(ipek.may_write(&server, "a"));
}

#[test]
fn imported_key_gets_the_policies_of_its_directory_groups() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let Some(slapd) = Slapd::start(dir, "") else {
        return;
    };
    let server = Server::start(dir, &[]);
    cli(
        dir,
        &format!(
            "idp add dir --ldap ldap://127.0.0.1:{} {SEARCH} --allow-plaintext",
            slapd.plain
        ),
    );
    let [ann, gone] = [ANN, "cn=aaron,dc=corp"].map(|dn| account(dn, json!({ "ldapUser": dn })));
    write_archive(
        dir,
        &json!({
            "policies": { "write": policy("Allow", "s3:PutObject") },
            "group_mappings": { "CN=Staff,DC=corp": { "policy": "write" } },
            "stsuser_mappings": { "cn=aaron,dc=corp": { "policy": "write" } },
            "svcaccts": { "of-ann": ann, "of-aaron": gone },
        }),
    );
    cli(dir, "import --iam iam.zip");
    eventually("the directory confirms Ann", || {
        may_write(&server, &key("of-ann"), "a")
    });
    assert!(!may_write(&server, &key("of-aaron"), "a"));
}

#[test]
fn groups_beyond_the_size_limit_are_read_in_pages_and_never_truncated() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let groups: String = (0..25)
        .map(|number| {
            format!("dn: cn=g{number},dc=corp\nobjectClass: groupOfNames\nmember: {ANN}\n\n")
        })
        .collect();
    for (limits, is_complete) in [
        ("size=10 size.prtotal=unlimited", true),
        ("size=10 size.pr=3 size.prtotal=unlimited", true),
        ("size=100 size.prtotal=disabled", true),
        ("size=10 size.prtotal=disabled", false),
        ("size=10 size.prtotal=20", false),
    ] {
        let data = tempfile::tempdir().unwrap();
        let Some(slapd) = Slapd::start(data.path(), &format!("sizelimit {limits}")) else {
            return;
        };
        slapd.modify(&groups);
        // The limits do not apply to the administrator, so the searches are anonymous.
        let url = format!("ldap://127.0.0.1:{}", slapd.plain);
        cli(
            dir,
            &format!(
                "idp add dir --ldap {url} --allow-plaintext --user-base dc=corp --group-base dc=corp"
            ),
        );
        if is_complete {
            let findings = cli(dir, "idp test dir --user ann");
            assert_eq!(findings.matches("group: ").count(), 26, "{limits}");
            assert_error(assume(&server, "ann"), "no policy applies");
        } else {
            rejected(dir, "idp test dir --user ann", "size limit");
            assert_error(assume(&server, "ann"), "IDPCommunicationError");
        }
    }
}

#[test]
fn user_in_1500_groups_with_long_names_signs_in() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let Some(slapd) = Slapd::start(dir, "sizelimit size=1000 size.prtotal=unlimited") else {
        return;
    };
    let name = |number| format!("cn=Security Group {number} Of The Storage Department,dc=corp");
    let group = |number| {
        format!(
            "dn: {}\nobjectClass: groupOfNames\nmember: {ANN}\n\n",
            name(number)
        )
    };
    slapd.modify(&(0..1500).map(group).collect::<String>());
    let server = Server::start(dir, &[]);
    let url = format!("ldap://127.0.0.1:{}", slapd.plain);
    cli(
        dir,
        &format!(
            "idp add dir --ldap {url} --allow-plaintext --user-base dc=corp --group-base dc=corp"
        ),
    );
    let statement = json!({
        "Effect": "Allow",
        "Action": "s3:PutObject",
        "Resource": "arn:aws:s3:::demo/*",
        "Condition": { "ForAnyValue:StringEquals": { "ldap:groups": name(1499) } },
    });
    let document = json!({ "Version": "2012-10-17", "Statement": [statement] });
    std::fs::write(dir.join("last.json"), document.to_string()).unwrap();
    cli(dir, "policy put last last.json");
    cli(dir, "group create dir:cn=staff,dc=corp --policy last");
    assert!(assume(&server, "ann").unwrap().may_write(&server, "a"));
}

/// Forwards connections to a port. It reports each request that contains `text`, and delays it until
/// the reported sender is dropped.
fn delaying_proxy(port: u16, text: &'static str) -> (u16, mpsc::Receiver<mpsc::Sender<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own_port = listener.local_addr().unwrap().port();
    let (report, delayed) = mpsc::channel();
    let forward = move |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = [0; 4096];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            if String::from_utf8_lossy(&buffer[..len]).contains(text) {
                let (resume, resumed) = mpsc::channel();
                drop(report.send(resume));
                resumed.recv().unwrap_err();
            }
            if to.write_all(&buffer[..len]).is_err() {
                break;
            }
        }
        // The other side may have closed it already.
        let _ = to.shutdown(Shutdown::Both);
    };
    std::thread::spawn(move || {
        for client in listener.incoming().map(Result::unwrap) {
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else {
                return;
            };
            let copies = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (from, to) in [(client, server), copies] {
                let forward = forward.clone();
                std::thread::spawn(move || forward(from, to));
            }
        }
    });
    (own_port, delayed)
}

#[test]
fn sync_does_not_overwrite_a_newer_sign_in() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let Some(slapd) = Slapd::start(dir, "") else {
        return;
    };
    // Only a sign-in tells which of these names is the user's own.
    slapd.modify(&person("cn=twin,dc=corp", "zed\nuid: ann"));
    let server = Server::start(dir, &[]);
    // A sync reads all users, and then looks up each in the order of their names.
    let (port, lookups) = delaying_proxy(slapd.plain, "cn=first");
    let sync_pauses = || lookups.recv_timeout(Duration::from_secs(90)).unwrap();
    cli(
        dir,
        &format!(
            "idp add dir --ldap ldap://127.0.0.1:{port} {SEARCH} --allow-plaintext --sync-interval 5s"
        ),
    );
    put_policy(
        dir,
        "home",
        "Allow",
        "s3:PutObject",
        "arn:aws:s3:::demo/${ldap:username}/*",
    );
    cli(dir, "user create dir:cn=twin,dc=corp --policy home");
    cli(dir, "user create dir:cn=first,dc=corp");

    let paused = sync_pauses();
    let twin = assume(&server, "zed").unwrap();
    drop(paused);
    let _next_sync = sync_pauses();
    assert!(twin.may_write(&server, "zed/a"));
}

/// Serves one connection. Every search finds `cn=ann`, and every bind ends with `code()`.
fn serve_bind_result(listener: &TcpListener, mut code: impl FnMut() -> u8) {
    const BIND: u8 = 0x60;
    const SEARCH_REQUEST: u8 = 0x63;
    const ENTRY: &[u8] = b"\x64\x18\x04\x06cn=ann\x30\x0e\x30\x0c\x04\x03uid\x31\x05\x04\x03ann";
    let result = |tag: u8, code: u8| vec![tag, 7, 10, 1, code, 4, 0, 4, 0];
    let (mut socket, _) = listener.accept().unwrap();
    let mut head = [0_u8; 2];
    while socket.read_exact(&mut head).is_ok() {
        let mut len = usize::from(head[1]);
        if len > 0x80 {
            let mut bytes = [0; 2];
            socket.read_exact(&mut bytes[0x82 - len..]).unwrap();
            len = usize::from(u16::from_be_bytes(bytes));
        }
        let mut request = vec![0_u8; len];
        socket.read_exact(&mut request).unwrap();
        let (id, operation) = request.split_at(3);
        let responses = match operation[0] {
            BIND => vec![result(0x61, code())],
            SEARCH_REQUEST => vec![ENTRY.to_vec(), result(0x65, 0)],
            _ => return,
        };
        for response in responses {
            let len = u8::try_from(id.len() + response.len()).unwrap();
            let message = [&[0x30, len][..], id, &response[..]].concat();
            socket.write_all(&message).unwrap();
        }
    }
}

#[test]
fn locked_account_is_not_reported_as_an_outage() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    // constraintViolation, unwillingToPerform and unavailable.
    for (code, is_denied) in [(19, true), (53, true), (52, false)] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            loop {
                serve_bind_result(&listener, || code);
            }
        });
        cli(
            dir,
            &format!("idp add dir --ldap ldap://{address} --allow-plaintext --user-base cn=ann"),
        );
        assert!(cli(dir, "idp test dir --user ann").contains("dir:cn=ann"));
        let error = assume(&server, "ann").unwrap_err();
        assert_eq!(error.contains("AccessDenied"), is_denied, "{code}: {error}");
    }
}

#[test]
fn passwords_are_not_checked_after_ten_failures() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    // The tenth and the twelfth password are correct.
    std::thread::spawn(move || {
        let mut codes = [49; 9].into_iter().chain([0, 49]);
        loop {
            serve_bind_result(&listener, || codes.next().unwrap_or(0));
        }
    });
    cli(
        dir,
        &format!("idp add dir --ldap ldap://{address} --allow-plaintext --user-base cn=ann"),
    );
    for attempt in 1..=12 {
        let error = assume(&server, "ann").unwrap_err();
        assert_eq!(
            error.contains("no policy applies"),
            attempt == 10,
            "{attempt}: {error}"
        );
    }
}
