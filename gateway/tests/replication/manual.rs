//! Runs the manual's example as written.

use std::path::Path;
use std::process::Command;

use super::process::{repository, text};
use super::side::{Side, until};

#[test]
fn example_in_the_manual_works_as_written() {
    let (here, there) = (Side::start(), Side::start());
    there.run(&["bucket", "delete", "photos"]);
    here.put("/photos/a.jpg", "hello");
    std::fs::write(here.home.path().join("secret.txt"), &there.root.secret_key).unwrap();
    let page = std::fs::read_to_string(repository().join("docs/guides/replication.md")).unwrap();
    let script = page
        .split("```sh\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    let script = script.replace(
        "https://s3.away.example",
        &format!("http://{}", there.address),
    );
    let script = script.replace("AWAYKEY", &there.root.access_key);
    let binary = Path::new(env!("CARGO_BIN_EXE_minikv")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let ran = Command::new("bash")
        .args(["-euc", &script])
        .current_dir(here.home.path())
        .env("PATH", path)
        .env_remove("MINIKV_ENDPOINT")
        .output()
        .unwrap();
    assert!(ran.status.success(), "{}\n{script}", text(&ran.stderr));
    until("the object is there", || {
        match there.versions("a.jpg").len() {
            1 => Ok(()),
            _ => Err(here.run(&["replication", "status"])),
        }
    });
}
