//! A failing import reports what is wrong, why, and the command that fixes it.

use crate::import::world::Store;
use crate::process::{minikv, text};

/// Exit code and message of an import that fails.
fn fails(mut import: std::process::Command) -> (i32, String) {
    let done = import.output().unwrap();
    assert!(!done.status.success(), "{}", text(&done.stdout));
    (done.status.code().unwrap(), text(&done.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn unreadable_source_is_explained() {
    let (source, here) = (Store::start(&["--tls", "auto"]), Store::start(&[]));
    let keys = source.keys();
    let ca = source.dir.path().join("minikv-data/tls/ca.pem");
    let trusted = ["--from-ca-cert", ca.to_str().unwrap()];
    let import = |url: &str, keys: &(String, String), args: &[&str]| {
        fails(here.import_command(url, keys.clone(), args))
    };
    let url = source.url();

    let (code, words) = import(&url, &keys, &[]);
    assert!(code == 1 && words.contains("--from-ca-cert"), "{words}");
    let wrong = (keys.0.clone(), "wrong-secret".to_owned());
    let (code, words) = import(&url, &wrong, &trusted);
    assert!(code == 4 && words.contains("--from-profile"), "{words}");
    assert!(!words.contains("wrong-secret"), "{words}");
    // A port that we have bound but do not listen on.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed_url = format!("http://{}", closed.local_addr().unwrap());
    let (code, words) = import(&closed_url, &keys, &[]);
    assert!(code == 6 && words.contains("--from URL"), "{words}");
    let (code, words) = import(
        &url,
        &keys,
        &[&trusted[..], &["--bucket", "nobody"]].concat(),
    );
    assert!(code == 3 && words.contains("no bucket nobody"), "{words}");
    let (code, words) = import(&here.url(), &here.keys(), &[]);
    assert!(code == 2 && words.contains("--endpoint"), "{words}");

    let mut without_keys = minikv(here.dir.path(), &["import", "--from", &url]);
    without_keys.env("HOME", here.dir.path());
    let (code, words) = fails(without_keys);
    assert!(
        code == 4 && words.contains("MINIKV_FROM_SECRET_KEY"),
        "{words}"
    );

    // The certificate itself works as well as its CA, and a profile works as well as variables.
    let aws = here.dir.path().join(".aws");
    std::fs::create_dir(&aws).unwrap();
    let profile = format!(
        "[old]\naws_access_key_id={}\naws_secret_access_key={}\n",
        keys.0, keys.1
    );
    std::fs::write(aws.join("credentials"), profile).unwrap();
    let args = ["import", "--from", &url, "--from-profile", "old"];
    let mut good = minikv(here.dir.path(), &[&args[..], &trusted].concat());
    let good = good.env("HOME", here.dir.path()).output().unwrap();
    assert!(good.status.success(), "{}", text(&good.stderr));
    assert!(
        text(&good.stdout).starts_with("demo: 0 versions at the source"),
        "{}",
        text(&good.stdout)
    );
}

/// MinIO rejects a wrong region and names the correct one, as minikv does.
#[tokio::test(flavor = "multi_thread")]
async fn region_is_learned_from_the_source() {
    let (source, here) = (Store::start(&["--region", "eu-south-2"]), Store::start(&[]));
    source.put("box", &[], "").await;
    source.put("box/a", &[], "x").await;
    let done = here.import(&source, &["--bucket", "box", "--from-region", "us-west-1"]);
    assert_eq!(done[0]["copied"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn incompatible_existing_bucket_is_left_unchanged() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("taken").await;
    source.put("taken/a", &[], "x").await;
    source.put("free", &[], "").await;
    source.put("free/a", &[], "x").await;
    here.put("taken", &[], "").await;
    here.put("taken/mine", &[], "x").await;
    let done = here.try_import(&source, &["--bucket", "taken", "--bucket", "free"]);
    assert_eq!(done.status.code(), Some(5));
    let words = text(&done.stderr);
    assert!(words.contains("--bucket taken --into NAME"), "{words}");
    assert_eq!(here.xml("taken?versioning").await.text_of("Status"), "");
    assert!(here.head("taken/a").await.is_none());
    assert!(here.head("free/a").await.is_some(), "the others are copied");

    let args = ["--bucket", "taken", "--into", "taken-2"];
    assert_eq!(here.import(&source, &args)[0]["copied"], 1);
    // An empty one can be changed.
    here.put("empty", &[], "").await;
    let args = ["--bucket", "taken", "--into", "empty"];
    assert_eq!(here.import(&source, &args)[0]["copied"], 1);
    assert_eq!(
        here.xml("empty?versioning").await.text_of("Status"),
        "Enabled"
    );
}
