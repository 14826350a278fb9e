//! An import over a bad network: errors, stalls, proxies and redirects.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use crate::import::relay::{Action, Relay, fail, quick_faults};
use crate::import::world::{Store, answers};
use crate::process::text;

/// Runs the commands at the same time. All must succeed.
fn run_all(commands: Vec<Command>) {
    let spawn = |mut command: Command| {
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let running: Vec<_> = commands.into_iter().map(spawn).collect();
    for import in running {
        answers(&import.wait_with_output().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn import_survives_each_fault_on_every_call() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source
        .put("box", &[("x-amz-bucket-object-lock-enabled", "true")], "")
        .await;
    source
        .put("box/a", &[("x-amz-tagging", "k=v")], "one")
        .await;
    source.send(http::Method::DELETE, "box/a", &[], "").await;
    source.upload("box/parts", &[(1, 1_000)]).await;
    let (mut imports, mut buckets, mut relays) = (Vec::new(), Vec::new(), Vec::new());
    let (source_keys, here_keys) = (source.keys(), here.keys());
    for (number, fault) in quick_faults().into_iter().enumerate() {
        let again = fault.clone();
        let from = Relay::failing_each_call(&source.server.s3, move |_, _| fault.clone());
        let to = Relay::failing_each_call(&here.server.s3, move |_, _| again.clone());
        let (into, endpoint) = (format!("copy-{number}"), to.url());
        let ours = [
            "--endpoint",
            &endpoint,
            "--access-key",
            &here_keys.0,
            "--secret-key",
            &here_keys.1,
        ];
        let args = [&ours[..], &["--bucket", "box", "--into", &into]].concat();
        let mut import = here.import_command(&from.url(), source_keys.clone(), &args);
        import.env_remove("MINIKV_OUTBOUND_ATTEMPTS");
        imports.push(import);
        buckets.push(into);
        relays.extend([from, to]);
    }
    run_all(imports);
    for bucket in buckets {
        assert_eq!(
            here.versions(&bucket).await,
            source.versions("box").await,
            "{bucket}"
        );
    }
    assert!(relays.iter().all(|relay| relay.heads().len() > 12));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_listings_and_bodies_time_out_and_throttling_is_outlasted() {
    let (source, here) = (Store::start(&[]), Store::start(&[]));
    source.put("box", &[], "").await;
    source.put("box/a", &[], "content").await;
    let stalling = |fault: Action| {
        Relay::failing_each_call(&source.server.s3, move |_, line| {
            let stalls = line.contains("list-type") || line.starts_with("GET /box/a ");
            if stalls {
                fault.clone()
            } else {
                Action::Forward
            }
        })
    };
    let calls = AtomicU32::new(0);
    let throttling = Relay::start(&source.server.s3, move |_| {
        match calls.fetch_add(1, Ordering::Relaxed) {
            0..5 => fail(503, "SlowDown"),
            _ => Action::Forward,
        }
    });
    let relays = [
        ("hang", stalling(Action::Hang)),
        ("stall", stalling(Action::StallBody)),
        ("slow", throttling),
    ];
    let import = |(into, relay): &(&str, Relay)| {
        let mut import = here.import_command(
            &relay.url(),
            source.keys(),
            &["--bucket", "box", "--into", into],
        );
        import.env("MINIKV_OUTBOUND_TIMEOUT_SECONDS", "2");
        import
    };
    run_all(relays.iter().map(import).collect());
    for (into, _) in &relays {
        assert_eq!(here.get(&format!("{into}/a")).await.1, "content");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn source_is_reached_through_the_proxy_unless_no_proxy_names_it() {
    let (plain, secure, here) = (
        Store::start(&[]),
        Store::start(&["--tls", "auto"]),
        Store::start(&[]),
    );
    let ca = secure.dir.path().join("minikv-data/tls/ca.pem");
    for (source, variable, first) in [
        (&plain, "HTTP_PROXY", "GET http://"),
        (&secure, "HTTPS_PROXY", "CONNECT "),
    ] {
        let url = source.url();
        let proxy = Relay::start(url.split_once("://").unwrap().1, |_| Action::Forward);
        let import = |exceptions: &str| {
            let args = ["--bucket", "demo", "--from-ca-cert", ca.to_str().unwrap()];
            let mut import = here.import_command(&url, source.keys(), &args);
            import.env(variable, format!("http://me:p%40ss@{}", proxy.address));
            answers(&import.env("NO_PROXY", exceptions).output().unwrap());
            proxy.heads()
        };
        assert_eq!(import("localhost,127.0.0.0/8"), [""; 0]);
        let heads = import("other.test");
        assert!(!heads.is_empty());
        for head in heads {
            assert!(
                head.starts_with(first) && head.contains("Basic bWU6cEBzcw=="),
                "{head}"
            );
            assert!(!head.contains(&here.server.s3), "{head}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn region_redirect_is_followed_and_other_redirects_are_not() {
    let (source, here) = (Store::start(&["--region", "eu-south-2"]), Store::start(&[]));
    source.put("box", &[], "").await;
    source.put("box/a", &[], "x").await;
    let regional = Relay::start(&source.server.s3, |_| Action::Forward);
    let import = |code: &'static str, headers: String| {
        let first = Relay::start(&source.server.s3, move |_| {
            Action::Fail(307, code, headers.clone())
        });
        let mut import = here.import_command(&first.url(), source.keys(), &["--bucket", "box"]);
        (import.output().unwrap(), first.heads().len())
    };
    let region = "x-amz-bucket-region: eu-south-2\r\n";
    let location = format!("location: {}/box\r\n", regional.url());
    let other_host = location.replace("127.0.0.1", "localhost");
    for (code, headers) in [
        ("", location.clone()),
        ("TemporaryRedirect", format!("{region}{other_host}")),
    ] {
        let (done, _) = import(code, headers);
        assert!(
            text(&done.stderr).contains("only redirects"),
            "{}",
            text(&done.stderr)
        );
        assert_eq!(regional.heads(), [""; 0]);
    }
    let (done, redirects) = import("TemporaryRedirect", format!("{region}{location}"));
    assert_eq!(answers(&done)[0]["copied"], 1);
    assert_eq!(redirects, 1, "the redirect is remembered");
    assert!(
        regional
            .heads()
            .iter()
            .all(|head| head.contains("/eu-south-2/s3/"))
    );
}
