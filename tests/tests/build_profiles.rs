//! Checks the settings in `Cargo.toml` and `Cargo.lock` that shorten the build.

#![allow(clippy::unwrap_used)]

use crate::repository::root;

/// `dist` inherits the overrides that make `release` quick to build.
#[test]
fn distributed_binary_is_fully_optimized() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let overrides = |profile: &str| manifest["profile"][profile]["package"].as_table().unwrap();
    for package in overrides("release").keys() {
        let level = overrides("dist")
            .get(package)
            .and_then(|settings| settings["opt-level"].as_integer());
        assert_eq!(level, Some(3), "{package} in [profile.dist.package]");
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
