//! A command stops reading a file at a limit, and names it.

use std::fs::{self, File};
use std::io::Write;
use std::process::Stdio;

use crate::groups::rejected;
use crate::process::{Server, minikv, text};

const LIMIT: &str = "exceeds the limit of 16 MiB";

#[test]
fn oversized_file_is_rejected_with_its_limit() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    fs::create_dir(dir.join("other")).unwrap();
    for name in ["big", "other/credentials.toml"] {
        File::create(dir.join(name))
            .unwrap()
            .set_len(80 << 20)
            .unwrap();
    }
    let remote = format!("--endpoint http://{} --access-key a", server.s3);
    for line in [
        "policy put large big",
        "access-key create --root --policy big",
        "apply big",
        "txn big",
        "config show --config big",
        "ls --data-dir other",
        &format!("site add away {remote} --secret-key-file big"),
        "backup to --password-file big",
    ] {
        rejected(dir, line, LIMIT);
    }
    let secure = ["ls", "--endpoint", &format!("https://{}", server.s3)];
    for file in ["big", "/dev/zero"] {
        let listed = minikv(dir, &secure).env("SSL_CERT_FILE", file).output();
        let error = text(&listed.unwrap().stderr);
        assert!(
            error.contains(&format!("SSL_CERT_FILE: it {LIMIT}")),
            "{error}"
        );
    }
    let server = "server fresh --s3-addr 127.0.0.1:0 --http-addr 127.0.0.1:0";
    rejected(
        dir,
        &format!("{server} --tls-cert big --tls-key big"),
        LIMIT,
    );
    rejected(
        dir,
        &format!("{server} --apply big"),
        "exceeds the limit of 64 MiB",
    );
}

#[test]
fn standard_input_is_not_read_beyond_its_limit() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path(), &[]);
    let prompting = format!(
        "profile add away --endpoint http://{} --access-key a",
        server.s3
    );
    for (line, message) in [
        ("apply -", LIMIT),
        ("policy put large -", LIMIT),
        (prompting.as_str(), "exceeds the limit of 64 KiB"),
    ] {
        let mut command = minikv(home.path(), &Vec::from_iter(line.split(' ')));
        command
            .env("HOME", home.path())
            .env_remove("XDG_CONFIG_HOME");
        let mut child = command
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let written = child.stdin.take().unwrap().write_all(&vec![b'a'; 20 << 20]);
        let error = text(&child.wait_with_output().unwrap().stderr);
        assert!(
            written.is_err() && error.contains(message),
            "{line}: {error}"
        );
    }
}
