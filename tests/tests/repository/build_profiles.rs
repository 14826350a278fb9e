//! Checks the settings in `Cargo.toml` and `Cargo.lock` that shorten the build.

#![allow(clippy::unwrap_used)]

use crate::repository::root;

/// `dist` inherits the overrides that make `release` quick to build.
#[test]
fn distributed_binary_is_fully_optimized() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let (release, dist) = (
        &manifest["profile"]["release"],
        &manifest["profile"]["dist"],
    );
    assert_eq!(dist["lto"].as_str(), Some("thin"));
    let level = |settings: &toml::Value| settings["opt-level"].as_integer();
    for (package, settings) in release["package"].as_table().unwrap() {
        // Link-time optimization is enough for a library that no request runs.
        if package.starts_with("minikv") || level(settings) != Some(0) {
            let undone = dist["package"].get(package).and_then(level);
            assert_eq!(undone, Some(3), "{package} in [profile.dist.package]");
        }
    }
}

/// A plain `cargo update` selects the ICU back end again.
#[test]
fn domain_names_are_parsed_without_icu() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).unwrap();
    assert!(
        !lock.contains("name = \"icu_normalizer\""),
        "run `cargo update -p idna_adapter --precise 1.1.0`"
    );
}
