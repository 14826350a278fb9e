//! The example of docs/reference/rust-library.md.

mod example;

use std::path::Path;

use minikv_tests::Poller;
use rustix::process::{Signal, getpid, kill_process};

use crate::process::{in_own_process, ok, run};

#[test]
fn page_shows_the_tested_example() {
    let page = include_str!("../../../docs/reference/rust-library.md");
    let block = format!("```rust\n{}```", include_str!("example.rs"));
    assert!(page.contains(&block), "copy example.rs into the page");
}

#[test]
fn example_starts_a_server_and_stores_an_object() {
    let variables = [
        ("MINIKV_S3_ADDR", "127.0.0.1:0"),
        ("MINIKV_HTTP_ADDR", "127.0.0.1:0"),
        ("MINIKV_STORE_SEGMENT_MIB", "8"),
        ("MINIKV_AUTO_ENCRYPTION", "true"),
        (
            "MINIO_KMS_SECRET_KEY",
            "app-key:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=",
        ),
    ];
    in_own_process(
        "rust_library::example_starts_a_server_and_stores_an_object",
        &variables,
        || {
            let program = std::thread::spawn(|| example::main().unwrap());
            Poller::within_secs(60).until_blocking("the object is stored", || {
                assert!(!program.is_finished(), "the example has ended");
                run(Path::new("."), &["get", "demo/hello.txt"]).stdout == b"hello\n"
            });
            assert!(ok(Path::new("."), &["key", "list"]).contains("protected by"));
            kill_process(getpid(), Signal::TERM).unwrap();
            program.join().unwrap();
        },
    );
}
