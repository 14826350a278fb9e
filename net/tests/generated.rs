//! Checks that the code in `src/generated` matches `minikv/net.proto`. It is compiled with protox,
//! so protoc is not needed.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "reads files of the repository"
)]

use std::path::Path;

const COMMAND: &str = "To regenerate it: UPDATE_PROTO=1 cargo test -p minikv-net --test generated";

#[test]
fn generated_code_matches_the_proto_file() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let made = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let descriptors = protox::compile(["minikv/net.proto"], [root]).unwrap();
    // Messages stay slices of the buffer they arrived in.
    prost_build::Config::new()
        .bytes(["."])
        .out_dir(made)
        .compile_fds(descriptors)
        .unwrap();
    let kept = root.join("src/generated/minikv.net.rs");
    let now = std::fs::read_to_string(made.join("minikv.net.rs")).unwrap();
    if std::env::var_os("UPDATE_PROTO").is_some() {
        std::fs::write(&kept, &now).unwrap();
    }
    let before = std::fs::read_to_string(&kept).unwrap_or_default();
    assert!(
        before == now,
        "src/generated/minikv.net.rs is older than minikv/net.proto. {COMMAND}"
    );
}
