//! Checks that the code in `src/generated` matches the .proto files. They are compiled with protox,
//! so protoc is not needed.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "reads files of the repository"
)]

use std::path::Path;

use prost::Message;

const FILES: [&str; 14] = [
    "minikv/append.proto",
    "minikv/backup.proto",
    "minikv/bucket_snapshot.proto",
    "minikv/control.proto",
    "minikv/drive.proto",
    "minikv/listing.proto",
    "minikv/packs.proto",
    "minikv/rates.proto",
    "minikv/row.proto",
    "minikv/snapshot.proto",
    "minikv/standby.proto",
    "minikv/entry.proto",
    "minikv/peer.proto",
    KV,
];
const KV: &str = "minikv/kv.proto";

const COMMAND: &str = "To regenerate it: UPDATE_PROTO=1 cargo test -p minikv-proto";

#[test]
fn generated_code_matches_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let made = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let kept = root.join("src/generated");
    let descriptors = protox::compile(FILES, [root]).unwrap();
    let packages: Vec<String> = descriptors
        .file
        .iter()
        .map(|file| file.package().to_owned())
        .collect();
    // Payloads stay slices of the buffer they arrived in.
    prost_build::Config::new()
        .bytes(["."])
        .btree_map([".minikv.control", ".minikv.snapshot"])
        .type_attribute(".minikv.kv.v1.WatchValuesResponse", "#[non_exhaustive]")
        .type_attribute(".minikv.kv.v1.ValueEvent", "#[non_exhaustive]")
        .boxed(".minikv.entry.Conditions.request")
        .out_dir(made)
        .compile_fds(descriptors)
        .unwrap();
    for package in packages {
        let name = format!("{package}.rs");
        let now = std::fs::read(made.join(&name)).unwrap();
        compare(&kept.join(name), &now);
    }
    let told = protox::compile([KV], [root]).unwrap();
    compare(&kept.join("minikv.kv.v1.bin"), &told.encode_to_vec());
}

fn compare(kept: &Path, now: &[u8]) {
    if std::env::var_os("UPDATE_PROTO").is_some() {
        std::fs::write(kept, now).unwrap();
    }
    let before = std::fs::read(kept).unwrap_or_default();
    let name = kept.display();
    assert!(
        before == now,
        "{name} is older than the .proto files. {COMMAND}"
    );
}
