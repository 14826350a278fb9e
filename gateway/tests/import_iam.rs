//! `minikv import --iam` with unusual archives. `compat-tests/other_stores/migration/identities.py` imports from a real MinIO.

use std::io::Write;
use std::path::Path;

use serde_json::{Value, json};

use crate::apply::{SECRET, key};
use crate::groups::{cli, may_write, rejected};
use crate::process::signed::Key;
use crate::process::{Server, minikv, text};

pub fn write_archive(dir: &Path, files: &Value) {
    let mut zip = zip::ZipWriter::new(std::fs::File::create(dir.join("iam.zip")).unwrap());
    for name in
        "policies users groups svcaccts user_mappings group_mappings stsuser_mappings".split(' ')
    {
        zip.start_file(
            format!("iam-assets/{name}.json"),
            zip::write::SimpleFileOptions::default(),
        )
        .unwrap();
        zip.write_all(files[name].to_string().as_bytes()).unwrap();
    }
    zip.finish().unwrap();
}

pub fn policy(effect: &str, action: &str) -> Value {
    let statement = json!({ "Effect": effect, "Action": [action], "Resource": ["arn:aws:s3:::*"] });
    json!({ "Version": "2012-10-17", "Statement": [statement] })
}

pub fn account(parent: &str, claims: Value) -> Value {
    json!({ "parent": parent, "secretKey": SECRET, "status": "on", "claims": claims })
}

#[test]
fn import_never_grants_more_than_minio_did() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let (root, user) = (
        Key::of_root(dir).access_key,
        json!({ "secretKey": SECRET, "status": "enabled" }),
    );
    let mut files = json!({
        "policies": {
            "admin": policy("Allow", "s3:GetObject"),
            "write": policy("Allow", "s3:PutObject"),
            "keep": policy("Deny", "s3:DeleteObject"),
        },
        "users": { "ann": user, "bob": user, "cat": user },
        "user_mappings": {
            "cat": { "policy": "write" },
            "ann": { "policy": "write" },
            "bob": { "policy": "admin,tenant-admin" },
        },
        "groups": {
            "odd name": { "status": "enabled", "members": ["ann"] },
            "former": { "status": "disabled", "members": ["cat"] },
        },
        "group_mappings": { "odd name": { "policy": "keep" } },
        "svcaccts": {
            "of-root": account(&root, Value::Null),
            "orphan": account("deleted", Value::Null),
            "foreign": account(&root, json!({ "sub": "a" })),
            "expired": account("ann", Value::Null),
            "narrow": account("ann", Value::Null),
        },
    });
    files["svcaccts"]["expired"]["expiration"] = json!("2020-01-01T01:00:00.5+01:00");
    files["svcaccts"]["narrow"]["sessionPolicy"] = policy("Allow", "s3:GetObject");
    write_archive(dir, &files);
    let before = cli(dir, "apply --export");
    rejected(dir, "import --iam iam.zip", "because it restricts access");
    std::fs::write(dir.join("text.zip"), "text").unwrap();
    rejected(dir, "import --iam text.zip", "not an archive");
    rejected(dir, "import --iam", "needs a source");
    assert_eq!(cli(dir, "apply --export"), before);

    files["group_mappings"] = Value::Null;
    write_archive(dir, &files);
    std::fs::write(dir.join("all"), policy("Allow", "s3:*").to_string()).unwrap();
    cli(dir, "policy put write all --tenant default");
    rejected(dir, "import --iam iam.zip", "has the aws dialect");
    cli(dir, "policy delete write --tenant default");
    rejected(dir, "import --iam iam.zip", "skipped access key orphan");
    rejected(
        dir,
        "import --iam iam.zip",
        "policy write has a different effect",
    );
    let mut keys = vec![
        "ann", "bob", "cat", "of-root", "orphan", "foreign", "expired", "narrow",
    ];
    keys.retain(|name| may_write(&server, &key(name), "a"));
    assert_eq!(keys, ["ann", "of-root"]);
    cli(dir, "tenant create acme");
    rejected(dir, "policy get write --tenant acme", "no policy");

    cli(dir, "user disable ann");
    rejected(dir, "import --iam iam.zip", "--overwrite-iam");
    assert!(!may_write(&server, &key("ann"), "a"));
    rejected(dir, "import --iam iam.zip --overwrite-iam", "3 of MinIO's");
    assert!(may_write(&server, &key("ann"), "a"));
}

#[test]
fn import_fails_while_a_user_that_minio_removed_is_active() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let user = json!({ "secretKey": SECRET, "status": "enabled" });
    write_archive(dir, &json!({ "users": { "ann": user, "bob": user } }));
    cli(dir, "user create local");
    cli(dir, "import --iam iam.zip");
    cli(dir, "user delete local");
    write_archive(dir, &json!({ "users": { "ann": user } }));
    for options in [&[][..], &["--dry-run"], &["--overwrite-iam"]] {
        let (code, error) =
            crate::process::fails(dir, &[&["import", "--iam", "iam.zip"], options].concat());
        assert!(code == 5 && error.contains("user bob"), "{code}: {error}");
    }
    cli(dir, "import --iam iam.zip --keep-iam");
    cli(dir, "user disable bob");
    cli(dir, "import --iam iam.zip");
}

#[test]
fn secret_keys_cross_plain_http_only_with_consent() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    // It is invalid, so that the import ends before it connects.
    std::fs::write(dir.join("iam.zip"), "text").unwrap();
    let root = Key::of_root(dir);
    let (access, secret) = (&root.access_key, &root.secret_key);
    let remote = "http://store.invalid:9000";
    for line in [
        format!("--from {remote} --from-access-key {access} --from-secret-key {secret}"),
        format!(
            "iam.zip --endpoint {remote} --http-endpoint {remote} --access-key {access} --secret-key {secret}"
        ),
    ] {
        for (consent, is_refused) in [("", true), ("--allow-plaintext", false)] {
            let line = format!("import --iam {line} {consent}");
            let mut command = minikv(dir, &Vec::from_iter(line.split_whitespace()));
            // The test's own server receives the requests for the source.
            command.env("HTTP_PROXY", format!("http://{}", server.http));
            let errors = text(&command.output().unwrap().stderr);
            assert_eq!(errors.contains("plain text"), is_refused, "{errors}");
            assert!(!errors.contains("unexpected argument"), "{errors}");
        }
    }
}
