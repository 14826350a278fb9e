//! Runs the manual's commands as written.

use std::path::Path;
use std::process::Command;

use super::World;
use super::process::{repository, skips_without_curl, text};

/// Blocks of the page: language and lines.
fn blocks(page: &str) -> Vec<(&str, &str)> {
    let mut parts = page.split("```").skip(1).step_by(2);
    let mut blocks = Vec::new();
    for part in &mut parts {
        blocks.push(part.split_once('\n').unwrap());
    }
    blocks
}

/// Replaces values that differ between runs with the page's placeholders.
fn named(output: &str) -> String {
    let mut named = String::new();
    let mut rest = output;
    while !rest.is_empty() {
        let word = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_');
        let (word, after) = rest.split_at(word.unwrap_or(rest.len()));
        let is_hex = word
            .bytes()
            .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        named.push_str(match word.len() {
            16 if is_hex => "REVISION",
            24.. => "TOKEN",
            _ => word,
        });
        let next = after.chars().next().map_or(0, char::len_utf8);
        named.push_str(&after[..next]);
        rest = &after[next..];
    }
    named
}

#[test]
fn every_example_in_the_manual_works_as_written() {
    if skips_without_curl() {
        return;
    }
    let world = World::start(&[]);
    let page = std::fs::read_to_string(repository().join("docs/guides/kv.md")).unwrap();
    let blocks = blocks(&page);
    let mut script = "set -eu\n".to_owned();
    let mut expected = String::new();
    for (number, (language, lines)) in blocks.iter().enumerate() {
        if *language != "sh" {
            continue;
        }
        script += lines;
        // The block that follows holds its expected output.
        if let Some(("text", output)) = blocks.get(number + 1) {
            expected += output;
        }
    }
    let script = script.replace("127.0.0.1:9001", &world.server.http);
    let binary = Path::new(env!("CARGO_BIN_EXE_minikv")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    // Not a pipe, because a watching curl would keep it open for a few more seconds.
    let errors = world.dir().join("errors");
    let ran = Command::new("bash")
        .args(["-c", &script])
        .current_dir(world.dir())
        .env("PATH", path)
        .env_remove("MINIKV_ENDPOINT")
        .stderr(std::fs::File::create(&errors).unwrap())
        .output()
        .unwrap();
    let said = std::fs::read_to_string(&errors).unwrap();
    let said = format!("{said}\n{script}");
    assert_eq!(named(&text(&ran.stdout)), expected, "{said}");
    assert!(ran.status.success(), "{said}");
}
