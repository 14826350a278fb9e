//! The container image, without a container: what its variables and settings mean for a server.

use crate::process::{minikv, repository};

/// Other containers can reach the server, and data is stored on the volume unless MinIO's variables
/// specify another directory.
#[test]
fn image_listens_on_all_interfaces_and_writes_to_its_volume() {
    let docker = repository().join("docker");
    let dockerfile = std::fs::read_to_string(docker.join("Dockerfile")).unwrap();
    let settings = |more: &[(&str, &str)]| {
        let mut command = minikv(&docker, &["config", "show", "--json"]);
        let variables = dockerfile
            .lines()
            .filter_map(|line| line.strip_prefix("ENV ")?.split_once('='));
        for (name, value) in variables {
            command.env(name, value.replace("/etc/minikv", docker.to_str().unwrap()));
        }
        let shown = command.envs(more.iter().copied()).output().unwrap();
        let shown: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
        ["data-dir", "s3-addr", "http-addr"].map(|key| {
            let rows = shown.as_array().unwrap();
            let row = rows.iter().find(|row| row["key"] == key).unwrap();
            row["value"].as_str().unwrap().trim_matches('"').to_owned()
        })
    };
    assert_eq!(settings(&[]), ["/data", "[::]:9000", "[::]:9001"]);
    assert!(dockerfile.contains("\nVOLUME /data\nEXPOSE 9000 9001\n"));
    let of_minio = [
        ("MINIO_VOLUMES", "/export"),
        ("MINIO_OPTS", "--address :9100"),
    ];
    assert_eq!(settings(&of_minio), ["/export", "[::]:9100", "[::]:9001"]);
}
