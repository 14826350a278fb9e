//! Commands for objects, their arguments and messages, `env`, `whoami` and profiles, against a real server.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use crate::groups::{cli, put_policy, rejected};
use crate::process::signed::Key;
use crate::process::{Server, fails, http, minikv, ok, run, run_examples, text};

#[test]
fn folder_is_uploaded_copied_downloaded_and_deleted() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let long = "n".repeat(255);
    let names = [
        "index.html",
        "deep/er/100% ü+&<a>?.txt",
        " line\r\nbreak ",
        " padded ",
        &long,
    ];
    fs::create_dir_all(dir.join("in/deep/er")).unwrap();
    for name in names {
        fs::write(dir.join("in").join(name), name.repeat(400)).unwrap();
    }
    for line in [
        "cp -r in s3://demo/a",
        "cp -r s3://demo/a s3://demo/a2/",
        "cp -r s3://demo/a2 out",
    ] {
        assert!(cli(dir, line).starts_with("copied 5 files"), "{line}");
    }
    for name in names {
        assert_eq!(
            fs::read_to_string(dir.join("out").join(name)).unwrap(),
            name.repeat(400)
        );
    }
    assert!(cli(dir, "stat demo/a2/index.html").contains("text/html"));
    for (line, message) in [
        ("cp s3://demo/a/index.html -", "minikv get"),
        ("cp in s3://demo", "add -r"),
        ("cp in/index.html out/index.html s3://demo", "same name"),
        ("cp in/index.html demo/a", "s3://BUCKET/KEY"),
        ("cp -r s3://demo/a s3://demo/a/b", "contains the other"),
        ("cp -r s3://demo/none out", "nothing to copy"),
        ("cp -r in s3://absent", "bucket create absent"),
        ("cp s3://demo/a/index.html /dev/full", "No space left"),
        ("stat demo/none", "demo/none was not found"),
        ("share demo/a/index.html --expires 8d", "to 7d"),
        ("rm -r demo --yes", "BUCKET/ for all"),
        ("rm -r demo/a", "--yes"),
        ("rm demo/a/index.html --dry-run", "--recursive"),
        ("batch /dev/zero", "16 MiB"),
    ] {
        rejected(dir, line, message);
    }
    assert!(cli(dir, "rm -r demo/a --dry-run --yes").ends_with("to delete in demo/a/: 5\n"));
    assert_eq!(
        cli(dir, "rm -r demo/a --yes"),
        "objects deleted in demo/a/: 5\n"
    );
    assert_eq!(cli(dir, "list -r demo/").lines().count(), 5);

    assert!(cli(dir, "status").contains("\ncluster version "));
    assert_eq!(cli(dir, "bucket versioning demo"), "off\n");
    assert_eq!(cli(dir, "delete demo/none"), "demo/none does not exist\n");
    cli(dir, "bucket versioning demo enable");
    for result in ["deleted", "does not exist"] {
        assert!(cli(dir, "rm demo/a2/index.html").contains(result));
    }
}

#[test]
fn items_that_fail_are_named_and_no_key_escapes_the_destination() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let ann = Key::of_new_user(dir, "ann", "readwrite");
    for key in ["a/../escaped", "a/good", "a/empty/", "a/"] {
        assert_eq!(
            ann.send(&server.s3, "s3", "PUT", &format!("/demo/{key}"), b"")
                .0,
            200
        );
    }
    rejected(dir, "cp -r s3://demo/a out", "../escaped");
    assert!(
        dir.join("out/good").is_file()
            && dir.join("out/empty").is_dir()
            && !dir.join("escaped").exists()
    );
    symlink(".", dir.join("out/loop")).unwrap();
    symlink("missing", dir.join("out/dangling")).unwrap();
    rejected(dir, "cp -r out s3://demo/b", "2 failed");
    put_policy(
        dir,
        "keep",
        "Deny",
        "s3:DeleteObject",
        "arn:aws:s3:::demo/b/*",
    );
    cli(dir, "policy attach keep --user ann");
    rejected(
        dir,
        &format!(
            "rm -r demo/ --yes --access-key {} --secret-key {}",
            ann.access_key, ann.secret_key
        ),
        "cannot delete b/good",
    );
    assert_eq!(cli(dir, "ls -r demo/").lines().count(), 1);
}

#[test]
fn profile_from_the_manual_selects_the_server_and_its_key() {
    let (home, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (server, dir) = (
        Server::start_node(home.path(), &["--region", "eu-west-1"]),
        elsewhere.path(),
    );
    let ann = Key::of_new_user(home.path(), "ann", "readwrite");
    fs::write(
        dir.join("secret.txt"),
        format!("\u{feff}{}\r\n", ann.secret_key),
    )
    .unwrap();
    fs::create_dir(dir.join("2026")).unwrap();
    fs::write(dir.join("2026/a.jpg"), "picture").unwrap();
    let page = include_str!("../../docs/guides/cli-guide.md")
        .replace(
            "https://s3.example.org:9000",
            &format!("{} --http-endpoint {}", server.s3, server.http),
        )
        .replace("ACCESS_KEY", &ann.access_key);
    let output = run_examples(dir, &page);
    assert!(
        output.contains("profile prod")
            && output.contains("readwrite")
            && !output.contains(&ann.secret_key),
        "{output}"
    );
    let link = output
        .lines()
        .find_map(|line| line.strip_prefix(&format!("http://{}", server.s3)))
        .unwrap();
    assert_eq!(
        http(&server.s3, "GET", link, &[], b""),
        (200, "picture".to_owned())
    );

    let variables = run_examples(dir, "```sh\nMINIKV_PROFILE=prod minikv env");
    assert!(variables.contains("MINIKV_PROFILE=''") && variables.contains(&server.http));

    let file = dir.join(".config/minikv/profiles/prod.toml");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // In the server's directory, which a broken profile must not fall back to.
    let errors = |args: &[&str]| {
        text(
            &minikv(home.path(), args)
                .env("XDG_CONFIG_HOME", dir.join(".config"))
                .env("MINIKV_PROFILE", "prod")
                .output()
                .unwrap()
                .stderr,
        )
    };
    fs::write(&file, "\nsecret-key = hunter2").unwrap();
    assert!(
        errors(&["whoami"]).contains("prod.toml:2") && !errors(&["whoami"]).contains("hunter2")
    );
    assert_eq!(errors(&["profile", "rm", "prod"]), "");
    assert!(errors(&["whoami"]).contains("profile prod does not exist"));
    assert_eq!(errors(&["whoami", "--data-dir", "minikv-data"]), "");
}

#[test]
fn bucket_names_and_object_names_are_not_mistaken_for_each_other() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::write(dir.join("file"), "kept").unwrap();
    for line in [
        "bucket create s3://photos/",
        "put photos/a file",
        "put photos file",
    ] {
        cli(dir, line);
    }
    for line in [
        "create photos/a",
        "rm photos/a",
        "versioning photos/a enable",
    ] {
        rejected(dir, &format!("bucket {line}"), "cannot contain a slash");
    }
    for line in ["rm s3://photos", "put s3://photos /dev/null"] {
        rejected(dir, line, "not an object name");
    }
    assert!(cli(dir, "ls s3://photos").ends_with(" a\n"));
    assert_eq!(
        [cli(dir, "get photos/a"), cli(dir, "get photos")],
        ["kept"; 2]
    );
}

#[test]
fn download_keeps_the_mode_and_follows_symbolic_links() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::write(dir.join("file"), "new").unwrap();
    cli(dir, "put demo/k file");
    fs::create_dir(dir.join("out")).unwrap();
    symlink("../real", dir.join("out/k")).unwrap();
    cli(dir, "get demo/k out/k");
    let real = dir.join("real");
    assert!(real.is_file());
    for (line, mode) in [
        ("get demo/k real", 0o600),
        ("cp -r s3://demo out", 0o775),
        ("export demo out --overwrite", 0o640),
    ] {
        fs::write(&real, "older").unwrap();
        fs::set_permissions(&real, fs::Permissions::from_mode(mode)).unwrap();
        cli(dir, line);
        assert_eq!(fs::read_to_string(&real).unwrap(), "new", "{line}");
        assert_eq!(real.metadata().unwrap().permissions().mode() & 0o777, mode);
    }
    symlink("loop", dir.join("loop")).unwrap();
    rejected(dir, "get demo/k loop", "cannot write loop");
}

#[test]
fn unusual_paths_are_copied_as_meant_or_rejected() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::write(dir.join("file"), "data").unwrap();
    cli(dir, "--data-dir minikv-data cp file S3://demo/./a/.");
    assert_eq!(cli(dir, "get S3://demo/a/file"), "data");
    rejected(dir, "cp file s3://demo/a/..", "part of the key");
    for url in ["s3:/demo/b", "gs://demo/b"] {
        rejected(dir, &format!("cp s3://demo/a/file {url}"), "local path");
    }
    if cfg!(target_os = "linux") {
        for path in ["/proc/version", "/sys/devices/system/cpu/online"] {
            cli(dir, &format!("cp {path} s3://demo/k"));
            assert_eq!(cli(dir, "get demo/k"), fs::read_to_string(path).unwrap());
        }
    }
}

#[test]
fn copy_between_buckets_never_weakens_encryption() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let root = Key::of_root(dir);
    for (bucket, method) in [("aes", "AES256"), ("kms", "aws:kms")] {
        cli(dir, &format!("bucket create {bucket}"));
        let rule = format!(
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>{method}</SSEAlgorithm>\
             </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"
        );
        let path = format!("/{bucket}?encryption=");
        let (status, body) = root.send(&server.s3, "s3", "PUT", &path, rule.as_bytes());
        assert_eq!(status, 200, "{body}");
        cli(dir, &format!("put {bucket}/in/k /dev/null"));
    }
    for (from, to, method) in [
        ("aes", "demo", "AES256"),
        ("kms", "demo", "aws:kms"),
        ("kms", "aes", "aws:kms"),
        ("aes", "kms", "aws:kms"),
    ] {
        cli(dir, &format!("cp -r s3://{from}/in s3://{to}"));
        let headers = cli(dir, &format!("stat {to}/k"));
        assert!(headers.contains(method), "{from} to {to}: {headers}");
    }

    let context = "eyJhIjoiYiJ9";
    let request = ::http::Request::put("/demo/context")
        .header("x-amz-server-side-encryption", "aws:kms")
        .header("x-amz-server-side-encryption-context", context);
    let signed = root.sign_request(request, &server.s3, "s3", b"x");
    let headers: Vec<_> = signed
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let (status, body) = http(&server.s3, "PUT", "/demo/context", &headers, b"x");
    assert_eq!(status, 200, "{body}");
    for to in ["demo", "kms"] {
        cli(dir, &format!("cp s3://demo/context s3://{to}/k"));
        assert!(cli(dir, &format!("stat {to}/k")).contains(context), "{to}");
    }
}

#[test]
fn download_to_dev_stdout_adds_only_the_data_to_the_output() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let log = dir.join("log");
    fs::write(&log, "data").unwrap();
    cli(dir, "put demo/k log");
    for command in ["get", "cp"] {
        let words = [command, "s3://demo/k", "/dev/stdout"];
        assert_eq!(cli(dir, &words.join(" ")), "data");
        let appending = fs::File::options().append(true).open(&log).unwrap();
        let status = minikv(dir, &words).stdout(appending).status();
        assert!(status.unwrap().success());
    }
    assert_eq!(fs::read_to_string(&log).unwrap(), "data".repeat(3));
}

#[test]
fn bucket_in_place_of_a_key_gets_the_right_command() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    let notes = |args: &[&str]| text(&minikv(dir, args).output().unwrap().stderr);
    assert!(notes(&["ls"]).contains("minikv bucket ls"));
    // Before and after the default bucket exists.
    for _ in 0..2 {
        for command in ["rm", "get", "stat", "share", "ls", "range"] {
            let note = notes(&[command, "demo"]);
            assert!(note.contains(&format!("minikv {command} demo/")), "{note}");
            assert!(!notes(&[command, "none"]).contains("bucket does not"));
        }
        cli(dir, "put a /dev/null");
    }
    rejected(dir, "rm s3://demo", "minikv bucket delete demo");
}

#[test]
fn listing_of_a_bare_name_says_whether_it_is_a_bucket() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    cli(dir, "put demo-notes /dev/null");
    for command in ["ls", "range"] {
        let hint = |name| {
            let notes = run(dir, &[command, name, "--json"]).stderr;
            serde_json::from_slice::<serde_json::Value>(&notes).unwrap()["hint"]["instead"].clone()
        };
        assert!(cli(dir, &format!("{command} demo")).contains("demo-notes"));
        assert_eq!(hint("demo"), format!("minikv {command} demo/"));
        assert_eq!(
            hint("none"),
            format!("minikv bucket ls, and then minikv {command} BUCKET/")
        );
        assert_eq!(text(&run(dir, &[command, "demo-"]).stderr), "");
    }
}

#[test]
fn link_is_signed_for_the_public_url() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &["--s3-url", "https://S3.example.org:443/"]);
    cli(dir, "put demo/a /dev/null");
    for (flags, host) in [
        ("", "s3.example.org"),
        (" --url https://nas:8443", "nas:8443"),
    ] {
        let link = cli(dir, &format!("share demo/a{flags}"));
        let path = link
            .trim()
            .strip_prefix(&format!("https://{host}"))
            .unwrap();
        assert_eq!(http(&server.s3, "GET", path, &[("host", host)], b"").0, 200);
    }
}

#[test]
fn apply_reads_every_format_and_encoding_from_standard_input() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    for state in [
        "[[buckets]]\r\nname = “photos”",
        r#"{"buckets": [{"name": "photos"}]}"#,
    ] {
        let marked = format!("\u{feff}{state}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [state.as_bytes(), marked.as_bytes(), &wide] {
            fs::write(dir.join("state"), bytes).unwrap();
            let input = fs::File::open(dir.join("state")).unwrap();
            let done = minikv(dir, &["apply", "-", "--dry-run"])
                .stdin(input)
                .output()
                .unwrap();
            assert!(text(&done.stdout).contains("1 to create"), "{done:?}");
        }
    }
}

/// Standard error of a command that must succeed.
#[track_caller]
fn notes_of(dir: &Path, line: &str) -> String {
    let done = run(dir, &line.split(' ').collect::<Vec<_>>());
    assert!(done.status.success(), "{line}: {done:?}");
    text(&done.stderr)
}

#[test]
fn units_are_accepted_and_megabits_are_not_silently_read_as_megabytes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let declare = |rate: &str| {
        let limits = format!("rate-limits = {{ bytes-per-second = \"{rate}\" }}");
        let state = format!("[[tenants]]\nname = \"acme\"\n{limits}");
        fs::write(dir.join("state.toml"), state).unwrap();
    };
    declare("100Mb/s");
    let start = || Server::spawn(dir, &["--apply", "state.toml"], &[]);
    let error = start().err().unwrap();
    assert!(error.contains("write 100Mbit/s"), "{error}");
    declare("1MB/s");
    let _server = start().unwrap();
    for (rate, shown) in [
        ("100Mbit/s", Some("11.9 MiB/s")),
        ("100Mb/s", None),
        ("100MB/s", Some("95.4 MiB/s")),
    ] {
        declare(rate);
        let set = format!("quota set acme --bandwidth {rate}");
        for line in [set.as_str(), "apply state.toml"] {
            cli(dir, "quota set acme --bandwidth 1MiB/s");
            match shown {
                Some(_) => _ = cli(dir, line),
                None => crate::groups::rejected(dir, line, "write 100Mbit/s"),
            }
            let shown = shown.unwrap_or("1.0 MiB/s");
            assert!(cli(dir, "quota get acme").contains(shown), "{line}");
        }
    }
    crate::groups::rejected(dir, "backup vault --bandwidth 1Gb/s", "write 1Gbit/s");

    cli(dir, "user create app");
    cli(dir, "access-key create --user app --expires 1y");
    cli(dir, "put demo/a /dev/null --ttl 30min");
    assert!(cli(dir, "quota set acme --bytes 10G").contains("10.0 GiB"));
}

#[test]
fn clients_are_configured_with_the_public_url() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    // Nothing listens there.
    let public = "https://localhost:1";
    let server = Server::spawn(dir, &["--s3-url", public], &[]).unwrap();
    let direct = format!("http://{}", server.s3);
    for command in ["env", "client-config rclone", "client-config mc"] {
        assert!(cli(dir, command).contains(public), "{command}");
        let chosen = cli(dir, &format!("{command} --endpoint {direct}"));
        assert!(chosen.contains(&direct) && !chosen.contains(public));
    }
    let script = "```sh\neval \"$(minikv env)\"\necho $AWS_ENDPOINT_URL_S3\nminikv ls demo/";
    assert_eq!(run_examples(dir, script).trim(), public);
}

#[test]
fn own_ca_is_printed_only_with_a_url_that_it_certifies() {
    let home = tempfile::tempdir().unwrap();
    let (dir, proxy_dir) = (home.path(), home.path().join("proxy"));
    fs::create_dir(&proxy_dir).unwrap();
    // Stands for a proxy: its certificate is from another CA.
    let proxy = Server::spawn(&proxy_dir, &["--tls", "auto"], &[]).unwrap();
    let public = format!("https://{}", proxy.s3).replace("127.0.0.1", "localhost");
    let flags = ["--tls", "auto", "--s3-url", &public];
    let _server = Server::spawn(dir, &flags, &[]).unwrap();
    for command in ["env", "client-config rclone"] {
        let printed = cli(dir, command);
        assert!(printed.contains("https://127.0.0.1:") && !printed.contains(&public));
        assert!(notes_of(dir, command).contains(&public), "{command}");
    }

    // The URL becomes another name of the server that listens there.
    let file = proxy_dir.join("minikv-data/credentials.toml");
    let saved = fs::read_to_string(&file).unwrap();
    fs::write(file, format!("{saved}\ns3-url = \"{public}\"\n")).unwrap();
    let printed = cli(&proxy_dir, "env");
    assert!(printed.contains(&public) && printed.contains("ca.pem"));
}

#[test]
fn export_keeps_percent_signs_and_updates_an_older_export_in_place() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    for key in ["50% off.pdf", "50%25 off.pdf"] {
        fs::write(dir.join("file"), key).unwrap();
        ok(dir, &["put", &format!("demo/{key}"), "file"]);
    }
    fs::create_dir(dir.join("older")).unwrap();
    fs::write(dir.join("older/50%25 off.pdf"), "outdated").unwrap();
    for (out, name) in [("new", "50% off.pdf"), ("older", "50%25 off.pdf")] {
        cli(dir, &format!("export demo {out} --overwrite"));
        let out = dir.join(out);
        let found =
            [name, "50%2525 off.pdf"].map(|file| fs::read_to_string(out.join(file)).unwrap());
        assert_eq!(found, ["50% off.pdf", "50%25 off.pdf"]);
        assert_eq!(fs::read_dir(out).unwrap().count(), 2);
    }
}

#[test]
fn folder_is_not_mistaken_for_an_object() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::write(dir.join("january.txt"), "data").unwrap();
    for (folder, key) in [
        ("demo/reports/", "demo/reports/january.txt"),
        ("s3://demo/", "demo/january.txt"),
    ] {
        let stored = cli(dir, &format!("put {folder} ./january.txt"));
        assert_eq!(stored, format!("stored {key}, 4 bytes\n"));
    }
    let input = fs::File::open(dir.join("january.txt")).unwrap();
    let piped = minikv(dir, &["put", "demo/piped/"]).stdin(input).output();
    assert!(text(&piped.unwrap().stderr).contains("ends with a slash"));

    for folder in ["demo/reports", "demo/reports/", "s3://demo/reports"] {
        let line = format!("rm {folder}");
        assert!(cli(dir, &line).contains("is a folder"), "{line}");
        assert!(notes_of(dir, &line).contains("minikv rm -r demo/reports/"));
    }
    assert_eq!(cli(dir, "rm demo/report"), "demo/report does not exist\n");
    rejected(dir, "rm demo/", "minikv rm -r demo/");
    assert!(cli(dir, "put demo/reports/ /dev/null").starts_with("stored demo/reports/,"));
    assert!(cli(dir, "rm demo/reports/").contains("but not the objects in it"));
    assert_eq!(cli(dir, "get demo/reports/january.txt"), "data");
}

#[test]
fn older_versions_are_listed_and_downloaded() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    cli(dir, "bucket versioning demo enable");
    for content in ["first", "second"] {
        fs::write(dir.join("file"), content).unwrap();
        cli(dir, "put demo/in/a+b file");
    }
    cli(dir, "rm demo/in/a+b");
    let listed = cli(dir, "ls -r --versions demo/ --json");
    let versions: Vec<serde_json::Value> = listed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let [marker, second, first] = &versions[..] else {
        panic!("{listed}")
    };
    assert_eq!(marker["type"], "delete_marker");
    assert_eq!(marker["is_latest"], true);
    for (version, content) in [(first, "first"), (second, "second")] {
        assert_eq!(version["key"], "in/a+b");
        assert_eq!(version["size"], content.len());
        let id = version["version_id"].as_str().unwrap();
        assert_eq!(
            cli(dir, &format!("get demo/in/a+b --version-id {id}")),
            content
        );
        assert!(cli(dir, "ls --versions demo/in/").contains(id));
    }
    let top = cli(dir, "ls --versions demo/");
    assert!(top.contains("PRE") && top.lines().count() == 1, "{top}");
}

#[test]
#[ignore = "slow"]
fn version_listing_continues_after_a_key_that_needs_encoding() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::create_dir(dir.join("in")).unwrap();
    for number in 0..1_010 {
        fs::write(dir.join(format!("in/a+ %{number:04}")), "").unwrap();
    }
    cli(dir, "bucket versioning demo enable");
    cli(dir, "cp -r in s3://demo");
    assert_eq!(cli(dir, "ls -r --versions demo/").lines().count(), 1_010);
}

#[test]
fn argument_errors_are_json_and_name_the_command_to_use() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    for (line, message) in [
        ("quota set acme --bytes lots --json", "'lots'"),
        ("--json put", "<OBJECT>"),
        ("ls --unknown --json", "--unknown"),
        ("bucket --json", "command"),
        ("--json frobnicate", "frobnicate"),
        ("--json --profile p mb photos", "no command `mb`"),
    ] {
        let (code, error) = fails(dir, &line.split(' ').collect::<Vec<_>>());
        let json: serde_json::Value = serde_json::from_str(&error).expect(line);
        assert_eq!((code, json["error"]["exit"].as_i64()), (2, Some(2)));
        let found = json["error"]["message"].as_str().unwrap();
        assert!(found.contains(message), "{line}: {error}");
    }
    assert!(cli(dir, "ls --json --help").contains("Usage:"));
    rejected(dir, "ls -- a --json", "error: unexpected argument");
    for (line, instead) in [
        ("sync . s3://demo --delete", "rclone sync"),
        ("mv demo/a demo/b", "minikv cp"),
        ("du", "minikv usage"),
        ("mb s3://photos", "minikv bucket create"),
        ("cat demo/a", "minikv get"),
    ] {
        rejected(dir, line, instead);
    }
}
