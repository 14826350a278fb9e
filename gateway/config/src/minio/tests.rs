//! Tests that minikv starts with the environment and command line of a MinIO deployment.
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};

use super::drives::refuse_minio_store;
use super::table::{Meaning, TABLE, row_of};
use crate::settings::settings;
use crate::sources::{self, ConfigArguments};
use crate::{ConfigError, Environment, ServerSettings, load};

fn started(
    given: &ConfigArguments,
    environment: &[(&str, &str)],
) -> Result<ServerSettings, ConfigError> {
    load(given, &Environment::of(environment))
}

fn with(environment: &[(&str, &str)]) -> Result<ServerSettings, ConfigError> {
    started(&ConfigArguments::default(), environment)
}

fn refusal(environment: &[(&str, &str)]) -> String {
    with(environment).unwrap_err().to_string()
}

/// Each documented variable has the same effect as in MinIO.
#[test]
fn minio_variables_take_effect() {
    let loaded = with(&[
        ("MINIO_ROOT_USER", "operator"),
        ("MINIO_ROOT_PASSWORD", "\"with quotes\""),
        ("MINIO_VOLUMES", "\"/mnt/data\""),
        ("MINIO_ADDRESS", ":9100"),
        ("MINIO_CONSOLE_ADDRESS", "127.0.0.1:9101"),
        ("MINIO_DOMAIN", "S3.example.org,other.example"),
        ("MINIO_SITE_REGION", "eu-central-1"),
        ("MINIO_REGION", "older"),
        (
            "MINIO_API_CORS_ALLOW_ORIGIN",
            "https://a.example,https://b.example",
        ),
        ("MINIO_PROMETHEUS_AUTH_TYPE", "public"),
        ("MINIO_BROWSER", "off"),
        ("MINIO_BROWSER_REDIRECT_URL", "https://s3.example.org/ui/"),
        ("MINIO_SERVER_URL", "https://s3.example.org/"),
    ])
    .unwrap();
    let config = &loaded.config;
    assert_eq!(config.root_access_key.as_deref(), Some("operator"));
    let secret = config.root_secret_key.as_ref().unwrap();
    assert_eq!(
        secret.expose(),
        "\"with quotes\"",
        "a secret is used verbatim"
    );
    assert_eq!(config.data_dir, PathBuf::from("/mnt/data"));
    assert_eq!(config.s3_addr, ":9100".parse().unwrap());
    assert_eq!(config.http_addr, "127.0.0.1:9101".parse().unwrap());
    assert_eq!(config.domains, ["s3.example.org", "other.example"]);
    assert_eq!(config.region.as_deref(), Some("eu-central-1"));
    assert!(!config.console);
    for url in [&config.console_url, &config.s3_url] {
        assert_eq!(url.as_deref(), Some("https://s3.example.org"));
    }
    assert_eq!(
        config.cors_origins,
        ["https://a.example", "https://b.example"]
    );
    assert!(config.public_metrics);
    assert_eq!(loaded.warnings, Vec::<String>::new());
    assert_eq!(loaded.origin("data-dir").to_string(), "MINIO_VOLUMES");
}

/// minikv's flags and variables override MinIO's, even unsupported ones. The config file does not.
#[test]
fn minikv_settings_override_minio_variables() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "s3-addr = \":1\"\nhttp-addr = \":2\"").unwrap();
    let given = ConfigArguments {
        config: Some(file.path().into()),
        flags: vec![("data-dir", "/ours".into())],
        ..ConfigArguments::default()
    };
    let environment = [
        ("MINIO_VOLUMES", "/data{1...4}"),
        ("MINIO_ADDRESS", "127.0.0.1:3"),
        ("MINIO_CONSOLE_ADDRESS", "127.0.0.1:4"),
        ("MINIKV_HTTP_ADDR", "127.0.0.1:5"),
        ("MINIO_KMS_SECRET_KEY", "k:AAAA"),
        ("MINIKV_KEYRING", "/keys.toml"),
    ];
    let loaded = started(&given, &environment).unwrap();
    let config = &loaded.config;
    assert_eq!(config.data_dir, PathBuf::from("/ours"));
    assert_eq!(loaded.drives, Default::default());
    assert_eq!(config.s3_addr.to_string(), "127.0.0.1:3");
    assert_eq!(config.http_addr.to_string(), "127.0.0.1:5");
    assert!(loaded.warnings[0].contains("MINIO_KMS_SECRET_KEY"));
}

/// A variable that affects data location, access or encryption is never silently ignored.
#[test]
fn unsupported_variable_fails_startup_and_is_named() {
    for (name, value, way_out) in [
        ("MINIO_VOLUMES", "http://node1/data", "--data-dir"),
        (
            "MINIO_KMS_KES_ENDPOINT",
            "https://kes:7373",
            "minikv key add",
        ),
        ("MINIO_IDENTITY_PLUGIN_URL", "https://id", "[[users]]"),
        (
            "MINIO_IDENTITY_OPENID_VENDOR",
            "keycloak",
            "docs/guides/sso.md",
        ),
        ("MINIO_POLICY_PLUGIN_URL", "https://opa", "[[users]]"),
        ("MINIO_API_ROOT_ACCESS", "off", "[[users]]"),
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:2", "--drives"),
        ("MINIO_ERASURE_SET_DRIVE_COUNT", "4", "minikv erasure set"),
        ("MINIO_WORM", "on", "object lock"),
        ("MINIO_CONFIG", "/etc/minio.yaml", "minikv config example"),
        (
            "MINIO_ROOT_PASSWORD_FILE",
            "/nonexistent/secret",
            "/nonexistent/secret",
        ),
        (
            "MINIO_CONFIG_ENV_FILE",
            "/nonexistent/env",
            "/nonexistent/env",
        ),
    ] {
        let words = refusal(&[(name, value)]);
        assert!(words.contains(name) && words.contains(way_out), "{words}");
    }
    // When disabled, they are accepted.
    let off = [
        ("MINIO_KMS_AUTO_ENCRYPTION", "off"),
        ("MINIO_API_ROOT_ACCESS", "on"),
        ("MINIO_STORAGE_CLASS_STANDARD", "EC:0"),
        ("MINIO_IDENTITY_LDAP_ENABLE", "off"),
    ];
    assert!(with(&off).unwrap().warnings.is_empty());
}

/// Other variables are reported once, with the minikv alternative.
#[test]
fn variables_without_effect_are_warnings() {
    let warnings = with(&[
        ("MINIO_BROWSER_LOGIN_ANIMATION", "on"),
        ("MINIO_LOGGER_WEBHOOK_ENABLE_A", "on"),
        ("MINIO_LOGGER_WEBHOOK_ENDPOINT_A", "http://hook"),
        ("MINIO_VOLUME", "/data"),
        ("MINIO_BUCKET", "of an application"),
    ])
    .unwrap()
    .warnings;
    assert_eq!(warnings.len(), 4, "{warnings:#?}");
    let has = |words: &str| warnings.iter().any(|line| line.contains(words));
    assert!(has(
        "MINIO_LOGGER_WEBHOOK_ENABLE_A, MINIO_LOGGER_WEBHOOK_ENDPOINT_A"
    ));
    assert!(has("did you mean MINIO_VOLUMES?"));
    assert!(has("console has no such setting"));
}

/// Kubernetes injects these when a service has that name.
#[test]
fn kubernetes_service_variables_are_ignored() {
    let loaded = with(&[
        ("MINIO_PORT", "tcp://10.0.0.1:9000"),
        ("MINIO_SERVICE_HOST", "10.0.0.1"),
        ("MINIO_SERVICE_PORT_HTTP", "9000"),
        ("MINIO_PORT_9000_TCP_ADDR", "10.0.0.1"),
        ("MINIO_CONSOLE_PORT", "tcp://10.0.0.1:9001"),
        ("MINIKV_PORT", "tcp://10.0.0.2:9000"),
        ("MINIKV_S3_PORT", "tcp://10.0.0.2:9000"),
        ("MINIKV_S3_PORT_9000_TCP_ADDR", "10.0.0.2"),
    ])
    .unwrap();
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    assert!(loaded.origins.is_empty());
}

/// The pre-2021 names apply only if nothing else defines the root user, because applications use
/// them for their own keys.
#[test]
fn legacy_root_key_variables_have_the_lowest_precedence() {
    let old = [
        ("MINIO_ACCESS_KEY", "old-name"),
        ("MINIO_SECRET_KEY", "old-secret"),
    ];
    let new = [
        ("MINIO_ROOT_USER", "new-name"),
        ("MINIO_ROOT_PASSWORD", "new-secret"),
    ];
    let key = |environment: &[(&str, &str)]| {
        let config = with(environment).unwrap().config;
        let secret = config.root_secret_key.unwrap().expose().to_owned();
        (config.root_access_key.unwrap(), secret)
    };
    assert_eq!(key(&old), ("old-name".into(), "old-secret".into()));
    let all = [old, new].concat();
    assert_eq!(key(&all), ("new-name".into(), "new-secret".into()));
    // The two pairs are never mixed.
    assert!(refusal(&[new[0], old[1]]).contains("root-secret-key"));
}

/// A file like `/etc/default/minio` overrides the process environment, and client commands read it
/// too.
#[test]
fn environment_file_overrides_the_process_environment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "# MinIO\nMINIO_VOLUMES=\"/mnt/data\"\nexport MINIO_OPTS='--console-address :9101 --ftp address=:21'\n";
    std::fs::write(file.path(), text).unwrap();
    let environment = [
        ("MINIO_CONFIG_ENV_FILE", file.path().to_str().unwrap()),
        ("MINIO_VOLUMES", "/elsewhere"),
    ];
    let loaded = with(&environment).unwrap();
    assert_eq!(loaded.config.data_dir, PathBuf::from("/mnt/data"));
    assert_eq!(loaded.config.http_addr.0.port(), 9101);
    assert!(
        loaded.warnings[0].contains("--ftp"),
        "{:?}",
        loaded.warnings
    );
    let found = sources::data_dir(None, &Environment::of(&environment)).unwrap();
    assert_eq!(found, PathBuf::from("/mnt/data"));
    std::fs::write(file.path(), "\nMINIO_VOLUMES /mnt/data").unwrap();
    assert!(refusal(&environment).contains(":2 is not a variable assignment"));
}

#[test]
fn comment_after_a_password_is_dropped_with_a_warning_that_hides_the_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "MINIO_ROOT_USER=operator\nMINIO_ROOT_PASSWORD=\"s3cret#word\" # rotate yearly\nMINIO_VOLUMES=/mnt/data # SSD\n";
    std::fs::write(file.path(), text).unwrap();
    let loaded = with(&[("MINIO_CONFIG_ENV_FILE", file.path().to_str().unwrap())]).unwrap();
    let secret = loaded.config.root_secret_key.unwrap();
    assert_eq!(secret.expose(), "s3cret#word");
    assert_eq!(loaded.config.data_dir, PathBuf::from("/mnt/data"));
    let [warning] = &loaded.warnings[..] else {
        panic!("{:?}", loaded.warnings);
    };
    assert!(warning.contains(":2: the comment after MINIO_ROOT_PASSWORD"));
    assert!(!warning.contains("s3cret") && !warning.contains("yearly"));
}

#[test]
fn store_whose_path_includes_the_comment_stays_in_use() {
    let dir = tempfile::tempdir().unwrap();
    let (file, store) = (dir.path().join("env"), dir.path().join("data # SSD"));
    std::fs::write(&file, format!("MINIKV_DATA_DIR={}", store.display())).unwrap();
    let environment = [("MINIO_CONFIG_ENV_FILE", file.to_str().unwrap())];
    let data_dir = || with(&environment).unwrap().config.data_dir;
    assert_eq!(data_dir(), dir.path().join("data"));
    std::fs::create_dir(&store).unwrap();
    std::fs::write(store.join("identity"), "").unwrap();
    assert_eq!(data_dir(), store);
}

/// `minio server DIR`. Arguments for which MinIO would store data elsewhere are rejected.
#[test]
fn positional_directory_is_the_data_directory() {
    let on = |directories: &[&str], environment: &[(&str, &str)]| {
        let given = ConfigArguments {
            directories: directories.iter().map(|dir| (*dir).to_owned()).collect(),
            ..ConfigArguments::default()
        };
        started(&given, environment).map(|loaded| loaded.config.data_dir)
    };
    assert_eq!(on(&["/data"], &[]).unwrap(), PathBuf::from("/data"));
    let same = [("MINIO_VOLUMES", "/data/"), ("MINIKV_DATA_DIR", "/x")];
    assert_eq!(on(&["/data"], &same).unwrap(), PathBuf::from("/data"));
    let several = [("MINIO_VOLUMES", "/a/ /b")];
    assert_eq!(on(&["/a", "/b"], &several).unwrap(), PathBuf::from("/a,/b"));
    assert!(on(&["/a", "/c"], &several).is_err());
    let words = on(&["/data"], &[("MINIO_VOLUMES", "/other")]);
    let words = words.unwrap_err().to_string();
    assert!(
        words.contains("/data") && words.contains("MINIO_VOLUMES"),
        "{words}"
    );
}

#[test]
fn several_volumes_are_drives_that_hold_the_data_directory() {
    for variable in [
        ("MINIO_VOLUMES", "\"/d{1...2}\""),
        ("MINIO_ENDPOINTS", "/d1 /d2"),
        ("MINIO_OPTS", "--quiet /d1 /d2"),
    ] {
        let loaded = with(&[variable]).unwrap();
        assert_eq!(loaded.drives.paths, ["/d1", "/d2"].map(PathBuf::from));
        assert!(loaded.drives.hold_data_dir);
        let for_commands = sources::data_dir(None, &Environment::of(&[variable]));
        assert_eq!(for_commands.unwrap(), loaded.config.data_dir);
    }
    let one = with(&[("MINIO_VOLUMES", "/d1"), ("MINIKV_DRIVES", "/d2")]).unwrap();
    assert!(!one.drives.hold_data_dir);
    let twice = refusal(&[("MINIO_VOLUMES", "/d1 /d2"), ("MINIKV_DRIVES", "/d3")]);
    assert!(twice.contains("MINIKV_DRIVES also lists drives"), "{twice}");
}

#[test]
fn standard_storage_class_sets_the_parity() {
    let class = |value| {
        [
            ("MINIO_VOLUMES", "/d{1...6}"),
            ("MINIO_STORAGE_CLASS_STANDARD", value),
        ]
    };
    assert_eq!(with(&class("EC:3")).unwrap().config.parity, 3);
    assert!(refusal(&class("EC:0")).contains("without parity"));
    for invalid in ["3", "EC:", "EC:-1", "EC:99"] {
        assert!(refusal(&class(invalid)).contains("it must be EC:1 to"));
    }
    let ours = [&class("EC:3")[..], &[("MINIKV_PARITY", "2")]].concat();
    assert_eq!(with(&ours).unwrap().config.parity, 2);
}

/// With a certificate and key, both ports use HTTPS. Half a pair is rejected. An empty directory,
/// which charts pass, produces a warning.
#[test]
fn certificates_are_found_under_minio_file_names() {
    let dir = tempfile::tempdir().unwrap();
    let given = ConfigArguments {
        certs_dir: Some(dir.path().into()),
        ..ConfigArguments::default()
    };
    let in_opts = format!("-S {}", dir.path().display());
    let both = || [started(&given, &[]), with(&[("MINIO_OPTS", &in_opts)])];
    for loaded in both() {
        let loaded = loaded.unwrap();
        assert!(!loaded.config.speaks_tls());
        assert!(loaded.warnings[0].contains("plain HTTP"));
    }
    std::fs::write(dir.path().join("public.crt"), "x").unwrap();
    for loaded in both() {
        let config = loaded.unwrap().config;
        assert_eq!(config.tls_cert, Some(dir.path().join("public.crt")));
        assert_eq!(config.tls_key, Some(dir.path().join("private.key")));
    }
}

/// A deployment that used HTTPS must not silently fall back to HTTP.
#[test]
fn minio_deployment_uses_the_certificates_in_the_home_directory() {
    let home = tempfile::tempdir().unwrap();
    let certs = home.path().join(".minio/certs");
    std::fs::create_dir_all(&certs).unwrap();
    std::fs::write(certs.join("public.crt"), "x").unwrap();
    let home = ("HOME", home.path().to_str().unwrap());
    let minio = ("MINIO_VOLUMES", "/data");
    let cert = |variables: &[(&str, &str)]| with(variables).unwrap().config.tls_cert;
    assert_eq!(cert(&[home, minio]), Some(certs.join("public.crt")));
    assert_eq!(cert(&[home, minio, ("MINIKV_TLS", "files")]), None);
    assert_eq!(cert(&[home]), None, "no MinIO here");
}

/// minikv cannot read MinIO's files, and a new store next to them would look like the old one with
/// its data gone.
#[test]
fn minio_directory_is_rejected_with_an_import_hint() {
    let dir = tempfile::tempdir().unwrap();
    assert!(refuse_minio_store(dir.path()).is_ok());
    assert!(refuse_minio_store(Path::new("/nonexistent")).is_ok());
    std::fs::create_dir(dir.path().join(".minio.sys")).unwrap();
    let words = refuse_minio_store(dir.path()).unwrap_err().to_string();
    assert!(words.contains("minikv import --from"), "{words}");
    std::fs::write(dir.path().join("identity"), "x").unwrap();
    assert!(refuse_minio_store(dir.path()).is_ok());
}

#[test]
fn every_table_row_is_reachable() {
    for row in TABLE {
        let name = row.name.replace('*', "X");
        assert_eq!(row_of(&name).unwrap().name, row.name);
        let setting = match row.meaning {
            Meaning::Setting(path) => Some(path),
            Meaning::Refused { unless, .. } => unless,
            _ => None,
        };
        if let Some(path) = setting {
            assert!(settings().iter().any(|s| s.path == path), "{path}");
        }
    }
}
