//! Rerunning an import after it was stopped, or after either side has changed.

use std::time::{Duration, Instant};

use crate::import::world::{Store, answers};
use crate::process::text;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn second_import_copies_only_changes() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("plain", &[], "").await;
    source.versioned_bucket("kept").await;
    for bucket in ["plain", "kept"] {
        for key in ["a", "b", "c"] {
            source.put(&format!("{bucket}/{key}"), &[], key).await;
        }
    }
    let counts = |args: &[&str]| {
        let done = here.import(
            &source,
            &[args, &["--bucket", "plain", "--bucket", "kept"]].concat(),
        );
        done.iter()
            .map(|line| {
                (
                    line["copied"].as_u64().unwrap(),
                    line["present"].as_u64().unwrap(),
                )
            })
            .collect::<Vec<_>>()
    };
    assert_eq!(counts(&[]), [(3, 0), (3, 0)]);
    assert_eq!(counts(&[]), [(0, 3), (0, 3)]);
    for bucket in ["plain", "kept"] {
        source.put(&format!("{bucket}/b"), &[], "B").await;
        source.delete(&format!("{bucket}/c")).await;
        source.put(&format!("{bucket}/d"), &[], "d").await;
    }
    assert_eq!(counts(&["--dry-run", "--delete"]), [(2, 1), (3, 3)]);
    assert_eq!(counts(&["--delete"]), [(2, 1), (3, 3)]);
    assert_eq!(counts(&[]), [(0, 3), (0, 6)]);
    assert_eq!(here.get("plain/b").await.1, "B");
    assert!(here.head("plain/c").await.is_none());
    assert_eq!(here.versions("kept").await, source.versions("kept").await);
}

/// An object written at the destination is neither hidden by a source version nor replaced.
#[tokio::test(flavor = "multi_thread")]
async fn objects_written_at_the_destination_are_kept() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("plain", &[], "").await;
    source.versioned_bucket("kept").await;
    let both = ["--bucket", "plain", "--bucket", "kept"];
    for path in ["plain/a", "kept/a"] {
        source.put(path, &[], "source").await;
    }
    here.import(&source, &both);
    for path in ["plain/a", "kept/a"] {
        here.put(path, &[], "here").await;
        source.put(path, &[], "source again").await;
    }
    let done = here.try_import(&source, &both);
    assert_eq!(done.status.code(), Some(5));
    assert!(
        text(&done.stderr).contains("--overwrite"),
        "{}",
        text(&done.stderr)
    );
    for path in ["plain/a", "kept/a"] {
        assert_eq!(here.get(path).await.1, "here");
    }
    here.import(&source, &[&both[..], &["--overwrite"]].concat());
    for path in ["plain/a", "kept/a"] {
        assert_eq!(here.get(path).await.1, "source again");
    }
    assert_eq!(here.versions("kept").await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn stopped_import_resumes() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("many").await;
    for at in 0..600 {
        let path = format!("many/{:03}", at % 300);
        source.put(&path, &[], &at.to_string()).await;
    }
    for signal in ["KILL", "INT"] {
        let args = ["--bucket", "many", "--parallel", "2"];
        let mut import = here.import_command(&source.url(), source.keys(), &args);
        let before = here.copied("many").await;
        let mut import = import.spawn().unwrap();
        let began = Instant::now();
        while here.copied("many").await < before + 50 {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "nothing is copied"
            );
        }
        minikv_tests::server_process::send_signal(&import, signal).unwrap();
        import.wait().unwrap();
    }
    let before = here.copied("many").await;
    assert!((100..600).contains(&before), "{before}");
    let done = here.import(&source, &["--bucket", "many"]);
    assert_eq!(done[0]["copied"], 600 - before);
    assert_eq!(done[0]["present"], before);
    assert_eq!(here.versions("many").await, source.versions("many").await);
}

/// Covers keys with fewer versions than fit on a page, and with more.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn prefix_is_imported_into_another_bucket() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.versioned_bucket("logs").await;
    for at in 0..1_100 {
        source.put("logs/2026/often", &[], &at.to_string()).await;
    }
    for key in ["2025/x", "2026/a", "2026/z", "2027/x"] {
        source.put(&format!("logs/{key}"), &[], key).await;
    }
    let args = ["--bucket", "logs", "--prefix", "2026/", "--into", "archive"];
    for (copied, present) in [(1_102, 0), (0, 1_102)] {
        let mut import = here.import_command(&source.url(), source.keys(), &args);
        let done = &answers(&import.output().unwrap())[0];
        assert_eq!(
            (&done["copied"], &done["present"]),
            (&copied.into(), &present.into())
        );
    }
    assert_eq!(here.get("archive/2026/often").await.1, "1099");
    assert!(here.head("archive/2025/x").await.is_none());
    assert!(here.head("logs").await.is_none());
}
